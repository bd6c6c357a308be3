//! Decides which lines of a file a `line` resource adds, replaces or removes.
//!
//! One run always reaches the final state, so a second plan finds nothing to do.
//!
//! The agent checks a file again after its own write, so an edit that would change it on every run
//! is an error. A block that has lost a marker is repaired only if its lines are intact, because
//! guessing where it ends could delete somebody else's lines.

use std::ops::Range;
use std::sync::Arc;

use thiserror::Error;

use crate::kind::file_edit::Edit;
use crate::kind::line_pattern::{LinePattern, LineTemplate};
use crate::shared::lines;
use crate::shared::lines::split_mark;
use quorate_machine::line_end;

/// The declaration of a `line` resource.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    /// The lines without their endings. Those of a block include its two markers.
    pub(super) lines: Vec<String>,
    pub(super) present: bool,
    pub(super) trim: bool,
    pub(super) search: Search,
    pub(super) position: Position,
    /// Whether the first match of a pattern counts, and not the last.
    pub(super) first_match: bool,
    /// The blocks that resources keep in the same file. They would undo any edit inside them.
    pub(super) blocks_in_file: Arc<[Wanted]>,
}

/// How a resource recognises its lines.
#[derive(Clone, Debug)]
pub(super) enum Search {
    Content,
    Pattern(LinePattern),
    /// A matching line is rewritten with its own groups. Without one, nothing is added.
    Rewrite(LinePattern, LineTemplate),
    Markers,
}

/// Where missing lines go. Without a match of the pattern, they go to the end.
#[derive(Clone, Debug)]
pub(super) enum Position {
    Start,
    End,
    /// Above the line that starts at this byte.
    Offset(usize),
    After(LinePattern),
    Before(LinePattern),
}

/// Why a file cannot be edited. The numbers are those of its lines.
#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum Refusal {
    #[error(
        "line {0} would change in every run, because `regexp` also matches the result; make the \
         pattern exclude what `content` adds"
    )]
    Restless(usize),
    #[error("the marker in line {0} has no partner; add the other marker, or remove the block")]
    LoneMarker(usize),
    #[error("it is UTF-16; convert it to UTF-8")]
    Utf16,
}

/// Some lines of the old file, and the lines that belong in their place. Both can be the same.
#[derive(Debug)]
pub(super) struct Splice {
    /// A range of bytes.
    pub(super) old: Range<usize>,
    pub(super) new: Vec<Vec<u8>>,
}

impl Splice {
    fn is_done(&self, body: &[u8]) -> bool {
        lines::of(&body[self.old.clone()]).into_iter().map(line_end::without).eq(&self.new)
    }
}

/// The text with these splices, which go from top to bottom.
pub(super) fn spliced(body: &[u8], splices: Vec<Splice>) -> Vec<u8> {
    let mut content = Vec::with_capacity(body.len());
    let mut copied = 0;
    for Splice { old, new } in splices {
        content.extend(&body[copied..old.start]);
        copied = old.end;
        let replaced = body[old].split_inclusive(|byte| *byte == b'\n').next();
        let ending = line_end::of(replaced.filter(|line| line.ends_with(b"\n")).unwrap_or(body));
        for line in new {
            content.extend(line_end::missing(&content));
            content.extend(line);
            content.extend(ending);
        }
    }
    content.extend(&body[copied..]);
    content
}

impl Wanted {
    /// Whether the resource is about one exact line.
    pub(super) fn is_single(&self) -> bool {
        matches!(self.search, Search::Content) && self.lines.len() == 1
    }

    /// The new content of the file, or `None` if no change is needed.
    pub(super) fn plan(&self, old: &[u8]) -> Result<Option<Edit>, Refusal> {
        let is_plain = self.is_single() && matches!(self.position, Position::End);
        if !is_plain && matches!(old, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return Err(Refusal::Utf16);
        }

        let (mark, body) = split_mark(old);
        let mut splices = self.splices(body)?;
        splices.retain(|splice| !splice.is_done(body));
        let Some(first) = splices.first() else { return Ok(None) };
        let step = self.step(first);
        let content = spliced(body, splices);
        Ok(Some(Edit { content: [mark, &content].concat(), step }))
    }

