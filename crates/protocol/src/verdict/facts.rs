//! What is known about a host before anybody judges it.

use std::time::Duration;

use super::{HostProblem, ProblemKind, WaitCause, WaitReason};
use crate::status::{Health, Pause, RejectedDeploy, ResourceStatus, Status};

/// The input of [`super::assess`].
#[derive(Clone, Debug, Default)]
pub struct HostFacts<'a> {
    /// The message of a host that does not trust the store.
    pub replaced_store: Option<String>,
    /// The deploy that the host cannot use.
    pub rejected_deploy: Option<RejectedDeploy>,
    /// Why the newest graph does not run.
    pub graph_error: Option<String>,
    /// The errors because of which parts of the site keep their last result.
    pub outdated_parts: Vec<String>,
    /// All resources, or only some of those in trouble.
    pub resources: &'a [ResourceStatus],
    /// The number of failed and blocked resources that `resources` leaves out.
    pub unlisted_failures: usize,
    /// The number of undos that an operator must look at, and the message about them.
    pub held_undos: Option<(usize, String)>,
    /// What the collect rules, the publisher and the monitors report.
    pub findings: Vec<HostProblem>,
    /// What the mechanisms of the agent hold back.
    pub waits: Vec<WaitReason>,
}

impl HostFacts<'_> {
    /// The facts in a status of version 0.7 or older. Its `messages` do not say what they are
    /// about, so they count as warnings, and the problems behind them have no text.
    pub fn of_older_agent(status: &Status) -> HostFacts<'_> {
        let mut findings = Vec::new();
        for message in &status.messages {
            findings.push(HostProblem::new(ProblemKind::ExportWarning, message));
        }
        if status.held > 0 {
            findings.push(HostProblem::counted(ProblemKind::ExportRejected, status.held));
        }

        let mut waits = Vec::new();
        waits.extend(status.paused.as_ref().map(|pause| pause.reason(Duration::ZERO)));
        waits.extend(status.waits_for.iter().map(|sentence| WaitReason::of_older_agent(sentence)));

        // Only the store is left as a cause, if the status shows no other.
        let is_explained =
            status.held > 0 || status.held_undos.is_some() || !status.graph.stale.is_empty();
        let is_store_replaced =
            status.distrusts_store() || (status.health == Health::Degraded && !is_explained);
        HostFacts {
            replaced_store: is_store_replaced.then(String::new),
            rejected_deploy: status.deploy.as_ref().and_then(|deploy| deploy.rejected.clone()),
            graph_error: status.graph.error.clone(),
            outdated_parts: status.graph.stale.clone(),
            resources: &status.resources,
            unlisted_failures: 0,
            held_undos: status.held_undos.map(|count| (count, String::new())),
            findings,
            waits,
        }
    }
}

impl Pause {
    /// The reason for a pause that began at `since`, in Unix time.
    pub fn reason(&self, since: Duration) -> WaitReason {
        WaitReason::new(
            WaitCause::Pause,
            "the agent",
            format!("is {self}"),
            since,
            "the pause ends",
        )
        .ending_at(Some(Duration::from_secs(self.until)))
        .with_advice("To end it now, run `quorate resume`")
    }
}
