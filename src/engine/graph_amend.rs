//! Fast path for a new graph that changes the content of some vertices, but neither the set of
//! vertices nor their edges. Other graphs take the path in `graph_change`.

use super::vertex::VertexState;
use super::view::SuccessorGate;
use super::{Command, Engine, State, Timestamp, VertexId};
use crate::graph::Graph;

impl Engine {
    /// Returns the slots that `new` changes, or `None` if this path cannot be used.
    pub(super) fn changed_slots(&self, new: &Graph) -> Option<Vec<usize>> {
        let old = self.graph.as_ref()?;
        let alike = old.name == new.name && old.vertices.len() == new.vertices.len();
        if !alike || old.edges != new.edges {
            return None;
        }
        let mut changed = Vec::new();
        for (at, (old, new)) in old.vertices.iter().zip(&new.vertices).enumerate() {
            if old.0 != new.0 {
                return None;
            }
            if old.1 != new.1 {
                // Use the slow path if the resource starts or stops counting its events as changes.
                (new.1.resource.event_is_change() == self.slots[at].events_are_changes)
                    .then_some(())?;
                changed.push(at);
            }
        }
        if !changed.is_empty() && self.tally.of(State::Failed) > 0 {
            let restarts = |slot: &VertexState| slot.meta().rewatch && slot.state == State::Failed;
            changed.extend((0..self.slots.len()).filter(|at| restarts(&self.slots[*at])));
            changed.sort_unstable();
            changed.dedup();
        }
        Some(changed)
    }

    /// Replaces the vertices in these slots with those of `new`.
    pub(super) fn replace_changed_slots(&mut self, now: Timestamp, new: &Graph, changed: &[usize]) {
        let mut old_gates = Vec::with_capacity(changed.len());
        for at in changed {
            old_gates.push(self.slots[*at].state.successor_gate());
            self.replace_slot(now, new, *at);
        }
        for (at, old_gate) in changed.iter().zip(old_gates) {
            self.commands.push(Command::Watch(self.slots[*at].id.clone()));
            for from in std::mem::take(&mut self.slots[*at].predecessors) {
                let gate = self.slots[from].state.successor_gate();
                self.slots[*at].link_predecessor(from, gate);
            }
            self.mark(*at);
            for k in 0..self.slots[*at].successors.len() {
                let to = self.slots[*at].successors[k].to;
                // Replaced successors count their predecessors themselves, in the loop above.
                if old_gate != SuccessorGate::Waiting && changed.binary_search(&to).is_err() {
                    self.slots[to].predecessor_moved(old_gate, SuccessorGate::Waiting);
                    self.mark(to);
                }
            }
        }
    }

    /// Replaces the vertex in one slot, and removes the old one from all queues and counts.
    fn replace_slot(&mut self, now: Timestamp, new: &Graph, at: usize) {
        let resource = self.slots[at].id.resource.clone();
        let Some(vertex) = new.vertices.get(&resource) else { return };
        let id = VertexId { resource, generation: self.generation };
        let mut old = std::mem::replace(&mut self.slots[at], VertexState::new(id, vertex, now));
        self.commands.push(Command::Unwatch(old.id.clone()));
        self.keep_removed_run(&old);
        self.ready.remove(&at);
        if let Some(ticket) = old.ticket {
            self.locks.leave(ticket, at, &old.meta().sema);
        }
        self.timers.set_timer(at, &mut old.timer, None);
        self.limited_retries -= usize::from(old.counted_as_retry);
        self.routine_checks -= usize::from(old.counted_as_check);
        self.tally.shift(old.state, State::Pending);
        let slot = &mut self.slots[at];
        slot.awaits_old_run = self.removed_runs.contains_key(&slot.id.resource);
        slot.inherit(&old);
        (slot.rank, slot.successors, slot.predecessors) =
            (old.rank, old.successors, old.predecessors);
    }
}
