//! Reads only the resources that an edit has changed.
//!
//! This module finds the smallest range of whole resources that covers all changed bytes. Only that
//! range of the text is parsed. Before parsing, the module puts two dummy lines in front of the
//! range. The dummy lines stand in for the parent keys, such as `resources:` and `file:`, and are
//! indented like those keys. The parser then reads the range exactly as it would in the whole text.
//!
//! If the range is not a list of resources, or causes any error or warning, the caller must parse
//! the whole text instead. Only that full parse reports mistakes.

use std::ops::Range;

use super::seams::{self, List, Seams};
use super::shift::{Shift, breaks};
use crate::yaml::TEXT_BYTES_MAX;
use crate::yaml::findings::Findings;
use crate::yaml::program::checks;
use crate::yaml::program::resource::{self, ReadSoFar};
use crate::yaml::tree::node::{Data, Entry};
use crate::yaml::tree::parser;
use quorate_resources::graph::{Program, ResourceSpec};
use quorate_resources::kind::{self, Kind};

/// The difference between two versions of a graph file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The new versions of the changed resources.
    pub resources: Vec<ResourceSpec>,
    /// Whether the edit leaves the relations between resources unchanged. True if no resource was
    /// added, removed, renamed or moved, and no `export` or `recv` was changed. Always false if an
    /// edited resource has the key `hosts`.
    pub in_place: bool,
    replaced: Range<usize>,
    starts: Vec<usize>,
    values: usize,
    shift: Shift,
}

/// Computes the edit from the text `old` to the text `new`. `program` is the result of parsing
/// `old`. Returns `None` if the caller must parse all of `new` instead.
pub fn edit(old: &str, program: &Program, seams: &Seams, new: &str) -> Option<Edit> {
    edit_with(kind::all(), old, program, seams, new)
}

pub(crate) fn edit_with(
    kinds: &[&Kind],
    old: &str,
    program: &Program,
    seams: &Seams,
    new: &str,
) -> Option<Edit> {
    if new.len() > TEXT_BYTES_MAX {
        return None;
    }
    let cut = Cut::of(old, seams, new)?;
    let mut sink = Findings::default();
    let (mut starts, mut resources, more) = cut.read(kinds, &mut sink)?;
    let values = seams.values.saturating_add(more);
    let before = program.resources.get(cut.replaced.clone())?;
    let moved = cut.to_the_whole(old, before.first()?);
    resources.iter_mut().for_each(|one| moved.resource(one));
    starts.iter_mut().for_each(|start| moved.byte(start));
    let in_place = alike(before, &resources);
    let alone = in_place && keep_the_same(kinds, before, &resources);
    let shift = Shift {
        from: cut.old.end,
        bytes: new.len().cast_signed() - old.len().cast_signed(),
        lines: breaks(cut.text) - breaks(&old[cut.old]),
    };
    // Build the changed resources to check their fields. The unchanged resources were already
    // checked when the old text was parsed.
    checks::build(kinds, &mut resources, &ReadSoFar::default(), &mut sink);
    let edit = Edit { resources, in_place, replaced: cut.replaced, starts, values, shift };
    if !alone {
        let (mut whole, mut seams) = (program.clone(), seams.clone());
        edit.clone().apply(&mut whole, &mut seams);
        checks::between(kinds, &whole, &mut sink);
    }
    (sink.found.is_empty() && values <= parser::VALUES_MAX).then_some(edit)
}

impl Edit {
    /// Updates `program`, the parsed graph file, to match the new text. Also updates `seams`, which
    /// records where each resource starts in the text.
    pub fn apply(self, program: &mut Program, seams: &mut Seams) {
        let Edit { resources, replaced, starts, values, shift, .. } = self;
        let (first, count) = (replaced.start, resources.len());
        let more = count.cast_signed() - replaced.len().cast_signed();
        program.resources.iter_mut().for_each(|one| shift.resource(one));
        seams.starts.iter_mut().for_each(|start| shift.byte(start));
        program.resources.splice(replaced.clone(), resources);
        seams.starts.splice(replaced, starts);
        seams.values = values;
        for list in &mut seams.lists {
            let Range { start, end } = &mut list.resources;
            if *start > first {
                *start = start.saturating_add_signed(more);
            }
            if *end > first {
                *end = end.saturating_add_signed(more);
            }
        }
        program.edges.iter_mut().for_each(|edge| shift.edge(edge));
        program.collect.iter_mut().for_each(|rule| shift.rule(rule));
    }
}

fn alike(old: &[ResourceSpec], new: &[ResourceSpec]) -> bool {
    let pair = |(old, new): (&ResourceSpec, &ResourceSpec)| {
        let receives = old.receives.iter().map(|(field, one)| (field, &one.receive));
        old.id == new.id
            && old.export == new.export
            && old.hosts.is_none()
            && new.hosts.is_none()
            && receives.eq(new.receives.iter().map(|(field, one)| (field, &one.receive)))
    };
    old.len() == new.len() && old.iter().zip(new).all(pair)
}

/// Whether each edited resource still manages the same object, such as a file, with the same
/// settings. If so, the caller can skip the check for conflicts between resources.
fn keep_the_same(kinds: &[&Kind], old: &[ResourceSpec], new: &[ResourceSpec]) -> bool {
    let kept = |spec: &ResourceSpec| {
        let kind = kinds.iter().find(|kind| kind.name() == spec.id.kind());
        kind.and_then(|kind| {
            let thing = kind.managed_object(&spec.id, &spec.fields)?;
            let known = !spec.meta.noop && spec.receives.is_empty();
            Some((thing, known, kind.aspects(&spec.id, &spec.fields)))
        })
    };
    old.iter().zip(new).all(|(old, new)| kept(old) == kept(new))
}

