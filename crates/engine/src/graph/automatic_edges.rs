//! Automatic edges: each path gets an edge from the nearest managed directory that contains it.
//! The module `related` finds the other edges.
//!
//! An automatic edge never replaces a declared edge, and is left out if it would create a cycle.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::path::PathBuf;

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};

use super::{Edge, EdgeOrigin, Graph, related};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::fields::flag;
use quorate_kinds::kind::{Hints, Origin, Relations, Vertex};
use quorate_kinds::names::ARCHIVE;

/// Adds the automatic edges. An edge that would create a cycle is skipped. Returns one message for
/// each skipped edge. The same graph always gets the same edges.
pub fn add_edges(graph: &mut Graph) -> Vec<String> {
    let managed = managed(graph);
    let mut wanted = wanted(graph, &managed);
    wanted.extend(from_first_contents(graph, &managed));
    let related = related::edges(&managed);
    let pair = |(from, to): (usize, usize)| (managed[from].id.clone(), managed[to].id.clone());
    let is_declared = |ends: &(usize, usize)| graph.edges.contains_key(&pair(*ends));
    wanted.extend(related.iter().map(|edge| edge.ends).filter(|ends| !is_declared(ends)));
    let wanted_ids = || wanted.iter().map(|(from, to)| (managed[*from].id, managed[*to].id));
    // Edges from directories alone cannot form a cycle, because each leads to a longer path, and
    // none starts at an edit.
    let can_have_cycle = !graph.edges.is_empty() || !related.is_empty();
    let tangles =
        if can_have_cycle { Tangles::of(graph, wanted_ids()) } else { Tangles::default() };
    let mut before: BTreeMap<&ResourceId, Vec<&ResourceId>> = BTreeMap::new();
    for (from, to) in graph.edges.keys().filter(|(from, to)| tangles.share(from, to)) {
        before.entry(to).or_default().push(from);
    }
    let (mut left_out, mut made) = (Vec::new(), Vec::with_capacity(wanted.len()));
    for (ends, (parent, id)) in wanted.iter().zip(wanted_ids()) {
        if tangles.share(parent, id) {
            let back = (id.clone(), parent.clone());
            if graph.edges.contains_key(&back) || runs_before(&before, id, parent) {
                let edge = format!("automatic edge {parent} -> {id}");
                left_out.push(format!("{edge} left out: it would create a cycle"));
                continue;
            }
            before.entry(id).or_default().push(parent);
        }
        made.push(*ends);
    }
    // Sort the edges by resource ID, so that the map below can be built in one pass.
    made.sort_unstable();
    let edge = Edge { notify: false, origin: EdgeOrigin::Automatic, name: None };
    let mut made: BTreeMap<_, _> = made.into_iter().map(|it| (pair(it), edge.clone())).collect();
    let refreshing = related.iter().filter(|edge| edge.notify).map(|edge| pair(edge.ends));
    let refreshing: Vec<_> = refreshing.collect();
    graph.edges.append(&mut made);
    for ends in refreshing {
        graph.edges.entry(ends).and_modify(|edge| edge.notify = true);
    }
    left_out
}

/// Adds edges between resources of the graph. Returns those that would be part of a cycle, and
/// leaves them out.
pub fn add_unless_cyclic(
    graph: &mut Graph,
    wanted: Vec<(ResourceId, ResourceId)>,
    notify: bool,
) -> Vec<(ResourceId, ResourceId)> {
    if wanted.is_empty() {
        return wanted;
    }
    let tangles = Tangles::of(graph, wanted.iter().map(|(from, to)| (from, to)));
    let (cyclic, others): (Vec<_>, Vec<_>) =
        wanted.iter().cloned().partition(|(from, to)| from == to || tangles.share(from, to));
    for ends in others {
        let edge = Edge { notify, origin: EdgeOrigin::Automatic, name: None };
        if graph.edges.get(&ends).is_some_and(Edge::is_written_order) {
            graph.edges.remove(&ends);
        }
        graph.edges.entry(ends).or_insert(edge).notify |= notify;
    }
    super::written_order::give_way(graph);
    cyclic
}

/// A resource that has a path or relations, and can therefore get automatic edges.
pub(super) struct Managed<'a> {
    id: &'a ResourceId,
    pub(super) path: Option<PathBuf>,
    directory: bool,
    is_written_once: bool,
    pub(super) relations: Option<Box<Relations>>,
    origin: &'a Origin,
}

impl Managed<'_> {
    /// An archive follows the resource of its own directory. Its relations order the paths in it.
    fn is_archive(&self) -> bool {
        self.id.kind() == ARCHIVE
    }

    /// Whether this is an archive that does not precede `other`, although that has a path in it.
    pub(super) fn unpacks_beside(&self, other: &Managed<'_>) -> bool {
        self.is_archive()
            && (other.id.kind() == "mount" || (other.directory && other.path == self.path))
    }

    /// Whether an automatic edge from this resource to `other` is allowed. If this resource was
    /// collected from another host, `other` must have been collected from the same host. An edge
    /// makes `other` wait for this resource. So without this rule, a failing resource from one
    /// host could block local resources and the resources from all other hosts.
    pub(super) fn may_hold(&self, other: &Managed<'_>) -> bool {
        match (self.origin, other.origin) {
            (Origin::Local, _) => true,
            (Origin::Collected { .. }, Origin::Local) => false,
            (Origin::Collected { from, .. }, Origin::Collected { from: others, .. }) => {
                others.iter().any(|host| from.contains(host))
            }
        }
    }
}

