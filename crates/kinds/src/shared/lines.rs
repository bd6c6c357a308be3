//! Finds lines in a text, remembers those that an edit has removed, and puts them back.
//!
//! A *place* is a range of bytes that consists of whole lines, with their endings. A file can have
//! thousands of edits, so an edit searches for its place and does not split the whole file.

mod index;

use std::ops::Range;

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

pub(crate) use self::index::{ByText, ByTrimmedText, LineIndex, Naming};
use crate::ledger::digest;
use quorate_machine::bytes::Bytes;
use quorate_machine::line_end;

/// Two texts are compared in blocks of this size, which is much faster than byte by byte.
const COMPARED_BYTES: usize = 128;

/// The lines of a text, with their endings.
pub(crate) fn of(text: &[u8]) -> Vec<&[u8]> {
    let mut lines = Vec::new();
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', text) {
        lines.push(&text[start..=end]);
        start = end + 1;
    }
    if start < text.len() {
        lines.push(&text[start..]);
    }
    lines
}

/// The number of lines in a text.
pub(crate) fn count(text: &[u8]) -> usize {
    memchr::memchr_iter(b'\n', text).count() + usize::from(!line_end::missing(text).is_empty())
}

/// The offset of the line that has this many lines above it, or else the end of the text.
pub(crate) fn offset_of(text: &[u8], lines_above: usize) -> usize {
    let Some(previous) = lines_above.checked_sub(1) else { return 0 };
    memchr::memchr_iter(b'\n', text).nth(previous).map_or(text.len(), |end| end + 1)
}

/// The place of the line that has the byte at `offset`.
pub(crate) fn around(text: &[u8], offset: usize) -> Range<usize> {
    let start = memchr::memrchr(b'\n', &text[..offset]).map_or(0, |end| end + 1);
    let end = memchr::memchr(b'\n', &text[offset..]).map_or(text.len(), |end| offset + end + 1);
    start..end
}

/// The place of `count` lines from the offset `start` on. `None` if the text has fewer.
pub(crate) fn following(text: &[u8], start: usize, count: usize) -> Option<Range<usize>> {
    let past_line = |end: usize, _| (end < text.len()).then(|| around(text, end).end);
    Some(start..(0..count).try_fold(start, past_line)?)
}

/// The places of the lines that contain `part`, from top to bottom.
pub(crate) fn containing<'t>(
    text: &'t [u8],
    part: &[u8],
) -> impl Iterator<Item = Range<usize>> + use<'t> {
    containing_from(text, 0, part)
}

fn containing_from<'t>(
    text: &'t [u8],
    mut start: usize,
    part: &[u8],
) -> impl Iterator<Item = Range<usize>> + use<'t> {
    let finder = Finder::new(part).into_owned();
    std::iter::from_fn(move || {
        let rest = Some(&text[start..]).filter(|rest| !rest.is_empty())?;
        let line = around(text, start + finder.find(rest)?);
        start = line.end;
        Some(line)
    })
}

/// A place in each of two texts. The lines above and below are the same in both.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) old: Range<usize>,
    pub(crate) new: Range<usize>,
}

/// Finds the lines from the first to the last one that differ.
pub(crate) fn difference(old: &[u8], new: &[u8]) -> Difference {
    let start = around(old, common_prefix(old, new)).start;
    let mut suffix = common_suffix(&old[start..], &new[start..]);

    let has_whole_lines =
        |text: &[u8]| matches!(text[..text.len() - suffix].last(), None | Some(b'\n'));
    if !has_whole_lines(old) || !has_whole_lines(new) {
        suffix = old.len() - around(old, old.len() - suffix).end;
    }
    Difference { old: start..old.len() - suffix, new: start..new.len() - suffix }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let (our_blocks, _) = one.as_chunks::<COMPARED_BYTES>();
    let (their_blocks, _) = other.as_chunks::<COMPARED_BYTES>();
    let blocks = our_blocks.iter().zip(their_blocks);
    let length = COMPARED_BYTES * blocks.take_while(|(ours, theirs)| ours == theirs).count();
    let bytes = one[length..].iter().zip(&other[length..]);
    length + bytes.take_while(|(ours, theirs)| ours == theirs).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.rchunks_exact(COMPARED_BYTES).zip(other.rchunks_exact(COMPARED_BYTES));
    let length = COMPARED_BYTES * blocks.take_while(|(ours, theirs)| ours == theirs).count();
    let [one, other] = [one, other].map(|text| text[..text.len() - length].iter().rev());
    length + one.zip(other).take_while(|(ours, theirs)| ours == theirs).count()
}

