//! Exchanges resources with other hosts: publishes this host's exports and follows the exports of
//! all hosts.

pub(crate) use private_key::saved_key;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::follower::Follower;
pub use self::publisher::{Publisher, PublisherState};
pub use self::sealer::Sealer;
pub use self::tracker::{OwnRecords, Tracker};
use quorate_base::ident::HostName;
use quorate_base::seal::PrivateKey;
use quorate_base::store::{Store, StoreError};
use quorate_base::task;
use quorate_cluster::leader::writes::NameClaim;
use quorate_exchange::exports::acks::Request;
use quorate_exchange::exports::collector::AwaitedExport;
use quorate_exchange::exports::convergence::{ConvergenceRecord, DigestCoverage};
use quorate_exchange::exports::publish::presence::AgentInstance;
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::{Address, ExportTopic, Exports, OperatorSettings};
use quorate_template::matching::ThisHost;

pub(super) mod body_fetcher;
pub(crate) mod convergence;
mod follower;
pub(crate) mod forbidden;
mod here;
mod instance;
mod leases;
pub(crate) mod moves;
pub mod operator_settings;
pub(crate) mod private_key;
mod publisher;
pub mod saved_exports;
mod seal_keys;
mod sealer;
mod store_clock;
mod store_timeout;
mod tracker;
mod trust;

pub(super) use self::here::{Exchange, ExchangeEvent};
pub use self::trust::Trust;
use quorate_exchange::exports::roster::{export_prefixes, roster_of};
use quorate_protocol::status::StoreState;

/// The exports of all hosts, as this host sees them.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ExportsView {
    /// Whether these exports are up to date, outdated, or still being read.
    pub state: StoreState,
    /// The revision that the store had when this view was last updated.
    pub revision: i64,
    /// The exports that this host uses, sorted by address.
    pub exports: Exports,
    /// The versions in the store that this host cannot use, although it may need them.
    pub awaited: Vec<AwaitedExport>,
    /// All hosts that are online, sorted by name. Empty if `digest` is empty.
    pub hosts: Arc<Vec<HostName>>,
    /// The topics for which this view contains all exports. A topic is a channel plus a resource
    /// kind.
    pub slots: BTreeSet<ExportTopic>,
    /// Hosts compare this digest to check that they have seen the same exports. It covers three
    /// things for each exporting host: the version of the exports, whether that host is online, and
    /// whether all exports have arrived. The digest does not cover the content of the exports. So
    /// two hosts can compare digests even if they read different channels or kinds. It is empty if
    /// this host does not follow other hosts.
    pub digest: String,
    pub coverage: DigestCoverage,
    /// The time when the view became stale, in seconds since 1970.
    pub since: Option<u64>,
    /// A message for the user, set if the store seems to have been replaced or restored. This view
    /// then keeps its old exports.
    pub doubt: Option<String>,
    /// Whether this agent process has read the store at least once.
    pub known: bool,
    /// True if an online host has not finished publishing.
    pub partial: bool,
    /// Why `exports` will soon change without a write to the store.
    pub coming: Option<ComingChange>,
    /// A message for the user, set while the exports cannot be saved.
    pub unsaved: Option<String>,
    /// The requests for an acknowledgement whose exports are in this view, unless it is `partial`.
    pub requests: Vec<(i64, Arc<Request>)>,
}

/// Why the exports that a host uses will soon change by themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ComingChange {
    /// A large export is being downloaded.
    Download,
    /// The lease of this host has ended, and it has time to register again.
    Overdue(HostName),
}

impl ExportsView {
    /// Whether this host has read all exports that these rules could match, now or before a
    /// restart.
    pub(super) fn covers(&self, interest: &Interest) -> bool {
        interest.slots().is_subset(&self.slots)
    }
}

/// The state of this host's own exports.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PublishView {
    /// How many of this host's exports are in the store now.
    pub exports: usize,
    /// How many delayed exports still have an earlier version in the store. An export with
    /// `export: true` is delayed until its resource starts to run on this host.
    pub stays: usize,
    /// Messages for the user. Each describes a problem with publishing, or a write that `--noop`
    /// has prevented.
    pub messages: Vec<String>,
    /// How many of the `messages` describe a problem. Each problem degrades the agent's health.
    pub problems: usize,
    /// Whether the publisher is going to retry, because its last attempt failed with an error that
    /// may be temporary.
    pub retrying: bool,
    /// The exports that cannot be published.
    pub refused: Refused,
}

/// The exports of this host that cannot be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Each of these exports has a problem of its own.
    These(BTreeSet<Address>),
    /// The host cannot write to the store at all.
    All,
}

impl Default for Refused {
    fn default() -> Self {
        Refused::These(BTreeSet::new())
    }
}

impl Refused {
    pub(super) fn contains(&self, address: &Address) -> bool {
        match self {
            Refused::These(addresses) => addresses.contains(address),
            Refused::All => true,
        }
    }
}

impl PublishView {
    /// Returns the number of published exports plus the number of delayed exports (`awaited`). An
    /// export is delayed if its resource has `export: true` and has not started to run on this host
    /// yet.
    ///
    /// A delayed export whose older version is still in the store is counted only once.
    pub fn settled(&self, awaited: usize) -> usize {
        (self.exports + awaited).saturating_sub(self.stays)
    }
}

/// The agent's settings for the task that watches the exports of all hosts.
#[derive(Clone, Debug)]
pub struct FollowerSettings {
    /// The exports that this host needs. `None` until the first graph is known.
    pub interest: watch::Sender<Option<Interest>>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub accept: watch::Sender<u64>,
}

