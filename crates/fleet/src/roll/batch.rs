//! Runs one batch of a roll: waits until the gate opens, starts the job, and follows the hosts.

use std::time::Duration;

use super::gate::{Gate, Next, View};
use super::state::{HostProgress, Row, Stage};
use super::turn::Turn;
use super::wait::{Look, until_open};
use super::{HostKeys, Roll};
use crate::CommandError;
use crate::ask::{Answers, NoAnswer, plain};
use crate::progress::Waiting;
use quorate_base::ident::HostName;
use quorate_exchange::jobs::JobState;
use quorate_protocol::status::Status;

/// The shortest time for which a host that does not answer counts as busy. An agent may take five
/// minutes to stop.
const BUSY_TIME_MIN: Duration = Duration::from_mins(10);

impl Roll<'_> {
    /// Runs the job on the next hosts, until each of them has its final row.
    pub(super) async fn run_batch(
        &mut self,
        turn: Option<&Turn<'_>>,
        keys: &HostKeys,
    ) -> Result<(), CommandError> {
        let mut batch = self.state.hosts_in(Stage::NotStarted);
        let mut statuses_before = Answers::new();
        if let (Some(gate), Some(turn)) = (&self.gate, turn) {
            batch = self.wait_for_gate(gate, turn, &batch, &mut statuses_before).await?;
            // If this command is killed, the marks make the next one wait for these hosts.
            turn.mark(&batch, &self.job.id, self.host_time_limit().max(BUSY_TIME_MIN)).await?;
        }
        batch.truncate(self.serial);

        let job_states = self.start_job(&batch, turn, keys).await?;
        self.follow_hosts(job_states, &statuses_before).await?;

        if let Some(turn) = turn {
            // A host without an outcome may still be busy, so it keeps its mark.
            batch.retain(|host| self.state.has_outcome(host));
            // An error does no harm, because the wait for the gate removes a stale mark.
            drop(turn.unmark(&batch).await);
        }
        Ok(())
    }

    /// Asks the hosts to start the job. Returns the answers of those that have not refused.
    async fn start_job(
        &mut self,
        batch: &[HostName],
        turn: Option<&Turn<'_>>,
        keys: &HostKeys,
    ) -> Result<Answers<JobState>, CommandError> {
        // The state changes first, so that it is also true after an error or Ctrl-C.
        for host in batch {
            self.state.set(host.clone(), HostProgress::Requested);
        }
        let lock = turn.map(|turn| &turn.lock);
        let mut job_states = self.link.start(batch, &self.job, keys, lock).await?;

        for host in batch {
            if let Some(Err(NoAnswer::Failed(why))) = job_states.get(host) {
                self.finish_host(host.clone(), Row::new(Stage::Failed, format!("refused: {why}")));
                job_states.remove(host);
            }
        }
        Ok(job_states)
    }

    /// Waits until the gate opens, and returns the batch. `statuses` gets the status of its hosts.
    async fn wait_for_gate(
        &self,
        gate: &Gate,
        turn: &Turn<'_>,
        remaining: &[HostName],
        statuses: &mut Answers<Status>,
    ) -> Result<Vec<HostName>, CommandError> {
        let mut waiting = Waiting::new(self.wait + gate.pause);
        let look = async |calm| self.look_for_batch(gate, turn, remaining, calm, statuses).await;
        let pause_or_give_up = async |why: String| {
            if waiting.again(&why).await {
                return Ok(());
            }
            Err(CommandError::late(format!("no host may go down: {}", plain(&why))))
        };
        until_open(look, pause_or_give_up).await
    }

    /// Finds a batch that the gate allows, and whose hosts have all reported their status. `calm`
    /// is the time for which the cluster has been healthy.
    async fn look_for_batch(
        &self,
        gate: &Gate,
        turn: &Turn<'_>,
        remaining: &[HostName],
        calm: Duration,
        statuses: &mut Answers<Status>,
    ) -> Result<Look<Vec<HostName>>, CommandError> {
        loop {
            let batch = match self.ask_gate(gate, turn, remaining, calm).await {
                Ok(Next::Start(batch)) => batch,
                Ok(Next::Calming) => {
                    let why = "until the cluster has been healthy for the time in --pause";
                    return Ok(Look::Healthy(why.to_owned()));
                }
                Ok(Next::Closed(why)) => return Ok(Look::Unhealthy(why)),
                Err(error) => return Ok(Look::Unhealthy(error.sentence)),
            };
            if batch.iter().all(|host| statuses.contains_key(host)) {
                return Ok(Look::Open(batch));
            }

            // The answers take time, so the gate must decide again afterwards.
            statuses.extend(self.link.statuses(&batch).await?);
            let unanswered = statuses.extract_if(.., |_, status| status.is_err());
            if let Some((host, _)) = unanswered.last() {
                return Ok(Look::Healthy(format!("{host} does not answer")));
            }
        }
    }

    async fn ask_gate(
        &self,
        gate: &Gate,
        turn: &Turn<'_>,
        remaining: &[HostName],
        calm: Duration,
    ) -> Result<Next, CommandError> {
        // The gate needs a report that is newer than the list of busy hosts.
        let busy = turn.busy().await?;
        let report = self.read_cluster_report().await?;
        Ok(gate.next(&View { busy: &busy, report: &report, left: remaining, calm }, self.serial))
    }
}
