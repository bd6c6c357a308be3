//! Says what other resources declare inside a tree, so that the tree leaves that to them.
//!
//! For each file, the resource whose own path is closest to it decides what that resource declares.
//! A `file` wins against an archive in the same directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::fields::sets_tree_permissions;
use crate::kind::fields::{flag, text};
use crate::kind::{InGraph, UnpackedTree, removes, unpacked_archives};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::permissions::WantedPermissions;

/// Whether one of two directories is the other, or lies in it.
pub(crate) fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// What the other resources decide about one path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Decided {
    owner: bool,
    group: bool,
    mode: bool,
    /// Whether they decide what is at the path, or that nothing is.
    pub(crate) content: bool,
    /// Whether they edit a part of the file.
    pub(crate) edited: bool,
}

impl Decided {
    /// What the fields `owner`, `group` and `mode` decide.
    pub(crate) fn of_rights(fields: &Fields) -> Self {
        let has = |name| text(fields, name).is_some();
        Decided {
            owner: has("owner"),
            group: has("group"),
            mode: has("mode"),
            ..Decided::default()
        }
    }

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

    fn yield_to(&mut self, closer: Decided) {
        self.owner &= !closer.owner;
        self.group &= !closer.group;
        self.mode &= !closer.mode;
    }

    /// The rights that are left to the tree.
    pub(crate) fn rest_of(self, mut rights: WantedPermissions) -> WantedPermissions {
        rights.ids.uid.take_if(|_| self.owner);
        rights.ids.gid.take_if(|_| self.group);
        rights.mode.take_if(|_| self.mode);
        rights
    }
}

/// A directory that another resource copies. It decides only the paths that its source has.
#[derive(Debug)]
struct CopiedDirectory {
    path: PathBuf,
    source: PathBuf,
    decided: Decided,
}

impl CopiedDirectory {
    fn of(path: &Path, id: &ResourceId, fields: &Fields) -> Option<Self> {
        let source = text(fields, "source").filter(|source| source.ends_with('/'))?;
        let is_copy = id.kind() == "file" && !flag(fields, "symlink") && !removes(fields);
        is_copy.then(|| CopiedDirectory {
            path: path.to_owned(),
            source: source.into(),
            decided: Decided::of_file(fields),
        })
    }

    fn at(&self, path: &Path) -> Option<Decided> {
        let original = self.source.join(path.strip_prefix(&self.path).ok()?);
        Some(Decided { content: !original.symlink_metadata().ok()?.is_dir(), ..self.decided })
    }
}

/// The decisions of other resources, by their absolute paths. Finding them takes a time that grows
/// with the graph.
#[derive(Debug, Default)]
pub(crate) struct Overrides {
    paths: BTreeMap<PathBuf, Decided>,
    /// The decisions that also hold for everything below their path.
    trees: BTreeMap<PathBuf, Decided>,
    copies: Vec<CopiedDirectory>,
    archives: Vec<Box<dyn UnpackedTree>>,
}

impl Overrides {
    /// Looks at the resources below a tree that only sets owners and modes.
    pub(super) fn below(in_graph: &InGraph, directory: &Path, state_dir: &Path) -> Self {
        let is_below = |path: &Path| path.starts_with(directory) && path != directory;
        let archives = unpacked_archives(in_graph, state_dir, &|_, path| is_below(path));
        let mut all = Overrides { archives, ..Overrides::default() };
        in_graph.graph.each_path(&mut |path, id, fields| {
            if is_below(path) {
                all.add(path, id, fields);
            }
        });
        all
    }

    /// Looks at the resources above, at and below the directory of an archive that `declares` these
    /// rights. A link or a copy that leads to the directory decides nothing in it.
    pub(crate) fn around(in_graph: &InGraph, directory: &Path, declares: Decided) -> Self {
        let mut all = Overrides::default();
        in_graph.graph.each_path(&mut |path, id, fields| {
            if !overlap(path, directory) {
                return;
            }
            // With `purge`, a copy takes the place of a whole directory of the archive.
            let merges =
                path == directory || (path.starts_with(directory) && !flag(fields, "purge"));
            match CopiedDirectory::of(path, id, fields) {
                Some(copy) if merges => all.copies.push(copy),
                _ => all.add(path, id, fields),
            }
        });

        all.trees.retain(|path, decided| !(decided.content && directory.starts_with(path)));
        for (_, outer) in all.trees.iter_mut().filter(|(path, _)| !path.starts_with(directory)) {
            outer.yield_to(declares);
        }
        all
    }

    fn add(&mut self, path: &Path, id: &ResourceId, fields: &Fields) {
        let decided = match id.kind() {
            "file" => Decided::of_file(fields),
            "line" | "setting" => Decided { edited: true, ..Decided::default() },
            _ => return,
        };

        self.paths.entry(path.to_owned()).or_default().add(decided);
        if decided.content || (!decided.edited && sets_tree_permissions(fields)) {
            self.trees.entry(path.to_owned()).or_default().add(decided);
        }
    }

    /// What the trees at and above a path decide.
    pub(crate) fn of_trees(&self, path: &Path) -> Decided {
        let mut decided = Decided::default();
        if !self.trees.is_empty() {
            for tree in path.ancestors().filter_map(|above| self.trees.get(above)) {
                decided.add(*tree);
            }
        }
        decided
    }

    pub(crate) fn at(&self, path: &Path) -> Decided {
        let mut decided = self.of_trees(path);
        decided.add(self.paths.get(path).copied().unwrap_or_default());
        for by_copy in self.copies.iter().filter_map(|copy| copy.at(path)) {
            decided.add(by_copy);
        }
        for archive in self.archives.iter().filter(|archive| archive.manages(path)) {
            decided.add(Decided::of_rights(archive.fields()));
        }
        decided
    }
}
