//! Finds the lines that a pattern or a block has written, and puts back what they have replaced.
//!
//! The ledger has only a token for the written lines, because they may be secret.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::plan::Splice;
use crate::ledger::digest;
use crate::shared::lines::{self, ByText, LineIndex};
use quorate_machine::bytes::Bytes;
use quorate_machine::line_end;

/// Finds a line by its digest.
pub(super) type Digests = LineIndex<ByText>;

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

    pub(super) fn of(splice: &Splice, body: &[u8]) -> Self {
        let at = lines::count(&body[..splice.old.start]);
        Original { at, text: Bytes(body[splice.old.clone()].to_vec()) }
    }
}

/// Identifies consecutive lines, as `COUNT:DIGEST OF THE FIRST:DIGEST OF ALL`.
pub(super) fn span_token(lines: &[impl AsRef<[u8]>]) -> String {
    let lines = Vec::from_iter(lines.iter().map(|line| line_end::without(line.as_ref())));
    let first = digest(lines.first().copied().unwrap_or_default());
    format!("{}:{first}:{}", lines.len(), digest(lines.join(&b'\n')))
}

/// Identifies several spans of lines.
pub(super) fn token<L: AsRef<[u8]>>(spans: impl Iterator<Item = impl AsRef<[L]>>) -> String {
    Vec::from_iter(spans.map(|span| span_token(span.as_ref()))).join(" ")
}

/// The token in the form of spans. That of a single line may be only its digest.
pub(super) fn as_spans(token: &str) -> String {
    if token.contains(':') { token.to_owned() } else { format!("1:{token}:{token}") }
}

/// The places of one span from the offset `start` on, from top to bottom.
fn places_of(
    span: &str,
    text: &[u8],
    start: usize,
    digests: &Digests,
) -> impl Iterator<Item = Range<usize>> {
    let mut parts = span.split(':');
    let count = parts.next().and_then(|count| count.parse::<usize>().ok());
    let first_lines = digests.find_from(parts.next().unwrap_or_default(), text, start);
    first_lines
        .filter_map(move |first| lines::following(text, first.start, count?))
        .filter(move |place| span_token(&lines::of(&text[place.clone()])) == span)
}

/// The last places of the spans of a token, from top to bottom. `None` if one is missing.
pub(super) fn find(text: &[u8], token: &str, digests: &Digests) -> Option<Vec<Range<usize>>> {
    let spans = as_spans(token);
    let mut places = Vec::new();
    let mut end = text.len();
    // A pattern may have given thousands of lines the same text. One search finds them all.
    for equal_spans in Vec::from_iter(spans.rsplit(' ')).chunk_by(|one, other| one == other) {
        let candidates = Vec::from_iter(places_of(equal_spans[0], text, 0, digests));
        let mut from_bottom = candidates.into_iter().rev();
        for _ in equal_spans {
            let place = from_bottom.find(|place| place.end <= end)?;
            end = place.start;
            places.push(place);
        }
    }
    places.reverse();
    Some(places)
}

/// The place of a span that is nearest to its earlier place, which had `at` lines above it.
pub(super) fn nearest(
    text: &[u8],
    span: &str,
    at: usize,
    digests: &Digests,
) -> Option<Range<usize>> {
    let offset = lines::offset_of(text, at);
    let below = places_of(span, text, offset, digests).next();
    if below.as_ref().is_some_and(|place| place.start == offset) {
        return below;
    }

    let above = places_of(span, text, 0, digests).take_while(|place| place.start < offset).last();
    let distance = |place: &Range<usize>| {
        lines::count(&text[place.start.min(offset)..place.start.max(offset)])
    };
    below.into_iter().chain(above).min_by_key(distance)
}

/// The text with the originals in the place of the spans of `token`. `None` if one is missing.
pub(super) fn put_back(
    text: &[u8],
    originals: &[Original],
    token: &str,
    digests: &Digests,
) -> Option<Vec<u8>> {
    let mut text = text.to_vec();
    for (original, span) in originals.iter().zip(token.split(' ')) {
        let place = nearest(&text, span, original.at, digests)?;
        let below = text.split_off(place.end);
        text.truncate(place.start);
        text.extend(&original.text.0);
        // Only the last line may stay without an ending.
        if !below.is_empty() {
            text.extend(line_end::missing(&text));
        }
        text.extend(below);
    }
    Some(text)
}

/// Whether the text has all originals, so that nothing is left to undo.
pub(super) fn has_originals(text: &[u8], originals: &[Original]) -> bool {
    originals.iter().all(|original| memchr::memmem::find(text, &original.text.0).is_some())
}

/// Whether the text still has the first line of a span, such as the marker of a block.
pub(super) fn has_start(text: &[u8], token: &str, digests: &Digests) -> bool {
    let mut first_digests = token.split(' ').filter_map(|span| span.split(':').nth(1));
    first_digests.any(|first| digests.has(first, text))
}
