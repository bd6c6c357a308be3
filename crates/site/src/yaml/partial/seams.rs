//! Records where each resource starts in a graph file. After an edit, the text can be cut at these
//! positions, so that only the changed resources are parsed again. This works only for block-style
//! lists.
//!
//! The positions come from the parsed tree of the whole text. A text with anchors, aliases or tags
//! cannot be cut, because its parts may refer to each other.

use std::ops::Range;

use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::tree::parser::Document;
use quorate_base::diag::Span;

/// The positions where a text can be cut. Empty if the text cannot be cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seams {
    pub(crate) lists: Vec<List>,
    /// For each resource, the byte offset at which its first line starts. The order is the same as
    /// in `Program::resources`.
    pub(crate) starts: Vec<usize>,
    /// An upper bound for the number of YAML values in the whole text.
    pub(crate) values: usize,
}

/// One list of resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct List {
    pub(crate) kind: String,
    /// The indentation of the key that names the resource kind, such as `file:`.
    pub(crate) kind_indent: usize,
    /// The indentation of the dash of each entry.
    pub(crate) dash_indent: usize,
    /// The range of `Program::resources` that was parsed from this YAML list.
    pub(crate) resources: Range<usize>,
    /// Whether the list is at the end of the text.
    pub(crate) is_last: bool,
}

impl Seams {
    /// Finds the positions where the text can be cut.
    ///
    /// Use the result only if the text has no errors or warnings. This function assumes that each
    /// list entry produces exactly one resource. An invalid entry may produce no resource, and the
    /// positions would then be wrong.
    pub(crate) fn of(text: &str, document: &Document) -> Seams {
        Seams::found(text, document).unwrap_or_default()
    }

    /// Finds where each resource starts, like [`Seams::of`]. Returns `None` if the resources cannot
    /// be parsed separately.
    pub(crate) fn found(text: &str, document: &Document) -> Option<Seams> {
        let mut seams = Seams { values: document.root.weight.values, ..Seams::default() };
        document.is_plain.then(|| seams.add_all(text, &document.root)).flatten()?;
        // The offsets in `starts` must be in ascending order. A merge key (`<<`) can break that
        // order, because the parser moves merged entries to the end of their map.
        seams.starts.is_sorted().then_some(seams)
    }

    fn add_all(&mut self, text: &str, root: &Node) -> Option<()> {
        let keys = entries(root)?;
        let Some(at) = keys.iter().position(|entry| &*entry.key.text == "resources") else {
            return Some(());
        };
        if indent(text, keys[at].key.span)? != 0 || keys[at].value.is_null() {
            return None;
        }
        let kinds = entries(&keys[at].value)?;
        for (number, Entry { key, value }) in kinds.iter().enumerate() {
            if value.is_null() {
                continue;
            }
            let Data::List(items) = &value.data else { return None };
            let (starts, dash_indent) = starts(text, items.iter().map(|item| item.span))?;
            let first = self.starts.len();
            self.starts.extend(starts);
            self.lists.push(List {
                kind: key.text.to_string(),
                kind_indent: indent(text, key.span).filter(|spaces| *spaces > 0)?,
                dash_indent,
                resources: first..self.starts.len(),
                is_last: at + 1 == keys.len() && number + 1 == kinds.len(),
            });
        }
        Some(())
    }

    /// The list that contains this resource.
    pub(crate) fn list_of(&self, resource: usize) -> Option<&List> {
        self.lists.iter().find(|list| list.resources.contains(&resource))
    }
}

pub(crate) fn entries(node: &Node) -> Option<&[Entry]> {
    match &node.data {
        Data::Map(entries) => Some(entries),
        _ => None,
    }
}

/// Returns the byte offset of each entry's line, and the indentation of the dashes. Each entry must
/// start on the same line as its dash, as in `- name: a`. Only spaces may come before a dash. All
/// dashes must be in the same column. For any other layout, the function returns `None`.
pub(crate) fn starts(text: &str, items: impl Iterator<Item = Span>) -> Option<(Vec<usize>, usize)> {
    let (mut all, mut indent) = (Vec::new(), None);
    for item in items {
        let (start, before) = line_before(text, item)?;
        let spaces = before.len() - before.trim_start_matches(' ').len();
        let dash = before[spaces..].strip_prefix('-')?;
        if !dash.starts_with(' ') || !dash.trim_start_matches(' ').is_empty() {
            return None;
        }
        if *indent.get_or_insert(spaces) != spaces {
            return None;
        }
        all.push(start);
    }
    Some((all, indent?))
}

/// The number of spaces before a position. `None` if the line has other characters before that
/// position.
pub(crate) fn indent(text: &str, place: Span) -> Option<usize> {
    let (_, before) = line_before(text, place)?;
    before.bytes().all(|byte| byte == b' ').then_some(before.len())
}

/// Finds the line that contains this position. Returns the byte offset of the line, and the text
/// between that offset and the position.
fn line_before(text: &str, place: Span) -> Option<(usize, &str)> {
    let before = text.get(..place.start)?;
    let start = before.rfind('\n').map_or(0, |at| at + 1);
    Some((start, &before[start..]))
}
