//! Fast path for loading a graph that has the same vertices and edges as the running graph. Only
//! the content of some vertices may differ. The module `graph_change` handles all other graphs.

use super::vertex::VertexState;
use super::{Command, Engine, State, Timestamp, VertexId};
use crate::graph::Graph;

impl Engine {
    /// Compares the running graph with a new graph, and finds the vertices to replace. Returns
    /// their indexes in `self.slots`. Returns `None` if replacing single vertices is not enough,
    /// for example because the edges differ.
    pub(super) fn slots_to_replace_in_place(&self, new: &Graph) -> Option<Vec<usize>> {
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
            if old.1 != new.1 && !old.1.runs_as(new.1) {
                // Return `None` if `event_is_change` differs between the old and the new version,
                // because the edges must then be rebuilt. That flag makes all outgoing edges of the
                // resource act as `notify` edges. For example, the flag is true for a timer, which
                // counts as changed on every tick.
                (new.1.resource.event_is_change() == self.slots[at].events_are_changes)
                    .then_some(())?;
                changed.push(at);
            }
        }
        if !changed.is_empty() && self.tally.count(State::Failed) > 0 {
            let restarts = |slot: &VertexState| slot.meta().rewatch && slot.state == State::Failed;
            changed.extend((0..self.slots.len()).filter(|at| restarts(&self.slots[*at])));
            changed.sort_unstable();
            changed.dedup();
        }
        Some(changed)
    }

    /// Replaces the vertex at each index in `changed` with its version from the graph `new`.
    pub(super) fn replace_changed_slots(&mut self, now: Timestamp, new: &Graph, changed: &[usize]) {
        for at in changed {
            self.replace_slot(now, new, *at);
        }
        for at in changed {
            self.commands.push(Command::Watch(self.slots[*at].id.clone()));
            self.mark_for_update(*at);
        }
    }

    /// Replaces the vertex at index `at` with its version from the graph `new`. Removes the old
    /// vertex from the engine's queues, and updates the engine's counters.
    fn replace_slot(&mut self, now: Timestamp, new: &Graph, at: usize) {
        let resource = self.slots[at].id.resource.clone();
        let Some(vertex) = new.vertices.get(&resource) else { return };
        let id = VertexId { resource, graph_number: self.graph_number };
        let mut old = std::mem::replace(&mut self.slots[at], VertexState::new(id, vertex, now));
        self.commands.push(Command::Unwatch(old.id.clone()));
        self.remember_removed_run(&old);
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
        slot.inherit_unfinished_work(&old);
        slot.take_edges(old);
    }
}
