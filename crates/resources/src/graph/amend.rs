//! Replaces individual resources of a graph without compiling the whole graph again.
//!
//! The functions return `None` if a change may affect other resources. That is the case if a
//! resource is added or removed, or if its path or its `recv` changes.

use std::sync::Arc;

use super::compile::{collected_vertex, local_vertex};
use super::{Collected, Graph, Origin, ResourceSpec, Vertex};
use crate::kind;

/// Copies the graph `old`, and updates the field values of the local resources in `specs`. Returns
/// `None` if the update may affect other resources, for example because it adds a resource or
/// changes a path or a `recv`.
pub fn amend(old: &Arc<Graph>, specs: &[ResourceSpec]) -> Option<Arc<Graph>> {
    Some(replace(old, edited_vertices(old, specs)?))
}

/// The vertices that [`amend`] would replace in `old`.
pub fn edited_vertices(old: &Graph, specs: &[ResourceSpec]) -> Option<Vec<Vertex>> {
    let here = specs.iter().filter(|spec| !spec.export.as_ref().is_some_and(|one| one.hidden));
    differing(old, here.map(|spec| local_vertex(kind::all(), spec).ok()))
}

/// Copies the graph `old`, and updates the field values of the collected resources. `collected`
/// must list all collected resources, changed or not. Returns `None` if the update may affect other
/// resources.
pub fn amend_collected(old: &Arc<Graph>, collected: &[Collected]) -> Option<Arc<Graph>> {
    let same = |one: &Collected| {
        old.vertices.get(&one.id).is_some_and(|before| {
            let (from, within) = (one.from.clone(), one.within.clone());
            before.fields == one.fields
                && before.meta == one.meta
                && before.origin == Origin::Collected { from, within }
        })
    };
    let changed = collected.iter().filter(|one| !same(one));
    let vertices = changed.map(|one| collected_vertex(kind::all(), one).ok());
    Some(replace(old, differing(old, vertices)?))
}

fn differing(old: &Graph, vertices: impl Iterator<Item = Option<Vertex>>) -> Option<Vec<Vertex>> {
    let mut changed = Vec::new();
    for after in vertices {
        let after = after?;
        let before = old.vertices.get(&after.id)?;
        if **before != after {
            changed.push(concerns_only_itself(before, &after).then_some(after)?);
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
    // Compare the origins (local or collected) too, because the origin affects which automatic
    // edges a resource gets.
    before.receives == after.receives
        && before.fields.get(kind::VALIDATE) == after.fields.get(kind::VALIDATE)
        && before.origin == after.origin
        && before.edited_file() == after.edited_file()
        && before.meta.autoedge == after.meta.autoedge
        && before.resource.hints() == after.resource.hints()
        && before.resource.relations() == after.resource.relations()
}

#[cfg(test)]
mod tests;
