//! Handles the result of a run, which the agent reports with `Event::Finished`.
//!
//! The result is stored in the slot of the vertex. A success sends values and refreshes to the
//! successors, and a failure schedules a retry. [`Engine::step`] then starts whatever has become
//! ready.
//!
//! A *trigger* is a cause for a run, such as a watch event. A *refresh* is a trigger that a changed
//! predecessor sends through a `notify` edge. A *routine check* is a run that should find nothing
//! to change, such as a poll. An *echo* is a watch event that the resource's own change has caused.
//! A *default retry* is one that the kind asks for when the resource has no `meta.retry`.

use std::time::Duration;

use super::phase::{Phase, Run};
use super::vertex::VertexState;
use super::{Engine, RunId, Timestamp, VertexId};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Semaphore};
use quorate_kinds::kind::Outcome;

/// A vertex that was removed or replaced while it was running.
#[derive(Clone, Debug)]
pub(super) struct RemovedVertex {
    pub(super) vertex: VertexId,
    pub(super) run: RunId,
    /// The locks that the run holds until it has finished.
    pub(super) locks: Vec<Semaphore>,
    /// The time at which the run will be cancelled; `None` if it has no deadline or was cancelled
    /// already.
    pub(super) deadline: Option<Timestamp>,
    pub(super) cancelled: bool,
    /// The resources to refresh if the run makes a change and no new vertex replaces this one.
    pub(super) notifies: Vec<ResourceId>,
    /// When the run began.
    pub(super) since: Timestamp,
}

/// The result of a run.
pub(super) struct RunEnd {
    pub(super) vertex: VertexId,
    pub(super) run: RunId,
    pub(super) result: Result<Outcome, String>,
    /// The values that the resource sends to other resources, by key.
    pub(super) sent: Fields,
}

/// The error of a run that exceeded its timeout.
pub fn timeout_message(limit: Duration) -> String {
    format!("the run exceeded its `meta.timeout` of {} ms", limit.as_millis())
}

impl RunEnd {
    fn made_a_change(&self) -> bool {
        matches!(self.result, Ok(Outcome::Changed(_)))
    }
}

impl Engine {
    /// Records the result of a run, and passes its effects on to the successors.
    pub(super) fn handle_run_end(&mut self, now: Timestamp, end: RunEnd) {
        if self.is_removed_run(&end) {
            self.finish_removed_run(&end);
            return;
        }

        // A late result, of a vertex or run that no longer exists, is ignored.
        let Some(index) = self.slot_of_vertex(&end.vertex) else { return };
        let slot = &mut self.slots[index];
        let run = match &slot.phase {
            Phase::Running(run) if run.id == end.run => **run,
            _ => return,
        };

        self.locks.release(&slot.vertex.meta.sema);
        slot.phase = Phase::Idle;

        // The run has handled the triggers from before its start. Later ones need another run.
        slot.handled_triggers = run.handled_triggers;

        // This compares with the previous result, so it must come before the new one is stored.
        if slot.routine_check && check_found_work(slot, &run, &end.result) {
            self.check_found_work = true;
        }
        slot.routine_check = false;

        // Echoes are exempt from the rate limit. But if the run found more work or failed, its
        // event was not just an echo, and takes a token from the limit's bucket after all.
        let was_false_echo = run.from_echo && !matches!(end.result, Ok(Outcome::Unchanged));
        if was_false_echo && let Some(bucket) = &mut slot.bucket {
            bucket.borrow_token(now);
        }

        // Resources that edit the same file share a queue, which must know of each write.
        if end.made_a_change() {
            self.edits.note_write(index);
        }

        match end.result {
            Ok(outcome) if run.timed_out => self.record_timeout(now, index, &run, &outcome),
            Err(_) if run.timed_out => self.record_timeout(now, index, &run, &Outcome::Unchanged),
            Ok(outcome) => self.record_success(now, index, &run, outcome, end.sent),
            Err(error) => self.record_failure(now, index, &run, error),
        }

        // The agent allows a default retry for one result at a time.
        self.slots[index].retries.allowed = None;
        self.mark_for_update(index);
    }

