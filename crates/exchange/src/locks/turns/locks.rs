//! Finds the resources of a graph that take turns: each with `lock`, and each service with a health
//! check.

use std::collections::{BTreeMap, BTreeSet};

use crate::exports::drains::backends::Backends;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::{GraphView as _, Vertex, primary, restart_lock};
use quorate_kinds::names::PUPPET;

/// The terms under which the hosts of a service take turns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceLock {
    pub name: String,
    /// `None` stands for the default of [`min_up`].
    pub min_up: Option<usize>,
}

/// How many other hosts must be up for a turn, if the service has this many `hosts`.
pub fn min_up(declared: Option<usize>, hosts: usize) -> usize {
    declared.unwrap_or((hosts / 2 + 1).min(hosts.saturating_sub(1)))
}

pub fn service_locks(graph: &Graph, backends: &Backends) -> BTreeMap<ResourceId, ServiceLock> {
    let repeats = |probe: &Vertex| probe.fields.contains_key("every");
    // Most graphs have no such probe, and need no look at their edges.
    let neighbours = of_kind(graph, "probe").any(repeats).then(|| Neighbours::of(graph));

    let mut locks = BTreeMap::new();
    for vertex in restart_lock::KINDS.into_iter().flat_map(|kind| of_kind(graph, kind)) {
        let Vertex { id, fields, .. } = vertex;
        let is_probed = || {
            let mut probes = neighbours.iter().flat_map(|all| all.probes_after(id, graph));
            id.kind() == "svc" && probes.any(|probe| repeats(&graph.vertices[probe]))
        };
        let is_backend = || backends.values().any(|backend| backend.services.contains(id));
        let min_up = restart_lock::min_up(fields);
        let has_primary = primary::probe(id.kind(), fields).is_some();
        let name = match restart_lock::of(id.kind(), fields) {
            _ if vertex.meta.noop || restart_lock::is_off(fields) => continue,
            Some(name) => name.to_owned(),
            None if min_up.is_some() || has_primary || is_backend() || is_probed() => {
                let unnamed = || format!("{}.{}", id.kind(), id.name());
                graph.default_locks.get(id).cloned().unwrap_or_else(unnamed)
            }
            None => continue,
        };
        locks.insert(id.clone(), ServiceLock { name: secrets::hide(&name).into_owned(), min_up });
    }
    locks
}

/// The edges of a graph, in both directions.
#[derive(Default)]
pub struct Neighbours<'g> {
    after: BTreeMap<&'g ResourceId, Vec<&'g ResourceId>>,
    /// With `true`, the earlier resource notifies the later one.
    before: BTreeMap<&'g ResourceId, Vec<(&'g ResourceId, bool)>>,
    /// They check no service, wherever they stand.
    primary_probes: BTreeSet<ResourceId>,
}

impl<'g> Neighbours<'g> {
    pub fn of(graph: &'g Graph) -> Self {
        let mut all =
            Neighbours { primary_probes: graph.primary_probes(), ..Neighbours::default() };
        for ((from, to), edge) in graph.edges.iter().filter(|(_, edge)| !edge.is_written_order()) {
            all.after.entry(from).or_default().push(to);
            all.before.entry(to).or_default().push((from, edge.notify));
        }
        for (from, gathered) in &graph.gathered {
            for to in &gathered.notifies {
                all.before.entry(to).or_default().push((from, true));
            }
        }
        all
    }

    pub fn directly_before(&self, id: &'g ResourceId) -> impl Iterator<Item = &'g ResourceId> {
        self.before.get(id).into_iter().flatten().map(|(earlier, _)| *earlier)
    }

    /// The resources before this one, or with `only_notifiers` those that can refresh it.
    pub fn earlier(&self, id: &'g ResourceId, only_notifiers: bool) -> BTreeSet<&'g ResourceId> {
        let mut seen = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            for &(earlier, notifies) in self.before.get(id).into_iter().flatten() {
                if (notifies || !only_notifiers) && seen.insert(earlier) {
                    open.push(earlier);
                }
            }
        }
        seen
    }

    /// Stops at the next `svc` or locked command, and at the border of a role or class. Later
    /// probes check other things.
    pub fn probes_after(&self, id: &'g ResourceId, graph: &Graph) -> BTreeSet<&'g ResourceId> {
        // A unit owns the probes after a migration that follows it.
        let is_command = id.kind() != "svc";
        let is_border = |next: &ResourceId| {
            let lock =
                graph.vertices.get(next).and_then(|own| restart_lock::of(next.kind(), &own.fields));
            matches!(next.kind(), "svc" | "noop" | PUPPET) || (is_command && lock.is_some())
        };
        let mut seen = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            for &next in self.after.get(id).into_iter().flatten() {
                if !is_border(next) && seen.insert(next) {
                    open.push(next);
                }
            }
        }
        seen.retain(|id| id.kind() == "probe" && !self.primary_probes.contains(id));
        seen
    }
}

pub fn of_kind<'g>(graph: &'g Graph, kind: &'g str) -> impl Iterator<Item = &'g Vertex> {
    let from_here = graph.vertices.range(ResourceId::new(kind, "")..);
    from_here.map(|(_, vertex)| &**vertex).take_while(move |vertex| vertex.id.kind() == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_a_majority_but_at_most_all_others() {
        assert_eq!([1, 2, 3, 4, 5].map(|hosts| min_up(None, hosts)), [0, 1, 2, 3, 3]);
        assert_eq!(min_up(Some(2), 2), 2);
    }
}
