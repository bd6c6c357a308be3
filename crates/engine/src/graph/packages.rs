//! The edges that make a package wait for a run, but do not block it if that run fails.
//!
//! A package follows each `repository` in this way, because a bad source must not stop upgrades.
//! A package file also follows the predecessors of the other package files. Only their content
//! shows whether they need each other, so all of them must have arrived.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Edge, EdgeOrigin, Graph, add_unless_cyclic};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{Origin, OtherPackageFile, VALIDATE, Vertex, str_field};
use quorate_kinds::names::{ARCHIVE, PROBE};
use quorate_kinds::shared::validate::set_of;

const PACKAGE: &str = "pkg";
const REPOSITORY: &str = "repository";

impl Edge {
    /// Whether the later resource runs even if the earlier one has failed.
    pub(crate) fn only_orders(&self) -> bool {
        self.origin == EdgeOrigin::OrderOnly
    }
}

fn of_kind<'g>(graph: &'g Graph, kind: &'static str) -> impl Iterator<Item = &'g Vertex> {
    let vertices = graph.vertices.range(ResourceId::new(kind, "")..).map(|(_, vertex)| &**vertex);
    vertices.take_while(move |vertex| vertex.id.kind() == kind)
}

/// Whether the vertex installs a package file, and may share its transaction.
pub(super) fn is_package_file(vertex: &Vertex) -> bool {
    vertex.id.kind() == PACKAGE
        && vertex.fields.contains_key("source")
        && vertex.meta.autogroup
        && !vertex.meta.noop
        && vertex.resource.relations().is_some_and(|relations| !relations.absent)
}

/// Call this last, so that these edges displace no other.
pub(super) fn add_edges(graph: &mut Graph) {
    let mut edges = edges_to_package_files(graph);
    add_unless_cyclic(graph, edges.clone(), false);

    for source in of_kind(graph, REPOSITORY) {
        let packages = of_kind(graph, PACKAGE);
        edges.extend(packages.map(|package| (source.id.clone(), package.id.clone())));
    }
    for ends in edges {
        if let Some(edge) = graph.edges.get_mut(&ends)
            && edge.origin == EdgeOrigin::Automatic
        {
            edge.origin = EdgeOrigin::OrderOnly;
        }
    }
}

fn edges_to_package_files(graph: &Graph) -> Vec<(ResourceId, ResourceId)> {
    let packages: BTreeSet<&ResourceId> = of_kind(graph, PACKAGE)
        .filter(|it| is_package_file(it) && it.meta.autoedge && it.origin == Origin::Local)
        .map(|vertex| &vertex.id)
        .collect();
    if packages.len() < 2 {
        return Vec::new();
    }

    let incoming = graph.dependencies().filter(|(_, to)| packages.contains(to));
    let mut predecessors: BTreeSet<&ResourceId> = incoming.map(|(from, _)| from).collect();
    // A probe or a `validate` command may itself need one of the other packages.
    predecessors.retain(|id| {
        let vertex = &graph.vertices[*id];
        !packages.contains(id)
            && vertex.origin == Origin::Local
            && ![PROBE, VALIDATE].contains(&id.kind())
            && set_of(&vertex.fields).is_none()
    });

    let mut edges = Vec::new();
    for from in predecessors {
        edges.extend(packages.iter().map(|&to| (from.clone(), to.clone())));
    }
    edges.retain(|ends| !graph.edges.contains_key(ends));
    edges
}

pub(super) fn sources_before<'g>(graph: &'g Graph, id: &ResourceId) -> Vec<&'g ResourceId> {
    of_kind(graph, REPOSITORY)
        .filter(|source| !source.meta.noop)
        .map(|source| &source.id)
        .filter(|&source| graph.edges.contains_key(&(source.clone(), id.clone())))
        .collect()
}

pub(super) fn files_beside<'g>(graph: &'g Graph, id: &ResourceId) -> Vec<OtherPackageFile<'g>> {
    let Some(own) = graph.vertices.get(id).filter(|vertex| is_package_file(vertex)) else {
        return Vec::new();
    };
    let mut others: Vec<OtherPackageFile<'g>> = of_kind(graph, PACKAGE)
        .filter(|other| other.id != *id && is_package_file(other) && other.receives.is_empty())
        .filter(|other| other.origin == own.origin && other.meta.sema == own.meta.sema)
        .map(|it| OtherPackageFile { id: &it.id, fields: &it.fields, prerequisites: Vec::new() })
        .collect();

    for ((from, to), _) in graph.edges.iter().filter(|(_, edge)| !edge.only_orders()) {
        let Ok(at) = others.binary_search_by(|other| other.id.cmp(to)) else { continue };
        let own_edge = graph.edges.get(&(from.clone(), id.clone()));
        let has_succeeded = own_edge.is_some_and(|edge| !edge.only_orders());
        if !has_succeeded && !brings_file(&graph.vertices[from], &graph.vertices[to]) {
            others[at].prerequisites.push(from);
        }
    }
    others
}

/// These kinds leave no partial file behind if they fail. A command may.
fn brings_file(vertex: &Vertex, package: &Vertex) -> bool {
    let file = Path::new(str_field(&package.fields, "source").unwrap_or_default());
    ["file", ARCHIVE].contains(&vertex.id.kind())
        && vertex.resource.hints().path.is_some_and(|path| file.starts_with(path))
}