    fn record_success(
        &mut self,
        now: Timestamp,
        index: usize,
        run: &Run,
        outcome: Outcome,
        sent: Fields,
    ) {
        self.clear_handled_refreshes(index, run);

        let slot = &mut self.slots[index];
        let has_changed = slot.counts_as_change(run, &outcome);
        let has_recovered = slot.awaits_recovery;
        slot.awaits_recovery = false;

        // A dry or postponed run does not notify the successors of an earlier change, so that
        // change stays pending for the next run.
        if matches!(outcome, Outcome::WouldChange(_) | Outcome::NotYet(_)) {
            slot.pending_change |= run.pending_change;
        }

        // A polled resource has no watch, and so no echo. If this run was itself triggered by an
        // echo, the rate limit applies to the next event.
        let causes_event = matches!(outcome, Outcome::Changed(_)) && slot.poll.is_none();
        slot.expects_echo = causes_event && !run.from_echo;

        slot.last = Some(Ok(outcome));
        slot.repeated_failures = 0;
        slot.retries.defaults_used = 0;
        slot.retries.is_default_retry = false;
        if slot.vertex.meta.retryreset {
            slot.retries.used = 0;
        }
        if slot.has_delayed_event {
            slot.trigger_delayed_event(now);
        }

        self.deliver_sent_values(index, sent);
        if has_changed || has_recovered {
            self.notify_successors(index, has_changed);
        }
    }

    /// Removes the refreshes that arrived before a successful run started.
    fn clear_handled_refreshes(&mut self, index: usize, run: &Run) {
        let rejected_senders = self.senders_of_rejected_changes(index);
        let slot = &mut self.slots[index];
        slot.refreshes.retain(|_, trigger_number| *trigger_number > run.handled_triggers);

        // If a sender's change was reverted because it failed validation, its refresh stays pending
        // until the change is accepted.
        for sender in rejected_senders {
            slot.add_refresh(sender);
        }
    }

    fn record_failure(&mut self, now: Timestamp, index: usize, run: &Run, error: String) {
        let slot = &mut self.slots[index];
        slot.awaits_recovery = true;
        slot.pending_change |= run.pending_change;
        slot.expects_echo = false;

        if !slot.retries.is_default_retry {
            let is_repeated = repeats_last_error(slot, &error);
            slot.repeated_failures =
                if is_repeated { slot.repeated_failures.saturating_add(1) } else { 1 };
        }
        slot.last = Some(Err(error));

        // Run again if a predecessor changed or recovered during this run, because the cause of the
        // failure may be gone.
        if run.predecessor_changed {
            slot.trigger_run();
        }
        if slot.has_delayed_event {
            slot.trigger_delayed_event(now);
        }

        // A vertex that already has a new trigger needs no retry.
        let has_new_trigger = slot.is_dirty();
        if !has_new_trigger {
            slot.retries.schedule_next(&slot.vertex.meta, now);
        } else if slot.poll.is_none() {
            slot.retries.used = 0;
        }
    }

    /// Records a run that exceeded its timeout as a failure. If that run changed something, the
    /// next successful run notifies the successors.
    fn record_timeout(&mut self, now: Timestamp, index: usize, run: &Run, outcome: &Outcome) {
        let slot = &mut self.slots[index];
        slot.pending_change |= slot.counts_as_change(run, outcome);
        let limit = slot.vertex.meta.timeout.unwrap_or_default();
        self.record_failure(now, index, run, timeout_message(limit));
    }

