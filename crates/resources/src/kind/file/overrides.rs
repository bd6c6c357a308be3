//! Says what other resources declare inside a tree, so that the tree leaves that to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::fields::sets_tree_rights;
use super::plan::Rights;
use crate::kind::InGraph;
use crate::kind::fields::text;
use crate::kind::ledger::removes;
use quorate_base::spec::Fields;

/// What the other resources decide about one path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Decided {
    owner: bool,
    group: bool,
    mode: bool,
    /// Whether they decide what is at the path, or that nothing is.
    pub(super) content: bool,
    /// Whether they edit a part of the file.
    pub(super) edited: bool,
}

impl Decided {
    fn of_file(fields: &Fields) -> Self {
        let has = |name| text(fields, name).is_some();
        let has_content = ["content", "source", "template", "fragments", "url"]
            .iter()
            .any(|name| fields.contains_key(name));
        Decided {
            owner: has("owner"),
            group: has("group"),
            // A copy has the mode of its source.
            mode: has("mode") || has("dirmode") || has("source") || has("template"),
            content: has_content || removes(fields),
            edited: false,
        }
    }

    fn add(&mut self, other: Decided) {
        self.owner |= other.owner;
        self.group |= other.group;
        self.mode |= other.mode;
        self.content |= other.content;
        self.edited |= other.edited;
    }

    /// The rights that are left to the tree.
    pub(super) fn rest_of(self, mut rights: Rights) -> Rights {
        rights.ids.uid.take_if(|_| self.owner);
        rights.ids.gid.take_if(|_| self.group);
        rights.mode.take_if(|_| self.mode);
        rights
    }
}

/// The decisions of other resources, by their absolute paths.
#[derive(Debug, Default)]
pub(super) struct Overrides {
    paths: BTreeMap<PathBuf, Decided>,
    /// The decisions that also hold for everything below their path.
    trees: BTreeMap<PathBuf, Decided>,
}

impl Overrides {
    /// Looks at the resources whose path `counts`. The work grows with the graph.
    pub(super) fn of(in_graph: &InGraph, counts: impl Fn(&Path) -> bool) -> Self {
        let mut all = Overrides::default();
        in_graph.graph.each_path(&mut |path, id, fields| {
            if id == in_graph.id() || !counts(path) {
                return;
            }
            let decided = match id.kind() {
                "file" => Decided::of_file(fields),
                "line" | "setting" => Decided { edited: true, ..Decided::default() },
                _ => return,
            };

            all.paths.entry(path.to_owned()).or_default().add(decided);
            if decided.content || (!decided.edited && sets_tree_rights(fields)) {
                all.trees.entry(path.to_owned()).or_default().add(decided);
            }
        });
        all
    }

    /// Looks at the resources above, at and below a directory. A link or a copy that leads to the
    /// directory decides nothing in it.
    pub(super) fn around(in_graph: &InGraph, directory: &Path) -> Self {
        let mut all =
            Overrides::of(in_graph, |it| it.starts_with(directory) || directory.starts_with(it));
        all.trees.retain(|path, decided| !(decided.content && directory.starts_with(path)));
        all
    }

    pub(super) fn at(&self, path: &Path) -> Decided {
        let mut decided = self.paths.get(path).copied().unwrap_or_default();
        for tree in path.ancestors().filter_map(|above| self.trees.get(above)) {
            decided.add(*tree);
        }
        decided
    }
}
