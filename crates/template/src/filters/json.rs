//! Reads JSON, and writes it as Python does.

use std::fmt;
use std::rc::Rc;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::maps::ordered;
use super::{flag, present, retext, size};
use crate::TemplateError;
use crate::eval::{Found, Run, SLOW, STEP, expected, written, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::vars::{Entries, Key, Val};

const OPTIONS: &[&str] = &["indent", "sort_keys", "ensure_ascii", "separators"];

pub(super) static FILTERS: &[Pipe] = &[
    pipe("from_json", &[], 0, |run, of, _| {
        let text = run.str(of)?;
        run.pay(text.len().saturating_mul(2 * STEP))?;
        let invalid = |why: serde_json::Error| {
            wrong(format!("`from_json` cannot read line {} of its text; correct it", why.line()))
        };
        run.weighed(serde_json::from_str(text).map_err(invalid)?)
    }),
    pipe("to_json", OPTIONS, 0, |run, of, given| to_json(run, of, given, false)),
    pipe("to_nice_json", OPTIONS, 0, |run, of, given| to_json(run, of, given, true)),
    pipe("tojson", &["indent"], 0, |run, of, given| {
        let text = to_json(run, of, &[given[0].clone(), Some(Val::Bool(true)), None, None], false)?;
        retext(run, &text, |text| escaped(text, |letter| "<>&'".contains(letter)))
    }),
];

fn escaped(text: &str, is_escaped: impl Fn(char) -> bool) -> String {
    let mut out = String::new();
    for letter in text.chars() {
        if is_escaped(letter) {
            out.extend(
                letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")),
            );
        } else {
            out.push(letter);
        }
    }
    out
}

fn to_json<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>, is_nice: bool) -> Found<'v> {
    let has_lines = present(&given[0]).is_some() || (is_nice && given[0].is_none());
    let separators = present(&given[3]).map(|both| run.items(both)).transpose()?;
    let [comma, colon] = match separators.as_deref() {
        None => [if has_lines || is_nice { "," } else { ", " }, ": "],
        Some([comma, colon]) => [run.str(comma)?, run.str(colon)?],
        Some(_) => return Err(wrong("write `separators=(',', ':')`")),
    };
    let mut writer = Writer {
        indent: has_lines.then_some(size(&given[0], 4)?),
        sorts: flag(run, &given[1], is_nice)?,
        is_ascii: flag(run, &given[2], true)?,
        comma,
        colon,
        out: String::new(),
        run,
    };
    writer.value(of, 0)?;
    writer.run.string(&writer.out)
}

struct Writer<'w, 'v> {
    run: &'w mut Run<'v>,
    indent: Option<usize>,
    sorts: bool,
    is_ascii: bool,
    comma: &'w str,
    colon: &'w str,
    out: String,
}

impl<'v> Writer<'_, 'v> {
    fn push(&mut self, text: &str) -> Result<(), TemplateError> {
        self.run.pay(STEP + text.len() * SLOW).map(|()| self.out += text)
    }

    fn quoted(&mut self, text: &str) -> Result<(), TemplateError> {
        self.run.pay(text.len().saturating_mul(4 * SLOW))?;
        let quoted = serde_json::Value::from(text).to_string();
        self.push(&escaped(&quoted, |letter| self.is_ascii && letter > '~'))
    }

    fn new_line(&mut self, depth: usize) -> Result<(), TemplateError> {
        let Some(width) = self.indent.map(|it| it.saturating_mul(depth)) else { return Ok(()) };
        self.run.pay(width.saturating_mul(SLOW))?;
        self.push(&format!("\n{}", " ".repeat(width)))
    }

    fn value(&mut self, value: &Val<'v>, depth: usize) -> Result<(), TemplateError> {
        let (brackets, entries) = match value {
            Val::None => return self.push("null"),
            Val::Float(_) => return self.run.literal(value).and_then(|text| self.push(&text)),
            _ if let Some(text) = value.as_str() => return self.quoted(text),
            _ if let Some(scalar) = value.scalar() => return self.push(&written(scalar)),
            _ if value.is_map() => ("{}", ordered(self.run, value, self.sorts)?),
            _ if value.is_list() => {
                ("[]", self.run.items(value)?.iter().map(|it| [Val::None, it.clone()]).collect())
            }
            _ => return Err(expected("a value for JSON", value)),
        };
        self.push(&brackets[..1])?;
        for (at, [key, value]) in entries.iter().enumerate() {
            self.new_line(depth + 1)?;
            if let Some(key) = key.scalar() {
                self.quoted(&written(key))?;
                self.push(self.colon)?;
            }
            self.value(value, depth + 1)?;
            if at + 1 < entries.len() { self.push(self.comma) } else { self.new_line(depth) }?;
        }
        self.push(&brackets[1..])
    }
}

/// Unlike `serde_json::Value`, this keeps the order of maps.
impl<'de> Deserialize<'de> for Val<'_> {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        json.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Val<'static>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Val::None)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Val::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Val::Int(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        number.try_into().map(Val::Int).map_err(E::custom)
    }

    /// A whole number beyond 64 bits arrives here too, and would lose digits.
    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        (number.abs() < i64::MAX as f64).then_some(Val::Float(number)).ok_or(E::custom("too large"))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Val::Made(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Val::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Entries::new();
        while let Some((key, value)) = map.next_entry()? {
            entries.insert(Key(key), value);
        }
        Ok(Val::Entries(Rc::new(entries)))
    }
}
