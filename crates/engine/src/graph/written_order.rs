//! Orders the lines and settings of one file as they are written.
//!
//! The edges of this order are no dependencies: a failure does not block their targets, and they
//! give way to all other edges. The engine lets the edits of a file take turns along them.

use std::collections::{HashMap, HashSet, VecDeque};

use super::automatic_edges::Tangles;
use super::{Edge, EdgeOrigin, Graph};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

type Successors<'g> = HashMap<&'g ResourceId, Vec<&'g ResourceId>>;

impl Edge {
    /// Whether the edge only says which of two edits of a file is written first.
    pub fn is_written_order(&self) -> bool {
        self.origin == EdgeOrigin::WrittenOrder
    }
}

impl Graph {
    /// The ends of the edges along which a resource waits, apart from the written order.
    pub fn dependencies(&self) -> impl Iterator<Item = (&ResourceId, &ResourceId)> {
        let edges = self.edges.iter().filter(|(_, edge)| !edge.is_written_order());
        edges.map(|((from, to), _)| (from, to))
    }
}

fn is_edit(id: &ResourceId) -> bool {
    matches!(id.kind(), "line" | "setting")
}

/// Adds the edges. `written` has the resources in the order of their declarations.
pub(super) fn add_edges<'p>(graph: &mut Graph, written: impl Iterator<Item = &'p ResourceId>) {
    let mut edits = Vec::new();
    let mut seen = HashSet::new();
    for id in written.filter(|id| is_edit(id) && seen.insert(*id)) {
        if let Some(file) = graph.vertices.get(id).and_then(|vertex| vertex.edited_file()) {
            edits.push(Edit { id, file });
        }
    }
    if edits.len() < 2 {
        return;
    }

    for ends in edges(graph, &edits) {
        let edge = Edge { notify: false, origin: EdgeOrigin::WrittenOrder, name: None };
        graph.edges.entry(ends).or_insert(edge);
    }
}

struct Edit<'p> {
    id: &'p ResourceId,
    file: String,
}

/// Places each edit after the earlier ones of its file, but before the first that must follow it.
fn edges(graph: &Graph, edits: &[Edit<'_>]) -> Vec<(ResourceId, ResourceId)> {
    let mut last = HashMap::new();
    let as_written = edits.iter().filter_map(|it| Some((last.insert(&it.file, it.id)?, it.id)));
    let tangles = Tangles::of(graph, as_written);

    let mut successors = Successors::new();
    for (from, to) in graph.dependencies().filter(|(from, to)| tangles.share(from, to)) {
        successors.entry(from).or_default().push(to);
    }

    let mut sequences: HashMap<&str, Vec<&ResourceId>> = HashMap::new();
    let mut edges = Vec::new();
    for Edit { id, file } in edits {
        let sequence = sequences.entry(file).or_default();
        let later = reached(id, &successors);
        let place = sequence.partition_point(|earlier| !later.contains(earlier));
        if let Some(&previous) = sequence[..place].last() {
            successors.entry(previous).or_default().push(id);
            edges.push((previous.clone(), (*id).clone()));
        }
        sequence.insert(place, id);
    }
    edges
}

fn reached<'g>(start: &'g ResourceId, successors: &Successors<'g>) -> HashSet<&'g ResourceId> {
    let mut all = HashSet::new();
    let mut open = vec![start];
    while let Some(id) = open.pop() {
        open.extend(successors.get(id).into_iter().flatten().filter(|next| all.insert(**next)));
    }
    all
}

/// Calls `visit` for the edits that follow the edit `id` in its file, the nearest first, until it
/// returns true.
pub(super) fn find_later(
    graph: &Graph,
    id: &ResourceId,
    visit: &mut dyn FnMut(&ResourceId, &Fields) -> bool,
) {
    let Some(file) = graph.vertices.get(id).and_then(|vertex| vertex.edited_file()) else { return };
    let mut seen = HashSet::new();
    let mut open = VecDeque::from([id]);
    while let Some(earlier) = open.pop_front() {
        let edges = graph.edges.range((earlier.clone(), ResourceId::new("", ""))..);
        for ((_, to), _) in edges.take_while(|((from, _), _)| from == earlier) {
            let Some(vertex) = graph.vertices.get(to) else { continue };
            if vertex.edited_file().as_ref() == Some(&file) && seen.insert(to) {
                if visit(to, &vertex.fields) {
                    return;
                }
                open.push_back(to);
            }
        }
    }
}

/// Removes the edges of the written order that newer edges have made part of a cycle.
pub(super) fn give_way(graph: &mut Graph) {
    let own = graph.edges.iter().filter(|(_, edge)| edge.is_written_order());
    let own = Vec::from_iter(own.map(|((from, to), _)| (from, to)));
    if own.is_empty() {
        return;
    }

    let tangles = Tangles::of(graph, own.iter().copied());
    let cyclic = own.into_iter().filter(|(from, to)| tangles.share(from, to));
    for ends in Vec::from_iter(cyclic.map(|(from, to)| (from.clone(), to.clone()))) {
        graph.edges.remove(&ends);
    }
}