    /// Stores the values that a run sent, and triggers the vertices that receive a changed value.
    fn deliver_sent_values(&mut self, index: usize, sent: Fields) {
        let slot = &mut self.slots[index];
        let mut changed_keys = Vec::new();
        for (key, value) in sent {
            if slot.sent.get(&key) != Some(&value) {
                slot.sent.insert(key.clone(), value);
                changed_keys.push(key);
            }
        }
        if changed_keys.is_empty() {
            return;
        }

        // Every `recv` implies an edge, so all receivers are among the successors.
        for edge_index in 0..self.slots[index].successors.len() {
            let successor = self.slots[index].successors[edge_index].to;
            let sender = &self.slots[index].id.resource;
            let gets_new_value = self.slots[successor].vertex.receives.values().any(|receive| {
                receive.from == *sender && changed_keys.iter().any(|key| *key == receive.key)
            });
            if gets_new_value {
                self.slots[successor].trigger_run();
                self.mark_for_update(successor);
            }
        }
    }

    /// Tells the successors of a vertex that it has changed or recovered. A vertex recovers when it
    /// succeeds for the first time, or after having failed or been blocked.
    ///
    /// A change refreshes each successor on a `notify` edge. Other successors run again only if
    /// they have failed, because the cause of the failure may be gone.
    fn notify_successors(&mut self, index: usize, has_changed: bool) {
        for edge_index in 0..self.slots[index].successors.len() {
            let edge = self.slots[index].successors[edge_index];
            if has_changed && edge.notify {
                let sender = self.slots[index].id.resource.clone();
                let successor = &mut self.slots[edge.to];
                successor.trigger_run();
                successor.refreshes.insert(sender, successor.triggers);
            } else {
                retry_if_failed(&mut self.slots[edge.to]);
            }
            self.mark_for_update(edge.to);
        }
    }

    /// Whether the vertex of this run was removed or replaced while it was running.
    fn is_removed_run(&self, end: &RunEnd) -> bool {
        let removed = self.removed_runs.get(&end.vertex.resource);
        removed.is_some_and(|removed| removed.vertex == end.vertex && removed.run == end.run)
    }

    /// Releases what the run of a removed or replaced vertex still holds. Its result is discarded,
    /// except that the successors must learn of a change.
    fn finish_removed_run(&mut self, end: &RunEnd) {
        let resource = &end.vertex.resource;
        let Some(removed) = self.removed_runs.remove(resource) else { return };
        self.locks.release(&removed.locks);
        if let Some(deadline) = removed.deadline {
            self.timers.forget_removed_run(deadline, resource);
        }

        if let Some(index) = self.slot_of(resource) {
            // The new vertex notifies the successors after its own successful run.
            self.slots[index].pending_change |= end.made_a_change();
            self.slots[index].awaits_old_run = false;
            self.mark_for_update(index);
        } else if end.made_a_change() {
            // A resource that was collected from another host notifies its successors even after
            // that host has withdrawn it.
            self.send_refreshes(resource, &removed.notifies);
        }
    }
}

/// Whether a routine check has made a change, timed out, or failed with a new error.
fn check_found_work(slot: &VertexState, run: &Run, result: &Result<Outcome, String>) -> bool {
    let is_default_retry = slot.retries.is_default_retry;
    if run.timed_out && !is_default_retry {
        return true;
    }
    match result {
        Ok(outcome) => matches!(outcome, Outcome::Changed(_)),
        // A message that contains a timestamp would otherwise look new after each retry.
        Err(_) if is_default_retry => false,
        Err(error) => !repeats_last_error(slot, error),
    }
}

fn repeats_last_error(slot: &VertexState, error: &str) -> bool {
    matches!(&slot.last, Some(Err(last_error)) if last_error == error)
}

/// Runs a vertex again if it has failed. For a running vertex, `record_failure` decides later.
fn retry_if_failed(slot: &mut VertexState) {
    if slot.is_in_default_retry() {
        slot.trigger_run();
    } else if let Phase::Running(run) = &mut slot.phase {
        run.predecessor_changed = true;
    } else if matches!(slot.last, Some(Err(_))) {
        slot.trigger_run();
    }
}
