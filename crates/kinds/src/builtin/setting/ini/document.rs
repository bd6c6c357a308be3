//! A parsed file.
//!
//! A file can have thousands of settings, and each of them may edit it. So a document parses only
//! the lines that an edit has changed, and answers the usual questions without visiting each line.

use std::ops::Range;

use super::counts::LineCounts;
use super::dialect::{Continuation, Dialect};
use super::foreign::Nesting;
use super::line::{Line, LineReader, Role, Separator, blanks, disabled, is_comment};
use crate::shared::lines::{self, Difference};

/// The tag of a header. See [`Document::tags`].
const HEADER_TAG: u8 = 0;
/// The tag of any other line without a key.
const KEYLESS_TAG: u8 = 1;

#[derive(Clone, PartialEq)]
pub(super) struct Document {
    pub(super) bytes: Vec<u8>,
    pub(super) dialect: &'static Dialect,
    pub(super) style: Separator,
    pub(super) lines: Vec<Line>,
    /// For each line, a hash of its key, even if the setting is disabled. Unlike the positions in a
    /// map, these stay right when a line is inserted, and single bytes are quick to search.
    tags: Vec<u8>,
    pub(super) counts: LineCounts,
    pub(super) nesting: Nesting,
    /// Whether a line has a quote that is not closed. An edit anywhere below could close it.
    has_open_quote: bool,
}

/// The lines that an edit has changed.
struct Reparsed {
    /// The positions of the old lines that go.
    replaced: Range<usize>,
    lines: Vec<Line>,
    /// The new number of the line after them, if there is one.
    next_number: Option<usize>,
    has_open_quote: bool,
}

/// The same for all spellings of a key.
fn tag_of_key(key: &str, dialect: &Dialect) -> u8 {
    let letters = dialect.folded(key).to_ascii_lowercase().into_bytes();
    let hash = letters.iter().fold(0_u8, |hash, byte| hash.wrapping_mul(37).wrapping_add(*byte));
    hash.max(KEYLESS_TAG + 1)
}

impl Document {
    pub(super) fn empty(dialect: &'static Dialect, style: Separator) -> Document {
        Document {
            bytes: Vec::new(),
            dialect,
            style,
            lines: Vec::new(),
            tags: Vec::new(),
            counts: LineCounts::default(),
            nesting: Nesting::Flat,
            has_open_quote: false,
        }
    }

    /// Makes this the parse of another content.
    pub(super) fn update(&mut self, bytes: &[u8], style: Separator) {
        if style != self.style || self.has_open_quote {
            *self = Document::empty(self.dialect, style);
        }
        let Reparsed { replaced, lines, next_number, has_open_quote } = self.reparse(bytes);

        // The lines below only move.
        if let Some(next_number) = next_number {
            let old_number = self.lines[replaced.end].number;
            let moved = |offset: usize| offset + bytes.len() - self.bytes.len();
            for line in &mut self.lines[replaced.end..] {
                line.number = line.number + next_number - old_number;
                line.range = moved(line.range.start)..moved(line.range.end);
            }
        }

        let tags = Vec::from_iter(lines.iter().map(|line| self.tag_of(line)));
        self.tags.splice(replaced.clone(), tags);
        for line in &lines {
            self.counts.add(line, 1);
        }
        for line in self.lines.splice(replaced, lines) {
            self.counts.add(&line, -1);
        }
        bytes.clone_into(&mut self.bytes);
        self.has_open_quote = has_open_quote;
        self.nesting = self.find_nesting();
    }

