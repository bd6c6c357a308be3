//! What is known about a host before anybody judges it.

use std::time::Duration;

use super::{HostProblem, WaitCause, WaitReason};
use crate::status::{Pause, RejectedDeploy, ResourceStatus};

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
