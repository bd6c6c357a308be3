//! Upgrades a host whose agent is down. That needs no cluster and costs no quorum, so it is not
//! part of a roll.

use std::time::Duration;

use super::link::SshHost;
use super::state::{Row, Stage};
use crate::progress::Waiting;
use quorate_base::ident::HostName;
use quorate_exchange::jobs::{Job, JobState};

/// Runs the job over ssh, and returns the host's final row.
pub async fn revive(name: &HostName, host: &SshHost, job: &Job, wait: Duration) -> Row {
    let mut waiting = Waiting::new(wait);
    let mut answer = host.start(job).await;
    loop {
        match answer {
            Ok(JobState::Ended(outcome)) => return Row::from_outcome(outcome),
            Ok(JobState::Absent) => return Row::new(Stage::Failed, "has not started the job"),
            Ok(JobState::Running) | Err(_) => {}
        }
        if !waiting.again(&format!("for {name}, whose agent was down")).await {
            return Row::new(Stage::Failed, "may have started, but gave no result within --wait");
        }
        answer = host.state(&job.id).await;
    }
}
