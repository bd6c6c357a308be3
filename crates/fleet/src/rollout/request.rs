//! What the operator asks of a rollout.

use std::time::Duration;

use super::steps::Step;
use quorate_exchange::deploys::{Checkout, DeployRecord};

/// The settings that hold in both directions.
#[derive(Clone, Debug, Default)]
pub struct RolloutSettings {
    /// The operator, as `user@host`.
    pub by: String,
    /// Empty if all hosts change at once.
    pub steps: Vec<Step>,
    /// The time limit of each wait.
    pub wait: Duration,
    /// The operator has not set `wait`, so a host also gets the time that its probes allow.
    pub waits_for_probes: bool,
    /// A wait reports its hosts only after this time.
    pub quiet_time: Duration,
}

#[derive(Clone, Debug)]
pub enum RolloutGoal {
    Deploy(Box<DeployRequest>),
    Rollback(RollbackRequest),
}

/// The files to deploy. The other fields are the flags of `quorate deploy` with these names.
#[derive(Clone, Debug)]
pub struct DeployRequest {
    /// See [`super::record_of`].
    pub record: DeployRecord,
    pub git: Option<Checkout>,
    pub message: Option<String>,
    pub again: bool,
    pub after: Option<u64>,
    pub require_online: bool,
    pub allow_undo: Option<usize>,
    pub return_after_seconds: Option<u32>,
    pub healthy_for: Option<Duration>,
}

impl DeployRequest {
    /// A request without any flag.
    pub fn new(record: DeployRecord) -> Self {
        DeployRequest {
            record,
            git: None,
            message: None,
            again: false,
            after: None,
            require_online: false,
            allow_undo: None,
            return_after_seconds: None,
            healthy_for: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RollbackRequest {
    /// The deploy to take back.
    pub from: Option<u64>,
    /// The deploy to return to.
    pub to: Option<u64>,
    pub is_dry_run: bool,
}
