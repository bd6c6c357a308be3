//! Handles the end of a run: updates its vertex and notifies the successors.

use std::time::Duration;

use super::phase::{Phase, Run};
use super::{Engine, RunId, Timestamp, VertexId};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Semaphore};
use quorate_kinds::kind::Outcome;

/// A vertex that was removed or replaced while it was running.
#[derive(Clone, Debug)]
pub(super) struct RemovedVertex {
    pub(super) vertex: VertexId,
    pub(super) run: RunId,
    pub(super) locks: Vec<Semaphore>,
    /// The time at which the run will be cancelled; `None` if it has no deadline or was cancelled
    /// already.
    pub(super) deadline: Option<Timestamp>,
    pub(super) cancelled: bool,
    /// The resources that a change refreshes even if no new vertex takes over.
    pub(super) notifies: Vec<ResourceId>,
    /// When the run began.
    pub(super) since: Timestamp,
}

/// The result of a run.
pub(super) struct RunEnd {
    pub(super) vertex: VertexId,
    pub(super) run: RunId,
    pub(super) result: Result<Outcome, String>,
    pub(super) sent: Fields,
}

/// The error of a run that exceeded its timeout.
pub fn timeout_message(limit: Duration) -> String {
    format!("the run exceeded its `meta.timeout` of {} ms", limit.as_millis())
}

impl Engine {
    pub(super) fn finished(&mut self, now: Timestamp, end: RunEnd) {
        if self.removed_run_finished(&end) {
            return;
        }
        let Some(at) = self.find(&end.vertex) else { return };
        let slot = &mut self.slots[at];
        let ended = match &slot.phase {
            Phase::Running(current) if current.id == end.run => **current,
            _ => return,
        };
        self.locks.release(&slot.vertex.meta.sema);
        slot.phase = Phase::Idle;
        slot.covered_reasons = ended.covered_reasons;
        let was_check = std::mem::take(&mut slot.routine_check);
        let as_expected = match &end.result {
            Ok(outcome) => !matches!(outcome, Outcome::Changed(_)),
            // An error may contain a time, and then differs after each retry.
            Err(_) if slot.retries.is_default_run => true,
            Err(why) => matches!(&slot.last, Some(Err(before)) if before == why),
        };
        let is_late = ended.timed_out && !slot.retries.is_default_run;
        self.check_found_work |= was_check && (is_late || !as_expected);
        let nothing_done = matches!(end.result, Ok(Outcome::Unchanged));
        if let (true, Some(bucket)) = (ended.from_echo && !nothing_done, &mut slot.bucket) {
            // The engine assumed that this run was triggered by an echo: a watch event that the
            // previous run caused. Echoes are exempt from the rate limit. But this run found more
            // work or failed, so count the event against the rate limit after all.
            bucket.take_in_advance(now);
        }
        if matches!(end.result, Ok(Outcome::Changed(_))) {
            self.edits.note_write(at);
        }
        match end.result {
            Ok(outcome) if ended.timed_out => self.timed_out(now, at, &ended, &outcome),
            Err(_) if ended.timed_out => self.timed_out(now, at, &ended, &Outcome::Unchanged),
            Ok(outcome) => self.succeeded(now, at, &ended, outcome, end.sent),
            Err(why) => self.failed(now, at, &ended, why),
        }
        self.slots[at].retries.allowed = None;
        self.mark(at);
    }

    fn succeeded(
        &mut self,
        now: Timestamp,
        at: usize,
        ended: &Run,
        outcome: Outcome,
        sent: Fields,
    ) {
        let void = self.void_refreshes(at);
        let slot = &mut self.slots[at];
        slot.refreshes.retain(|_, event| *event > ended.covered_reasons);
        void.into_iter().for_each(|from| slot.refresh(from));
        let changed = slot.counts_as_change(ended, &outcome);
        // A run that has only checked cannot announce an earlier change, so the next one must.
        if matches!(outcome, Outcome::WouldChange(_) | Outcome::NotYet(_)) {
            slot.pending_change |= ended.pending_change;
        }
        let recovered = std::mem::take(&mut slot.was_troubled);
        // If this run changed something, the watch will report that change as an event, called an
        // echo. The flag `expects_echo` exempts the next event from the rate limit. A polled
        // resource has no watch, and so it has no echo. If this run was itself triggered by an
        // echo, the flag is not set, so the rate limit applies to the next event.
        slot.expects_echo =
            matches!(outcome, Outcome::Changed(_)) && slot.poll.is_none() && !ended.from_echo;
        slot.last = Some(Ok(outcome));
        slot.equal_failures = 0;
        slot.retries.defaults_used = 0;
        slot.retries.is_default_run = false;
        if slot.vertex.meta.retryreset {
            slot.retries.used = 0;
        }
        if slot.awaits_token {
            slot.trigger_recorded_event(now);
        }
        self.deliver(at, sent);
        self.notify_successors(at, changed, recovered);
    }

