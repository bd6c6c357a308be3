//! Decides which lines of a file a `line` resource adds, replaces or removes.
//!
//! One run always reaches the final state, so a second plan finds nothing to do.
//!
//! The agent checks a file again after its own write, so an edit that would change it on every run
//! is an error. A block that has lost a marker is repaired only if its lines are intact, because
//! guessing where it ends could delete somebody else's lines.

use std::ops::Range;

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
    /// The blocks of other resources in the same file. They would undo any edit inside them.
    pub(super) other_blocks: Vec<Wanted>,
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
    /// Below this many lines.
    Line(usize),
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
    pub(super) old: Range<usize>,
    pub(super) new: Vec<Vec<u8>>,
}

impl Splice {
    fn is_done(&self, lines: &[&[u8]]) -> bool {
        lines[self.old.clone()].iter().map(|line| line_end::without(line)).eq(&self.new)
    }
}

/// The text with these splices, which go from top to bottom.
pub(super) fn spliced(body: &[u8], splices: Vec<Splice>) -> Vec<u8> {
    let lines = lines::of(body);
    let usual_ending = line_end::of(body);
    let mut content = Vec::with_capacity(body.len());
    let mut copied = 0;
    for Splice { old, new } in splices {
        content.extend(lines[copied..old.start].concat());
        copied = old.end;
        let replaced = lines[old].first().filter(|line| line.ends_with(b"\n"));
        for line in new {
            content.extend(line_end::missing(&content));
            content.extend(line);
            content.extend(replaced.map_or(usual_ending, |line| line_end::of(line)));
        }
    }
    content.extend(lines[copied..].concat());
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
        let lines = lines::of(body);
        let mut splices = self.splices(&lines)?;
        splices.retain(|splice| !splice.is_done(&lines));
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
    pub(super) fn splices(&self, lines: &[&[u8]]) -> Result<Vec<Splice>, Refusal> {
        if !self.present {
            let places = match &self.search {
                Search::Content => self.occurrences(lines),
                Search::Markers => self.blocks(lines)?,
                Search::Pattern(pattern) | Search::Rewrite(pattern, _) => {
                    matching(pattern, lines).map(|at| at..at + 1).collect()
                }
            };
            return Ok(places.into_iter().map(|old| Splice { old, new: Vec::new() }).collect());
        }

        let found = match &self.search {
            Search::Content => Vec::new(),
            Search::Markers => self.blocks(lines)?.into_iter().map(|old| self.at(old)).collect(),
            Search::Pattern(pattern) => {
                self.replacements(lines, pattern, &LineTemplate::literal(&self.lines[0]))?
            }
            Search::Rewrite(pattern, template) => {
                return self.replacements(lines, pattern, template);
            }
        };
        if !found.is_empty() {
            return Ok(found);
        }

        if let Some(old) = self.occurrences(lines).pop() {
            let new = lines[old.clone()].iter().map(|line| line_end::without(line).to_vec());
            return Ok(vec![Splice { new: new.collect(), old }]);
        }
        let place = self.insertion_point(lines);
        Ok(vec![self.at(place..place)])
    }

    pub(super) fn at(&self, old: Range<usize>) -> Splice {
        Splice { old, new: self.lines.iter().map(|line| line.clone().into_bytes()).collect() }
    }

    /// Replaces the match that counts. If its result no longer matches, the next match counts too.
    fn replacements(
        &self,
        lines: &[&[u8]],
        pattern: &LinePattern,
        template: &LineTemplate,
    ) -> Result<Vec<Splice>, Refusal> {
        let mut splices = Vec::new();
        let taken = self.taken_places(lines);
        for at in self.matches_by_priority(pattern, lines) {
            if taken.iter().any(|block| block.contains(&at)) {
                continue;
            }
            let Some(new) = pattern.rewrite(lines[at], template) else { continue };
            let again = pattern.rewrite(&new, template);
            if again.as_ref().is_some_and(|again| *again != new) {
                return Err(Refusal::Restless(at + 1));
            }

            splices.push(Splice { old: at..at + 1, new: vec![new] });
            if again.is_some() {
                break;
            }
        }
        splices.sort_by_key(|splice| splice.old.start);
        Ok(splices)
    }

    fn matches_by_priority(&self, pattern: &LinePattern, lines: &[&[u8]]) -> Vec<usize> {
        let mut all = Vec::from_iter(matching(pattern, lines));
        if !self.first_match {
            all.reverse();
        }
        all
    }

    fn insertion_point(&self, lines: &[&[u8]]) -> usize {
        let anchor = |pattern| {
            let at = *self.matches_by_priority(pattern, lines).first()?;
            let block = self.taken_places(lines).into_iter().find(|block| block.contains(&at));
            Some(block.unwrap_or(at..at + 1))
        };
        match &self.position {
            Position::Start => 0,
            Position::End => lines.len(),
            Position::Line(at) => lines.len().min(*at),
            Position::After(pattern) => anchor(pattern).map_or(lines.len(), |place| place.end),
            Position::Before(pattern) => anchor(pattern).map_or(lines.len(), |place| place.start),
        }
    }

    fn taken_places(&self, lines: &[&[u8]]) -> Vec<Range<usize>> {
        self.other_blocks.iter().flat_map(|block| block.blocks(lines).unwrap_or_default()).collect()
    }

    /// Whether a pattern could lead the resource into the block of another.
    pub(super) fn has_pattern(&self) -> bool {
        matches!(self.search, Search::Pattern(_) | Search::Rewrite(..))
            || matches!(self.position, Position::After(_) | Position::Before(_))
    }

    fn is_same(&self, line: &[u8], own: &str) -> bool {
        let line = line_end::without(line);
        if self.trim {
            line.trim_ascii() == own.as_bytes().trim_ascii()
        } else {
            line == own.as_bytes()
        }
    }

    fn starts_with(&self, lines: &[&[u8]], own: &[String]) -> bool {
        lines.len() >= own.len() && lines.iter().zip(own).all(|(line, own)| self.is_same(line, own))
    }

    /// The places at which the file has all lines of the resource in a row.
    pub(super) fn occurrences(&self, lines: &[&[u8]]) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        let mut at = 0;
        while at < lines.len() {
            if self.starts_with(&lines[at..], &self.lines) {
                found.push(at..at + self.lines.len());
                at += self.lines.len();
            } else {
                at += 1;
            }
        }
        found
    }

    /// The places between the markers. With only one marker, nobody knows where the block ends,
    /// unless the rest of it is intact.
    fn blocks(&self, lines: &[&[u8]]) -> Result<Vec<Range<usize>>, Refusal> {
        let last = self.lines.len() - 1;
        let is_marker = |at: usize, own: usize| {
            lines[at].trim_ascii() == self.lines[own].as_bytes().trim_ascii()
        };
        let mut markers =
            (0..lines.len()).filter(|at| is_marker(*at, 0) || is_marker(*at, last)).peekable();

        let mut blocks = Vec::new();
        while let Some(at) = markers.next() {
            let is_begin = is_marker(at, 0);
            if let Some(end) = markers.next_if(|next| is_begin && is_marker(*next, last)) {
                blocks.push(at..end + 1);
                continue;
            }

            let start = if is_begin { at } else { (at + 1).saturating_sub(last) };
            let rest = if is_begin { &self.lines[..last] } else { &self.lines[1..] };
            if last == 1 || !self.starts_with(&lines[start..], rest) {
                return Err(Refusal::LoneMarker(at + 1));
            }
            blocks.push(start..start + last);
        }
        Ok(blocks)
    }
}

fn matching(pattern: &LinePattern, lines: &[&[u8]]) -> impl Iterator<Item = usize> {
    (0..lines.len()).filter(|at| pattern.matches(lines[*at]))
}

#[cfg(test)]
mod tests;
