//! Continues a job that an earlier command has begun, for `--resume`.

use super::state::Stage;
use super::{Roll, seen};
use crate::CommandError;
use crate::ask::{Answers, plain};
use quorate_base::ident::HostName;
use quorate_exchange::jobs::JobState;

impl Roll<'_> {
    /// Waits for the results of the hosts that an earlier command has started. Returns the hosts
    /// whose failure does not halt the roll, because the user has seen it and wants to continue.
    pub(super) async fn collect_earlier_results(&mut self) -> Result<Vec<HostName>, CommandError> {
        let hosts = self.state.hosts_in(Stage::NotStarted);
        let mut job_states = self.link.states(&hosts, &self.job.id, 0).await?;
        job_states.retain(|_, job_state| *job_state != Ok(JobState::Absent));
        if job_states.is_empty() {
            let why = "no selected host has started this job; check the ID, or leave out --resume";
            return Err(CommandError::failed(why));
        }

        let started: Vec<HostName> = job_states.keys().cloned().collect();
        self.check_same_task(&started).await?;
        self.follow_hosts(job_states, &Answers::new()).await?;

        // A bad package must never reach a second host.
        if self.job.task.is_upgrade() {
            return Ok(Vec::new());
        }
        seen::hosts(&*self.link.store, &self.job.id, &self.state).await
    }

    /// Fails if one of these hosts has run another task under the ID of this job.
    async fn check_same_task(&self, hosts: &[HostName]) -> Result<(), CommandError> {
        for answer in self.link.tasks(hosts, &self.job.id).await?.into_values() {
            if let Ok(Some(task)) = answer
                && !task.is_like(&self.job.task)
            {
                return Err(CommandError::usage(format!(
                    "job {} was another command: {}; repeat that one, or leave out --resume",
                    self.job.id,
                    plain(&task.to_string())
                )));
            }
        }
        Ok(())
    }
}
