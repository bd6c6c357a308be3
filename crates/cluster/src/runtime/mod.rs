//! Does the I/O for [`crate`]. The other modules in `cluster` only make decisions. This
//! module owns the state directory, the etcd process and the tasks that keep this host in the
//! cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use super::address::Addresses;
use super::leader::writes;
use super::member_id::show_id;
use super::quorum::Votes;
use super::records::timers::Timers;
use super::recovery::Recovery;
use super::tls::TlsFlags;
use super::{ClusterStatus, Role};
use crate::etcd_store::{Endpoints, EtcdStore};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::HostName;
use quorate_base::store::Store;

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

pub use tls::deployer::{Deployer, Standing};
pub use tls::host_certificate::{HostCertificate, Verdict};
pub use tls::mint;
pub use tls::ports::closed_among;
pub use tls::signature::sign;
pub use tls::{first_line, secret_line, trusts};

pub use self::requests::Operator;
pub use self::startup::check;
pub use self::startup::ports::check as check_port;
pub use self::startup::start;
pub use super::leave::Mode as StopMode;

/// Settings of an agent that is part of a cluster.
#[derive(Clone, Debug)]
pub struct Config {
    /// This host's name.
    pub host: HostName,
    /// Whether the user chose the host name. If false, the name is the system's host name.
    pub named: bool,
    /// The path of the state directory.
    pub state_dir: PathBuf,
    /// Where the agent gets its graph.
    pub graph: GraphSource,
    /// The cluster flags.
    pub flags: ClusterSettings,
    /// The etcd program. If `None`, the agent uses `QUORATE_ETCD` or searches `PATH`.
    pub etcd_path: Option<PathBuf>,
    /// The path of the quorate program. The agent starts etcd through this program's hidden
    /// subcommand `etcd-child`. The default is the running program.
    pub child_program: Option<PathBuf>,
}

/// Where an agent gets its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GraphSource {
    /// From a file.
    File,
    /// From a pipe, which can be read only once, or for an agent that exits by itself. Such an
    /// agent cannot wait for the network.
    Once,
    /// From the cluster's deploys.
    Deploys,
}

/// The cluster flags as given on the command line.
#[derive(Clone, Debug, Default)]
pub struct ClusterSettings {
    /// Whether the default URLs, and those without a scheme, use `https`.
    pub prefers_tls: bool,
    /// `--seeds`: client URLs of a cluster to join.
    pub seeds: Vec<String>,
    /// `--client-urls`: where etcd serves clients; the default is loopback.
    pub client_urls: Vec<String>,
    /// `--server-urls`: where etcd serves peers; the default is loopback.
    pub server_urls: Vec<String>,
    /// `--advertise-client-urls`: the URLs that clients on other hosts use to reach this host's
    /// etcd. The default is the value of `--client-urls`.
    pub advertise_client_urls: Vec<String>,
    /// `--advertise-server-urls`: where other members reach this host's etcd. The default is the
    /// value of `--server-urls`.
    pub advertise_server_urls: Vec<String>,
    /// `--ideal-cluster-size`: the desired number of voters; the default is [`IDEAL_SIZE`]. Only
    /// the host that creates the cluster writes this value to the store.
    pub ideal_size: Option<u16>,
    /// `--min-cluster-size`: the controller keeps at least this many voters; the default is 1.
    /// Only the host that creates the cluster writes this value and `allow_even` to the store.
    pub min_size: Option<u16>,
    /// `--allow-even`: the number of voters does not have to be odd.
    pub allow_even: bool,
    /// `--zone`: hosts in one zone can fail together, so voters are spread over zones.
    pub zone: Option<String>,
    /// `--etcd-strict`: makes etcd itself reject unsafe membership changes.
    pub etcd_strict: bool,
    /// `--etcd-quota`: how many bytes the store may use; the default is [`QUOTA`].
    pub quota_bytes: Option<u64>,
    /// `--etcd-heartbeat` and `--etcd-election`: how soon members notice that the leader has
    /// failed. All members use the values of the host that created the cluster. The defaults are
    /// etcd's own.
    pub timers: Option<Timers>,
    /// `--no-server`: never run etcd here.
    pub no_server: bool,
    /// `--no-rejoin`: if this host is removed from the cluster, it does not join again.
    pub no_rejoin: bool,
    /// `--insecure-network`: allow `http://` URLs even if other machines can reach them.
    pub insecure_network: bool,
    /// `--dead-after`: how long a voter must be unreachable before the controller replaces it. The
    /// default is [`DEAD_AFTER`]. The controller waits ten times as long if the voter's agent still
    /// runs. Only the value on the controller's host takes effect.
    pub dead_after: Option<Duration>,
    /// The flags for TLS and authentication: certificate files, join token, etcd user and password.
    pub tls: TlsFlags,
}

