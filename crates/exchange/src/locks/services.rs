//! Finds the resources with a lock, and the checks that show whether they work.

use std::collections::{BTreeMap, BTreeSet};

use crate::gate::backends::Backends;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_resources::graph::{Graph, Vertex};
use quorate_resources::kind::health::Health;
use quorate_resources::kind::puppet::PUPPET;
use quorate_resources::kind::{restart_lock, str_field};

/// A resource with a lock.
#[derive(Clone, Debug)]
pub struct Service {
    pub lock: String,
    /// The probes and units that show whether it works. Empty if it is meant to stay stopped.
    pub checks: BTreeSet<ResourceId>,
}

fn of_kind<'g>(graph: &'g Graph, kind: &'g str) -> impl Iterator<Item = &'g Vertex> {
    let from_here = graph.vertices.range(ResourceId::new(kind, "")..);
    from_here.map(|(_, vertex)| &**vertex).take_while(move |vertex| vertex.id.kind() == kind)
}

pub fn services(graph: &Graph, backends: &Backends) -> BTreeMap<ResourceId, Service> {
    let mut services = BTreeMap::new();
    let mut after: BTreeMap<&ResourceId, Vec<&ResourceId>> = BTreeMap::new();
    let candidates = restart_lock::KINDS.into_iter().flat_map(|kind| of_kind(graph, kind));
    for Vertex { id, fields, .. } in candidates.filter(|vertex| !vertex.meta.noop) {
        let Some(lock) = restart_lock::of(id.kind(), fields) else { continue };
        if services.is_empty() {
            for (from, to) in graph.dependencies() {
                after.entry(from).or_default().push(to);
            }
        }

        let mut checks = probes_after(id, &after);
        let exports = backends.values().filter(|backend| backend.services.contains(id));
        checks.extend(exports.map(|backend| backend.terms.check.clone()));
        match str_field(fields, "state") {
            Some("running") => drop(checks.insert(id.clone())),
            Some("stopped") => checks.clear(),
            _ => {}
        }
        services.insert(id.clone(), Service { lock: lock.to_owned(), checks });
    }
    services
}

/// Stops at the next `svc`, and at the border of a role or class. Later probes check other things.
fn probes_after(
    id: &ResourceId,
    after: &BTreeMap<&ResourceId, Vec<&ResourceId>>,
) -> BTreeSet<ResourceId> {
    let mut seen = BTreeSet::new();
    let mut open = vec![id];
    while let Some(id) = open.pop() {
        for &next in after.get(id).into_iter().flatten() {
            if !matches!(next.kind(), "svc" | "noop" | PUPPET) && seen.insert(next) {
                open.push(next);
            }
        }
    }
    seen.into_iter().filter(|id| id.kind() == "probe").cloned().collect()
}

/// Tracks the probes whose failure says nothing about the running service.
///
/// A deploy that moves a service to another port also edits its probe. That probe then fails on all
/// hosts until they have restarted. If this counted as broken, they would all skip the lock.
#[derive(Debug, Default)]
pub struct NewProbes {
    /// `None` before the first graph, whose probes count at once unless they are `recalled`.
    probes: Option<BTreeMap<ResourceId, Probe>>,
    /// The names of the probes that were new when the agent stopped.
    recalled: BTreeSet<String>,
}

#[derive(Debug)]
struct Probe {
    fields: Fields,
    is_new: bool,
    was_unhealthy: bool,
}

impl NewProbes {
    /// Goes on from the [`Self::names`] of an earlier agent.
    pub fn recall(recalled: BTreeSet<String>) -> Self {
        NewProbes { probes: None, recalled }
    }

    pub fn names(&self) -> BTreeSet<String> {
        let Some(probes) = &self.probes else { return self.recalled.clone() };
        probes.iter().filter(|(_, probe)| probe.is_new).map(|(id, _)| id.name().into()).collect()
    }

    pub fn switch_to(&mut self, graph: &Graph) {
        let mut probes = BTreeMap::new();
        for Vertex { id, fields, .. } in of_kind(graph, "probe") {
            let old = self.probes.as_ref().and_then(|probes| probes.get(id));
            let was_unhealthy = old.is_some_and(|old| old.was_unhealthy);
            let is_new = match old {
                _ if str_field(fields, "every").is_none() => false,
                Some(old) => old.is_new || (old.fields != *fields && !was_unhealthy),
                None => self.probes.is_some() || self.recalled.contains(id.name()),
            };
            probes.insert(id.clone(), Probe { fields: fields.clone(), is_new, was_unhealthy });
        }
        self.probes = Some(probes);
    }

    /// A probe counts once it has passed, or has failed for another reason than a pending restart.
    pub fn observe(
        &mut self,
        health: impl Fn(&ResourceId) -> Health,
        is_real_failure: impl Fn(&ResourceId) -> bool,
    ) {
        for (id, probe) in self.probes.iter_mut().flatten() {
            let health = health(id);
            if probe.is_new && (health == Health::Healthy || is_real_failure(id)) {
                probe.is_new = false;
            }
            if health != Health::Unknown {
                probe.was_unhealthy = health == Health::Unhealthy;
            }
        }
    }

    pub fn contains(&self, id: &ResourceId) -> bool {
        self.probes.as_ref().and_then(|probes| probes.get(id)).is_some_and(|probe| probe.is_new)
    }
}