    /// Parses the changed lines of `bytes`, and goes on until a line reads as it did before.
    fn reparse(&self, bytes: &[u8]) -> Reparsed {
        let changed = lines::difference(&self.bytes, bytes);
        let first = self.first_line_affected_by(&changed);
        let mut reader = LineReader::new(bytes, self.dialect, self.style);
        let mut lines: Vec<Line> = Vec::new();
        while let Some(line) = reader.line_after(lines.last().or(self.lines[..first].last())) {
            if !reader.has_open_quote
                && let Some(end) = self.position_of_unchanged(&line, &changed)
            {
                let next_number = Some(line.number);
                return Reparsed {
                    replaced: first..end,
                    lines,
                    next_number,
                    has_open_quote: false,
                };
            }
            lines.push(line);
        }
        let replaced = first..self.lines.len();
        Reparsed { replaced, lines, next_number: None, has_open_quote: reader.has_open_quote }
    }

    /// The position of the last line above a change whose value could go on in the changed lines.
    fn first_line_affected_by(&self, changed: &Difference) -> usize {
        let above = self.lines.partition_point(|line| line.range.start < changed.old.start);
        let skips_remarks = matches!(
            self.dialect.continuation,
            Continuation::Backslash | Continuation::Indentation
        );
        let may_go_on = |line: &Line| !skips_remarks || !line.is_remark();
        self.lines[..above].iter().rposition(may_go_on).unwrap_or(0)
    }

    /// The old position of a line below a change, if its meaning has stayed the same. Then so has
    /// that of all further lines.
    fn position_of_unchanged(&self, line: &Line, changed: &Difference) -> Option<usize> {
        let old_start = changed.old.end + line.range.start.checked_sub(changed.new.end)?;
        let position = self.lines.binary_search_by_key(&old_start, |old| old.range.start).ok()?;
        let old = &self.lines[position];
        let is_same =
            old.text == line.text && old.role == line.role && old.section() == line.section();
        is_same.then_some(position)
    }

    fn tag_of(&self, line: &Line) -> u8 {
        match line.entry().or_else(|| disabled(&line.text, self.dialect, self.style)) {
            Some(entry) => tag_of_key(&String::from_utf8_lossy(entry.key), self.dialect),
            None if line.role == Role::Header => HEADER_TAG,
            None => KEYLESS_TAG,
        }
    }

    /// The lines that have one of these keys, also as a comment, and a few others.
    pub(super) fn candidates_for(&self, keys: &[&str]) -> impl Iterator<Item = &Line> + use<'_> {
        let with_key = |key: &&str| memchr::memchr_iter(tag_of_key(key, self.dialect), &self.tags);
        let mut positions = Vec::from_iter(keys.iter().flat_map(with_key));
        positions.sort_unstable();
        positions.dedup();
        positions.into_iter().map(|position| &self.lines[position])
    }

    /// The lines above the first header, and those of each section. No part is empty.
    pub(super) fn parts(&self) -> Vec<&[Line]> {
        let mut parts = Vec::new();
        let mut start = 0;
        for end in memchr::memchr_iter(HEADER_TAG, &self.tags).chain([self.lines.len()]) {
            if end > start {
                parts.push(&self.lines[start..end]);
            }
            start = end;
        }
        parts
    }

    /// The lines after `line`.
    pub(super) fn after(&self, line: &Line) -> &[Line] {
        &self.lines[self.lines.partition_point(|other| other.number <= line.number)..]
    }

    pub(super) fn has_sections(&self) -> bool {
        self.lines.last().is_some_and(|line| line.section().is_some())
    }

    /// The end of a comment line and of the indented comment lines that continue it.
    pub(super) fn end_of_comment(&self, line: &Line) -> usize {
        let following = self.after(line).iter();
        let continued = following
            .take_while(|next| is_comment(&next.text) && blanks(&next.text) > blanks(&line.text));
        continued.last().map_or(line.range.end, |last| last.range.end)
    }

    /// The separator for a new setting. Every program that accepts `=` accepts it without spaces.
    pub(super) fn gap(&self) -> &'static [u8] {
        match self.style {
            Separator::Space => b" ",
            Separator::Colon => b": ",
            Separator::Equals if self.counts.spaced_equals > self.counts.bare_equals => b" = ",
            Separator::Equals => b"=",
        }
    }
}
