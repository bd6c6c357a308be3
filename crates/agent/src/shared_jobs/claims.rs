//! Claims each start of a job when it is due, and runs those that this host wins.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{JobTask, LATENESS_MAX, shown_time};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::store::{Compare, Op, Txn};
use quorate_exchange::jobs::starts::{JobStarts, StartClaim};

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimResult {
    Won,
    /// Another host has the start, or it is too late for it.
    Lost,
    /// The record has changed meanwhile.
    Undecided,
}

impl JobTask {
    /// An end of the task never comes between a claim and its run.
    pub(super) async fn claim_starts(&self) {
        // A quick restart of the agent loses no start. But a new job does not begin in the past.
        let is_known = self.may_look_back && self.read().await.is_some();
        let mut next =
            self.start_after(self.machine.now() - if is_known { LATENESS_MAX } else { 0 }).await;
        while let Some(start) = next {
            if self.end.run_until_cancelled(self.machine.wait_until(start)).await.is_none() {
                return;
            }
            let now = self.machine.now();
            if now < start {
                next = self.start_after(now).await;
                continue;
            }

            next = self.start_after(start).await;
            self.try_start(start, next, start + LATENESS_MAX).await;
            self.catch_up(start).await;

            // After an outage, many starts may be past.
            let oldest = self.machine.now() - LATENESS_MAX;
            if next.is_some_and(|next| next < oldest) {
                next = self.start_after(oldest - 1).await;
            }
        }
    }

    async fn read(&self) -> Option<JobStarts> {
        let entry = timeout(ATTEMPT_LIMIT, self.store.get(&self.key)).await.ok()?.ok()??;
        JobStarts::decode(&entry.value)
    }

    /// Takes the starts before `own` that a host with a slower clock has yet to reach, because that
    /// host may die first. They are open only if this one has been away.
    async fn catch_up(&self, own: i64) {
        let Some(starts) = self.read().await else { return };
        let mut next = self.still_scheduled(starts.left_to_slow_host(own)).await;
        while let Some(start) = next.filter(|start| *start < own && !starts.is_taken(*start)) {
            next = self.start_after(start).await;
            self.try_start(start, next, self.machine.now() + LATENESS_MAX).await;
        }
    }

    async fn try_start(&self, start: i64, next: Option<i64>, deadline: i64) {
        // A unit that still runs would ignore the start. Another host can take it meanwhile.
        let patience = Duration::from_secs((deadline - self.machine.now()).max(1).unsigned_abs());
        match timeout(patience, self.machine.wait_until_idle()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return tracing::warn!("{}: cannot take a start: {error}", self.id),
            Err(_) => return,
        }
        if !self.claim(start, next, deadline).await {
            return;
        }

        let (id, host, time) = (&self.id, &self.host, shown_time(start));
        let (action, text) = match self.machine.start(start).await {
            Ok(()) => (Action::Started, format!("{id}: {host} runs the start of {time}")),
            Err(error) => {
                (Action::Failed, format!("{id}: {host} cannot run the start of {time}: {error}"))
            }
        };
        tracing::info!("{text}");
        journal::record(Event::new(Kind::Job, action, id, text));
    }

    /// Returns whether this host has won. After a write without an answer, it asks until it knows.
    async fn claim(&self, start: i64, next: Option<i64>, deadline: i64) -> bool {
        let token = getrandom::u32().expect("the kernel has random numbers");
        let claim = StartClaim { start, token, next };
        let mut has_written = false;
        loop {
            let is_late = self.machine.now() > deadline;
            if (is_late && !has_written) || self.end.is_cancelled() {
                return false;
            }
            let attempt = self.attempt(claim, is_late, &mut has_written);
            match timeout(ATTEMPT_LIMIT, attempt).await {
                Ok(Ok(ClaimResult::Undecided)) | Err(_) => {}
                Ok(Ok(result)) => return result == ClaimResult::Won,
                Ok(Err(error)) => {
                    tracing::debug!("{}: cannot claim a start: {error}", self.id);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn attempt(
        &self,
        claim: StartClaim,
        is_late: bool,
        has_written: &mut bool,
    ) -> Result<ClaimResult, String> {
        let key = self.key.clone();
        let (mut starts, is_unchanged) =
            match self.store.get(&key).await.map_err(|it| it.to_string())? {
                None => (JobStarts::default(), Compare::Missing(key.clone())),
                Some(entry) => {
                    let starts =
                        JobStarts::decode(&entry.value).ok_or("its record is unreadable")?;
                    (starts, Compare::Revision(key.clone(), entry.revision))
                }
            };
        if starts.has_won(claim) {
            return Ok(ClaimResult::Won);
        }
        let is_open = !starts.is_taken(claim.start);
        let is_slow = starts.lacks_slow_host(claim.start);
        if is_late || !(is_open || is_slow) {
            return Ok(ClaimResult::Lost);
        }

        if is_slow {
            starts.note_slow_host(claim.start);
        }
        if is_open {
            starts.take(claim);
            *has_written = true;
        }
        let put = Op::Put { key, value: starts.encode(), lease: None };
        let txn = Txn { when: vec![is_unchanged], then: vec![put] };
        let committed = self.store.txn(txn).await.map_err(|error| error.to_string())?;
        Ok(if committed.applied && is_open { ClaimResult::Won } else { ClaimResult::Undecided })
    }
}
