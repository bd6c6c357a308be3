//! The settings with which an agent takes part in a cluster, and their defaults.

use std::path::PathBuf;
use std::time::Duration;

use crate::records::timers::Timers;
use crate::tls::TlsFlags;
use quorate_base::ident::HostName;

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

/// The [`ClusterSettings`] that the running tasks need, with defaults filled in.
pub(super) struct Settings {
    pub(super) no_rejoin: bool,
    /// The desired number of voters.
    pub(super) ideal: u16,
    /// The minimum number of voters.
    pub(super) floor: u16,
    pub(super) allow_even: bool,
    pub(super) zone: Option<String>,
    /// `--etcd-strict`
    pub(super) strict: bool,
    /// The size limit of the store, in bytes.
    pub(super) quota: u64,
    pub(super) timers: Option<Timers>,
    pub(super) dead_after: Duration,
}

impl Settings {
    pub(super) fn from_flags(flags: &ClusterSettings) -> Settings {
        Settings {
            no_rejoin: flags.no_rejoin,
            ideal: flags.ideal_size.unwrap_or(IDEAL_SIZE),
            floor: flags.min_size.unwrap_or(1),
            allow_even: flags.allow_even,
            zone: flags.zone.clone(),
            strict: flags.etcd_strict,
            quota: flags.quota_bytes.unwrap_or(QUOTA),
            timers: flags.timers,
            dead_after: flags.dead_after.unwrap_or(DEAD_AFTER),
        }
    }
}
