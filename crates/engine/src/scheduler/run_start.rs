//! Starts the runs of the vertices that are ready. `run_end` handles their results.

use super::{Command, Engine, RunId, State, Timestamp};
use quorate_base::spec::Fields;

impl Engine {
    /// Starts every vertex that is ready and can get its locks.
    pub(super) fn start_ready_vertices(&mut self, now: Timestamp) {
        // There is no need to recompute the set `ready` inside this loop. Starting a vertex affects
        // no other vertex: its successors were waiting for it before, and they keep waiting while
        // it runs.
        while let Some(index) = self.ready.pop_first() {
            self.start_with_next_edits(now, index);
        }

        // Next, start the vertices that need locks. A ready vertex stays in the lock queues until
        // it gets all of its locks, so no other vertex can overtake it.
        while let Some(candidates) = self.locks.candidates() {
            for (ticket, index) in candidates {
                let slot = &self.slots[index];
                if !slot.is_ready() {
                    continue;
                }
                let got_locks = self.locks.take(ticket, index, &slot.vertex.meta.sema);
                if got_locks {
                    self.start_with_next_edits(now, index);
                }
            }
        }
    }

    /// Tells the agent to run one vertex, which already has its locks.
    pub(super) fn start_run(&mut self, now: Timestamp, index: usize) {
        self.last_run += 1;
        let run = RunId(self.last_run);
        let received = self.received_values(index);

        let slot = &mut self.slots[index];
        slot.start_run(run, now);
        self.tally.shift(slot.state, State::Running);
        slot.enter(State::Running, now);
        let next_timer = slot.next_timer();
        self.timers.set_timer(index, &mut slot.timer, next_timer);

        let refresh = !slot.refreshes.is_empty();
        self.commands.push(Command::Run { vertex: slot.id.clone(), run, refresh, received });
        self.update_seat(index);
    }

    /// Returns the values that other resources have sent to a vertex so far, by field.
    pub(super) fn received_values(&self, index: usize) -> Fields {
        let receives = self.slots[index].vertex.receives.iter();
        receives
            .filter_map(|(field, receive)| {
                let sender = &self.slots[self.slot_of(&receive.from)?];
                let value = sender.sent.get(&receive.key)?;
                Some((field.clone(), value.clone()))
            })
            .collect()
    }
}
