//! Handles timers, shutdown, and requests to rerun failed vertices. The timers are for deadlines,
//! retries, polls and rate limit tokens.

use super::phase::Phase;
use super::{Command, Engine, Mode, State, Timestamp};
use quorate_base::spec::Retry;

impl Engine {
    /// Handles all timers that are due.
    pub(super) fn handle_due_timers(&mut self, now: Timestamp) {
        self.timers.woken();
        while let Some(at) = self.timers.next_slot(now) {
            self.slots[at].timer = None;
            self.slot_due(now, at);
            self.mark_for_update(at);
        }
        while let Some(resource) = self.timers.next_removed_run(now) {
            let Some(gone) = self.removed_runs.get_mut(&resource) else { continue };
            gone.deadline = None;
            gone.cancelled = true;
            self.commands.push(Command::Cancel { vertex: gone.vertex.clone(), run: gone.run });
        }
    }

    fn slot_due(&mut self, now: Timestamp, at: usize) {
        let slot = &mut self.slots[at];
        let come = |time: Timestamp| time <= now;
        if let Phase::Running(run) = &mut slot.phase {
            if !run.cancelled && run.deadline.is_some_and(come) {
                (run.cancelled, run.timed_out) = (true, true);
                self.commands.push(Command::Cancel { vertex: slot.id.clone(), run: run.id });
            }
        } else if slot.has_delayed_event {
            slot.trigger_delayed_event(now);
        }
        if slot.retries.next.take_if(|at| come(*at)).is_some() {
            // `trigger_run` resets the retry count. A retry must not do that, so restore the count
            // afterwards.
            let used = slot.retries.used;
            slot.trigger_run();
            slot.retries.used = used;
            if slot.meta().retry == Retry::Unset {
                slot.retries.defaults_used = slot.retries.defaults_used.saturating_add(1);
                slot.retries.is_default_retry = true;
                slot.routine_check = true;
            }
        }
        if let (Some(due), Some(every)) = (slot.poll, slot.vertex.meta.poll)
            && come(due)
        {
            let next = due.after(every);
            // If the next poll is overdue too, do not catch up. Schedule it one interval from now.
            slot.poll = Some(if come(next) { now.after(every) } else { next });
            slot.start_routine_check(now);
        }
    }

    /// Runs all failed vertices again.
    pub(super) fn rerun_failed_vertices(&mut self) {
        for at in 0..self.slots.len() {
            if self.slots[at].shown_state() == State::Failed {
                self.slots[at].trigger_run();
                self.mark_for_update(at);
            }
        }
    }

    pub(super) fn begin_shutdown(&mut self) {
        if matches!(self.mode, Mode::Active | Mode::Paused) {
            self.mode = Mode::Stopping { runs_cancelled: false };
        }
    }

    pub(super) fn stop_and_cancel_runs(&mut self) {
        self.begin_shutdown();
        if self.mode != (Mode::Stopping { runs_cancelled: false }) {
            return;
        }
        self.mode = Mode::Stopping { runs_cancelled: true };
        for (resource, gone) in &mut self.removed_runs {
            if let Some(due) = gone.deadline.take() {
                self.timers.forget_removed_run(due, resource);
            }
            if !std::mem::replace(&mut gone.cancelled, true) {
                let (vertex, run) = (gone.vertex.clone(), gone.run);
                self.commands.push(Command::Cancel { vertex, run });
            }
        }
        for at in 0..self.slots.len() {
            let slot = &mut self.slots[at];
            if let Phase::Running(run) = &mut slot.phase
                && !std::mem::replace(&mut run.cancelled, true)
            {
                self.commands.push(Command::Cancel { vertex: slot.id.clone(), run: run.id });
                self.mark_for_update(at);
            }
        }
    }
}