    fn failed(&mut self, now: Timestamp, at: usize, ended: &Run, why: String) {
        let slot = &mut self.slots[at];
        slot.was_troubled = true;
        slot.pending_change |= ended.pending_change;
        slot.expects_echo = false;
        let same = matches!(&slot.last, Some(Err(before)) if *before == why);
        if !slot.retries.is_default_run {
            slot.equal_failures = if same { slot.equal_failures.saturating_add(1) } else { 1 };
        }
        slot.last = Some(Err(why));
        if ended.predecessor_changed {
            // Run again. A predecessor changed or recovered during this run, so the cause of the
            // failure may be gone.
            slot.add_reason();
        }
        if slot.awaits_token {
            slot.trigger_recorded_event(now);
        }
        if !slot.is_dirty() {
            slot.retries.schedule_next(&slot.vertex.meta, now);
        } else if slot.poll.is_none() {
            slot.retries.used = 0;
        }
    }

    /// Handles a run that exceeded its timeout. If that run changed something, the next successful
    /// run notifies the successors.
    fn timed_out(&mut self, now: Timestamp, at: usize, ended: &Run, outcome: &Outcome) {
        let slot = &mut self.slots[at];
        slot.pending_change |= slot.counts_as_change(ended, outcome);
        let limit = slot.vertex.meta.timeout.unwrap_or_default();
        self.failed(now, at, ended, timeout_message(limit));
    }

    /// Handles the end of a run whose vertex was removed or replaced in the meantime. Returns
    /// `false` for other runs.
    ///
    /// The result of the run is discarded, with one exception. If the run made a change and its
    /// vertex was replaced, the successors still need to know about the change. The new vertex
    /// notifies them after its own successful run. A collected resource notifies them even if it
    /// has left.
    fn removed_run_finished(&mut self, end: &RunEnd) -> bool {
        let resource = &end.vertex.resource;
        match self.removed_runs.get(resource) {
            Some(removed) if removed.vertex == end.vertex && removed.run == end.run => {}
            _ => return false,
        }
        let Some(removed) = self.removed_runs.remove(resource) else { return false };
        self.locks.release(&removed.locks);
        if let Some(due) = removed.deadline {
            self.timers.forget_removed_run(due, resource);
        }
        if let Some(at) = self.position(resource) {
            self.slots[at].pending_change |= matches!(end.result, Ok(Outcome::Changed(_)));
            self.slots[at].awaits_old_run = false;
            self.mark(at);
        } else if matches!(end.result, Ok(Outcome::Changed(_))) {
            self.refresh_all(resource, &removed.notifies);
        }
        true
    }

    /// Stores the values that a run sent, and triggers the vertices that receive a changed value.
    fn deliver(&mut self, at: usize, sent: Fields) {
        let slot = &mut self.slots[at];
        let mut new = Vec::new();
        for (key, value) in sent {
            if slot.sent.get(&key) != Some(&value) {
                slot.sent.insert(key.clone(), value);
                new.push(key);
            }
        }
        if new.is_empty() {
            return;
        }
        for k in 0..self.slots[at].successors.len() {
            let to = self.slots[at].successors[k].to;
            let from = &self.slots[at].id.resource;
            let mut receives = self.slots[to].vertex.receives.values();
            if receives.any(|one| one.from == *from && new.iter().any(|key| *key == one.key)) {
                self.slots[to].add_reason();
                self.mark(to);
            }
        }
    }

    /// Returns the values that have been sent to a vertex so far.
    pub(super) fn received(&self, at: usize) -> Fields {
        let value = |from, key: &String| self.slots[self.position(from)?].sent.get(key).cloned();
        let receives = self.slots[at].vertex.receives.iter();
        receives
            .filter_map(|(field, one)| Some((field.clone(), value(&one.from, &one.key)?)))
            .collect()
    }

    /// Notifies the successors of a vertex after a successful run. If the run made a change, each
    /// successor on a `notify` edge gets a refresh. Failed successors are retried if the run made a
    /// change, or if the vertex has recovered. A vertex recovers when it succeeds after having
    /// failed or been blocked. Its very first success also counts as a recovery.
    fn notify_successors(&mut self, at: usize, changed: bool, recovered: bool) {
        if !changed && !recovered {
            return;
        }
        for k in 0..self.slots[at].successors.len() {
            let edge = self.slots[at].successors[k];
            let from = (changed && edge.notify).then(|| self.slots[at].id.resource.clone());
            let slot = &mut self.slots[edge.to];
            if let Some(from) = from {
                slot.add_reason();
                slot.refreshes.insert(from, slot.reasons);
            } else if slot.is_in_default_retry() {
                slot.add_reason();
            } else if let Phase::Running(run) = &mut slot.phase {
                run.predecessor_changed = true;
            } else if matches!(slot.last, Some(Err(_))) {
                slot.add_reason();
            }
            self.mark(edge.to);
        }
    }
}
