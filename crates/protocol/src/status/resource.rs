//! The status of one resource.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Lenient;

/// The state of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The resource is waiting for its watch, its predecessors, a lock, its rate limit or the end
    /// of a pause.
    Pending,
    /// A run is under way.
    Running,
    /// The last run succeeded.
    Ok,
    /// The last run found something to change, but was not allowed to change it (`noop`).
    WouldChange,
    /// The last run failed, or the watch could not be set up.
    Failed,
    /// The resource needs a run, but a direct predecessor has failed or is blocked.
    Blocked,
}

impl State {
    /// The name of the state in status output.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Pending => "pending",
            State::Running => "running",
            State::Ok => "ok",
            State::WouldChange => "would-change",
            State::Failed => "failed",
            State::Blocked => "blocked",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether a resource works now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceHealth {
    /// There is no verdict yet, or the resource has no monitor.
    #[default]
    Unknown,
    /// Its checks pass.
    Healthy,
    /// Its checks fail, it keeps crashing, or its last job has failed.
    Unhealthy,
}

/// The status of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceStatus {
    /// Whether it only orders the resources of a catalog, such as the end of a class.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub border: bool,
    /// `KIND[NAME]`.
    pub id: String,
    /// The state of the resource.
    pub state: Lenient<State>,
    /// Why the resource failed.
    pub error: Option<String>,
    /// Set for a probe with `every`, a service that should run, and a `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Lenient<ResourceHealth>>,
    /// Why the last job of a `cron` failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The resources that block this one.
    pub blocked_by: Vec<String>,
    /// The hosts that export the resource. Empty if it comes from this host's graph file.
    pub from: Vec<String>,
    /// The changes that the last run made or would have made.
    pub outcome: Option<String>,
    /// Why the resource waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// When the resource entered its state, in Unix milliseconds. `None` only if the agent did not
    /// send it.
    pub since_ms: Option<u64>,
    /// The time of the next retry, in Unix milliseconds.
    pub next_retry_ms: Option<u64>,
    /// How many times in a row another program has undone this resource's changes. `None` if the
    /// count is below 10, or if the agent has not repaired the resource in the last minute.
    pub changed_back: Option<u32>,
    /// The members of a loop, if the agent leaves this resource as it is to end that loop.
    #[serde(rename = "loop", skip_serializing_if = "Vec::is_empty")]
    pub in_loop: Vec<String>,
    /// The number of retries left, including the next one. `None` if retries are unlimited.
    pub retries_left: Option<u32>,
}

impl ResourceStatus {
    /// Whether the resource has failed or is blocked.
    pub fn is_failed_or_blocked(&self) -> bool {
        self.state == State::Failed || self.state == State::Blocked
    }
}
