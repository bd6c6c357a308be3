//! Remembers the lines that an edit has removed, and puts them back in their places.

use serde::{Deserialize, Serialize};

use crate::ledger::digest;
use quorate_machine::bytes::Bytes;
use quorate_machine::line_end;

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
    let old = of(old);
    let mut rest = of(new).into_iter().map(line_end::without).peekable();
    let gone = old
        .iter()
        .enumerate()
        .filter(|(_, line)| rest.next_if_eq(&line_end::without(line)).is_none());
    let above = |at: usize| old[..at].last().map(|line| digest(line_end::without(line)));
    gone.map(|(at, line)| Removed { text: Bytes(line.to_vec()), at, below: above(at) }).collect()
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
pub(crate) fn joined(lines: Vec<&[u8]>) -> Vec<u8> {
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
    fn lines_return_below_their_old_neighbours() {
        let gone = removed(b"x\na\nx\nb\nx", b"a\nb\n");
        assert_eq!(put_back(b"a\nb\n", &gone), b"x\na\nx\nb\nx");
        assert_eq!(put_back(b"new\na\nb\nlast", &gone), b"x\nnew\na\nx\nb\nx\nlast");
        assert_eq!(put_back(b"", &gone), b"x\nx\nx");
    }
}
