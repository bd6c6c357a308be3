//! Finds the lines that a pattern or a block has written, and puts back what they have replaced.
//!
//! The ledger has only a token for the written lines, because they may be secret.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::plan::Splice;
use crate::ledger::digest;
use crate::shared::lines;
use quorate_machine::bytes::Bytes;
use quorate_machine::line_end;

/// What a file had in the place of some lines of a resource.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Original {
    /// How many lines were above it.
    at: usize,
    /// Empty if the resource has added its lines.
    pub(super) text: Bytes,
}

impl Original {
    /// Stands for lines that have replaced nothing.
    pub(super) const NOTHING: Original = Original { at: 0, text: Bytes(Vec::new()) };

    pub(super) fn of(splice: &Splice, lines: &[&[u8]]) -> Self {
        Original { at: splice.old.start, text: Bytes(lines[splice.old.clone()].concat()) }
    }
}

/// Identifies consecutive lines, as `COUNT:DIGEST OF THE FIRST:DIGEST OF ALL`.
pub(super) fn span_token(lines: &[impl AsRef<[u8]>]) -> String {
    let lines = Vec::from_iter(lines.iter().map(|line| line_end::without(line.as_ref())));
    let first = digest(lines.first().copied().unwrap_or_default());
    format!("{}:{first}:{}", lines.len(), digest(lines.join(&b'\n')))
}

/// Identifies several spans of lines.
pub(super) fn token<'l, L: AsRef<[u8]> + 'l>(spans: impl Iterator<Item = &'l [L]>) -> String {
    Vec::from_iter(spans.map(span_token)).join(" ")
}

/// The token in the form of spans. That of a single line may be only its digest.
pub(super) fn as_spans(token: &str) -> String {
    if token.contains(':') { token.to_owned() } else { format!("1:{token}:{token}") }
}

/// The digest of the first line of a token.
pub(super) fn first_digest(token: &str) -> &str {
    token.split(':').nth(1).unwrap_or(token)
}

/// The last places of the spans of a token, from top to bottom. `None` if one is missing.
pub(super) fn find(lines: &[&[u8]], token: &str) -> Option<Vec<Range<usize>>> {
    let mut places = Vec::new();
    let mut end = lines.len();
    for span in as_spans(token).rsplit(' ') {
        let count: usize = span.split(':').next()?.parse().ok().filter(|count| *count > 0)?;
        let start = lines[..end].windows(count).rposition(|found| {
            digest(line_end::without(found[0])) == first_digest(span) && span_token(found) == span
        })?;
        places.insert(0, start..start + count);
        end = start;
    }
    Some(places)
}

/// The text with the originals in the place of the spans of `token`. `None` if one is missing.
pub(super) fn put_back(text: &[u8], originals: &[Original], token: &str) -> Option<Vec<u8>> {
    let mut lines = lines::of(text);
    for (original, span) in originals.iter().zip(token.split(' ')) {
        let (count, digests) = span.split_once(':')?;
        let count: usize = count.parse().ok().filter(|count| *count > 0)?;
        let is_span = |start: &usize| {
            let Some(found) = lines.get(*start..start.saturating_add(count)) else { return false };
            digests.starts_with(&digest(line_end::without(found[0]))) && span_token(found) == span
        };

        let at = original.at.min(lines.len());
        let nearest = (0..=lines.len()).flat_map(|far| [Some(at + far), at.checked_sub(far)]);
        let start = nearest.flatten().find(is_span)?;
        lines.splice(start..start + count, lines::of(&original.text.0));
    }
    Some(lines::joined(lines))
}

/// Whether the text has all originals, so that nothing is left to undo.
pub(super) fn has_originals(text: &[u8], originals: &[Original]) -> bool {
    originals.iter().all(|original| memchr::memmem::find(text, &original.text.0).is_some())
}

/// Whether the text still has the first line of a span, such as the marker of a block.
pub(super) fn has_start(text: &[u8], token: &str) -> bool {
    lines::of(text).into_iter().any(|line| token.contains(&digest(line_end::without(line))))
}
