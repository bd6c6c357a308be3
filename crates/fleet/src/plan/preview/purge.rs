//! Finds the files that a host stops managing and that another resource then deletes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Difference, Inputs, ResourceChange};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Value;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::Vertex;

/// What happens to the paths that only the old graph manages.
#[derive(Default)]
pub(super) struct Deleted {
    /// The dropped resources that are not simply left in place.
    pub(super) fates: BTreeMap<ResourceId, Difference>,
    /// The deleted files that belong to no dropped resource: they came from a copied directory, or
    /// their resource has moved to another path.
    pub(super) copied: Vec<ResourceChange>,
}

pub(super) fn deleted(old: &Graph, new: &Graph, inputs: &Inputs) -> Deleted {
    let keeps_its_paths = |vertex: &Arc<Vertex>| {
        let is_in_place = |now: &Arc<Vertex>| {
            Arc::ptr_eq(now, vertex) || now.resource.hints().path == vertex.resource.hints().path
        };
        !vertex.resource.copies_directory() && new.vertices.get(&vertex.id).is_some_and(is_in_place)
    };
    if old.vertices.values().all(keeps_its_paths) {
        return Deleted::default();
    }
    let mut after = After::default();
    for (path, vertex) in paths(new) {
        if !vertex.meta.noop {
            after.resources.entry(path.clone()).or_default().push(vertex);
        }
        for file in copied_files(&path, vertex, inputs).into_iter().flatten() {
            after.copies.insert(file.clone(), &vertex.id);
            after.kept.insert(file);
        }
        after.kept.insert(path);
    }
    let (mut fates, mut copied) = (BTreeMap::new(), BTreeMap::new());
    let mut dropped = BTreeSet::new();
    for (path, vertex) in paths(old).filter(|(_, vertex)| !is_absent(vertex)) {
        let mut files = copied_files(&path, vertex, inputs).unwrap_or_default();
        match new.vertices.get(&vertex.id) {
            None => {
                let fate = after.deleter(&path, inputs).or_else(|| after.successor(&path, vertex));
                fates.extend(fate.map(|fate| (vertex.id.clone(), fate)));
                dropped.insert(path);
            }
            Some(now) if now.resource.hints().path.as_ref() != Some(&path) => files.push(path),
            Some(_) => {}
        }
        for file in files {
            copied.extend(after.deleter(&file, inputs).map(|fate| (file, fate)));
        }
    }
    let change = |(path, what): (PathBuf, Difference)| ResourceChange {
        id: ResourceId::new("file", path.to_string_lossy()),
        what,
    };
    let copied = copied.into_iter().filter(|(path, _)| !dropped.contains(path)).map(change);
    Deleted { fates, copied: copied.collect() }
}

/// The paths of the new graph.
#[derive(Default)]
struct After<'g> {
    /// The resources that may change each path.
    resources: BTreeMap<PathBuf, Vec<&'g Vertex>>,
    /// The paths that no purge deletes: those of resources, and the files that they copy.
    kept: BTreeSet<PathBuf>,
    /// The files that come from a deployed directory, each with the resource that copies it.
    copies: BTreeMap<PathBuf, &'g ResourceId>,
}

impl After<'_> {
    /// Finds the resource that deletes `path`.
    fn deleter(&self, path: &Path, inputs: &Inputs) -> Option<Difference> {
        let below = self.kept.range(path.to_owned()..).next();
        // A purge also spares a directory into which another resource copies files.
        let mut is_spared = below.is_some_and(|kept| kept.starts_with(path));
        for above in path.ancestors() {
            let resources = self.resources.get(above).map(Vec::as_slice).unwrap_or_default();
            for vertex in resources {
                let is_recursive = vertex.fields.get("recurse") == Some(&Value::Bool(true));
                let removes = is_absent(vertex) && (above == path || is_recursive);
                if removes || (vertex.resource.depends_on_managed_paths() && !is_spared) {
                    let is_certain = !vertex.resource.copies_directory()
                        || copied_files(above, vertex, inputs).is_some();
                    return Some(Difference::Deleted { by: vertex.id.clone(), is_certain });
                }
            }
            is_spared |= resources.iter().any(|vertex| vertex.resource.copies_directory());
        }
        None
    }

    /// Finds the `file` that takes over the path of a dropped `file`.
    fn successor(&self, path: &Path, dropped: &Vertex) -> Option<Difference> {
        let mut resources = self.resources.get(path).into_iter().flatten();
        let found = resources.find(|vertex| is_file(vertex)).map(|vertex| &vertex.id);
        let found = found.or(self.copies.get(path).copied()).filter(|_| is_file(dropped))?;
        Some(Difference::Replaced(found.clone()))
    }
}

/// Describes the resources that need a directory where the graph declares a regular file.
pub(super) fn below_files(graph: &Graph) -> Vec<String> {
    let has_text = |vertex: &Vertex| {
        let fields = ["content", "source", "template", "fragments"];
        is_file(vertex)
            && !vertex.resource.copies_directory()
            && fields.iter().any(|field| vertex.fields.contains_key(field))
    };
    let present = paths(graph).filter(|(_, vertex)| !is_absent(vertex) && !vertex.meta.noop);
    let present: Vec<(PathBuf, &Vertex)> = present.collect();
    // The paths are normalised. Comparing them as text is much faster than by components.
    let files = present.iter().filter(|(_, vertex)| has_text(vertex));
    let files: HashMap<&OsStr, &Vertex> = files.map(|(path, it)| (path.as_os_str(), *it)).collect();
    let problem = |(path, vertex): &(PathBuf, &Vertex)| {
        let file = path.ancestors().skip(1).find_map(|above| files.get(above.as_os_str()))?;
        Some(format!("{} will fail, because {} is no directory", vertex.id, file.id))
    };
    present.iter().filter_map(problem).collect()
}

fn paths(graph: &Graph) -> impl Iterator<Item = (PathBuf, &Vertex)> {
    graph.vertices.values().filter_map(|vertex| Some((vertex.resource.hints().path?, &**vertex)))
}

fn is_file(vertex: &Vertex) -> bool {
    vertex.id.kind() == "file"
}

fn is_absent(vertex: &Vertex) -> bool {
    is_file(vertex) && matches!(vertex.fields.get("state"), Some(Value::Str(it)) if it == "absent")
}

/// The files that a resource copies from a deployed directory to `path`. `None` if it copies no
/// such directory.
fn copied_files(path: &Path, vertex: &Vertex, inputs: &Inputs) -> Option<Vec<PathBuf>> {
    let source = vertex.fields.get("source").filter(|_| vertex.resource.copies_directory());
    let Some(Value::Str(source)) = source else { return None };
    let below = inputs.range(source.clone()..).map_while(|(file, _)| file.strip_prefix(source));
    Some(below.map(|file| path.join(file)).collect()).filter(|files: &Vec<_>| !files.is_empty())
}