/// Default number of voters.
pub const IDEAL_SIZE: u16 = 5;

/// Default size limit of the store: 2 GiB.
pub const QUOTA: u64 = 2 << 30;

/// Default time before an unreachable voter counts as dead.
pub const DEAD_AFTER: Duration = Duration::from_secs(60);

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
    fn parse(word: &str) -> Option<AgentOrder> {
        [AgentOrder::Leave, AgentOrder::Restart].into_iter().find(|order| order.as_str() == word)
    }
}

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
    pub name_claim: watch::Receiver<Option<writes::NameClaim>>,
    /// The state directory, locked for as long as the handle lives.
    pub state: Arc<state_folder::StateFolder>,
    /// Answers requests about the cluster.
    pub operator: Operator,
    /// Commands that the agent has to carry out.
    pub orders: mpsc::Receiver<AgentOrder>,
    stop: watch::Sender<Option<StopMode>>,
    task: JoinHandle<()>,
}

impl ClusterHandle {
    /// Stops the cluster tasks and etcd, and returns after etcd has exited. If the agent receives
    /// another signal during the stop, the caller can switch to a more urgent mode through the
    /// channel `mode`. A switch to a less urgent mode is ignored.
    pub async fn stop(mut self, mut mode: watch::Receiver<StopMode>) {
        loop {
            let wanted = *mode.borrow_and_update();
            self.stop.send_if_modified(|wish| {
                let harder = *wish < Some(wanted);
                if harder {
                    *wish = Some(wanted);
                }
                harder
            });
            tokio::select! {
                ended = &mut self.task => {
                    if let Err(error) = ended {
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
}

impl Drop for ClusterHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The cluster ID and member ID of this host's etcd, while it serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Serving {
    cluster: u64,
    member: u64,
}

/// Data that all cluster tasks of this agent share.
struct Context {
    host: String,
    instance: String,
    machine: String,
    /// Start time in seconds since 1970. `cluster roll` sees a restart by a change of this time.
    started: u64,
    addresses: Addresses,
    /// The URLs on which this host listens, with host names resolved to IP addresses.
    listen: Listen,
    /// The URL at which this agent reaches its own etcd.
    own_url: String,
    settings: Settings,
    etcd: LocalEtcd,
    folder: Arc<state_folder::StateFolder>,
    endpoints: Arc<Endpoints>,
    store: Arc<EtcdStore>,
    rpc: etcd::rpc::Rpc,
    tls: tls::Credentials,
    status: watch::Sender<ClusterStatus>,
    /// Sends commands to the agent.
    orders: mpsc::Sender<AgentOrder>,
    signals: Signals,
    /// Says that the seeds are in another cluster, if only they have answered at the start.
    foreign_seeds: Option<String>,
}

/// The cluster flags, with defaults filled in.
struct Settings {
    no_rejoin: bool,
    ideal: u16,
    floor: u16,
    allow_even: bool,
    zone: Option<String>,
    strict: bool,
    quota: u64,
    timers: Option<Timers>,
    dead_after: Duration,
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
    settled: watch::Sender<bool>,
    /// This agent's reservation of its host name in the store; `None` while it has none.
    claim: watch::Sender<Option<writes::NameClaim>>,
    /// True once the agent has tried to reserve its host name in the store, even if the attempt
    /// failed. A host must reserve its name before it can become a member.
    named: watch::Sender<bool>,
    /// True once the rest of the agent may use the store. Until then, only the cluster tasks use
    /// it.
    others: watch::Sender<bool>,
    /// The cluster ID and member ID of this host's etcd; `None` unless that etcd serves clients.
    serving: watch::Sender<Option<Serving>>,
    /// Signals that this host was removed: the other voters have a quorum and no longer list it.
    unlisted: Notify,
    /// Signals that the cluster may have changed, so the members must be probed again.
    news: Arc<Notify>,
    /// This host's details have changed, so the agent must write the store key `host/NAME` again.
    reclaim: Notify,
    /// A caller wants a new status of the cluster.
    asked: Notify,
    /// Says how soon the members are probed again to update the cluster status.
    sight: watch::Sender<topology::status::NextLook>,
    /// Why this host cannot use a store that is up; `None` if it can, or if no cause is known.
    lockout: watch::Sender<Option<diagnosis::Lockout>>,
}

impl Signals {
    fn new(settled: bool) -> Signals {
        Signals {
            settled: watch::Sender::new(settled),
            claim: watch::Sender::new(None),
            named: watch::Sender::new(false),
            others: watch::Sender::new(false),
            serving: watch::Sender::new(None),
            unlisted: Notify::new(),
            news: Arc::default(),
            reclaim: Notify::new(),
            asked: Notify::new(),
            sight: watch::Sender::new(topology::status::NextLook::None),
            lockout: watch::Sender::new(None),
        }
    }
}

/// URLs to listen on.
#[derive(Clone, Debug, Default)]
struct Listen {
    client: Vec<String>,
    peer: Vec<String>,
    /// URLs of the join server, which this agent runs for new hosts.
    join: Vec<String>,
}

impl Listen {
    /// The addresses where etcd listens.
    fn addresses(&self) -> Vec<SocketAddr> {
        let urls = self.client.iter().chain(&self.peer);
        urls.filter_map(|url| url.split_once("://")?.1.parse().ok()).collect()
    }
}

impl Context {
    /// Hands a command to the agent's loop. Returns false if the agent is already stopping.
    ///
    /// A restart waits for the end of the second in which the agent started. Otherwise, the next
    /// agent could get the same start time, and nobody would notice the restart.
    async fn pass_on(&self, order: AgentOrder) -> bool {
        while order == AgentOrder::Restart && now_seconds() == self.started {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let gone = Duration::from_nanos(now.subsec_nanos().into());
            tokio::time::sleep(Duration::from_secs(1) - gone).await;
        }
        self.orders.try_send(order).is_ok()
    }

    /// Sets the role of this host. Logs the role if the role or the reason has changed.
    fn say(&self, role: Role, reason: Option<String>) {
        let reason = reason.or_else(|| self.foreign_seeds.clone());
        self.status.send_if_modified(|status| {
            let new = status.role != role || status.reason != reason;
            if new {
                match &reason {
                    Some(reason) => tracing::info!(role = %role.as_str(), "{reason}"),
                    None => tracing::info!(role = %role.as_str(), "cluster role changed"),
                }
                if status.role != role {
                    let why = reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
                    let text = format!("this host is now {role}{why}");
                    journal::record(Event::new(Kind::Role, Action::Changed, role, text));
                }
                status.role = role;
                status.reason.clone_from(&reason);
            }
            new
        });
    }

    /// Whether the cluster has a quorum without this host. A voter counts only if it reported a
    /// leader in the last probe.
    fn others_have_quorum(&self) -> bool {
        let Some(member) = self.folder.identity().member else { return false };
        let own = show_id(member);
        let status = self.status.borrow();
        let members = status.cluster.iter().flat_map(|view| &view.members);
        let voters: Vec<_> = members.filter(|m| m.role == Role::Voter).collect();
        let up = voters.iter().filter(|m| m.up && m.id != own).count();
        Votes { voters: voters.len(), up }.has_quorum()
    }

    fn child(&self) -> Option<etcd::process::Running> {
        self.etcd.child.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_child(&self, running: Option<etcd::process::Running>) {
        *self.etcd.child.lock().unwrap_or_else(PoisonError::into_inner) = running;
    }
}

/// Seconds since 1970, for timestamps that are shown to users.
fn now_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map(|d| d.as_secs()).unwrap_or_default()
}
