//! Adds `validate[COMMAND]` after the resources with that command, and before their successors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::automatic_edges::add_unless_cyclic;
use super::{Edge, EdgeOrigin, Graph, Program, ranks};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_kinds::builtin::noop;
use quorate_kinds::kind::{Origin, VALIDATE, Vertex};
use quorate_kinds::shared::validate::{MEMBERS, set_of};

/// Adds the resources of the sets, or replaces them. Returns each resource that cannot wait for a
/// set, because the set waits for it. The set comes first in each pair.
pub(crate) fn add_sets(graph: &mut Graph) -> Vec<(ResourceId, ResourceId)> {
    let set = |vertex: &Arc<Vertex>| {
        let set = ResourceId::new(VALIDATE, set_of(&vertex.fields)?);
        Some((vertex.id.clone(), set))
    };
    let sets: BTreeMap<ResourceId, ResourceId> = graph.vertices.values().filter_map(set).collect();
    if sets.is_empty() {
        return Vec::new();
    }
    graph.edges.retain(|(from, to), _| from.kind() != VALIDATE && to.kind() != VALIDATE);
    let leaving = graph.dependencies().filter(|(from, to)| sets.get(from) != sets.get(to));
    let later = leaving.filter_map(|(from, to)| Some((sets.get(from)?.clone(), to.clone())));
    let later: BTreeSet<_> = later.collect();
    // The written order of two members can lead through an edit that is no member.
    let ordered = graph.edges.iter().filter(|(_, edge)| edge.is_written_order());
    let ordered = ordered.flat_map(|((from, to), _)| [from, to]);
    let ids = Vec::from_iter(BTreeSet::from_iter(sets.keys().chain(ordered)));
    let at = |id| ids.binary_search(&id).ok();
    let inner = graph.edges.keys().filter_map(|(from, to)| at(from).zip(at(to)));
    let ranked = ranks(ids.len(), inner).into_iter().zip(&ids);
    let ranked: BTreeSet<_> =
        ranked.filter_map(|(rank, id)| Some((rank, sets.get_key_value(*id)?))).collect();
    let mut members: BTreeMap<&ResourceId, Vec<Value>> = BTreeMap::new();
    for (_, (member, set)) in ranked {
        members.entry(set).or_default().push(Value::Str(member.to_string()));
        let edge = Edge { notify: true, origin: EdgeOrigin::Automatic, name: None };
        graph.edges.insert((member.clone(), set.clone()), edge);
    }
    for (id, members) in members {
        let fields = Fields::from([(MEMBERS, Value::List(members))]);
        // The executor has the state of the set, and runs that in the place of this resource.
        graph.add(id.clone(), fields, noop::idle(id));
    }
    add_unless_cyclic(graph, later.into_iter().collect(), false)
}

/// The errors for the result of [`add_sets`]. Collected resources cause none.
pub(super) fn conflict_errors(
    program: &Program,
    graph: &Graph,
    between: &[(ResourceId, ResourceId)],
) -> Vec<Diagnostic> {
    let error = |(set, id): &(ResourceId, ResourceId)| {
        let command = set.name();
        let mut members = graph.vertices.values().filter(|it| set_of(&it.fields) == Some(command));
        members.all(|member| member.origin == Origin::Local).then_some(())?;
        let spec = program.resources.iter().find(|spec| spec.id == *id)?;
        let message = format!("{id} runs between two resources with `validate: {command}`");
        let help = "these change together; order it before or after all of them";
        Some(Diagnostic::error(spec.span, message).with_help(help))
    };
    between.iter().filter_map(error).take(10).collect()
}