/// The part of a graph file that must be parsed again after an edit. It covers all changed bytes,
/// and consists of whole resources.
struct Cut<'a> {
    list: &'a List,
    replaced: Range<usize>,
    old: Range<usize>,
    /// The part to parse again, as it appears in the edited file.
    text: &'a str,
    /// Two dummy YAML lines, `r:` and `k:`. Both lines are put in front of `text` before parsing.
    /// They stand in for the real parent keys, such as `resources:` and `file:`.
    context: String,
    /// A dummy entry (`- ~`) that is appended to `text` before parsing. Empty if `text` reaches the
    /// end of the file.
    end: String,
}

impl<'a> Cut<'a> {
    /// Returns the [`Shift`] that converts positions in the parsed excerpt to positions in the
    /// whole file. The excerpt consists of `self.context`, `self.text` and `self.end`.
    ///
    /// The parameter `before` is the excerpt's first resource, as it was before the edit. The
    /// function takes the line number of `before`, and subtracts the lines that precede `before` in
    /// the old text of this cut. This gives the line at which `self.text` starts in the file.
    fn to_the_whole(&self, old: &str, before: &ResourceSpec) -> Shift {
        let name = before.span;
        let above = breaks(&old[self.old.start..name.start.max(self.old.start)]);
        Shift {
            from: 0,
            bytes: self.old.start.cast_signed() - self.context.len().cast_signed(),
            lines: name.line.cast_signed() - above - breaks(&self.context) - 1,
        }
    }

    fn of(old: &str, seams: &'a Seams, new: &'a str) -> Option<Self> {
        let same = common_start(old.as_bytes(), new.as_bytes());
        let room = old.len().min(new.len()) - same;
        let same_end = common_end(old.as_bytes(), new.as_bytes()).min(room);
        // If the change begins exactly at the start of a resource, also parse the preceding
        // resource. A line that was inserted there may be a new field of the preceding resource.
        let first = seams.starts.partition_point(|start| *start < same).checked_sub(1)?;
        let list = seams.list_of(first)?;
        let behind = seams.starts.partition_point(|start| *start < old.len() - same_end);
        let inside = list.resources.contains(&behind);
        if !inside && !list.is_last {
            return None;
        }
        let end = if inside { *seams.starts.get(behind)? } else { old.len() };
        let start = *seams.starts.get(first)?;
        let text = new.get(start..(new.len() + end).checked_sub(old.len())?)?;
        if inside && !text.ends_with('\n') {
            return None;
        }
        let List { kind_indent, dash_indent, .. } = *list;
        Some(Cut {
            list,
            replaced: first..behind,
            old: start..end,
            text,
            context: format!("r:\n{:kind_indent$}k:\n", ""),
            end: if inside { format!("{:dash_indent$}- ~\n", "") } else { String::new() },
        })
    }

    /// Parses the changed range. Returns three things: the byte offset of each resource, the parsed
    /// resources, and the number of YAML values. The parser receives `self.context` followed by the
    /// changed range, so the offsets include the length of `self.context`.
    fn read(
        &self,
        kinds: &[&Kind],
        sink: &mut Findings,
    ) -> Option<(Vec<usize>, Vec<ResourceSpec>, usize)> {
        let text = [&self.context, self.text, &self.end].concat();
        let document = parser::document(&text, sink).filter(|document| document.is_plain)?;
        let [Entry { value: all, .. }] = seams::entries(&document.root)? else { return None };
        let [Entry { value: list, .. }] = seams::entries(all)? else { return None };
        let Data::List(items) = &list.data else { return None };
        let items = match items.split_last()? {
            _ if self.end.is_empty() => items.as_slice(),
            (last, items) => {
                let place = self.context.len() + self.text.len() + self.list.dash_indent + 2;
                (last.is_null() && last.span.start == place).then_some(items)?
            }
        };
        let (starts, indent) = seams::starts(&text, items.iter().map(|item| item.span))?;
        if indent != self.list.dash_indent || starts.first() != Some(&self.context.len()) {
            return None;
        }
        let kind = kinds.iter().find(|kind| kind.name() == self.list.kind)?;
        let mut resources = Vec::with_capacity(items.len());
        for item in items {
            resource::read(kinds, kind, item, &mut resources, &mut ReadSoFar::default(), sink);
        }
        (resources.len() == items.len()).then_some((starts, resources, list.weight.values))
    }
}

/// Two texts are compared in chunks of this many bytes, which is faster than byte by byte.
const PIECE: usize = 4096;

/// The number of equal bytes at the start of both texts.
fn common_start(one: &[u8], other: &[u8]) -> usize {
    let pieces = one.chunks_exact(PIECE).zip(other.chunks_exact(PIECE));
    let whole = PIECE * pieces.take_while(|(one, other)| one == other).count();
    let rest = one[whole..].iter().zip(&other[whole..]);
    whole + rest.take_while(|(one, other)| one == other).count()
}

/// The number of equal bytes at the end of both texts.
fn common_end(one: &[u8], other: &[u8]) -> usize {
    let pieces = one.rchunks_exact(PIECE).zip(other.rchunks_exact(PIECE));
    let whole = PIECE * pieces.take_while(|(one, other)| one == other).count();
    let (one, other) = (&one[..one.len() - whole], &other[..other.len() - whole]);
    let rest = one.iter().rev().zip(other.iter().rev());
    whole + rest.take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
pub(crate) mod tests;
