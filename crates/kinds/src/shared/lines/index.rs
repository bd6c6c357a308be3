//! Finds a line of which only a digest is known, without hashing the whole file for each search.
//!
//! The index remembers which text each digest stands for, and then searches for that text. This
//! knowledge never becomes wrong, so the index only has to learn the lines that an edit has added.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::ledger::digest;
use quorate_machine::line_end;

/// Says how the ledger names a line.
pub(crate) trait Naming {
    /// The part of a line that its name depends on. `None` if the line has no name.
    fn part(line: &[u8]) -> Option<Vec<u8>>;

    fn name(part: &[u8]) -> String {
        digest(part)
    }
}

/// Names a line by the digest of its text, without the line ending.
#[derive(Default)]
pub(crate) struct ByText;

impl Naming for ByText {
    fn part(line: &[u8]) -> Option<Vec<u8>> {
        Some(line_end::without(line).to_vec())
    }
}

/// Like [`ByText`], without the white space around the text.
#[derive(Default)]
pub(crate) struct ByTrimmedText;

impl Naming for ByTrimmedText {
    fn part(line: &[u8]) -> Option<Vec<u8>> {
        Some(line.trim_ascii().to_vec())
    }
}

#[derive(Default)]
pub(crate) struct LineIndex<N> {
    known: Mutex<KnownLines>,
    naming: PhantomData<N>,
}

#[derive(Default)]
struct KnownLines {
    parts_by_name: HashMap<String, Vec<u8>>,
    /// The last text of which the index has learned all lines.
    text: Vec<u8>,
}

impl KnownLines {
    fn learn<N: Naming>(&mut self, text: &[u8]) {
        let parts = super::of(text).into_iter().filter_map(N::part);
        self.parts_by_name.extend(parts.map(|part| (N::name(&part), part)));
    }
}

impl<N: Naming> LineIndex<N> {
    /// Learns the name of a line, so that a search for it has to hash nothing.
    pub(crate) fn learn(&self, line: &[u8]) {
        self.lock().learn::<N>(line);
    }

    /// The places of the lines with this name, from top to bottom.
    pub(crate) fn find<'t>(
        &self,
        name: &str,
        text: &'t [u8],
    ) -> impl Iterator<Item = Range<usize>> + use<'t, N> {
        self.find_from(name, text, 0)
    }

    /// Like [`LineIndex::find`], but skips the lines before the offset `start`.
    pub(crate) fn find_from<'t>(
        &self,
        name: &str,
        text: &'t [u8],
        start: usize,
    ) -> impl Iterator<Item = Range<usize>> + use<'t, N> {
        self.part_named(name, text).into_iter().flat_map(move |part| {
            let candidates = super::containing_from(text, start, &part);
            candidates.filter(move |line| N::part(&text[line.clone()]).as_ref() == Some(&part))
        })
    }

    /// Whether the text has a line with this name.
    pub(crate) fn has(&self, name: &str, text: &[u8]) -> bool {
        self.find(name, text).next().is_some()
    }

    /// What a name stands for. If the result is `None`, then `text` has no such line.
    fn part_named(&self, name: &str, text: &[u8]) -> Option<Vec<u8>> {
        let mut known = self.lock();
        if !known.parts_by_name.contains_key(name) {
            let added = super::difference(&known.text, text).new;
            known.learn::<N>(&text[added]);
            text.clone_into(&mut known.text);
        }
        known.parts_by_name.get(name).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, KnownLines> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local!(static HASHED_LINES: Cell<usize> = const { Cell::new(0) });

    #[derive(Default)]
    struct Counted;

    impl Naming for Counted {
        fn part(line: &[u8]) -> Option<Vec<u8>> {
            ByText::part(line)
        }

        fn name(part: &[u8]) -> String {
            HASHED_LINES.set(HASHED_LINES.get() + 1);
            digest(part)
        }
    }

    #[test]
    fn only_whole_lines_of_the_present_text_are_found() {
        let index = LineIndex::<ByText>::default();
        assert_eq!(Vec::from_iter(index.find(&digest("a"), b"a\nab\na\r\nba")), [0..2, 5..8]);
        assert!(!index.has(&digest("a"), b"ab\nc\n"));
        assert!(index.has(&digest("c"), b"ab\nc\n"));
    }

    #[test]
    fn each_line_of_a_growing_file_is_hashed_once() {
        let index = LineIndex::<Counted>::default();
        let mut text = String::new();
        for number in 0..100 {
            let line = format!("line {number}");
            assert!(!index.has(&digest(&line), text.as_bytes()));
            text = format!("{line}\n{text}");
            assert!(index.has(&digest(&line), text.as_bytes()));
        }
        assert_eq!(HASHED_LINES.get(), 100);
    }
}
