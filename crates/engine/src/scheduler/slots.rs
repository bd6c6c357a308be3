//! Finds the slot of a vertex, and keeps the states in the slots up to date.
//!
//! Most steps visit only the vertices that the event affects, not the whole graph. Each vertex
//! keeps counts of its unfinished and its failed predecessors. When a vertex changes, only its
//! successors need to update their counts.

use super::{Engine, Timestamp, VertexId};
use quorate_base::ident::ResourceId;

impl Engine {
    /// Returns the index of a resource in `slots`.
    pub(super) fn slot_of(&self, id: &ResourceId) -> Option<usize> {
        // Most events come in the order of the slots, so these two usually save the search.
        for index in [self.last_found_slot, self.last_found_slot + 1] {
            if self.slots.get(index).is_some_and(|slot| slot.id.resource == *id) {
                return Some(index);
            }
        }
        self.slots.binary_search_by(|slot| slot.id.resource.cmp(id)).ok()
    }

    /// Like [`Engine::slot_of`], but remembers the result to speed up the next search.
    pub(super) fn seek_slot(&mut self, id: &ResourceId) -> Option<usize> {
        let index = self.slot_of(id)?;
        self.last_found_slot = index;
        Some(index)
    }

    /// Returns the index of a vertex in `slots`, or `None` if a newer graph has removed or replaced
    /// the vertex.
    pub(super) fn slot_of_vertex(&mut self, vertex: &VertexId) -> Option<usize> {
        let index = self.seek_slot(&vertex.resource)?;
        (self.slots[index].id.graph_number == vertex.graph_number).then_some(index)
    }

    /// Marks a vertex, so that its state is recomputed before the step returns.
    pub(super) fn mark_for_update(&mut self, index: usize) {
        self.marked.insert((self.slots[index].rank, index));
    }

    /// Updates the state of all marked vertices, and of the vertices that depend on them.
    pub(super) fn update_states(&mut self, now: Timestamp) {
        while let Some((_rank, index)) = self.marked.pop_first() {
            self.slots[index].passes_rejections = self.passes_rejections(index);
            self.update_queues(index);
            self.update_state(now, index);
            self.update_seat(index);
            self.update_successors(index);
        }
    }

    /// Brings everything that the engine tracks about one vertex, besides its state, up to date.
    pub(super) fn update_queues(&mut self, index: usize) {
        self.update_start_queues(index);
        self.update_counters_and_timer(index);
    }

    /// Lets a vertex enter or leave the set `ready`, or the queues of its locks.
    fn update_start_queues(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        let semaphores = &slot.vertex.meta.sema;
        if !slot.queues() {
            self.ready.remove(&index);
            if let Some(ticket) = slot.ticket.take() {
                self.locks.leave(ticket, index, semaphores);
            }
            return;
        }
        if semaphores.is_empty() {
            self.ready.insert(index);
            return;
        }

        // A fixed place in the queue replaces any earlier ticket.
        if let Some(place) = slot.place {
            let old_ticket = slot.ticket.replace(place.into());
            if let Some(old_ticket) = old_ticket {
                self.locks.leave(old_ticket, index, semaphores);
            }
        }
        let ticket = *slot.ticket.get_or_insert_with(|| self.locks.ticket());
        self.locks.join(ticket, index, semaphores);
    }

    /// Updates the share of one vertex in the engine's counters, and its timer.
    fn update_counters_and_timer(&mut self, index: usize) {
        let slot = &mut self.slots[index];

        let has_retry = slot.has_limited_retry();
        self.limited_retries += usize::from(has_retry);
        self.limited_retries -= usize::from(slot.counted_as_retry);
        slot.counted_as_retry = has_retry;

        let is_check = slot.is_routine_check();
        self.routine_checks += usize::from(is_check);
        self.routine_checks -= usize::from(slot.counted_as_check);
        slot.counted_as_check = is_check;

        let next_timer = slot.next_timer();
        self.timers.set_timer(index, &mut slot.timer, next_timer);
        if slot.awaits_rule {
            self.count_waiting(index);
        }
    }

    fn update_state(&mut self, now: Timestamp, index: usize) {
        let slot = &mut self.slots[index];
        let old_state = slot.state;
        let new_state = slot.derive();
        if old_state != new_state {
            slot.enter(new_state, now);
            self.tally.shift(old_state, new_state);
        }
    }

    /// Tells the successors of a vertex if its gate has changed. The gate says whether they may
    /// run, must wait, or are blocked.
    fn update_successors(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        let old_gate = slot.gate;
        let new_gate = slot.derive_gate();
        if old_gate == new_gate {
            return;
        }

        slot.gate = new_gate;
        for edge_index in 0..self.slots[index].successors.len() {
            let edge = self.slots[index].successors[edge_index];
            self.slots[edge.to].predecessor_moved(edge.sees(old_gate), edge.sees(new_gate), edge);
            self.mark_for_update(edge.to);
        }
    }
}
