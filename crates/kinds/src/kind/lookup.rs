//! Finds a kind by its name. This is the only place where the interface names implementations.

use std::path::Path;

use super::{InGraph, Kind, UnpackedTree};
use crate::builtin::{all, puppet};
use crate::names;
use crate::names::ARCHIVE;
use quorate_base::ident::ResourceId;

/// All kinds that an export can have.
pub fn exportable() -> impl Iterator<Item = &'static Kind> {
    all().iter().copied().chain([&puppet::KIND])
}

/// The kind with exactly this name.
pub fn find(name: &str) -> Option<&'static Kind> {
    all()
        .iter()
        .copied()
        .find(|kind| kind.name() == name)
        .or_else(|| (name == names::PUPPET).then_some(&puppet::KIND))
}

/// The archives that `counts` chooses by their IDs and directories.
pub(crate) fn unpacked_archives(
    in_graph: &InGraph,
    state_dir: &Path,
    counts: &dyn Fn(&ResourceId, &Path) -> bool,
) -> Vec<Box<dyn UnpackedTree>> {
    let archive = find(ARCHIVE).expect("`archive` is a built-in kind");
    (archive.unpacked_trees)(in_graph, state_dir, counts)
}
