//! Lists everything that the local graph file manages: resource names, paths, and other objects
//! such as store keys. Collected resources must not change any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_engine::graph::{Built, Collected, Program};
use quorate_kinds::kind::{self, Aspect};
use quorate_kinds::names;

/// Everything that the local graph file manages: its resources, their paths, and other objects such
/// as store keys.
#[derive(Default)]
pub(super) struct Occupied {
    pub(super) fields: BTreeMap<ResourceId, Fields>,
    /// The paths that a resource manages as a whole.
    targets: BTreeMap<PathBuf, ResourceId>,
    /// For each file, the resources that manage a part of it, each with the name of its part.
    parts: BTreeMap<PathBuf, Vec<(ResourceId, String)>>,
    /// The directories with `purge`.
    pub(super) purging_directories: BTreeMap<PathBuf, ResourceId>,
    /// The managed objects other than paths, such as the store key of a `kv` resource.
    things: BTreeSet<Subject>,
}

/// The object that a resource manages, such as a file. Two resources with different names can
/// manage the same object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A whole file or directory. Two resources with the same path conflict even if their kinds
    /// differ.
    Path(PathBuf),
    /// A part of a file, such as one line. Other resources can manage other parts of this file.
    Part(PathBuf, String),
    /// An object outside the file system, such as a store key. The fields are the resource kind and
    /// the object's name.
    Thing(&'static str, String),
}

impl Subject {
    /// Returns what the resource manages, for example a file or one line of a file. To learn the
    /// path, the function has to construct the resource from the fields. If the cache `built`
    /// already holds the resource, the function uses the cached resource.
    pub(super) fn managed_by(id: &ResourceId, fields: &Fields, built: &Built) -> Vec<Subject> {
        let Some(kind) = kind::find(id.kind()) else { return Vec::new() };
        let path = match built.of(fields) {
            Some(built) => built.hints().path,
            None => kind.build(id, fields).ok().and_then(|built| built.hints().path),
        };
        match (path, kind.subject(id, fields)) {
            (Some(path), Some(part)) => vec![Subject::Part(path, part)],
            (Some(path), None) => vec![Subject::Path(path)],
            (None, Some(name)) => vec![Subject::Thing(kind.name(), name)],
            (None, None) => Vec::new(),
        }
    }

    /// Whether `self` overlaps any entry of `others`. Equal entries overlap. A whole file also
    /// overlaps each of its parts, such as a line.
    pub(super) fn overlaps(&self, others: &BTreeSet<Subject>) -> bool {
        others.contains(self)
            || match self {
                Subject::Path(path) => {
                    let next = others.range(Subject::Part(path.clone(), String::new())..).next();
                    matches!(next, Some(Subject::Part(file, _)) if file == path)
                }
                Subject::Part(file, _) => others.contains(&Subject::Path(file.clone())),
                Subject::Thing(..) => false,
            }
    }
}

impl Occupied {
    /// Lists everything that the parsed graph file manages on this host.
    pub(super) fn of(program: &Program) -> Self {
        let mut occupied = Occupied::default();
        let here = program
            .resources
            .iter()
            .filter(|resource| !resource.export.as_ref().is_some_and(|export| export.hidden));
        for resource in here {
            // A catalog has the exports that it has collected, under their own names.
            if resource.id.kind() != names::PUPPET {
                occupied.fields.insert(resource.id.clone(), resource.fields.clone());
            }
            for subject in Subject::managed_by(&resource.id, &resource.fields, &resource.built) {
                match subject {
                    Subject::Part(path, part) => {
                        occupied.parts.entry(path).or_default().push((resource.id.clone(), part));
                    }
                    Subject::Path(path) => {
                        if resource.fields.get("purge") == Some(&Value::Bool(true)) {
                            occupied.purging_directories.insert(path.clone(), resource.id.clone());
                        }
                        occupied.targets.entry(path).or_insert_with(|| resource.id.clone());
                    }
                    thing => drop(occupied.things.insert(thing)),
                }
            }
        }
        occupied
    }

    /// The local resource that keeps a collected one away from its path. Resources of one kind can
    /// share a file, as long as they manage different parts and do not undo each other.
    pub(super) fn owner(&self, path: &Path, collected: &Collected) -> Option<&ResourceId> {
        if let Some(owner) = self.targets.get(path) {
            return Some(owner);
        }
        let parts = self.parts.get(path)?;
        let Collected { id, fields, .. } = collected;
        let kind = kind::find(id.kind())?;
        let own_part = kind.subject(id, fields);
        let aspects = kind.aspects(id, fields);

        let competes = |(local, part): &&(ResourceId, String)| {
            if local.kind() != id.kind() || own_part.as_ref().is_none_or(|own| own == part) {
                return true;
            }
            let theirs = self.fields.get(local).map(|fields| kind.aspects(local, fields));
            let theirs = theirs.unwrap_or_default();
            kind::conflict(&aspects, &theirs).is_some() || removes_from_block(&aspects, &theirs)
        };
        parts.iter().find(competes).map(|(local, _)| local)
    }

    /// Whether the graph file declares this resource, or manages what it manages.
    pub(super) fn has(&self, collected: &Collected, subjects: &[Subject]) -> bool {
        let is_about = |subject: &Subject| match subject {
            Subject::Path(path) | Subject::Part(path, _) => self.owner(path, collected).is_some(),
            Subject::Thing(..) => self.things.contains(subject),
        };
        self.fields.contains_key(&collected.id) || subjects.iter().any(is_about)
    }
}

/// Whether one resource deletes a line that another keeps among several lines.
fn removes_from_block(one: &[Aspect], other: &[Aspect]) -> bool {
    let ([Aspect::Part(line, false)], [Aspect::Entry(_, Some(block))]) = (one, other) else {
        return false;
    };
    block.lines().any(|kept| kept == line)
}
