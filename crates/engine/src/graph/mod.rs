//! The graph: resources in the order in which they run, ready for the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::kind::{
    GraphView, Name, Origin, OtherPackageFile, Resource, Vertex, managed_paths, str_field,
};
use quorate_template::GatherTemplate;

pub mod amend;
mod automatic_edges;
pub mod catalog;
pub mod compile;
mod cycle;
mod inputs;
mod package_order;
mod packages;
mod program;
mod rank;
mod related;
mod rules;
mod sets;
mod written_order;

pub use amend::{amend, amend_collected, changed_collected, edited_vertices};
pub use automatic_edges::add_unless_cyclic;
pub use compile::{Compiled, compile, compile_reporting_invalid, compile_with, stated_edges};
pub use cycle::declared_cycles;
pub use inputs::PathOf;
pub use package_order::PackageOrder;
pub use program::{Built, Collected, EdgeSpec, FieldMistake, Program, ResourceSpec};
pub use rank::ranks;
pub use rules::{RuleOrder, RulePlace, RuleWait, Successors};
pub(crate) use sets::add_sets;

pub use self::automatic_edges::add_edges as add_automatic_edges;

/// Resources and the dependencies between them. The edges refer only to existing vertices, and form
/// no cycle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Graph {
    /// The graph's name, from the `graph` key of the file.
    pub name: String,
    /// All resources that apply on this host.
    pub vertices: BTreeMap<ResourceId, Arc<Vertex>>,
    /// All edges, keyed by a pair of resources. The first resource runs before the second.
    pub edges: BTreeMap<(ResourceId, ResourceId), Edge>,
    /// See [`Program::default_locks`].
    pub default_locks: BTreeMap<ResourceId, String>,
    /// The gathered resources that notify others, even while their rule has no result.
    pub gathered: BTreeMap<ResourceId, GatheredResource>,
}

/// What the site says about a resource that a rule gathers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatheredResource {
    pub template: GatherTemplate,
    pub notifies: Vec<ResourceId>,
    /// Whether its vertex is made from an earlier template, because this one waits for a turn.
    pub is_outdated: bool,
}

/// The attributes of an edge. An edge counts as unchanged if it has the same attributes in the old
/// and the new graph.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edge {
    /// Whether the edge's target is refreshed when a run of the source changes something.
    pub notify: bool,
    /// Whether the edge is declared or automatic.
    pub origin: EdgeOrigin,
    /// The edge's name. Several edges may have the same name.
    pub name: Option<String>,
}

/// Why an edge exists: the user declared it, or quorate added it automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeOrigin {
    /// The graph file declares the edge.
    Declared,
    /// The agent derived the edge, for example from a directory and a path inside it.
    Automatic,
    /// The edge only says which of two edits of a file is written first.
    WrittenOrder,
    /// The agent derived the edge, and the later resource runs even if the earlier one has failed.
    OrderOnly,
}

/// The field that lists the vertices of Puppet's catalog in their order. If each vertex had its own
/// number, a new resource would make all later ones run again.
pub(crate) const ORDER: &str = "order";

/// The vertex with the field [`ORDER`]. Each catalog has it.
pub(crate) fn order_holder() -> ResourceId {
    quorate_kinds::builtin::puppet::id("Stage[main] begin")
}

impl Graph {
    /// The vertices of Puppet's catalog, in the order in which they get their lock.
    pub(crate) fn ordered(&self) -> impl Iterator<Item = ResourceId> {
        use quorate_base::spec::Value::{List, Str};
        let order = self.vertices.get(&order_holder()).and_then(|first| first.fields.get(ORDER));
        let order = if let Some(List(order)) = order { &order[..] } else { &[] };
        order.iter().filter_map(|id| {
            let Str(id) = id else { return None };
            id.strip_suffix(']')?.split_once('[').map(|(kind, name)| ResourceId::new(kind, name))
        })
    }

    /// Makes this graph share each unchanged vertex with the previous graph (`old`), through an
    /// `Arc`. Unchanged resources thus keep their state from earlier runs.
    pub fn reuse_unchanged_vertices(&mut self, old: &Graph) {
        for (id, vertex) in &mut self.vertices {
            if let Some(before) = old.vertices.get(id).filter(|before| *before == vertex) {
                *vertex = Arc::clone(before);
            }
        }
    }

