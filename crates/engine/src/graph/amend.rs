//! Replaces individual resources of a graph without compiling the whole graph again.
//!
//! The functions return `None` if a change may affect other resources. That is the case if a
//! resource is added or removed, or if its path or its `recv` changes.
//!
//! A graph cannot share data between versions, so the agent keeps two copies and
//! patches the unused one. A host with collect rules always compiles again, because a local
//! resource can change what a rule collects.

use std::cell::LazyCell;
use std::sync::Arc;

use super::automatic_edges::is_written_once;
use super::compile::{collected_vertex, local_vertex};
use super::packages::is_package_file;
use super::{Collected, Graph, ResourceSpec};
use quorate_kinds::kind::{Origin, Vertex};
use quorate_kinds::{builtin, kind};

/// Copies the graph `old`, and updates the field values of the local resources in `specs`. Returns
/// `None` if the update may affect other resources, for example because it adds a resource or
/// changes a path or a `recv`.
pub fn amend(old: &Arc<Graph>, specs: &[ResourceSpec]) -> Option<Arc<Graph>> {
    Some(replace(old, edited_vertices(old, specs)?))
}

/// The vertices that [`amend`] would replace in `old`.
pub fn edited_vertices(old: &Graph, specs: &[ResourceSpec]) -> Option<Vec<Vertex>> {
    let here = specs.iter().filter(|spec| !spec.export.as_ref().is_some_and(|one| one.hidden));
    differing(old, here.map(|spec| local_vertex(builtin::all(), spec).ok()), Origin::eq)
}

/// Copies the graph `old`, and updates the field values of the collected resources. `collected`
/// must list all collected resources, changed or not. Returns `None` if the update may affect other
/// resources.
pub fn amend_collected(old: &Arc<Graph>, collected: &[Collected]) -> Option<Arc<Graph>> {
    Some(replace(old, differing(old, rebuilt(old, collected), Origin::eq)?))
}

/// The vertices that [`amend_collected`] would replace in `old`. Here, a resource may also get
/// other exporting hosts, if no automatic edge can depend on them.
pub fn changed_collected(old: &Graph, collected: &[Collected]) -> Option<Vec<Vertex>> {
    let may_order_others = |one: &Collected| {
        let resource = old.vertices.get(&one.id).map(|vertex| &vertex.resource);
        resource.is_none_or(|it| it.hints().directory || it.relations().is_some())
            || one.fields.contains_key("once")
    };
    let hosts_count =
        LazyCell::new(|| collected.len() > 1 && collected.iter().any(may_order_others));
    let has_same_edges = |before: &Origin, after: &Origin| {
        before == after || (*before != Origin::Local && !*hosts_count)
    };
    differing(old, rebuilt(old, collected), has_same_edges)
}

/// A new vertex for each collected resource that differs from `old`, or `None` if it is invalid.
fn rebuilt(old: &Graph, collected: &[Collected]) -> impl Iterator<Item = Option<Vertex>> {
    let same = |one: &Collected| {
        old.vertices.get(&one.id).is_some_and(|before| {
            let (from, within) = (one.from.clone(), one.within.clone());
            before.fields == one.fields
                && before.meta == one.meta
                && before.origin == Origin::Collected { from, within }
        })
    };
    let changed = collected.iter().filter(move |one| !same(one));
    changed.map(|one| collected_vertex(builtin::all(), one).ok())
}

/// `has_same_edges` compares two origins, which affect the automatic edges of a resource.
fn differing(
    old: &Graph,
    vertices: impl Iterator<Item = Option<Vertex>>,
    has_same_edges: impl Fn(&Origin, &Origin) -> bool,
) -> Option<Vec<Vertex>> {
    let mut changed = Vec::new();
    for after in vertices {
        let after = after?;
        let before = old.vertices.get(&after.id)?;
        if **before != after {
            if !has_same_edges(&before.origin, &after.origin)
                || !concerns_only_itself(before, &after)
            {
                return None;
            }
            changed.push(after);
        }
    }
    Some(changed)
}

/// Returns a copy of `old` in which `changed` replace the vertices with the same IDs.
fn replace(old: &Arc<Graph>, changed: Vec<Vertex>) -> Arc<Graph> {
    if changed.is_empty() {
        return Arc::clone(old);
    }
    let mut new = Graph::clone(old);
    new.vertices.extend(changed.into_iter().map(|one| (one.id.clone(), Arc::new(one))));
    Arc::new(new)
}

fn concerns_only_itself(before: &Vertex, after: &Vertex) -> bool {
    before.receives == after.receives
        && before.fields.get(kind::VALIDATE) == after.fields.get(kind::VALIDATE)
        && before.edited_file() == after.edited_file()
        && before.meta.autoedge == after.meta.autoedge
        && is_written_once(before) == is_written_once(after)
        && is_package_file(before) == is_package_file(after)
        && before.resource.hints() == after.resource.hints()
        && before.resource.relations() == after.resource.relations()
}

#[cfg(test)]
mod tests;
