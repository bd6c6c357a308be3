//! The status of an agent, as the agent sends it and `quorate status --json` prints it.

mod cluster;
mod deploy;
mod resource;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

pub use self::cluster::{ClusterView, MemberView, Role};
pub use self::deploy::{
    DeployStatus, FAILED_MAX, Missing, Obstacle, Pause, Problem, RejectedDeploy, WHY_MAX,
};
pub use self::resource::{ResourceHealth, ResourceStatus, State};
use crate::Lenient;
use crate::verdict::{HostProblem, HostVerdict, WaitReason};

/// Whether this host has up-to-date exports from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreState {
    /// The store has not been read completely yet. Collected resources are neither added nor
    /// removed.
    #[default]
    Syncing,
    /// This host is connected to the store, and receives every change of the exports.
    Live,
    /// The store does not answer, or it seems to have been replaced or restored. This host keeps
    /// using the exports that it read last.
    Stale,
}

impl StoreState {
    /// The name in the status output.
    pub fn as_str(self) -> &'static str {
        match self {
            StoreState::Syncing => "syncing",
            StoreState::Live => "live",
            StoreState::Stale => "stale",
        }
    }
}

/// The version of the format.
pub const VERSION: u64 = 1;

/// The status of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The version of the format: [`VERSION`].
    pub v: u64,
    /// The name of the host.
    pub host: String,
    /// The ID that identifies the agent. It is stored in the state directory.
    pub instance: String,
    /// The agent's process ID.
    pub pid: u32,
    /// The version of quorate.
    pub version: String,
    /// The path of the state directory.
    pub state_dir: String,
    /// Whether the agent was started with cluster options.
    pub mode: Lenient<Mode>,
    /// The role of the host.
    pub role: Lenient<Role>,
    /// Why the host is waiting, blocked or otherwise not in its normal role.
    pub reason: Option<String>,
    /// The state of the cluster; `None` until the host has seen a cluster.
    pub cluster: Option<ClusterView>,
    /// The running graph.
    pub graph: GraphStatus,
    /// The deploy that the host runs. `None` on a standalone agent.
    pub deploy: Option<DeployStatus>,
    /// Nothing is running or pending.
    pub converged: bool,
    /// Set while `quorate pause` keeps the agent from changing the host.
    pub paused: Option<Pause>,
    /// The number of resources that differ and are left alone, because of a pause or `noop`.
    pub drift: usize,
    /// The reasons why the host has not converged.
    pub waits_for: Vec<String>,
    /// What is wrong.
    pub problems: Vec<HostProblem>,
    /// What the host holds back, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<WaitReason>,
    /// All resources of the running graph.
    pub resources: Vec<ResourceStatus>,
    /// The number of exports that the host has published.
    pub exports: usize,
    /// How many of its exports the host has yet to write to the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unpublished: Option<usize>,
    /// The number of resources that the host has collected.
    pub collected: usize,
    /// The roles that the site gives the host directly, in their order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The site's groups that contain the host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The hosts whose exports this host uses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub collects_from: Vec<String>,
    /// Whether the host withholds an export with `while`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// The number of exports that were checked against the collect rules in the last update.
    /// Unchanged exports are not checked again.
    pub judged: usize,
    /// Errors and warnings about exports.
    pub messages: Vec<String>,
    /// The health of the exchange of exports. A failed resource does not affect it.
    pub health: Lenient<Health>,
    /// The number of `messages` that degrade the health.
    pub held: usize,
    /// How many undos wait for `quorate undo`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_undos: Option<usize>,
    /// How current the host's view of the store is.
    pub store: StoreStatus,
    /// The version of the etcd program. `Some(None)` if the host cannot run etcd. This key and the
    /// following ones are absent on a standalone agent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub etcd: Option<Option<String>>,
    /// All online hosts have converged with the same exports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_converged: Option<bool>,
    /// The hosts that keep the cluster from converging.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_missing: Option<Vec<Missing>>,
    /// The ID of each host's current deploy, or 0 if no deploy applies to the host. Hosts with a
    /// graph file of their own are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploys: Option<BTreeMap<String, u64>>,
}

/// Whether an agent was started with cluster options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The store is in the agent's own process.
    Standalone,
    /// The store is etcd.
    Cluster,
}

/// The health of the exchange of exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// There is no problem.
    Ok,
    /// An export is not applied or not published, or the store seems to have been replaced.
    Degraded,
}

/// The graph that an agent runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GraphStatus {
    /// The name of the graph. `None` only if the agent did not send it.
    pub name: Option<String>,
    /// The path of the graph file, if the agent has one.
    pub file: Option<String>,
    /// The number of graphs that the agent has run since it started.
    pub generation: u64,
    /// Why the graph file was rejected.
    pub error: Option<String>,
    /// The errors because of which parts of a site keep their last result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<String>,
}

/// How current a host's view of the store is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreStatus {
    /// Whether the view is current.
    pub state: Lenient<StoreState>,
    /// The revision that the store had when the view was last updated.
    pub revision: i64,
    /// When the view became stale, in seconds since 1970. `None` if the view is current, or if the
    /// agent has never read the store.
    pub stale_since: Option<u64>,
}

impl Status {
    /// Reads the text that an agent has sent. Fails only if the text is not JSON.
    pub fn parse(text: &str) -> serde_json::Result<Status> {
        serde_json::from_str(text).or_else(|_| Ok(Status::from_json(&serde_json::from_str(text)?)))
    }

    /// Reads the document that an agent has sent. If the value of a key has an unexpected type, the
    /// key counts as missing.
    pub fn from_json(document: &Value) -> Status {
        Status::deserialize(document).unwrap_or_else(|_| {
            let mut keys = document.as_object().cloned().unwrap_or_default();
            keys.retain(|key, value| {
                Status::deserialize(&serde_json::json!({key.as_str(): value})).is_ok()
            });
            Status::deserialize(&Value::Object(keys)).unwrap_or_default()
        })
    }

    /// Returns the document that the agent sends. The keys of each object are sorted.
    pub fn to_json(&self) -> Value {
        serde_json::to_value(self).expect("all maps in a status have text keys")
    }

    /// The problems of the host, and its reasons to wait.
    pub fn verdict(&self) -> HostVerdict {
        HostVerdict { problems: self.problems.clone(), waits: self.waits.clone() }
    }

    /// The resources that are in this state, without borders.
    pub fn resources_in(&self, state: State) -> impl Iterator<Item = &ResourceStatus> {
        self.resources.iter().filter(move |resource| resource.state == state && !resource.border)
    }

    /// Whether the agent keeps its old labels and exports, because the store was replaced.
    pub fn distrusts_store(&self) -> bool {
        let problem = self.deploy.as_ref().and_then(|deploy| deploy.problem.as_ref());
        problem.is_some_and(|problem| *problem == Problem::Store)
    }

    /// Whether the agent cannot use the deploy that is meant for it.
    pub fn rejects_deploy(&self) -> bool {
        self.deploy.as_ref().is_some_and(|deploy| deploy.rejected.is_some())
    }

    /// Whether the host sees a cluster that has a quorum.
    pub fn has_quorum(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.quorum)
    }
}

/// Reads a key that is present as `Some`, even if its value is null.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}
