//! Follows the hosts that have started a job, until each has its final row.
//!
//! In a roll with a gate, a successful job is not enough: the host must also converge afterwards,
//! without a failure that it did not have before.

use super::Roll;
use super::state::{HostProgress, Row, Stage};
use crate::CommandError;
use crate::ask::{Answers, NoAnswer};
use crate::progress::Waiting;
use crate::summary::converged;
use quorate_base::ident::{HostName, listed};
use quorate_exchange::jobs::{JobState, Task};
use quorate_protocol::status::Status;
use quorate_protocol::verdict::Purpose;

/// How long a host waits for the end of a job, before it answers that the job still runs.
const POLL_SECONDS: u64 = 3;

impl Roll<'_> {
    /// Waits until each host in `job_states` has its final row, or until the time is over.
    pub(super) async fn follow_hosts(
        &mut self,
        job_states: Answers<JobState>,
        statuses_before: &Answers<Status>,
    ) -> Result<(), CommandError> {
        let mut waiting = Waiting::new(self.host_time_limit());
        let mut store_error = None;
        self.record_job_states(job_states);

        loop {
            match self.link.statuses(&self.state.converging_hosts()).await {
                Ok(statuses) => self.finish_converged_hosts(statuses, statuses_before),
                Err(error) => store_error = Some(error),
            }

            let unfinished = self.state.hosts_in(Stage::Started);
            if unfinished.is_empty() || !waiting.again(&self.describe_wait(&unfinished)).await {
                break;
            }

            match self.link.states(&self.state.running_hosts(), &self.job.id, POLL_SECONDS).await {
                Ok(job_states) => {
                    store_error = None;
                    self.record_job_states(job_states);
                }
                Err(error) => store_error = Some(error),
            }
        }

        // Without the store, the results are unknown, so the hosts do not count as failed.
        if let Some(error) = store_error {
            return Err(CommandError::late(error.sentence));
        }
        self.fail_unfinished_hosts();
        Ok(())
    }

    fn record_job_states(&mut self, job_states: Answers<JobState>) {
        for (host, answer) in job_states {
            self.record_job_state(host, answer);
        }
    }

    /// Moves a host to the state that follows from its answer.
    fn record_job_state(&mut self, host: HostName, answer: Result<JobState, NoAnswer>) {
        match answer {
            Ok(JobState::Absent) => {
                let why = if self.job.force {
                    "has not started the job in time, or has rebooted since"
                } else {
                    "has not started the job in time"
                };
                self.finish_host(host, Row::new(Stage::Failed, why));
            }
            Ok(JobState::Running) => self.state.set(host, HostProgress::Running),
            Ok(JobState::Ended(outcome)) if outcome.end.is_success() && self.gate.is_some() => {
                self.state.set(host, HostProgress::Converging(outcome));
            }
            Ok(JobState::Ended(outcome)) => self.finish_host(host, Row::from_outcome(outcome)),
            // A host that does not answer, as during a reboot, keeps its last known state.
            Err(_) if self.state.stage_of(&host) == Stage::Started => {}
            Err(_) => self.state.set(host, HostProgress::Requested),
        }
    }

    fn finish_converged_hosts(
        &mut self,
        statuses: Answers<Status>,
        statuses_before: &Answers<Status>,
    ) {
        for (host, answer) in statuses {
            if let Ok(status) = answer
                && status.converged
                && let Some(row) = self.state.take_row(&host)
            {
                let before = statuses_before.get(&host).and_then(|answer| answer.as_ref().ok());
                let (state, verdict) = judge_converged_host(before, &status);
                let text = format!("{}, {verdict}", row.text);
                let failures = list_failures(&status);
                self.finish_host(host, Row { state, text, failures, ..row });
            }
        }
    }

    fn describe_wait(&self, unfinished: &[HostName]) -> String {
        let mut why = format!("for {}", listed(unfinished));
        if self.job.drain || matches!(self.job.task, Task::Reboot { .. }) {
            why.push_str("; `quorate lock list` shows whether a host waits for its turn");
        }
        why
    }

    /// Gives a failed row to each host that has run out of time.
    fn fail_unfinished_hosts(&mut self) {
        for host in self.state.hosts_in(Stage::Started) {
            let Some(row) = self.state.take_row(&host) else { continue };
            let failure = if row.result.is_some() { "has not converged" } else { "gave no result" };
            let text = format!("{}, but {failure} within --wait", row.text);
            let failures = vec![failure.to_owned()];
            self.finish_host(host, Row { state: Stage::Failed, text, failures, ..row });
        }
    }
}

/// Compares a host's failures after its job with those before it. Returns the host's final stage,
/// and the words for its row.
fn judge_converged_host(before: Option<&Status>, after: &Status) -> (Stage, String) {
    let old_failures = before.map(list_failures).unwrap_or_default();
    let mut new_failures = list_failures(after);
    new_failures.retain(|failure| !old_failures.contains(failure));

    if new_failures.is_empty() {
        (Stage::Done, converged(after))
    } else if before.is_none() {
        (Stage::Failed, format!("but {} failed, perhaps before the job", listed(new_failures)))
    } else {
        (Stage::Failed, format!("but {} failed afterwards", listed(new_failures)))
    }
}

/// Names those failures of a host that halt a roll.
fn list_failures(status: &Status) -> Vec<String> {
    let verdict = status.verdict();
    let mut names: Vec<String> =
        verdict.failures(Purpose::RollingJob).map(|problem| problem.subject.clone()).collect();
    names.dedup();
    names
}
