//! What the store of a real cluster says at one moment. A reader's login is enough for all of it.
//!
//! The store has no events, so the picture compares each snapshot with the one before.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Lenient;
use crate::status::{Problem, Role};
use crate::verdict::WaitReason;

/// A whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    /// The name of the cluster.
    pub name: String,
    /// Unless this is [`Contact::Live`], the picture keeps its hosts and deploys, as unknown.
    pub contact: Contact,
    /// Why the contact is not live.
    pub why: Option<String>,
    /// The host of the leader. An external etcd has none.
    pub leader: Option<String>,
    /// All hosts by name, also those that are offline.
    pub hosts: BTreeMap<String, HostReport>,
    /// The newest deploys.
    pub deploys: Vec<Rollout>,
}

/// Whether the store can be believed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Contact {
    /// The store has a quorum, and sends each change.
    Live,
    /// A voter answers, but has no leader.
    NoQuorum,
    /// No voter answers.
    #[default]
    #[serde(other)]
    Lost,
}

/// What the store knows about one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// Its role in the cluster, as in `quorate status --json`.
    pub role: Lenient<Role>,
    /// Whether its agent is connected.
    pub online: bool,
    /// Its roles in the site.
    pub roles: Vec<String>,
    /// Its groups in the site.
    pub groups: Vec<String>,
    /// The hosts whose exports it uses.
    pub collects_from: BTreeSet<String>,
    /// The number of its exports.
    pub exports: usize,
    /// Whether it holds back exports with `while`.
    pub drained: bool,
    /// The deploy that it runs.
    pub deploy: Option<u64>,
    /// Whether it runs a graph file of its own.
    pub has_file: bool,
    /// Whether nothing is running or pending.
    pub converged: bool,
    /// Whether `quorate pause` holds.
    pub paused: bool,
    /// The IDs of some of its failed resources.
    pub failed: Vec<String>,
    /// The number of its failed or blocked resources.
    pub failures: usize,
    /// The word for why `quorate status` fails there, such as `exports`.
    pub problem: Option<Lenient<Problem>>,
    /// What it holds back, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<WaitReason>,
    /// The deploy that it has rejected, with the reason.
    pub rejected: Option<(u64, String)>,
}

/// A deploy, and how far it has spread.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    /// The number of the deploy.
    pub id: u64,
    /// The text of `--message`.
    pub message: Option<String>,
    /// The step that it has reached, from 1, and the number of its steps.
    pub step: Option<(u32, u32)>,
    /// The step of each host, if that is known. Other hosts count for the step in which they apply.
    pub hosts: BTreeMap<String, u32>,
    /// Whether it was rolled back.
    pub rolled_back: bool,
}
