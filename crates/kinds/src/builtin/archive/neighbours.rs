//! The archives that share a directory with a resource. Only their manifests know their paths.
//!
//! Two archives with different versions of one file cause only a warning. If that were an error,
//! neither could be upgraded first.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use super::item::Token;
use super::manifest::{Manifest, Record, UndoMark};
use super::stored;
use crate::builtin::file::overrides::overlap;
use crate::kind::{Context, InGraph, UnpackedTree};
use crate::names::ARCHIVE;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// An archive of the graph.
#[derive(Debug)]
pub(crate) struct Neighbour {
    pub(super) id: ResourceId,
    fields: Fields,
    pub(super) manifest: Manifest,
}

impl Neighbour {
    /// Loads the archives that `counts` chooses by their IDs and directories.
    pub(crate) fn load(
        in_graph: &InGraph,
        state_dir: &Path,
        counts: &dyn Fn(&ResourceId, &Path) -> bool,
    ) -> Vec<Neighbour> {
        let mut all = Vec::new();
        // Most hosts have no archive, and need not walk through their graph.
        if !stored::folder(state_dir).exists() {
            return all;
        }

        in_graph.graph.each_path(&mut |directory, id, fields| {
            if id.kind() == ARCHIVE && counts(id, directory) {
                let manifest = Manifest::load(&stored::file(state_dir, id, directory), directory);
                all.push(Neighbour { id: id.clone(), fields: fields.clone(), manifest });
            }
        });
        all
    }

    /// The other archives above, in and below the directory of the archive `own`.
    pub(super) fn around(own: &ResourceId, directory: &Path, cx: &Context) -> Vec<Neighbour> {
        let counts = |id: &ResourceId, other: &Path| {
            overlap(other, directory) && (id != own || other != directory)
        };
        Neighbour::load(&cx.in_graph, &cx.state_dir, &counts)
    }

    pub(super) fn token_at(&self, path: &Path) -> Option<Token> {
        self.manifest.find(path).and_then(Record::token)
    }

    /// Whether a content must stay for its sake. It would not unpack a path of `once` again.
    pub(super) fn needs(&self, path: &Path, token: Token) -> bool {
        self.manifest.find(path).is_some_and(|record| record.once || record.token() == Some(token))
    }

    /// Whether it owns the paths that it shares with another archive: the deeper directory wins,
    /// and then the first name.
    pub(super) fn precedes(&self, id: &ResourceId, directory: &Path) -> bool {
        (Reverse(self.directory()), self.id.name()) < (Reverse(directory), id.name())
    }
}

impl UnpackedTree for Neighbour {
    fn directory(&self) -> &Path {
        &self.manifest.header.directory
    }

    fn fields(&self) -> &Fields {
        &self.fields
    }

    fn paths(&self) -> Vec<PathBuf> {
        let present = self.manifest.records.iter().filter(|record| record.item.is_some());
        present.map(|record| self.directory().join(&record.path)).collect()
    }

    fn manages(&self, path: &Path) -> bool {
        match self.manifest.find(path) {
            Some(record) => record.created || !record.is_directory(),
            None => self.manifest.header.created && path == self.directory(),
        }
    }
}

/// [`Neighbour::load`] for other kinds.
pub(super) fn load_trees(
    in_graph: &InGraph,
    state_dir: &Path,
    counts: &dyn Fn(&ResourceId, &Path) -> bool,
) -> Vec<Box<dyn UnpackedTree>> {
    let mut trees: Vec<Box<dyn UnpackedTree>> = Vec::new();
    for archive in Neighbour::load(in_graph, state_dir, counts) {
        trees.push(Box::new(archive));
    }
    trees
}

/// The archives that have left the graph, and whose place `own` takes, as after a change of its
/// name. They have the same release, or one of the `open` marks, whose undo is still to come.
pub(super) fn predecessors(own: &Manifest, open: &[UndoMark], cx: &Context) -> Vec<Manifest> {
    let directory = &own.header.directory;
    let mut declared = vec![stored::file(&cx.state_dir, cx.in_graph.id(), directory)];
    cx.in_graph.graph.each_path(&mut |path, id, _| {
        if id.kind() == ARCHIVE {
            declared.push(stored::file(&cx.state_dir, id, path));
        }
    });

    let mut all = Vec::new();
    let entries = stored::folder(&cx.state_dir).read_dir().into_iter().flatten().flatten();
    for file in entries.map(|entry| entry.path()).filter(|file| !declared.contains(file)) {
        let Some(header) = stored::read_header(&file) else { continue };
        let is_same = header.directory == *directory && header.digest == own.header.digest;
        let is_leaving = header.undo.is_some_and(|mark| open.contains(&mark));
        if is_same || (is_leaving && overlap(&header.directory, directory)) {
            all.push(Manifest::load(&file, &header.directory));
        }
    }
    all
}

/// How another archive stands to the one that inherits from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Neighbour,
    Predecessor,
}

/// Learns which of the paths that are new to `own` come from another archive. If an `open` undo
/// would delete such a path, then the last archive that leaves deletes it.
pub(super) fn inherit(own: &mut Manifest, other: &Manifest, relation: Relation, open: &[UndoMark]) {
    let Manifest { header, records, is_unsaved } = own;
    let takes_over = relation == Relation::Predecessor;
    if takes_over && other.header.directory == header.directory {
        header.created |= other.header.created;
        header.adopted |= other.header.adopted;
    }

    for record in records.iter_mut().filter(|record| takes_over || !record.shipped) {
        let Some(theirs) = other.find(&header.directory.join(&record.path)) else { continue };
        theirs.tokens().for_each(|token| record.remember(token));
        if theirs.undo.is_some_and(|mark| open.contains(&mark)) && record.undo != header.undo {
            record.undo = header.undo;
            *is_unsaved = true;
        }

        if takes_over {
            record.created |= theirs.created;
            record.adopted |= theirs.adopted;
            record.shipped |= theirs.shipped;
            record.was_once |= theirs.once && theirs.shipped && !record.once;
            record.pending = theirs.pending || theirs.token() != record.token();
            record.retime = theirs.modified.is_some() && theirs.modified != record.modified;
            record.stamp = theirs.stamp;
        }
    }
}
