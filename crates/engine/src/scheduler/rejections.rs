//! Lets a service load collected files although `validate` has rejected another file for it.
//!
//! A rejection fails its resource, and so blocks the service. But the old files are in place and
//! valid, and a balancer that stops following its backends would serve errors. The service stays
//! blocked if one file of the site is rejected and another has changed, because it would load half
//! a release.

use std::collections::{BTreeMap, BTreeSet};

use super::view::SuccessorGate;
use super::{Engine, State, VertexId};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Origin;

/// The resources whose last run has ended with a rejection, each with the members of its set that
/// were put back.
pub(super) type Rejections = BTreeMap<ResourceId, (VertexId, BTreeSet<ResourceId>)>;

impl Engine {
    /// Says whether a run has ended with a rejection. Call this before its `Event::Finished`.
    pub fn note_rejection(&mut self, vertex: &VertexId, put_back: Option<BTreeSet<ResourceId>>) {
        let id = &vertex.resource;
        match put_back {
            Some(members) => drop(self.rejections.insert(id.clone(), (vertex.clone(), members))),
            None => drop(self.rejections.remove(id)),
        }
    }

    /// Whether a vertex may run although predecessors have failed.
    pub(super) fn passes_rejections(&self, at: usize) -> bool {
        let slot = &self.slots[at];
        if self.rejections.is_empty() || slot.refreshes.is_empty() {
            return false;
        }
        let is_obstacle = |from: &usize| {
            let mut edges = self.slots[*from].successors.iter().filter(|edge| edge.to == at);
            self.slots[*from].gate == SuccessorGate::Blocked
                && self.put_back_by(*from).is_none()
                && edges.any(|edge| !edge.only_orders)
        };
        if slot.predecessors.iter().any(is_obstacle) {
            return false;
        }

        // Only a collected resource leaves a refresh behind when it leaves the graph.
        let is_of_site = |id: &ResourceId| {
            self.slot_of(id).is_some_and(|at| self.slots[at].vertex.origin == Origin::Local)
        };
        let splits_release = slot.predecessors.iter().any(|from| match self.put_back_by(*from) {
            Some(members) if members.is_empty() => is_of_site(&self.slots[*from].id.resource),
            Some(members) => members.iter().any(is_of_site),
            None => false,
        });
        let void = self.senders_of_rejected_changes(at);
        let mut real = slot.refreshes.keys().filter(|from| !void.contains(from)).peekable();
        real.peek().is_some() && !(splits_release && real.any(is_of_site))
    }

    /// The senders of the refreshes whose changes were put back. The vertex keeps such a refresh
    /// for the moment at which the change is accepted.
    pub(super) fn senders_of_rejected_changes(&self, at: usize) -> Vec<ResourceId> {
        if self.rejections.is_empty() {
            return Vec::new();
        }
        let slot = &self.slots[at];
        // A set counts even while it runs again.
        let sets = slot.predecessors.iter().map(|from| &self.slots[*from].id.resource);
        let members = sets.filter_map(|set| self.rejections.get(set)).flat_map(|(_, all)| all);
        members.filter(|member| slot.refreshes.contains_key(member)).cloned().collect()
    }

    fn put_back_by(&self, at: usize) -> Option<&BTreeSet<ResourceId>> {
        let slot = &self.slots[at];
        let (vertex, members) = self.rejections.get(&slot.id.resource)?;
        (slot.state == State::Failed && *vertex == slot.id).then_some(members)
    }
}
