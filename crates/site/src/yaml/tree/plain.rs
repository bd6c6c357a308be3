//! A fast parser for a small, unambiguous subset of YAML.
//!
//! Each line is an entry of a map or an item of a list. The value is a word, a quoted string on the
//! same line, or a map such as `{a: b}`. The text contains only printable ASCII characters, and
//! has no comments or empty lines. Most generated files look like this.
//!
//! The full YAML parser needs about 150 CPU instructions per byte. Without this module, parsing a
//! generated file would take most of the agent's startup time. The full parser still reads all
//! other texts, including those with mistakes. Both parsers return the same tree with the same
//! positions. A test compares them.

use std::borrow::Cow;

use saphyr_parser::{Event, ScalarStyle};

use crate::yaml::lines::lines;
use quorate_base::ascii;
use quorate_base::diag::Span;

/// Receives the parser's events, such as a scalar or the start of a map, in order.
pub(crate) trait Taker {
    /// Processes the next event and its position. Returns `None` to stop the parser.
    fn take(&mut self, event: Event<'_>, span: Span) -> Option<()>;
}

/// Reads a text. Returns `None` if the text needs the full YAML parser. The caller must then
/// discard the events that `taker` has received.
pub(crate) fn read(text: &str, taker: &mut impl Taker) -> Option<()> {
    if !ascii::is_printable(text) {
        return None;
    }
    let mut reader = Lines { taker, open: Vec::new(), wanted: Wanted::Root };
    let (mut start, mut number) = (0, 1);
    for line in lines(text) {
        reader.line(Line { text: line.strip_suffix('\n').unwrap_or(line), start, number })?;
        start += line.len();
        number += 1;
    }
    reader.end()
}

/// A line, the position of its first byte, and its line number. Line numbers start at 1.
#[derive(Clone, Copy)]
struct Line<'a> {
    text: &'a str,
    start: usize,
    number: usize,
}

impl<'a> Line<'a> {
    /// The span of the columns `from..to`. Columns start at 0.
    fn span(&self, from: usize, to: usize) -> Span {
        let (start, end) = (self.start + from, self.start + to);
        Span { start, end, line: self.number, column: from + 1 }
    }

    fn rest(&self, from: usize) -> &'a str {
        self.text.get(from..).unwrap_or_default()
    }
}

/// A list or map that is not complete yet. The number is the indentation of the list's dashes or
/// the map's keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    List(usize),
    Map(usize),
}

/// The kinds of lines that may come next.
#[derive(Clone, Copy)]
enum Wanted {
    /// The next line must be the first entry of the document.
    Root,
    /// The previous line ended with `key:`, so the value for that key comes next. The number is the
    /// column of the key.
    Below(usize),
    /// The next line may continue any list or map that has not ended yet.
    More,
}

struct Lines<'t, T> {
    taker: &'t mut T,
    open: Vec<Open>,
    wanted: Wanted,
}