pub(super) fn is_written_once(vertex: &Vertex) -> bool {
    vertex.id.kind() == "file" && flag(&vertex.fields, "once")
}

/// All resources that have a path or relations, and have `autoedge` enabled, sorted by ID.
fn managed(graph: &Graph) -> Vec<Managed<'_>> {
    let taking_part = graph.vertices.iter().filter(|(_, vertex)| vertex.meta.autoedge);
    let managed = taking_part.filter_map(|(id, vertex)| {
        let Hints { path, directory } = vertex.resource.hints();
        let relations = vertex.resource.relations().map(Box::new);
        let takes_part = path.is_some() || relations.is_some();
        let is_written_once = is_written_once(vertex);
        let origin = &vertex.origin;
        takes_part.then_some(Managed { id, path, directory, is_written_once, relations, origin })
    });
    managed.collect()
}

/// Returns the edges from directories as pairs of indices into `managed`. Leaves out edges that are
/// already declared.
fn wanted(graph: &Graph, managed: &[Managed<'_>]) -> Vec<(usize, usize)> {
    // The paths are normalised, so they can be compared as text. A comparison of path components
    // takes far longer.
    let mut directories: HashMap<&OsStr, usize> = HashMap::new();
    for (at, one) in
        managed.iter().enumerate().filter(|(_, one)| one.directory && !one.is_archive())
    {
        if let Some(path) = &one.path {
            directories.entry(path.as_os_str()).or_insert(at);
        }
    }
    if directories.is_empty() {
        return Vec::new();
    }
    let ends = |(at, one): (usize, &Managed<'_>)| {
        let mut above = one.path.as_ref()?.ancestors().skip(usize::from(!one.is_archive()));
        let holds = |at: &&usize| managed[**at].may_hold(one);
        let parent = *above.find_map(|above| directories.get(above.as_os_str()).filter(holds))?;
        let declared = !graph.edges.is_empty()
            && graph.edges.contains_key(&(managed[parent].id.clone(), one.id.clone()));
        (parent != at && !declared).then_some((parent, at))
    };
    managed.iter().enumerate().filter_map(ends).collect()
}

/// The edges from each file with `once` to the edits of its path. An edit that ran first would
/// create the file, which would then never get its content.
fn from_first_contents(graph: &Graph, managed: &[Managed<'_>]) -> Vec<(usize, usize)> {
    let mut files = HashMap::new();
    for (at, one) in managed.iter().enumerate().filter(|(_, one)| one.is_written_once) {
        files.extend(one.path.as_ref().map(|path| (path, at)));
    }
    if files.is_empty() {
        return Vec::new();
    }

    let mut edges = Vec::new();
    for (at, edit) in managed.iter().enumerate().filter(|(_, one)| one.id.kind() != "file") {
        let Some(&file) = edit.path.as_ref().and_then(|path| files.get(path)) else { continue };
        let ends = (managed[file].id.clone(), edit.id.clone());
        if managed[file].may_hold(edit) && !graph.edges.contains_key(&ends) {
            edges.push((file, at));
        }
    }
    edges
}

/// The strongly connected components of the graph, computed as if all automatic edges were already
/// added. The components are numbered. The map says which component each resource is in.
///
/// An edge can create a cycle only if both ends are in the same component. So an edge between two
/// components does not need the slow search for a cycle. Without this shortcut, adding the edges
/// would take quadratic time when many files depend on a long chain of resources.
#[derive(Default)]
pub(super) struct Tangles<'a>(BTreeMap<&'a ResourceId, usize>);

type Ends<'a> = (&'a ResourceId, &'a ResourceId);

impl<'a> Tangles<'a> {
    pub(super) fn of(graph: &'a Graph, wanted: impl Iterator<Item = Ends<'a>>) -> Self {
        let mut all: DiGraph<&ResourceId, ()> = DiGraph::new();
        let nodes: BTreeMap<&ResourceId, NodeIndex> =
            graph.vertices.keys().map(|id| (id, all.add_node(id))).collect();
        for (from, to) in graph.dependencies().chain(wanted) {
            if let (Some(from), Some(to)) = (nodes.get(from), nodes.get(to)) {
                all.add_edge(*from, *to, ());
            }
        }
        let tangled = kosaraju_scc(&all).into_iter().filter(|members| members.len() > 1);
        let numbered = tangled.enumerate();
        Tangles(
            numbered
                .flat_map(|(number, members)| members.into_iter().map(move |node| (node, number)))
                .map(|(node, number)| (all[node], number))
                .collect(),
        )
    }

    /// Whether both resources are in the same strongly connected component.
    pub(super) fn share(&self, one: &ResourceId, other: &ResourceId) -> bool {
        self.0.get(one).is_some_and(|number| self.0.get(other) == Some(number))
    }
}

/// Whether `first` runs before `last`. The search starts at `last` and follows the edges backwards.
/// The starting point is usually a directory, which has few predecessors but can have thousands
/// of files as successors. So searching backwards is cheap.
fn runs_before(
    before: &BTreeMap<&ResourceId, Vec<&ResourceId>>,
    first: &ResourceId,
    last: &ResourceId,
) -> bool {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![last];
    while let Some(id) = waiting.pop() {
        if id == first {
            return true;
        }
        if seen.insert(id) {
            waiting.extend(before.get(id).into_iter().flatten());
        }
    }
    false
}
