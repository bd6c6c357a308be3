//! Keeps this host in its cluster. This module does the I/O for the decisions in the rest of the
//! crate: it owns the state directory, the etcd process and the cluster tasks.
//!
//! The agent calls [`start`] with a [`Config`], and gets a [`ClusterHandle`]. From then on, two
//! tasks do the main work. `membership` runs the local etcd, which is a *member* of the cluster.
//! `leader` adds and removes members while the local etcd is the leader. In the end,
//! [`ClusterHandle::stop`] runs the shutdown steps in `leave`.
//!
//! This file defines that handle, and the `Context` that all tasks share.

mod config;
mod diagnosis;
pub mod etcd;
pub mod fault;
mod first_use;
mod leader;
mod leave;
mod membership;
mod name_claim;
mod orders;
pub mod recovery;
pub mod requests;
mod revocation;
mod startup;
pub mod state_folder;
mod status_report;
pub mod store_access;
mod tasks;
mod tls;
mod topology;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use self::config::Settings;
use crate::address::Addresses;
use crate::etcd_store::{Endpoints, EtcdStore};
use crate::leader::writes::NameClaim;
use crate::member_id::show_id;
use crate::quorum::Votes;
use crate::recovery::Recovery;
use crate::{ClusterStatus, Role};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::store::Store;

pub use self::config::{ClusterSettings, Config, DEAD_AFTER, GraphSource, IDEAL_SIZE, QUOTA};
pub use self::requests::Operator;
pub use self::startup::ports::check as check_port;
pub use self::startup::{check, start};
pub use self::tls::deployer::{Deployer, Standing};
pub use self::tls::host_certificate::{HostCertificate, Verdict};
pub use self::tls::ports::closed_among;
pub use self::tls::signature::sign;
pub use self::tls::{first_line, mint, secret_line, trusts};
pub use crate::leave::Mode as StopMode;

/// A handle to this host's running cluster tasks. Dropping it without [`ClusterHandle::stop`] kills
/// the etcd process.
pub struct ClusterHandle {
    /// The cluster's store. On a new host, requests are delayed for up to a few seconds while
    /// members are still joining.
    pub store: Arc<dyn Store>,
    /// The status of this host, and of the cluster as this host sees it.
    pub status: watch::Receiver<ClusterStatus>,
    /// The agent reserves its host name in the store. This channel holds the reservation, or `None`
    /// while there is no reservation.
    pub name_claim: watch::Receiver<Option<NameClaim>>,
    /// The state directory, locked for as long as the handle lives.
    pub state: Arc<state_folder::StateFolder>,
    /// Answers requests about the cluster.
    pub operator: Operator,
    /// Commands that the agent has to carry out.
    pub orders: mpsc::Receiver<AgentOrder>,
    /// The most urgent stop that was requested so far.
    stop: watch::Sender<Option<StopMode>>,
    /// The task that supervises all other cluster tasks.
    task: JoinHandle<()>,
}

impl ClusterHandle {
    /// Stops the cluster tasks and etcd, and returns after etcd has exited. If the agent receives
    /// another signal during the stop, the caller can switch to a more urgent mode through the
    /// channel `mode`. A switch to a less urgent mode is ignored.
    pub async fn stop(mut self, mut mode: watch::Receiver<StopMode>) {
        loop {
            let wanted = *mode.borrow_and_update();
            self.request_stop(wanted);
            tokio::select! {
                outcome = &mut self.task => {
                    if let Err(error) = outcome {
                        tracing::error!(
                            %error,
                            "the task that keeps this host in the cluster has crashed"
                        );
                    }
                    return;
                }
                Ok(()) = mode.changed() => {}
            }
        }
    }

    fn request_stop(&self, mode: StopMode) {
        self.stop.send_if_modified(|requested| {
            let is_more_urgent = requested.is_none_or(|earlier| earlier < mode);
            if is_more_urgent {
                *requested = Some(mode);
            }
            is_more_urgent
        });
    }
}

