//! Takes back a run that may not make its change yet. The vertex stays pending, with its refreshes.
//! A new trigger lets it try again, because the change may no longer be needed.

use super::phase::Phase;
use super::view::SuccessorGate;
use super::{Engine, RunId, State, Timestamp, VertexId};
use quorate_base::ident::ResourceId;

impl Engine {
    /// Replaces `Event::Finished`, and takes effect with the next step. Returns false if the vertex
    /// has left the graph; that event is then still needed.
    pub fn defer(&mut self, vertex: &VertexId, run: RunId) -> bool {
        let Some(at) = self.slot_of_vertex(vertex) else { return false };
        let slot = &mut self.slots[at];
        let ended = match &slot.phase {
            Phase::Running(current) if current.id == run => **current,
            _ => return false,
        };

        self.locks.release(&slot.vertex.meta.sema);
        slot.phase = Phase::Idle;
        slot.pending_change |= ended.pending_change;
        slot.routine_check = false;
        slot.retries.is_default_retry = false;
        slot.deferred_triggers = ended.handled_triggers;
        self.mark_for_update(at);
        true
    }

    /// Whether the resource waits for [`Engine::run_again`].
    pub fn is_deferred(&self, id: &ResourceId) -> bool {
        self.slot_of(id)
            .is_some_and(|at| self.slots[at].deferred_triggers >= self.slots[at].triggers)
    }

    /// Lets a deferred resource run with the next step. Returns whether it was deferred.
    pub fn admit(&mut self, id: &ResourceId) -> bool {
        let Some(at) = self.slot_of(id).filter(|_| self.is_deferred(id)) else { return false };
        self.slots[at].deferred_triggers = 0;
        self.mark_for_update(at);
        true
    }

    /// Lets a resource run with the next step, whether it was deferred or has ended. So several
    /// resources can become due together, and none starts before its predecessors.
    pub fn run_again(&mut self, now: Timestamp, id: &ResourceId) {
        if !self.admit(id)
            && let Some(at) = self.slot_of(id)
        {
            self.handle_watch_event(now, &self.slots[at].id.clone());
        }
    }

    /// Whether any version of the resource runs, or is going to.
    pub fn has_run_ahead(&self, id: &ResourceId) -> bool {
        let state = self.slot_of(id).map(|at| self.slots[at].derive());
        matches!(state, Some(State::Pending | State::Running)) || self.removed_runs.contains_key(id)
    }

    /// Whether a resource is going to run, or has begun its run after the last one of `earlier`.
    pub fn runs_after(&self, id: &ResourceId, earlier: &ResourceId) -> bool {
        let (Some(own), Some(earlier)) = (self.slot_of(id), self.slot_of(earlier)) else {
            return false;
        };
        match self.slots[own].derive() {
            State::Pending => true,
            State::Running => self.slots[own].since >= self.slots[earlier].since,
            _ => false,
        }
    }

    /// Whether the resource is busy, or may get a refresh from one that is.
    pub fn is_unfinished(&self, id: &ResourceId) -> bool {
        self.slot_of(id).is_some_and(|at| self.slots[at].gate == SuccessorGate::Waiting)
    }
}