/// What the tasks learn from the host's place in its cluster.
#[derive(Debug)]
pub struct ClusterInputs {
    /// Set while the cluster reserves the host name for this agent. The tasks may then replace the
    /// presence record of an earlier agent with the same name.
    pub name_claim: watch::Receiver<Option<NameClaim>>,
    /// Whether to follow all hosts even without a collect rule. That costs an event for each change
    /// of any host, so only a host that has all records anyway does it.
    pub needs_digest: watch::Receiver<bool>,
}

/// The tasks that publish and follow exports. They stop when this value is dropped.
#[derive(Debug)]
pub struct ExchangeTasks {
    /// The exports to publish. Until the agent has its first graph, the value is `None`. It must
    /// not be an empty list during that time, because an empty list withdraws all exports of this
    /// host.
    pub publish: watch::Sender<Option<Vec<WantedExport>>>,
    /// Settings of the task that watches the exports of all hosts.
    pub follower: FollowerSettings,
    /// The exports of all hosts. The receiver is notified only when the [`ExportsView`] has
    /// changed.
    pub exports: watch::Receiver<ExportsView>,
    /// The record that shows other hosts whether this host has converged. `None` until the agent
    /// sends the first record.
    pub convergence: watch::Sender<Option<ConvergenceRecord>>,
    /// The state of this host's own exports.
    pub published: watch::Receiver<PublishView>,
    /// This host's private key. It decrypts the export fields that other hosts have encrypted for
    /// this host.
    pub key: Option<Arc<PrivateKey>>,
    cancel: CancellationToken,
    withdraw: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

/// Starts the exchange tasks. They publish the exports of `host` to `store`, and they watch the
/// exports of all hosts. With `noop`, nothing is written.
///
/// `state_dir` holds the saved exports and the agent's ID.
///
/// A presence record in the store marks the host as online. It contains the agent's ID, and
/// outlives the agent by up to 60 s. An agent that restarts within that time recognizes its ID and
/// keeps the record. So the host never appears offline.
///
/// The `operator_settings` parameter delivers the host labels and the policy. It also gives the
/// revision at which etcd authentication was enabled. Before that revision, any client could have
/// forged this host's data in the store. So the tasks rewrite this host's data if it is older than
/// that revision.
pub fn start(
    store: Arc<dyn Store>,
    host: HostName,
    state_dir: PathBuf,
    noop: bool,
    operator_settings: watch::Receiver<Arc<OperatorSettings>>,
    cluster: ClusterInputs,
    trust: Trust,
) -> ExchangeTasks {
    let ClusterInputs { name_claim, needs_digest } = cluster;
    let cancel = CancellationToken::new();
    let withdraw = Arc::new(AtomicBool::new(false));
    let (publish, wanted) = watch::channel(None);
    let (interest, interests) = watch::channel(None);
    let (accept, accepted) = watch::channel(0);
    let (views, exports) = watch::channel(ExportsView::default());
    let (view, published) = watch::channel(PublishView::default());
    let (own_views, own_records) = watch::channel(OwnRecords::default());
    let (convergence, own_convergence) = watch::channel(None);
    let (seal_key_views, keys) = watch::channel(seal_keys::SealKeys::default());
    let (seals, sealing) = watch::channel(false);
    let key = private_key::key(&state_dir);
    let following = {
        let follower = Follower {
            store: store.clone(),
            interest: interests,
            wanted: wanted.clone(),
            views,
            own_records: own_views,
            accepted,
            needs_digest,
            trust,
            operator_settings: operator_settings.clone(),
        };
        let me = ThisHost { key: key.clone(), ..ThisHost::new(host.clone()) };
        let cancel = cancel.clone();
        let state_dir = state_dir.clone();
        async move { follower.run(me, &state_dir, noop, cancel).await }
    };
    let shown =
        seal_keys::run(store.clone(), host.clone(), seal_key_views, sealing, cancel.clone());
    let sealer = Sealer::new(host.clone(), key.clone(), keys, seals);
    let (stop, leave) = (cancel.clone(), withdraw.clone());
    let publishing = async move {
        let me = AgentInstance {
            instance: instance::instance(&state_dir).await,
            run: Uuid::new_v4().into(),
            named_at: None,
        };
        let publisher = Publisher {
            store,
            host,
            me,
            name_claim,
            noop,
            wanted,
            own_records,
            own_convergence,
            operator_settings,
            view,
        };
        publisher.run(sealer, stop, &leave).await;
    };
    let mut tasks = vec![task::spawn(following), task::spawn(publishing)];
    tasks.push(task::spawn(shown));
    let follower = FollowerSettings { interest, accept };
    ExchangeTasks {
        publish,
        follower,
        exports,
        convergence,
        published,
        key,
        cancel,
        withdraw,
        tasks,
    }
}

impl ExchangeTasks {
    /// Stops the tasks. The store keeps listing the host as online, with its exports, until the
    /// leases expire. So a quick restart does not affect other hosts. With `withdraw`, the leases
    /// are revoked immediately.
    pub async fn stop(mut self, withdraw: bool) {
        self.withdraw.store(withdraw, Ordering::Release);
        self.cancel.cancel();
        for task in std::mem::take(&mut self.tasks) {
            if let Err(error) = task.await {
                tracing::warn!(
                    %error,
                    "a background task for publishing or collecting exports stopped unexpectedly"
                );
            }
        }
    }
}

/// Reads all published exports of all hosts, including those that no rule of this host selects.
///
/// # Errors
/// The store does not answer, or rejects the request.
pub async fn read_all(store: &dyn Store) -> Result<Exports, StoreError> {
    Ok(roster_of(store.ranges(&export_prefixes()).await?).exports())
}

/// The current time in seconds since 1970.
fn unix_now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

impl Drop for ExchangeTasks {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

#[cfg(test)]
mod tests;
