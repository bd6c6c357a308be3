//! The lines of a text, with their positions.

use quorate_base::ascii;
use quorate_base::diag::Span;

/// The length limit for a line with other characters than ASCII, in bytes. Each position in such a
/// line is counted from its start.
const UNICODE_LINE_MAX: usize = 4096;

#[derive(Clone)]
pub(super) struct Lines<'a> {
    text: &'a str,
    is_ascii: bool,
    /// The first byte and the number of the next line.
    start: usize,
    number: usize,
}

impl<'a> Lines<'a> {
    /// Returns `None` if the text has a tab, or another character with a special meaning.
    pub(super) fn of(text: &'a str) -> Option<Self> {
        let is_ascii = text.is_ascii();
        let is_usual = |line: &str| line.len() <= UNICODE_LINE_MAX && !line.chars().any(is_special);
        if ascii::has_control(text)
            || !(is_ascii || text.split('\n').all(|line| line.is_ascii() || is_usual(line)))
        {
            return None;
        }
        Some(Lines { text, is_ascii, start: 0, number: 1 })
    }
}

fn is_special(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

impl<'a> Iterator for Lines<'a> {
    type Item = Line<'a>;

    fn next(&mut self) -> Option<Line<'a>> {
        let rest = self.text.get(self.start..).filter(|rest| !rest.is_empty())?;
        let end = memchr::memchr(b'\n', rest.as_bytes());
        let text = &rest[..end.unwrap_or(rest.len())];
        let line = Line {
            text,
            has_break: end.is_some(),
            start: self.start,
            number: self.number,
            is_ascii: self.is_ascii || text.is_ascii(),
        };
        self.start += text.len() + 1;
        self.number += 1;
        Some(line)
    }
}

/// A line without its line break. Its columns count bytes, and start at 0.
#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    pub(super) text: &'a str,
    pub(super) has_break: bool,
    pub(super) start: usize,
    number: usize,
    is_ascii: bool,
}

impl<'a> Line<'a> {
    pub(super) fn span(&self, from: usize, to: usize) -> Span {
        let before = if self.is_ascii { from } else { self.text[..from].chars().count() };
        Span {
            start: self.start + from,
            end: self.start + to,
            line: self.number,
            column: before + 1,
        }
    }

    pub(super) fn byte(&self, column: usize) -> Option<u8> {
        self.text.as_bytes().get(column).copied()
    }

    pub(super) fn rest(&self, from: usize) -> &'a str {
        self.text.get(from..).unwrap_or_default()
    }

    /// The first column from this one on that has no space.
    pub(super) fn after_spaces(&self, mut column: usize) -> usize {
        while self.byte(column) == Some(b' ') {
            column += 1;
        }
        column
    }

    /// Whether only spaces and a comment follow from this column on.
    pub(super) fn ends_at(&self, column: usize) -> bool {
        let next = self.after_spaces(column);
        self.byte(next).is_none_or(|byte| byte == b'#' && next > column)
    }
}