/// A line that a file no longer has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removed {
    pub(crate) text: Bytes,
    /// How many lines were above it.
    pub(super) at: usize,
    /// The digest of the line above.
    below: Option<String>,
}

/// The lines of `old` that `new` lacks. `new` must have no further lines.
pub(crate) fn removed(old: &[u8], new: &[u8]) -> Vec<Removed> {
    let changed = difference(old, new);
    let above = &old[..changed.old.start];
    let lines_above = count(above);
    let mut previous = above.len().checked_sub(1).map(|last| &old[around(old, last)]);
    let mut staying = of(&new[changed.new]).into_iter().map(line_end::without).peekable();

    let mut gone = Vec::new();
    for (at, line) in (lines_above..).zip(of(&old[changed.old])) {
        if staying.next_if_eq(&line_end::without(line)).is_none() {
            let below = previous.map(|line| digest(line_end::without(line)));
            gone.push(Removed { text: Bytes(line.to_vec()), at, below });
        }
        previous = Some(line);
    }
    gone
}

/// Inserts each line below the line that was above it, or else at its old number.
pub(crate) fn put_back(text: &[u8], removed: &[Removed]) -> Vec<u8> {
    let mut lines = of(text);
    for Removed { text, at, below } in removed {
        let fits = |place: &usize| {
            lines
                .get(..*place)
                .is_some_and(|it| it.last().map(|it| digest(line_end::without(it))) == *below)
        };
        let at = lines.len().min(*at);
        let mut nearest = (0..=lines.len()).flat_map(|far| [at + far, at.saturating_sub(far)]);
        lines.insert(nearest.find(fits).unwrap_or(at), &text.0);
    }
    joined(lines)
}

/// Joins lines. Only the last one may stay without an ending.
fn joined(lines: Vec<&[u8]>) -> Vec<u8> {
    lines.into_iter().fold(Vec::new(), |mut all, line| {
        all.extend(line_end::missing(&all));
        all.extend(line);
        all
    })
}

/// Splits off a byte order mark.
pub(crate) fn split_mark(text: &[u8]) -> (&[u8], &[u8]) {
    let mark = "\u{feff}".as_bytes();
    text.split_at(if text.starts_with(mark) { mark.len() } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_has_only_the_changed_lines() {
        let same = "the same line\n".repeat(COMPARED_BYTES);
        for (old, new, changed) in [
            ("a\nb\nc", "a\nb\nc", ["", ""]),
            ("a\n", "a\na\n", ["", "a\n"]),
            ("a", "a\nb\n", ["a", "a\nb\n"]),
            ("a\nb\nc\n", "a\nxb\nc\n", ["b\n", "xb\n"]),
            ("a\nb\nc\n", "b\nc\n", ["a\n", ""]),
            (&*format!("{same}a\n{same}"), &*format!("{same}b\n{same}"), ["a\n", "b\n"]),
        ] {
            let places = difference(old.as_bytes(), new.as_bytes());
            assert_eq!([&old[places.old], &new[places.new]], changed, "{old:?} {new:?}");
        }
    }

    #[test]
    fn lines_return_below_their_old_neighbours() {
        let gone = removed(b"x\na\nx\nb\nx", b"a\nb\n");
        assert_eq!(put_back(b"a\nb\n", &gone), b"x\na\nx\nb\nx");
        assert_eq!(put_back(b"new\na\nb\nlast", &gone), b"x\nnew\na\nx\nb\nx\nlast");
        assert_eq!(put_back(b"", &gone), b"x\nx\nx");
    }
}