impl<T: Taker> Lines<'_, T> {
    fn line(&mut self, line: Line<'_>) -> Option<()> {
        let column = line.text.bytes().take_while(|byte| *byte == b' ').count();
        if !line.rest(column).starts_with("- ") {
            self.enter(line, column, Open::Map(column))?;
            return self.entry(line, column);
        }
        self.enter(line, column, Open::List(column))?;
        let inner = column + 2;
        if key(line.rest(inner)).is_none() {
            return self.value(line, inner);
        }
        self.begin(line, inner, Open::Map(inner))?;
        self.entry(line, inner)
    }

    /// Adjusts the nesting for a new line. Closes the lists and maps that end before this line, or
    /// opens the list or map that starts on it.
    fn enter(&mut self, line: Line<'_>, column: usize, of: Open) -> Option<()> {
        match std::mem::replace(&mut self.wanted, Wanted::More) {
            Wanted::Root => {
                (of == Open::Map(0)).then_some(())?;
                self.begin(line, column, of)
            }
            Wanted::Below(above) => {
                // A list below a key need not be indented: the dashes may be in the key's column.
                // The full parser starts such a list at its first item, not at the dash. This
                // parser must report the same position, so add 2 to skip the dash and the space.
                if of == Open::List(above) {
                    return self.begin(line, column + 2, of);
                }
                (column > above).then(|| self.begin(line, column, of))?
            }
            Wanted::More => {
                while let Some(last) = self.open.last().filter(|last| **last != of) {
                    let (Open::List(at) | Open::Map(at)) = *last;
                    let is_over = at > column || *last == Open::List(column);
                    is_over.then_some(())?;
                    self.close()?;
                }
                (!self.open.is_empty()).then_some(())
            }
        }
    }

    fn begin(&mut self, line: Line<'_>, column: usize, what: Open) -> Option<()> {
        self.open.push(what);
        let event = match what {
            Open::List(_) => Event::SequenceStart(0, None),
            Open::Map(_) => Event::MappingStart(0, None),
        };
        self.taker.take(event, line.span(column, column))
    }

    fn close(&mut self) -> Option<()> {
        let event = match self.open.pop()? {
            Open::List(_) => Event::SequenceEnd,
            Open::Map(_) => Event::MappingEnd,
        };
        self.taker.take(event, Span::default())
    }

    /// Reads a key, and also its value if the value is on the same line.
    fn entry(&mut self, line: Line<'_>, column: usize) -> Option<()> {
        let key = key(line.rest(column))?;
        self.word(line, column, key)?;
        let colon = column + key.len();
        if line.text.len() == colon + 1 {
            self.wanted = Wanted::Below(column);
            return Some(());
        }
        self.value(line, colon + 2)
    }

    /// Reads a value that starts at `column` and extends to the end of the line.
    fn value(&mut self, line: Line<'_>, column: usize) -> Option<()> {
        let text = line.rest(column);
        let (text, style) = match text.as_bytes().first()? {
            b'\'' => (Cow::Borrowed(single(text)?), ScalarStyle::SingleQuoted),
            b'"' => (Cow::Owned(double(text)?), ScalarStyle::DoubleQuoted),
            b'{' => return self.braces(line, column),
            _ => (Cow::Borrowed(is_words(text).then_some(text)?), ScalarStyle::Plain),
        };
        let span = line.span(column, line.text.len());
        self.taker.take(Event::Scalar(text, style, 0, None), span)
    }

    /// Reads a one-line map such as `{a: b, c: d}`. Each value must pass [`is_word`].
    fn braces(&mut self, line: Line<'_>, column: usize) -> Option<()> {
        let inside = line.rest(column).strip_prefix('{')?.strip_suffix('}')?;
        self.taker.take(Event::MappingStart(0, None), line.span(column, column + 1))?;
        let mut at = column + 1;
        for pair in inside.split(", ") {
            let (name, word) = pair.split_once(": ")?;
            (key(pair) == Some(name) && is_word(word)).then_some(())?;
            self.word(line, at, name)?;
            self.word(line, at + name.len() + 2, word)?;
            at += pair.len() + 2;
        }
        self.taker.take(Event::MappingEnd, Span::default())
    }

    fn word(&mut self, line: Line<'_>, column: usize, word: &str) -> Option<()> {
        let event = Event::Scalar(Cow::Borrowed(word), ScalarStyle::Plain, 0, None);
        self.taker.take(event, line.span(column, column + word.len()))
    }

    fn end(mut self) -> Option<()> {
        // Give up if the last key has no value, or if there is no key. The full YAML parser handles
        // these texts.
        matches!(self.wanted, Wanted::More).then_some(())?;
        while !self.open.is_empty() {
            self.close()?;
        }
        Some(())
    }
}

/// Returns the key at the start of `text`, such as `name` in `name: a`. A key is a word followed by
/// a colon. After the colon, there must be a space or the end of the text.
fn key(text: &str) -> Option<&str> {
    let is_key = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let length = text.bytes().take_while(|byte| is_key(byte)).count();
    let (key, rest) = text.split_at(length);
    let is_word = key.bytes().next()?.is_ascii_alphanumeric() && length <= KEY_MAX;
    (is_word && (rest == ":" || rest.starts_with(": "))).then_some(key)
}

/// The length limit for a key, in bytes. It must not exceed 1024, the limit of the full YAML
/// parser.
const KEY_MAX: usize = 256;

/// Whether the text is a simple word. YAML reads such a word as one unquoted scalar, wherever the
/// word appears.
fn is_word(text: &str) -> bool {
    let first = text.bytes().next();
    first.is_some_and(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'/' | b'~'))
        && ascii::is_path_like(text)
}

/// Whether the text consists of simple words ([`is_word`]) with single spaces between them.
fn is_words(text: &str) -> bool {
    is_word(text) || text.split(' ').all(is_word)
}

/// The text between a pair of single quotes. `None` if that text contains another single quote.
fn single(text: &str) -> Option<&str> {
    let inside = text.strip_prefix('\'')?.strip_suffix('\'')?;
    (!inside.contains('\'')).then_some(inside)
}

/// Strips the double quotes from a string and resolves its escape sequences. Returns `None` if the
/// string needs the full YAML parser.
fn double(text: &str) -> Option<String> {
    let mut rest = text.strip_prefix('"')?.strip_suffix('"')?;
    let mut meant = String::with_capacity(rest.len());
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest.as_bytes()) {
        meant.push_str(&rest[..at]);
        meant.push(match rest.get(at..at + 2)? {
            r"\n" => '\n',
            r"\t" => '\t',
            _ => return None,
        });
        rest = &rest[at + 2..];
    }
    meant.push_str(rest);
    Some(meant)
}

#[cfg(test)]
mod tests;
