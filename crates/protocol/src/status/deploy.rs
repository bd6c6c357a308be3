//! The part of the status that a host also writes to the store, where every login can read it.

use serde::{Deserialize, Serialize};

use crate::text::{shown, shown_up_to};
use crate::verdict::{WaitCause, WaitReason};
use crate::{Lenient, is_default};

/// The maximum number of failed resources that a host lists in its record.
pub const FAILED_MAX: usize = 10;
/// The maximum length of a reason in that record, in characters.
pub const WHY_MAX: usize = 300;

/// The time in which an agent changes nothing, after `quorate pause`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    /// When the pause ends, in seconds since 1970.
    pub until: u64,
    /// Who has paused the host, as `USER@MACHINE`.
    pub by: String,
    /// The reason.
    pub message: Option<String>,
    /// Whether the exports with `while` are withdrawn.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drain: bool,
}

impl std::fmt::Display for Pause {
    /// Writes `paused by ann@laptop: the reason`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "paused by {}", shown(&self.by))?;
        self.message.iter().try_for_each(|text| write!(f, ": {}", shown_up_to(text, WHY_MAX)))
    }
}

/// The deploy status that a host reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployStatus {
    /// True if the host gets its graph from `quorate deploy`, false if it runs a local graph file.
    pub follows: bool,
    /// The number of the deploy that the host runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The SHA-256 of that deploy. A restored store can use the same number for other content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The ID of the newest deploy that was meant for this host but was rolled back. The host
    /// reports this ID to confirm that it has processed the rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<u64>,
    /// The highest number of a deploy that the host has ever run, if that is above `id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub highest: Option<u64>,
    /// The deploy that the host should run but has rejected, or `None` if there is no such deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<RejectedDeploy>,
    /// The names of up to [`FAILED_MAX`] failed resources. Error messages are omitted, because they
    /// could contain secrets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
    /// How many resources failed or are blocked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: usize,
    /// Why `quorate status` fails on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Lenient<Problem>>,
    /// The main reason why the host has not converged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<String>,
    /// The main reasons for which the host holds something back, without their details. Only the
    /// record in the store has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<WaitReason>,
    /// Set while the host is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Pause>,
    /// How many resources differ and are left alone, because of a pause or `noop`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drift: usize,
    /// How many undos wait for `quorate undo`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_undos: usize,
}

impl DeployStatus {
    /// Why the host has not applied its deploy yet.
    pub fn main_wait(&self) -> Option<String> {
        let is_main = |reason: &&WaitReason| reason.delays || reason.cause == WaitCause::Pause;
        if let Some(reason) = self.reasons.iter().find(is_main) {
            return Some(reason.to_string());
        }
        self.paused.as_ref().map(Pause::to_string).or_else(|| self.waits.clone())
    }
}

/// Why `quorate status` fails on a host. The details stay on the host: they could contain secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Problem {
    /// The store was replaced or restored, and the host ignores its exports.
    Store,
    /// The host has rejected a graph file.
    Graph,
    /// A part of a site cannot be expanded, and keeps its last result.
    Stale,
    /// A resource has failed or is blocked.
    Resources,
    /// An export is not applied or not published.
    Exports,
    /// An undo is held, or the ledger cannot be written.
    Undo,
    /// The host waits for something that only an operator can do.
    Stuck,
    /// The agent is not running. No agent reports this problem itself.
    Offline,
}

/// A deploy that a host cannot use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedDeploy {
    /// The number of the deploy.
    pub id: u64,
    /// The first error in the graph file, including the error's position.
    pub why: String,
}

impl RejectedDeploy {
    /// Describes why the deploy `id` was rejected. Truncates the text `why` if it is very long.
    pub fn new(id: u64, why: &str) -> Self {
        RejectedDeploy { id, why: why.chars().take(WHY_MAX).collect() }
    }
}

/// A host that keeps the cluster from converging, for example because it is still busy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// The name of the host.
    pub host: String,
    /// The reason.
    pub why: Lenient<Obstacle>,
}

/// Why a host keeps the cluster from converging. Do not reword the texts: scripts compare them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// The host has not reported its state.
    #[serde(rename = "has not said anything yet")]
    NoReport,
    /// The host has pending or running resources.
    #[serde(rename = "is at work")]
    Busy,
    /// The host has converged with other exports.
    #[serde(rename = "has not seen the same exports")]
    OtherExports,
}
