//! Finds cycles among declared edges, and lists all resources in each cycle.
//!
//! A cycle is an error even if its edges refer to resources that do not exist.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};

use super::EdgeSpec;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;

type Edges<'a> = DiGraph<&'a ResourceId, &'a EdgeSpec>;

/// Reports the cycles in the declared edges. An edge from a resource to itself gives one error. A
/// group of resources that wait for one another also gives one error.
pub fn declared_cycles(edges: &[EdgeSpec]) -> Vec<Diagnostic> {
    let mut graph = Edges::new();
    let mut nodes: HashMap<&ResourceId, NodeIndex> = HashMap::with_capacity(edges.len());
    let (mut found, mut forwards) = (Vec::new(), true);
    for edge in edges {
        if edge.from == edge.to {
            let message = format!("{} has an edge to itself", edge.from);
            let itself = Diagnostic::error(edge.to_span, message);
            found.push(itself.with_help("remove this edge, or name another resource in `to`"));
            continue;
        }
        let from = *nodes.entry(&edge.from).or_insert_with(|| graph.add_node(&edge.from));
        let to = *nodes.entry(&edge.to).or_insert_with(|| graph.add_node(&edge.to));
        graph.add_edge(from, to, edge);
        // Nodes are numbered in order of appearance. If every edge goes from a lower number to a
        // higher number, there is no cycle.
        forwards &= from < to;
    }
    if forwards {
        return found;
    }
    // Use Kosaraju's algorithm. petgraph's version of Tarjan's algorithm is recursive, so a long
    // chain would overflow the stack.
    let tangled = kosaraju_scc(&graph).into_iter().filter(|members| members.len() > 1);
    found.extend(tangled.filter_map(|members| tangle(&graph, &members)));
    found
}

fn tangle(graph: &Edges<'_>, members: &[NodeIndex]) -> Option<Diagnostic> {
    let inside: BTreeSet<NodeIndex> = members.iter().copied().collect();
    let start = *inside.iter().min_by_key(|node| graph[**node])?;
    let ring = shortest_ring(graph, &inside, start)?;
    let mut steps: Vec<&EdgeSpec> = Vec::new();
    for (at, node) in ring.iter().enumerate() {
        let next = ring[(at + 1) % ring.len()];
        steps.push(graph[graph.find_edge(*node, next)?]);
    }
    let mut path: Vec<String> = ring.iter().map(|node| graph[*node].to_string()).collect();
    path.push(graph[start].to_string());
    let mut message = format!("dependency cycle: {}", path.join(" -> "));
    let in_ring: BTreeSet<NodeIndex> = ring.into_iter().collect();
    let mut others: Vec<String> =
        inside.difference(&in_ring).map(|node| graph[*node].to_string()).collect();
    if !others.is_empty() {
        others.sort();
        message.push_str(&format!("; other resources in connected cycles: {}", others.join(", ")));
    }
    steps.sort_by_key(|edge| edge.from_span);
    let (last, first) = steps.split_last()?;
    let mut found = Diagnostic::error(last.from_span, message)
        .with_help("remove one of these edges; resources in a cycle can never start");
    for edge in first.iter().take(SHOWN_EDGES) {
        found = found.with_related(edge.from_span, format!("{} -> {}", edge.from, edge.to));
    }
    Some(found)
}

/// A cycle error shows the positions of at most this many edges.
const SHOWN_EDGES: usize = 20;

/// The members of a shortest cycle through `start`.
fn shortest_ring(
    graph: &Edges<'_>,
    inside: &BTreeSet<NodeIndex>,
    start: NodeIndex,
) -> Option<Vec<NodeIndex>> {
    let mut came_from: BTreeMap<NodeIndex, NodeIndex> = BTreeMap::new();
    let mut waiting = VecDeque::from([start]);
    while let Some(node) = waiting.pop_front() {
        let mut next: Vec<NodeIndex> =
            graph.neighbors(node).filter(|other| inside.contains(other)).collect();
        next.sort_by_key(|other| graph[*other]);
        for other in next {
            if other == start {
                let mut ring = vec![node];
                while let Some(previous) = came_from.get(&ring[ring.len() - 1]) {
                    ring.push(*previous);
                }
                ring.reverse();
                return Some(ring);
            }
            if let Entry::Vacant(unseen) = came_from.entry(other) {
                unseen.insert(node);
                waiting.push_back(other);
            }
        }
    }
    None
}
