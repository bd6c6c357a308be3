//! Turns values into text. Language 3 prints them as Python does.

use std::borrow::Cow;

use super::{Found, Run, SLOW, STEP, expected, scalar, written};
use crate::value::Float;
use crate::vars::Val;
use crate::{Dialect, TemplateError, Use};

impl<'v> Run<'v> {
    /// The output of `{{ value }}`.
    pub(crate) fn printed<'s>(
        &mut self,
        value: &'s Val<'v>,
    ) -> Result<Cow<'s, str>, TemplateError> {
        match value {
            Val::None => Ok("".into()),
            Val::Omit => Err(TemplateError::Omitted),
            _ if self.dialect == Dialect::Site3 => self.spelt(value),
            _ => {
                let text = written(scalar(value)?);
                self.pay(text.len().saturating_mul(SLOW)).map(|()| text)
            }
        }
    }

    /// Checks that a value is a text, and pays for reading it.
    pub(crate) fn str<'s>(&mut self, value: &'s Val<'v>) -> Result<&'s str, TemplateError> {
        let text =
            value.as_str().ok_or_else(|| expected("a string, as `| string` gives it", value))?;
        self.pay(text.len().saturating_mul(SLOW)).map(|()| text)
    }

    /// Converts any value to a text, and pays for reading it.
    pub(crate) fn spelt<'s>(&mut self, value: &'s Val<'v>) -> Result<Cow<'s, str>, TemplateError> {
        if Use::Printed.surprises(value) {
            self.surprise(Use::Printed.warning());
        }
        match value {
            Val::Blank => Ok("".into()),
            _ if value.as_str().is_some() => self.str(value).map(Cow::Borrowed),
            _ => self.literal(value).map(Cow::Owned),
        }
    }

    /// Copies a text into a value.
    pub(crate) fn string(&mut self, text: &str) -> Found<'v> {
        self.pay(2 * (STEP + text.len())).map(|()| Val::Made(text.into()))
    }

    /// A value as Python's source would have it.
    pub(crate) fn literal(&mut self, value: &Val<'v>) -> Result<String, TemplateError> {
        let text = match value {
            Val::None => "None".to_owned(),
            Val::Bool(true) | Val::Word(true) => "True".to_owned(),
            Val::Bool(false) | Val::Word(false) => "False".to_owned(),
            Val::Int(number) => number.to_string(),
            Val::Float(number) => Float(*number).to_string(),
            _ if value.as_str().is_some() => quoted(self.str(value)?),
            _ if value.is_map() => {
                let mut parts = Vec::new();
                for [key, value] in self.entries(value)? {
                    parts.push(self.literal(&key)? + ": " + &self.literal(&value)?);
                }
                format!("{{{}}}", parts.join(", "))
            }
            _ if value.is_list() => {
                let mut parts = Vec::new();
                for item in self.items(value)?.iter() {
                    parts.push(self.literal(item)?);
                }
                match (value, parts.join(", ")) {
                    (Val::Tuple(_), single) if parts.len() == 1 => format!("({single},)"),
                    (Val::Tuple(_), all) => format!("({all})"),
                    (_, all) => format!("[{all}]"),
                }
            }
            _ => return Err(expected("a value that can be printed", value)),
        };
        self.pay(2 * STEP + text.len() * SLOW).map(|()| text)
    }
}

fn quoted(text: &str) -> String {
    let quote = if text.contains('\'') && !text.contains('"') { '"' } else { '\'' };
    // Rust has the same idea of a printable character, except at the start of a text.
    let is_printable = |letter| String::from_iter(['a', letter]).escape_debug().count() == 2;
    let mut out = String::from(quote);
    for letter in text.chars() {
        match (letter, u32::from(letter)) {
            ('\\' | '\n' | '\r' | '\t', _) => out.extend(letter.escape_default()),
            _ if letter == quote => out.extend(['\\', quote]),
            _ if matches!(letter, ' '..='~') || is_printable(letter) => out.push(letter),
            (_, code @ ..0x100) => out += &format!("\\x{code:02x}"),
            (_, code @ ..0x1_0000) => out += &format!("\\u{code:04x}"),
            (_, code) => out += &format!("\\U{code:08x}"),
        }
    }
    out.push(quote);
    out
}
