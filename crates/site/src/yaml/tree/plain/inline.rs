//! Reads the keys and values within one line. A function that reads returns the column at which it
//! has ended, or `None` if the text needs the full parser.

use std::borrow::Cow;

use saphyr_parser::{Event, ScalarStyle};

use super::Taker;
use super::line::Line;
use quorate_base::diag::Span;

/// The length limit for a key, in bytes. That of the full parser is 1024.
const KEY_MAX: usize = 256;
/// A text without quotes cannot start with one of these.
const INDICATORS: &[u8] = b" -?:,[]{}#&*!|>'\"%@`";

/// The key that starts in this column, such as `name` in `name: a`.
pub(super) fn key<'a>(line: Line<'a>, column: usize) -> Option<&'a str> {
    let mut end = column;
    while let Some(byte) = line.byte(end)
        && (byte.is_ascii_alphanumeric()
            || end > column && matches!(byte, b'_' | b'-' | b'.' | b'/'))
    {
        end += 1;
    }
    let has_colon = line.byte(end) == Some(b':') && matches!(line.byte(end + 1), None | Some(b' '));
    (has_colon && (1..=KEY_MAX).contains(&(end - column))).then(|| &line.text[column..end])
}

/// Hands on a text without quotes.
pub(super) fn take_plain(
    line: Line<'_>,
    column: usize,
    text: &str,
    taker: &mut impl Taker,
) -> Option<usize> {
    let end = column + text.len();
    let event = Event::Scalar(Cow::Borrowed(text), ScalarStyle::Plain, 0, None);
    taker.take(event, line.span(column, end))?;
    Some(end)
}

/// Reads a value that only a comment may follow.
pub(super) fn rest_of_line(line: Line<'_>, column: usize, taker: &mut impl Taker) -> Option<()> {
    let end = match line.byte(column)? {
        b'"' | b'\'' | b'[' | b'{' => enclosed(line, column, taker)?,
        _ => take_plain(line, column, plain_text(line.rest(column))?, taker)?,
    };
    line.ends_at(end).then_some(())
}

/// The text without quotes at the start of `rest`, which ends before a comment.
fn plain_text(rest: &str) -> Option<&str> {
    let bytes = rest.as_bytes();
    let is_signed = || rest.trim_start_matches('-').starts_with(char::is_alphanumeric);
    if INDICATORS.contains(bytes.first()?) && !is_signed() {
        return None;
    }

    let mut end = bytes.len();
    for at in memchr::memchr2_iter(b':', b'#', bytes) {
        if bytes[at] == b':' && matches!(bytes.get(at + 1), None | Some(b' ')) {
            return None;
        }
        if bytes[at] == b'#' && bytes[at - 1] == b' ' {
            end = at;
            break;
        }
    }
    Some(rest[..end].trim_ascii_end())
}

/// Reads a value in quotes, brackets or braces.
fn enclosed(line: Line<'_>, column: usize, taker: &mut impl Taker) -> Option<usize> {
    let (style, (text, length)) = match line.byte(column)? {
        b'"' => (ScalarStyle::DoubleQuoted, double_quoted(line.rest(column + 1))?),
        b'\'' => (ScalarStyle::SingleQuoted, single_quoted(line.rest(column + 1))?),
        first => return collection(line, column, first == b'{', taker),
    };
    let end = column + length + 2;
    // The full parser counts the spaces and the comment after the quotes as part of the value.
    let span_end = if line.ends_at(end) { line.text.len() } else { line.after_spaces(end) };
    taker.take(Event::Scalar(Cow::Owned(text), style, 0, None), line.span(column, span_end))?;
    Some(end)
}

/// Reads `{a: b, c: d}` or `[a, b]`. The taker limits the depth.
fn collection(
    line: Line<'_>,
    column: usize,
    is_map: bool,
    taker: &mut impl Taker,
) -> Option<usize> {
    let (start, end, closing) = match is_map {
        true => (Event::MappingStart(0, None), Event::MappingEnd, b'}'),
        false => (Event::SequenceStart(0, None), Event::SequenceEnd, b']'),
    };
    taker.take(start, line.span(column, column))?;

    let mut at = line.after_spaces(column + 1);
    while line.byte(at)? != closing {
        if is_map {
            let colon = take_plain(line, at, key(line, at)?, taker)?;
            at = line.after_spaces(colon + 1);
        }
        at = line.after_spaces(element(line, at, taker)?);
        if line.byte(at)? == b',' {
            at = line.after_spaces(at + 1);
        } else if line.byte(at)? != closing {
            return None;
        }
    }
    taker.take(end, Span::default())?;
    Some(at + 1)
}

/// Reads a value inside brackets or braces.
fn element(line: Line<'_>, column: usize, taker: &mut impl Taker) -> Option<usize> {
    if matches!(line.byte(column)?, b'"' | b'\'' | b'[' | b'{') {
        return enclosed(line, column, taker);
    }
    let rest = line.rest(column);
    let end = rest.bytes().position(|byte| matches!(byte, b',' | b'[' | b']' | b'{' | b'}'))?;
    // The full parser rejects some dashes before such a sign.
    let text = plain_text(&rest[..end]).filter(|text| !text.ends_with('-'))?;
    take_plain(line, column, text, taker)
}

/// The text up to the closing single quote, and the position of that quote.
fn single_quoted(rest: &str) -> Option<(String, usize)> {
    let mut meant = String::new();
    let mut from = 0;
    loop {
        let at = from + memchr::memchr(b'\'', &rest.as_bytes()[from..])?;
        meant.push_str(&rest[from..at]);
        if rest.as_bytes().get(at + 1) != Some(&b'\'') {
            return Some((meant, at));
        }
        meant.push('\'');
        from = at + 2;
    }
}

/// The text up to the closing double quote, and the position of that quote.
fn double_quoted(rest: &str) -> Option<(String, usize)> {
    let bytes = rest.as_bytes();
    let mut meant = String::with_capacity(memchr::memchr(b'"', bytes)?);
    let mut from = 0;
    loop {
        let at = from + memchr::memchr2(b'"', b'\\', &bytes[from..])?;
        meant.push_str(&rest[from..at]);
        if bytes[at] == b'"' {
            return Some((meant, at));
        }
        meant.push(match bytes.get(at + 1)? {
            b'n' => '\n',
            b't' => '\t',
            b'"' => '"',
            b'\\' => '\\',
            _ => return None,
        });
        from = at + 2;
    }
}
