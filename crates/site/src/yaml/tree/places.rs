//! Converts the parser's character positions to the byte offsets and line numbers that all other
//! code uses. An index avoids a search through the whole text for each position.

use std::cell::Cell;

use quorate_base::diag::Span;

/// An index for finding the byte offset and the line of a character. It has one entry for every
/// [`STRIDE`] characters. One entry per line would use too much memory if the text has a huge
/// number of empty lines.
pub(crate) struct Places {
    marks: Vec<Mark>,
    /// Caches the last lookup, as a pair of the character index and the resulting [`Mark`]. The
    /// next lookup is usually only a few characters further in the text, so it can start from here.
    last: Cell<(usize, Mark)>,
}

/// The position of one character.
#[derive(Clone, Copy)]
struct Mark {
    /// The byte offset of the character.
    byte: usize,
    /// The line number, starting at 1.
    line: usize,
    /// The character index at which this line starts.
    line_start: usize,
}

const STRIDE: usize = 64;

impl Places {
    pub(crate) fn of(text: &str) -> Self {
        let mut marks = Vec::with_capacity(text.len() / STRIDE + 1);
        let (mut line, mut line_start) = (1, 0);
        if text.is_ascii() {
            for (number, part) in text.as_bytes().chunks(STRIDE).enumerate() {
                let byte = number * STRIDE;
                marks.push(Mark { byte, line, line_start });
                line += part.iter().filter(|byte| **byte == b'\n').count();
                let last = part.iter().rposition(|byte| *byte == b'\n');
                line_start = last.map_or(line_start, |last| byte + last + 1);
            }
            return Places::with(marks);
        }
        for (index, (byte, c)) in text.char_indices().enumerate() {
            if index % STRIDE == 0 {
                marks.push(Mark { byte, line, line_start });
            }
            if c == '\n' {
                (line, line_start) = (line + 1, index + 1);
            }
        }
        Places::with(marks)
    }

    fn with(marks: Vec<Mark>) -> Self {
        Places { marks, last: Cell::new((0, Mark { byte: 0, line: 1, line_start: 0 })) }
    }

    /// Finds the byte offset and the line of the character at the zero-based `index`. An index past
    /// the end gives the end of the text.
    fn mark(&self, text: &str, index: usize) -> Mark {
        let last = self.marks.len().saturating_sub(1);
        let at = (index / STRIDE).min(last);
        let Some(mark) = self.marks.get(at) else {
            return Mark { byte: text.len(), line: 1, line_start: 0 };
        };
        let (mut number, mut mark) = match self.last.get() {
            near if (at * STRIDE..=index).contains(&near.0) => near,
            _ => (at * STRIDE, *mark),
        };
        let rest = &text[mark.byte..];
        for c in rest.chars().take(index - number) {
            number += 1;
            mark.byte += c.len_utf8();
            if c == '\n' {
                (mark.line, mark.line_start) = (mark.line + 1, number);
            }
        }
        self.last.set((number, mark));
        mark
    }

    /// The position just before the character at `index`.
    pub(crate) fn at(&self, text: &str, index: usize) -> Span {
        let Mark { byte, line, line_start } = self.mark(text, index);
        Span { start: byte, end: byte, line, column: index.saturating_sub(line_start) + 1 }
    }

    /// The span of the characters `from..to`.
    pub(crate) fn between(&self, text: &str, from: usize, to: usize) -> Span {
        let start = self.at(text, from);
        Span { end: self.mark(text, to).byte.max(start.start), ..start }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn counted(text: &str, index: usize) -> Span {
        let before: String = text.chars().take(index).collect();
        let line = before.matches('\n').count() + 1;
        let line_start = before.rfind('\n').map_or(0, |at| before[..=at].chars().count());
        Span { start: before.len(), end: before.len(), line, column: index - line_start + 1 }
    }

    proptest! {
        #[test]
        fn places_are_the_same_in_any_order_of_lookups(
            text in prop_oneof!["[aä\n]{0,300}", "[a\n]{0,300}"],
            asked in prop::collection::vec(0_usize..300, 0..20),
        ) {
            let places = Places::of(&text);
            let length = text.chars().count();
            for index in asked.into_iter().map(|index| index.min(length)) {
                prop_assert_eq!(places.at(&text, index), counted(&text, index));
            }
        }
    }
}
