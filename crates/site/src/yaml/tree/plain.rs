//! A fast parser for the YAML that most files have: maps and lists by indentation, comments, texts
//! after `|`, and values that end on their line.
//!
//! The full YAML parser needs about 150 CPU instructions per byte, which would be the largest part
//! of the agent's start. It still reads all other texts, including those with mistakes. Both
//! parsers return the same tree with the same positions. A test compares them.

mod inline;
mod line;

use std::borrow::Cow;

use saphyr_parser::{Event, ScalarStyle};

use self::line::{Line, Lines};
use quorate_base::diag::Span;

/// Receives the parser's events, such as a scalar or the start of a map, in order.
pub(crate) trait Taker {
    /// Processes the next event and its position. Returns `None` to stop the parser.
    fn take(&mut self, event: Event<'_>, span: Span) -> Option<()>;
}

/// Reads a text. Returns `None` if the text needs the full YAML parser. The caller must then
/// discard the events that `taker` has received.
pub(crate) fn read(text: &str, taker: &mut impl Taker) -> Option<()> {
    let lines = Lines::of(text)?;
    let mut reader = BlockReader { lines, taker, open: Vec::new(), wanted: Wanted::Start };
    while let Some(line) = reader.lines.next() {
        reader.line(line)?;
    }
    reader.end()
}

/// A list or map that is not complete yet. The number is the indentation of the list's dashes or
/// the map's keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    List(usize),
    Map(usize),
}

impl Open {
    fn column(self) -> usize {
        let (Open::List(column) | Open::Map(column)) = self;
        column
    }
}

/// The kinds of lines that may come next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// The marker `---`, or the first entry of the document.
    Start,
    /// The first entry of the document.
    Root,
    /// The value of the key in this column, which has ended the previous line.
    Below(usize),
    /// The next line may continue any list or map that has not ended yet.
    More,
}

struct BlockReader<'a, T> {
    lines: Lines<'a>,
    taker: &'a mut T,
    open: Vec<Open>,
    wanted: Wanted,
}

impl<T: Taker> BlockReader<'_, T> {
    fn line(&mut self, line: Line<'_>) -> Option<()> {
        let column = line.after_spaces(0);
        if matches!(line.byte(column), None | Some(b'#')) {
            return Some(());
        }
        if self.wanted == Wanted::Start && line.text == "---" {
            self.wanted = Wanted::Root;
            return Some(());
        }

        if line.byte(column) != Some(b'-') || line.byte(column + 1) != Some(b' ') {
            self.enter(line, Open::Map(column), column)?;
            return self.entry(line, column, inline::key(line, column)?);
        }
        let item = line.after_spaces(column + 1);
        self.enter(line, Open::List(column), item)?;
        let Some(key) = inline::key(line, item) else { return self.value(line, item) };
        self.begin(line, item, Open::Map(item))?;
        self.entry(line, item, key)
    }

    /// Closes the lists and maps that end before this line, or opens the one that starts on it.
    /// `content` is the column of the line's key or item.
    fn enter(&mut self, line: Line<'_>, of: Open, content: usize) -> Option<()> {
        let column = of.column();
        match std::mem::replace(&mut self.wanted, Wanted::More) {
            Wanted::Start | Wanted::Root if of == Open::Map(0) => self.begin(line, column, of),
            // The dashes may be in the key's column. The full parser starts such a list at its
            // first item.
            Wanted::Below(above) if of == Open::List(above) => self.begin(line, content, of),
            Wanted::Below(above) if column > above => self.begin(line, column, of),
            Wanted::More => {
                while let Some(last) = self.open.last().filter(|last| **last != of) {
                    let is_over = last.column() > column || *last == Open::List(column);
                    is_over.then_some(())?;
                    self.close()?;
                }
                (!self.open.is_empty()).then_some(())
            }
            _ => None,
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

    /// Reads a key, and also its value if that starts on the same line.
    fn entry(&mut self, line: Line<'_>, column: usize, key: &str) -> Option<()> {
        let colon = inline::take_plain(line, column, key, self.taker)?;
        if line.ends_at(colon + 1) {
            self.wanted = Wanted::Below(column);
            return Some(());
        }
        self.value(line, line.after_spaces(colon + 1))
    }

    fn value(&mut self, line: Line<'_>, column: usize) -> Option<()> {
        if line.byte(column) != Some(b'|') {
            return inline::rest_of_line(line, column, self.taker);
        }
        let keeps_break = line.byte(column + 1) != Some(b'-');
        line.ends_at(column + if keeps_break { 1 } else { 2 }).then_some(())?;
        self.literal_text(keeps_break)
    }

    /// Reads the lines below a `|`.
    fn literal_text(&mut self, keeps_break: bool) -> Option<()> {
        let first = self.lines.clone().next()?;
        let margin = first.after_spaces(0);
        (margin > self.open.last()?.column() && margin < first.text.len()).then_some(())?;

        let mut text = String::new();
        // The length without the line breaks at the end.
        let mut length = 0;
        let mut span = first.span(margin, margin);
        while let Some(line) = self.lines.clone().next() {
            line.has_break.then_some(())?;
            let indentation = line.after_spaces(0);
            if indentation < margin && indentation < line.text.len() {
                span.end = line.start + indentation;
                break;
            }
            if line.text.len() > margin {
                text.push_str(line.rest(margin));
                length = text.len();
            }
            text.push('\n');
            span.end = line.start + line.text.len() + 1;
            self.lines.next();
        }

        text.truncate(length + usize::from(keeps_break));
        self.taker.take(Event::Scalar(Cow::Owned(text), ScalarStyle::Literal, 0, None), span)
    }

    fn end(mut self) -> Option<()> {
        // The full parser handles a text without a key, and a last key without a value.
        (self.wanted == Wanted::More).then_some(())?;
        while !self.open.is_empty() {
            self.close()?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests;
