//! Changes the lines of a document, and keeps its line endings.

use std::collections::{BTreeMap, BTreeSet};

use super::At;

/// An edit that replaces some lines in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The line at which the edit begins. If `remove` is 0, the new lines are inserted before that
    /// line.
    pub at: At,
    /// Number of lines to remove.
    pub remove: usize,
    /// The lines to insert.
    pub lines: Vec<String>,
}

/// The new text of each file that these edits change.
pub(crate) fn texts(
    edits: &[Edit],
    read: super::source::Read<'_>,
) -> std::io::Result<BTreeMap<String, String>> {
    let paths: BTreeSet<&str> = edits.iter().map(|edit| &*edit.at.file).collect();
    let text = |path: &str| {
        let own: Vec<&Edit> = edits.iter().filter(|edit| *edit.at.file == *path).collect();
        Ok((path.to_owned(), apply(&read(path)?, &own)))
    };
    paths.into_iter().map(text).collect()
}

/// Applies edits to the text of a file. Edits must not overlap.
pub(crate) fn apply(text: &str, edits: &[&Edit]) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let lacking = if text.ends_with('\n') { "" } else { end };
    let mut lines =
        Vec::from_iter([text, lacking].concat().split_inclusive('\n').map(str::to_owned));
    // Of two edits at one line, the later one is applied first, so that they keep their order.
    let mut ordered = Vec::from_iter(edits.iter().rev());
    ordered.sort_by_key(|edit| std::cmp::Reverse(edit.at.line));
    for edit in ordered {
        let from = (edit.at.line - 1).min(lines.len());
        let to = (from + edit.remove).min(lines.len());
        lines.splice(from..to, edit.lines.iter().map(|line| [line, end].concat()));
    }
    let text = lines.concat();
    text.strip_suffix(lacking).unwrap_or(&text).to_owned()
}