    fn step(&self, splice: &Splice) -> &'static str {
        let [added, replaced, removed] = match self.lines.len() {
            1 => ["line added", "line replaced", "line removed"],
            _ => ["block added", "block replaced", "block removed"],
        };
        if !self.present {
            removed
        } else if splice.old.is_empty() {
            added
        } else {
            replaced
        }
    }

    /// The places of the resource in a file, from top to bottom.
    pub(super) fn splices(&self, body: &[u8]) -> Result<Vec<Splice>, Refusal> {
        if !self.present {
            let places = match &self.search {
                Search::Content => self.occurrences(body),
                Search::Markers => self.blocks(body)?,
                Search::Pattern(pattern) | Search::Rewrite(pattern, _) => {
                    matching(pattern, body).collect()
                }
            };
            return Ok(places.into_iter().map(|old| Splice { old, new: Vec::new() }).collect());
        }

        let found = match &self.search {
            Search::Content => Vec::new(),
            Search::Markers => self.blocks(body)?.into_iter().map(|old| self.at(old)).collect(),
            Search::Pattern(pattern) => {
                self.replacements(body, pattern, &LineTemplate::literal(&self.lines[0]))?
            }
            Search::Rewrite(pattern, template) => {
                return self.replacements(body, pattern, template);
            }
        };
        if !found.is_empty() {
            return Ok(found);
        }

        if let Some(old) = self.occurrences(body).pop() {
            let new = lines::of(&body[old.clone()]).into_iter().map(line_end::without);
            return Ok(vec![Splice { new: new.map(<[u8]>::to_vec).collect(), old }]);
        }
        let place = self.insertion_point(body);
        Ok(vec![self.at(place..place)])
    }

    pub(super) fn at(&self, old: Range<usize>) -> Splice {
        Splice { old, new: self.lines.iter().map(|line| line.clone().into_bytes()).collect() }
    }

    /// Replaces the match that counts. If its result no longer matches, the next match counts too.
    fn replacements(
        &self,
        body: &[u8],
        pattern: &LinePattern,
        template: &LineTemplate,
    ) -> Result<Vec<Splice>, Refusal> {
        let mut splices = Vec::new();
        let taken = self.taken_places(body);
        for old in self.matches_by_priority(pattern, body) {
            if taken.iter().any(|block| block.contains(&old.start)) {
                continue;
            }
            let Some(new) = pattern.rewrite(&body[old.clone()], template) else { continue };
            let again = pattern.rewrite(&new, template);
            if again.as_ref().is_some_and(|again| *again != new) {
                return Err(Refusal::Restless(line_number(body, old.start)));
            }

            splices.push(Splice { old, new: vec![new] });
            if again.is_some() {
                break;
            }
        }
        splices.sort_by_key(|splice| splice.old.start);
        Ok(splices)
    }

    fn matches_by_priority(&self, pattern: &LinePattern, body: &[u8]) -> Vec<Range<usize>> {
        let mut all = Vec::from_iter(matching(pattern, body));
        if !self.first_match {
            all.reverse();
        }
        all
    }

    fn insertion_point(&self, body: &[u8]) -> usize {
        let anchor = |pattern| {
            let line = self.matches_by_priority(pattern, body).into_iter().next()?;
            let mut blocks = self.taken_places(body).into_iter();
            Some(blocks.find(|block| block.contains(&line.start)).unwrap_or(line))
        };
        match &self.position {
            Position::Start => 0,
            Position::End => body.len(),
            Position::Offset(offset) => *offset,
            Position::After(pattern) => anchor(pattern).map_or(body.len(), |place| place.end),
            Position::Before(pattern) => anchor(pattern).map_or(body.len(), |place| place.start),
        }
    }

    fn taken_places(&self, body: &[u8]) -> Vec<Range<usize>> {
        let blocks = self.blocks_in_file.iter();
        blocks.flat_map(|block| block.blocks(body).unwrap_or_default()).collect()
    }

    /// Whether a pattern could lead the resource into the block of another.
    pub(super) fn has_pattern(&self) -> bool {
        matches!(self.search, Search::Pattern(_) | Search::Rewrite(..))
            || matches!(self.position, Position::After(_) | Position::Before(_))
    }

    /// The part of a line that counts in a comparison.
    fn compared<'l>(&self, line: &'l [u8]) -> &'l [u8] {
        if self.trim { line.trim_ascii() } else { line_end::without(line) }
    }

    /// The place of these lines, if the file has them from the offset `start` on.
    fn place_of(&self, own: &[String], body: &[u8], start: usize) -> Option<Range<usize>> {
        let mut end = start;
        for own_line in own {
            let line = lines::following(body, end, 1)?;
            end = line.end;
            if self.compared(&body[line]) != self.compared(own_line.as_bytes()) {
                return None;
            }
        }
        Some(start..end)
    }

    /// The places at which the file has all lines of the resource in a row.
    pub(super) fn occurrences(&self, body: &[u8]) -> Vec<Range<usize>> {
        let mut found: Vec<Range<usize>> = Vec::new();
        for line in lines::containing(body, self.compared(self.lines[0].as_bytes())) {
            if found.last().is_none_or(|previous| previous.end <= line.start) {
                found.extend(self.place_of(&self.lines, body, line.start));
            }
        }
        found
    }

    /// The places between the markers. With only one marker, nobody knows where the block ends,
    /// unless the rest of it is intact.
    fn blocks(&self, body: &[u8]) -> Result<Vec<Range<usize>>, Refusal> {
        let last = self.lines.len() - 1;
        let [begin, end] = [0, last].map(|own| self.lines[own].as_bytes().trim_ascii());
        let is_marker =
            |line: &Range<usize>, marker: &[u8]| body[line.clone()].trim_ascii() == marker;
        let mut markers: Vec<Range<usize>> = Vec::new();
        for marker in [begin, end] {
            markers.extend(lines::containing(body, marker).filter(|line| is_marker(line, marker)));
        }
        markers.sort_by_key(|line| line.start);
        let mut markers = markers.into_iter().peekable();

        let mut blocks = Vec::new();
        while let Some(marker) = markers.next() {
            let is_begin = is_marker(&marker, begin);
            if let Some(partner) = markers.next_if(|next| is_begin && is_marker(next, end)) {
                blocks.push(marker.start..partner.end);
                continue;
            }

            let intact_rest = if is_begin {
                self.place_of(&self.lines[..last], body, marker.start)
            } else {
                let go_up = |start: usize, _| lines::around(body, start.saturating_sub(1)).start;
                self.place_of(&self.lines[1..], body, (1..last).fold(marker.start, go_up))
            };
            match intact_rest {
                Some(block) if last > 1 => blocks.push(block),
                _ => return Err(Refusal::LoneMarker(line_number(body, marker.start))),
            }
        }
        Ok(blocks)
    }
}

/// The places of the lines that match a pattern.
fn matching(pattern: &LinePattern, body: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let candidates = lines::containing(body, pattern.required_text());
    candidates.filter(|line| pattern.matches(&body[line.clone()]))
}

/// The number of the line that starts at `offset`, for a message.
fn line_number(body: &[u8], offset: usize) -> usize {
    lines::count(&body[..offset]) + 1
}

#[cfg(test)]
mod tests;
