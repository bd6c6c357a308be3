//! Takes a deploy or a rollback from host to host, as a state machine without input or output.
//!
//! `machine` has the one loop over the steps. `forward` and `backward` are its two directions: they
//! plan the steps, and say what each one stores. `host_wait` and `collector_wait` end a step.
//!
//! What must always hold:
//! - A step forward begins only after the step before it has succeeded. If a step fails, the
//!   rollout turns back, and then no state of a host stops it.
//! - Only the store remembers how far a rollout has come, and each step changes the records in one
//!   transaction. So a command may stop between any two effects. Resuming is the ordinary start.
//! - A rollout never overrides a deploy or a rollback that somebody else has stored meanwhile.

mod backward;
mod collector_wait;
pub mod collectors;
mod effect;
mod forward;
#[cfg(test)]
mod health_tests;
mod host_wait;
mod machine;
mod outcome;
mod request;
pub mod rollback;
mod rules;
pub mod steps;
#[cfg(test)]
mod tests;
mod turn_order;
pub mod verdict;

use std::collections::BTreeMap;

use self::collectors::Outcome;
pub use self::effect::{
    CheckPurpose, CheckRequest, DeployUpload, RolloutCluster, RolloutEffect, RolloutEvent,
    RolloutExcuse, RolloutPrediction, RolloutProgress,
};
pub use self::machine::RolloutMachine;
pub use self::outcome::{
    DeployResult, RollbackResult, RolloutError, RolloutOutcome, StepResult, StopCause,
};
pub use self::request::{DeployRequest, RollbackRequest, RolloutGoal, RolloutSettings};
pub use self::rules::{Expectation, OldFailures, TimeLimit, next_deploy, next_id, record_of};
use quorate_base::ident::HostName;

pub type CollectorOutcomes = BTreeMap<HostName, Outcome>;
