//! Converts the raw text of a YAML scalar to the type that its field requires.
//!
//! Numbers are neither rounded nor truncated. A number may be in quotes, unless it starts with a
//! zero that could mean octal.

use std::collections::BTreeMap;

use super::tree::node::{Data, Node};
use super::tree::syntax_errors::{self, brief};
use super::{habits, notation};
use crate::yaml::findings::Findings;
use quorate_base::diag::Diagnostic;
use quorate_base::spec::Value;
use quorate_kinds::kind::{FieldDef, FieldType};

/// Reads the value of the field `name`. Returns `None` if the value is null, so that the field gets
/// its default. For an invalid value, reports an error and also returns `None`.
pub(crate) fn value(ty: FieldType, name: &str, node: &Node, sink: &mut Findings) -> Option<Value> {
    if node.is_null() {
        return None;
    }
    match ty {
        FieldType::Str => text(name, node, sink).map(Value::Str),
        FieldType::Bool => boolean(name, node, sink).map(Value::Bool),
        FieldType::Int => integer(name, node, sink).map(Value::Int),
        FieldType::StrList => list(name, node, sink),
        FieldType::StrMap => map(name, node, sink),
    }
}

/// Like [`value`], for a field of a resource. Some fields have a second [`notation`].
pub(crate) fn field(field: &FieldDef, node: &Node, sink: &mut Findings) -> Option<Value> {
    if node.is_null() {
        return None;
    }

    let read = notation::field(field, node, sink);
    if read.is_none()
        && let Some(help) = habits::for_type(field.name)
    {
        sink.advise(help);
    }
    read
}

/// The raw text of a scalar.
pub(crate) fn text(name: &str, node: &Node, sink: &mut Findings) -> Option<String> {
    match &node.data {
        Data::Scalar { text, .. } => {
            if !text.is_ascii() {
                doubt(name, text, node, sink);
            }
            Some(text.clone())
        }
        _ => {
            let help = "write one value, in quotes if it contains `: ` or starts with `[` or `{`";
            refuse(name, "a string", node, Some(help), sink)
        }
    }
}

/// Warns about curly quotes and invisible characters around a value. Both often come from pasted
/// text.
fn doubt(name: &str, text: &str, node: &Node, sink: &mut Findings) {
    const QUOTES: [char; 8] = [
        '\u{201c}', '\u{201d}', '\u{201e}', '\u{201f}', '\u{2018}', '\u{2019}', '\u{201a}',
        '\u{201b}',
    ];
    let line = text.trim_suffix('\n');
    let inside = line.strip_circumfix(QUOTES, QUOTES);
    if let (Some(inside), Data::Scalar { plain: true, .. }) = (inside, &node.data) {
        let message = format!(
            "the curly quotes become part of `{name}`, because YAML recognizes only straight \
                 quotes"
        );
        let found = Diagnostic::mistake(node.span, message);
        sink.add(found.with_help(format!("write \"{}\"", brief(inside))));
        return;
    }
    let hidden = |c: Option<char>| c.and_then(|c| syntax_errors::invisible(c).map(|_| c));
    if let Some(c) = hidden(line.chars().next_back()).or(hidden(line.chars().next())) {
        let what = syntax_errors::named(&c.to_string()).unwrap_or_default();
        let message = format!("`{name}` begins or ends with {what}, which cannot be seen");
        let help = "remove the character, or write it as an escape sequence in double quotes";
        sink.add(Diagnostic::mistake(node.span, message).with_help(help));
    }
}

/// A boolean in one of the spellings of YAML 1.1.
pub(crate) fn boolean(name: &str, node: &Node, sink: &mut Findings) -> Option<bool> {
    match node.text().and_then(truth) {
        Some(found) => Some(found),
        None => refuse(name, "true or false", node, None, sink),
    }
}

fn truth(text: &str) -> Option<bool> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Some(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Some(false)
        }
        _ => None,
    }
}

/// Reads a whole number.
pub(crate) fn integer(name: &str, node: &Node, sink: &mut Findings) -> Option<i64> {
    integer_or(name, node, None, sink)
}

/// Like [`integer`], but takes a fallback hint (`otherwise`) for the error message. The hint is
/// shown if the text is not a whole number and [`whole`] has no better hint.
pub(crate) fn integer_or(
    name: &str,
    node: &Node,
    otherwise: Option<&str>,
    sink: &mut Findings,
) -> Option<i64> {
    let wanted = "a whole number";
    match &node.data {
        Data::Scalar { text, plain } => match (whole(text), plain) {
            (Ok(number), true) => Some(number),
            (Ok(number), false) if number.to_string() == *text => Some(number),
            (Ok(_), false) => refuse(name, wanted, node, Some("remove the quotes"), sink),
            (Err(help), _) => refuse(name, wanted, node, help.or(otherwise), sink),
        },
        _ => refuse(name, wanted, node, None, sink),
    }
}