    /// The vertices that `other` lacks, or has in another form.
    pub(crate) fn differing_from<'a>(
        &'a self,
        other: &'a Graph,
    ) -> impl Iterator<Item = &'a ResourceId> {
        // Both maps are sorted, so one pass finds all pairs.
        let mut others = other.vertices.iter().peekable();
        self.vertices.iter().filter_map(move |(id, vertex)| {
            while others.next_if(|(earlier, _)| *earlier < id).is_some() {}
            let is_same = others.next_if(|(_, twin)| *twin == vertex).is_some();
            (!is_same).then_some(id)
        })
    }

    /// Adds a resource that the agent has derived.
    pub(crate) fn add(&mut self, id: ResourceId, fields: Fields, resource: Arc<dyn Resource>) {
        let (meta, receives) = Default::default();
        let vertex =
            Vertex { id: id.clone(), fields, meta, receives, origin: Origin::Local, resource };
        self.vertices.insert(id, Arc::new(vertex));
    }

    /// The paths that the resources manage.
    pub fn managed_paths(&self) -> BTreeSet<PathBuf> {
        managed_paths(&self.vertices)
    }

    /// The directories whose content is copied from a source.
    pub fn copied_directories(&self) -> BTreeSet<PathBuf> {
        let copying = self.vertices.values().filter(|vertex| vertex.resource.copies_directory());
        copying.filter_map(|vertex| vertex.resource.hints().path).collect()
    }
}

impl GraphView for Graph {
    fn vertices(&self) -> &BTreeMap<ResourceId, Arc<Vertex>> {
        &self.vertices
    }

    fn provided(&self) -> Vec<Name> {
        let applied = self.vertices.values().filter(|vertex| !vertex.meta.noop);
        let relations = applied.filter_map(|vertex| vertex.resource.relations());
        relations.flat_map(|relations| relations.provides).collect()
    }

    fn declared(&self) -> Vec<Name> {
        let relations = self.vertices.values().filter_map(|vertex| vertex.resource.relations());
        relations.flat_map(|relations| relations.provides).collect()
    }

    fn has(&self, id: &ResourceId) -> bool {
        self.vertices.contains_key(id)
    }

    fn primary_probes(&self) -> BTreeSet<ResourceId> {
        let from_services = self.vertices.range(ResourceId::new("svc", "")..);
        let services = from_services.take_while(|(id, _)| id.kind() == "svc");
        services
            .filter_map(|(id, own)| quorate_kinds::kind::primary::probe(id.kind(), &own.fields))
            .collect()
    }

    fn notifying_paths(&self, id: &ResourceId) -> Vec<PathBuf> {
        let edges = self.edges.iter().filter(|((_, to), edge)| edge.notify && to == id);
        edges.filter_map(|((from, _), _)| self.vertices.get(from)?.resource.hints().path).collect()
    }

    fn notified_by(&self, id: &ResourceId) -> Vec<ResourceId> {
        if self.edges.is_empty() {
            return Vec::new();
        }
        let edges = self.edges.range((id.clone(), ResourceId::new("", ""))..);
        let own = edges.take_while(|((from, _), _)| from == id);
        own.filter(|(_, edge)| edge.notify).map(|((_, to), _)| to.clone()).collect()
    }

    fn find_later_edit(
        &self,
        id: &ResourceId,
        visit: &mut dyn FnMut(&ResourceId, &Fields) -> bool,
    ) {
        written_order::find_later(self, id, visit);
    }

    fn mode_of(&self, path: &Path) -> Option<&str> {
        self.vertices.values().find_map(|vertex| {
            let is_there = |_: &&str| vertex.resource.hints().path.is_some_and(|own| own == path);
            str_field(&vertex.fields, "mode").filter(is_there)
        })
    }

    fn each_path(&self, visit: &mut dyn FnMut(&Path, &ResourceId, &Fields)) {
        for vertex in self.vertices.values().filter(|vertex| !vertex.meta.noop) {
            if let Some(path) = vertex.resource.hints().path {
                visit(&path, &vertex.id, &vertex.fields);
            }
        }
    }

    fn fields_of(&self, id: &ResourceId) -> Option<&Fields> {
        self.vertices.get(id).map(|vertex| &vertex.fields)
    }

    fn sources_before(&self, id: &ResourceId) -> Vec<&ResourceId> {
        packages::sources_before(self, id)
    }

    fn package_files_beside(&self, id: &ResourceId) -> Vec<OtherPackageFile<'_>> {
        packages::files_beside(self, id)
    }

    fn autogroup(&self, id: &ResourceId) -> bool {
        self.vertices.get(id).is_none_or(|vertex| vertex.meta.autogroup)
    }
}

#[cfg(test)]
mod tests;