impl Drop for ClusterHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A command to the agent, from a person or from one of the agent's tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentOrder {
    /// Leave the cluster and exit.
    Leave,
    /// Restart, with the same arguments.
    Restart,
    /// Exit with an error, because this agent can no longer take part in the cluster.
    Fail,
    /// Stop, run a recovery on the state directory, and start again.
    Recover {
        /// The ID of the request. The agent writes it to `recovery.json` together with the result.
        request: String,
        /// The kind of recovery.
        recovery: Recovery,
    },
}

impl AgentOrder {
    fn as_str(&self) -> &'static str {
        match self {
            AgentOrder::Leave => "leave",
            AgentOrder::Restart => "restart",
            AgentOrder::Fail => "fail",
            AgentOrder::Recover { .. } => "recover",
        }
    }

    /// Parses a command from another host. Other hosts cannot request a recovery: the user must
    /// start a recovery on the host that has the data.
    fn parse(name: &str) -> Option<AgentOrder> {
        [AgentOrder::Leave, AgentOrder::Restart].into_iter().find(|order| order.as_str() == name)
    }
}

/// Data that all cluster tasks of this agent share.
struct Context {
    /// This host's name.
    host: String,
    /// The random ID that identifies the state directory.
    instance: String,
    /// A hash of the machine ID.
    machine: String,
    /// Start time in seconds since 1970. `cluster roll` sees a restart by a change of this time.
    started: u64,
    /// The URLs from the flags, including the seeds.
    addresses: Addresses,
    listen: Listen,
    /// The URL at which this agent reaches its own etcd.
    own_url: String,
    settings: Settings,
    etcd: LocalEtcd,
    folder: Arc<state_folder::StateFolder>,
    /// The client URLs to which `store` may connect.
    endpoints: Arc<Endpoints>,
    store: Arc<EtcdStore>,
    /// Sends requests to individual members, such as probes and membership changes.
    rpc: etcd::rpc::Rpc,
    tls: tls::Credentials,
    status: watch::Sender<ClusterStatus>,
    /// Sends commands to the agent.
    orders: mpsc::Sender<AgentOrder>,
    signals: Signals,
    /// A notice for the status, if only seeds in another cluster have answered at the start.
    foreign_seeds: Option<String>,
}

impl Context {
    /// Hands a command to the agent's loop. Returns false if the agent is already stopping.
    async fn send_order(&self, order: AgentOrder) -> bool {
        // A restart waits for the end of the second in which the agent started. Otherwise, the next
        // agent could get the same start time, and nobody would notice the restart.
        while order == AgentOrder::Restart && now_seconds() == self.started {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let into_second = Duration::from_nanos(now.subsec_nanos().into());
            tokio::time::sleep(Duration::from_secs(1) - into_second).await;
        }
        self.orders.try_send(order).is_ok()
    }

    /// Shows this role and its reason in the status, and logs them if either has changed.
    fn set_role(&self, role: Role, reason: Option<String>) {
        let reason = reason.or_else(|| self.foreign_seeds.clone());
        self.status.send_if_modified(|status| {
            if status.role == role && status.reason == reason {
                return false;
            }

            match &reason {
                Some(reason) => tracing::info!(role = %role.as_str(), "{reason}"),
                None => tracing::info!(role = %role.as_str(), "cluster role changed"),
            }
            if status.role != role {
                let shown = Role::shown(role.as_str());
                let text = match &reason {
                    Some(reason) => format!("this host is now {shown}: {reason}"),
                    None => format!("this host is now {shown}"),
                };
                journal::record(Event::new(Kind::Role, Action::Changed, role, text));
            }

            status.role = role;
            status.reason = reason;
            true
        });
    }

    /// Whether the cluster has a quorum without this host. A voter counts only if it reported a
    /// leader in the last probe.
    fn others_have_quorum(&self) -> bool {
        let Some(own_member) = self.folder.identity().member else { return false };
        let own_id = show_id(own_member);

        let status = self.status.borrow();
        let members = status.cluster.iter().flat_map(|view| &view.members);
        let voters: Vec<_> = members.filter(|member| member.role == Role::Voter).collect();
        let others_up = voters.iter().filter(|voter| voter.up && voter.id != own_id).count();
        Votes { voters: voters.len(), up: others_up }.has_quorum()
    }