/// Parses a whole number in the notation of YAML 1.1. The error may contain a hint on how to write
/// the number.
pub(crate) fn whole(text: &str) -> Result<i64, Option<&'static str>> {
    let (negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    if !digits.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(None);
    }
    let digits = digits.replace('_', "");
    let (radix, rest) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits.as_str()),
    };
    if rest.starts_with(['+', '-']) {
        return Err(None);
    }
    match i128::from_str_radix(rest, radix) {
        Ok(number) => {
            let number = if negative { -number } else { number };
            i64::try_from(number).map_err(|_| Some("it does not fit in 64 bits"))
        }
        Err(_) if radix == 8 && rest.bytes().all(|digit| digit.is_ascii_digit()) => {
            Err(Some("a leading zero makes it octal; remove the zero"))
        }
        Err(_) if rest.parse::<f64>().is_ok() => Err(Some("write it without a fraction")),
        Err(_) => Err(None),
    }
}

/// Parses a rate, which is a number above zero. Fractions and `.inf` are allowed.
pub(crate) fn rate(name: &str, node: &Node, sink: &mut Findings) -> Option<f64> {
    let wanted = "a number above 0, or .inf";
    match &node.data {
        Data::Scalar { text, plain } => match (real(text), plain) {
            (Some(number), true) if number > 0.0 => Some(number),
            (Some(number), false) if number > 0.0 => Some(number),
            _ => refuse(name, wanted, node, None, sink),
        },
        _ => refuse(name, wanted, node, None, sink),
    }
}

/// Parses a number in the notation of YAML 1.1, with or without a fraction.
fn real(text: &str) -> Option<f64> {
    let digits = text.trim_prefix('+');
    if matches!(digits, ".inf" | ".Inf" | ".INF") {
        return Some(f64::INFINITY);
    }
    if let Ok(number) = whole(text) {
        return Some(number as f64);
    }
    let written = |byte: u8| byte.is_ascii_digit() || b"+-._eE".contains(&byte);
    if !text.bytes().all(written) || !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // Reject an invalid octal number such as `09`, instead of reading it as a decimal number.
    if !text.contains(['.', 'e', 'E']) {
        return None;
    }
    text.replace('_', "").parse().ok().filter(|number: &f64| number.is_finite())
}

fn list(name: &str, node: &Node, sink: &mut Findings) -> Option<Value> {
    let Data::List(items) = &node.data else {
        let help = matches!(node.data, Data::Scalar { .. })
            .then_some("write it as `[VALUE]`, or `[A, B]` for several");
        return refuse(name, "a list of strings", node, help, sink);
    };
    let before = sink.mark();
    let mut values = Vec::with_capacity(items.len());
    for (at, item) in items.iter().enumerate() {
        values.extend(element(&format!("{name}[{at}]"), item, sink));
    }
    (sink.mark() == before).then_some(Value::List(values))
}

fn map(name: &str, node: &Node, sink: &mut Findings) -> Option<Value> {
    let Data::Map(entries) = &node.data else {
        return refuse(name, "a map of strings", node, Some("write it as `{KEY: VALUE}`"), sink);
    };
    let before = sink.mark();
    let mut values = BTreeMap::new();
    for entry in entries {
        let key = &entry.key.text;
        if let Some(value) = element(&format!("{name}.{key}"), &entry.value, sink) {
            values.insert(key.to_string(), value);
        }
    }
    (sink.mark() == before).then_some(Value::Map(values))
}

/// Reads one element of a list or map as a string. For a field, null means "use the default". An
/// element has no default, so null is an error here.
fn element(name: &str, node: &Node, sink: &mut Findings) -> Option<Value> {
    if node.is_null() {
        return refuse(name, "a string", node, Some("for an empty string, write ''"), sink);
    }
    text(name, node, sink).map(Value::Str)
}

/// Reports an error such as "`name` takes a string, not a list". Always returns `None`, for the
/// caller to pass on.
pub(crate) fn refuse<T>(
    name: &str,
    wanted: &str,
    node: &Node,
    help: Option<&str>,
    sink: &mut Findings,
) -> Option<T> {
    let is = match &node.data {
        Data::Scalar { text, plain: true } if !text.is_empty() => format!("`{}`", brief(text)),
        _ => node.what().to_owned(),
    };
    let found = Diagnostic::error(node.span, format!("`{name}` takes {wanted}, not {is}"));
    sink.add(Diagnostic { help: help.map(str::to_owned), ..found });
    None
}
