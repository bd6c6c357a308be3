//! What the engine does for a collect rule, apart from running its resources.
//!
//! - The resources after a rule stay pending until it has its first result. They are no work that
//!   the engine could do, so they delay its convergence, but nothing else.
//! - A refresh outlives the collected resource that has sent it, also across a restart.

use std::collections::{BTreeMap, BTreeSet};

use super::vertex::VertexState;
use super::{Engine, State};
use crate::graph::RulePlace;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{GraphView as _, Origin};

/// Vertices are given by their slots.
#[derive(Debug, Default)]
pub(super) struct RulePlaces {
    all: Vec<RulePlace>,
    /// Whether the places or the slots have changed since the last step.
    pub(super) is_outdated: bool,
    /// The vertices that may not run, each with the index of a rule that it waits for.
    waiting: BTreeMap<usize, usize>,
    /// Those of them that need a run.
    pending: BTreeSet<usize>,
}

impl Engine {
    /// Sets the places of the rules. They take effect together with the next event, so that a wait
    /// ends in the very step that brings the graph with the rule's result.
    pub fn place_rules(&mut self, rules: Vec<RulePlace>) {
        self.rules.is_outdated |= self.rules.all != rules;
        self.rules.all = rules;
    }

    /// Whether [`Engine::place_rules`] still needs an event.
    pub fn has_new_rules(&self) -> bool {
        self.rules.is_outdated
    }

    /// The number of pending resources that wait for the first result of a rule.
    pub fn awaiting_rules(&self) -> usize {
        self.rules.pending.len()
    }

    /// The rule for whose first result a resource waits.
    pub fn awaited_rule(&self, id: &ResourceId) -> Option<&RulePlace> {
        self.rules.all.get(*self.rules.waiting.get(&self.slot_of(id)?)?)
    }

    /// Whether `to` has yet to finish a refresh from `from`.
    pub fn owes_refresh(&self, from: &ResourceId, to: &ResourceId) -> bool {
        self.slot_of(to).is_some_and(|at| self.slots[at].refreshes.contains_key(from))
    }

    /// The resources that the rules notify for a resource of this kind.
    pub fn notified_by_rules(&self, kind: &str) -> impl Iterator<Item = &ResourceId> {
        let rules = self.rules.all.iter().filter(move |it| it.kinds.iter().any(|own| own == kind));
        rules.flat_map(|rule| &rule.notifies)
    }

    /// The resources that a run will refresh, although its collected resource has left the graph.
    pub fn notified_by_old_run(&self, id: &ResourceId) -> &[ResourceId] {
        match self.removed_runs.get(id) {
            Some(run) if self.slot_of(id).is_none() => &run.notifies,
            _ => &[],
        }
    }

    /// The resources that a vertex of the running graph refreshes even if it leaves.
    pub(super) fn refresh_targets_after_removal(&self, slot: &VertexState) -> Vec<ResourceId> {
        match (&self.graph, &slot.vertex.origin) {
            (Some(graph), Origin::Collected { .. }) => graph.notified_by(&slot.id.resource),
            _ => Vec::new(),
        }
    }

    /// While a new graph is linked: whether a sender is missing in it, and was no local resource.
    pub(super) fn is_withdrawn(&self, sender: &ResourceId) -> bool {
        let old = self.graph.as_ref().and_then(|graph| graph.vertices.get(sender));
        self.slot_of(sender).is_none() && old.is_none_or(|vertex| vertex.origin != Origin::Local)
    }

    /// Sends the refreshes of a resource that has left the graph.
    pub(super) fn send_refreshes(&mut self, from: &ResourceId, targets: &[ResourceId]) {
        for to in targets {
            let Some(at) = self.slot_of(to) else { continue };
            self.slots[at].add_refresh(from.clone());
            self.mark_for_update(at);
        }
    }

    /// Brings the vertices up to date after a change of the places or of the graph.
    pub(super) fn update_waits_for_rules(&mut self) {
        if !std::mem::take(&mut self.rules.is_outdated) {
            return;
        }
        for (from, to) in self.inherited_refreshes.clone() {
            if self.slot_of(&from).is_none()
                && self.slot_of(&to).is_some()
                && self.notified_by_rules(from.kind()).any(|target| *target == to)
            {
                self.send_refreshes(&from, std::slice::from_ref(&to));
                self.inherited_refreshes.remove(&(from, to));
            }
        }

        let waiting = self.slots_after_waiting_rules();
        if waiting.is_empty() && self.rules.waiting.is_empty() {
            return;
        }
        self.rules.pending.clear();
        for at in 0..self.slots.len() {
            let waits = waiting.contains_key(&at);
            if std::mem::replace(&mut self.slots[at].awaits_rule, waits) || waits {
                self.mark_for_update(at);
            }
        }
        self.rules.waiting = waiting;
    }

    fn slots_after_waiting_rules(&self) -> BTreeMap<usize, usize> {
        let mut waiting = BTreeMap::new();
        for (index, rule) in self.rules.all.iter().enumerate() {
            let Some(wait) = &rule.wait else { continue };
            let mut open: Vec<_> =
                wait.resources.iter().filter_map(|id| self.slot_of(id)).collect();
            while let Some(at) = open.pop() {
                if waiting.insert(at, index).is_none() {
                    open.extend(self.slots[at].successors.iter().map(|edge| edge.to));
                }
            }
        }
        waiting
    }

    /// Keeps [`Engine::awaiting_rules`] in step with the state of a vertex that waits.
    pub(super) fn count_waiting(&mut self, at: usize) {
        let slot = &self.slots[at];
        if slot.derive() == State::Pending && !slot.counted_as_check {
            self.rules.pending.insert(at);
        } else {
            self.rules.pending.remove(&at);
        }
    }
}