    /// The local etcd process, if it is running.
    fn etcd_process(&self) -> Option<etcd::process::Running> {
        self.etcd.child.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_etcd_process(&self, process: Option<etcd::process::Running>) {
        *self.etcd.child.lock().unwrap_or_else(PoisonError::into_inner) = process;
    }
}

/// The etcd program and process of this host.
struct LocalEtcd {
    program: Option<etcd::process::Program>,
    /// Why no usable etcd program was found. `None` if this host has one or does not need one.
    missing: Option<String>,
    /// The path of the quorate program. The agent starts etcd by running `quorate etcd-child`.
    starter: PathBuf,
    spawner: etcd::process::Spawner,
    child: Mutex<Option<etcd::process::Running>>,
}

/// Channels through which the agent's cluster tasks notify each other.
struct Signals {
    /// True once the agent has found its cluster, and has checked that the state directory belongs
    /// to that cluster.
    cluster_confirmed: watch::Sender<bool>,
    /// This agent's reservation of its host name in the store; `None` while it has none. A host
    /// must reserve its name before it can become a member.
    claim: watch::Sender<Option<NameClaim>>,
    /// True once the agent has tried to reserve its host name, even if the attempt failed.
    claim_attempted: watch::Sender<bool>,
    /// True once the rest of the agent may use the store. Until then, only the cluster tasks do.
    store_ready: watch::Sender<bool>,
    /// The IDs of this host's etcd; `None` unless that etcd serves clients.
    serving: watch::Sender<Option<Serving>>,
    /// This host was removed: the other voters have a quorum and no longer list it.
    was_removed: Notify,
    /// The cluster may have changed, so the members must be probed again.
    cluster_changed: Arc<Notify>,
    /// This host's details have changed, so the agent must write the store key `host/NAME` again.
    reclaim: Notify,
    /// A caller wants a new status of the cluster.
    status_requested: Notify,
    /// How soon the members are probed again to update the cluster status.
    next_probe: watch::Sender<topology::status::NextLook>,
    /// Why this host cannot use a store that is up; `None` if it can, or if no cause is known.
    lockout: watch::Sender<Option<diagnosis::Lockout>>,
}

impl Signals {
    fn new(is_cluster_confirmed: bool) -> Signals {
        Signals {
            cluster_confirmed: watch::Sender::new(is_cluster_confirmed),
            claim: watch::Sender::new(None),
            claim_attempted: watch::Sender::new(false),
            store_ready: watch::Sender::new(false),
            serving: watch::Sender::new(None),
            was_removed: Notify::new(),
            cluster_changed: Arc::default(),
            reclaim: Notify::new(),
            status_requested: Notify::new(),
            next_probe: watch::Sender::new(topology::status::NextLook::None),
            lockout: watch::Sender::new(None),
        }
    }
}

/// The cluster ID and member ID of this host's etcd, while it serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Serving {
    cluster: u64,
    member: u64,
}

/// The URLs on which this host listens, with host names resolved to IP addresses.
#[derive(Clone, Debug, Default)]
struct Listen {
    /// URLs at which etcd serves clients.
    client: Vec<String>,
    /// URLs at which etcd serves other members.
    peer: Vec<String>,
    /// URLs of the join server, which this agent runs for new hosts.
    join: Vec<String>,
}

impl Listen {
    /// The addresses where etcd listens.
    fn addresses(&self) -> Vec<SocketAddr> {
        let urls = self.client.iter().chain(&self.peer);
        urls.filter_map(|url| url.split_once("://"))
            .filter_map(|(_scheme, address)| address.parse().ok())
            .collect()
    }
}

/// Seconds since 1970, for timestamps that are shown to users.
fn now_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
