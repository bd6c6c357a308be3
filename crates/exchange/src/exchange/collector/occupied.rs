//! Lists everything that the local graph file manages: resource names, paths, and other objects
//! such as store keys. Collected resources must not change any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_resources::graph::{Built, Program};
use quorate_resources::kind;

/// Everything that the local graph file manages: its resources, their paths, and other objects such
/// as store keys.
#[derive(Default)]
pub(super) struct Occupied {
    pub(super) fields: BTreeMap<ResourceId, Fields>,
    pub(super) targets: BTreeMap<PathBuf, ResourceId>,
    /// The directories with `purge`.
    pub(super) purged: BTreeMap<PathBuf, ResourceId>,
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
    pub(super) fn of(id: &ResourceId, fields: &Fields, built: &Built) -> Vec<Subject> {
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
            if resource.id.kind() != kind::puppet::PUPPET {
                occupied.fields.insert(resource.id.clone(), resource.fields.clone());
            }
            for subject in Subject::of(&resource.id, &resource.fields, &resource.built) {
                match subject {
                    // If the local graph manages even one line of a file, no collected resource may
                    // edit that file.
                    Subject::Path(path) | Subject::Part(path, _) => {
                        if resource.fields.get("purge") == Some(&Value::Bool(true)) {
                            occupied.purged.insert(path.clone(), resource.id.clone());
                        }
                        occupied.targets.entry(path).or_insert_with(|| resource.id.clone());
                    }
                    thing => drop(occupied.things.insert(thing)),
                }
            }
        }
        occupied
    }

    /// Whether the graph file declares the resource `id`, or manages any object in `subjects`.
    pub(super) fn has(&self, id: &ResourceId, subjects: &[Subject]) -> bool {
        let is_about = |subject: &Subject| match subject {
            Subject::Path(path) | Subject::Part(path, _) => self.targets.contains_key(path),
            Subject::Thing(..) => self.things.contains(subject),
        };
        self.fields.contains_key(id) || subjects.iter().any(is_about)
    }
}
