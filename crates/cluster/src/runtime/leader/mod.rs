//! The *controller*: the one agent that changes the cluster's membership.
//!
//! Every agent runs this task, but it acts only while the local etcd is the leader. It works in
//! *rounds*. A round reads the state of the cluster, claims the controller role ([`claim`]), lets
//! [`decide`] select a change, and makes that change ([`changes`]). If a change adds a host, the
//! task in [`super::membership`] on that host starts etcd.
//!
//! A new member starts as a *learner*, which copies the data before it is promoted to a voter.
//! Only one change is under way at a time. Its *ticket* in the store describes it, so that the next
//! controller can finish the change if this one fails.

mod changes;
mod claim;
mod housekeeping;
mod space;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::topology::{self, UNLIMITED};
use super::{Context, Serving, now_seconds};
use crate::etcd_store::{Endpoints, EtcdStore};
use crate::leader::clocks::{self, Clocks};
use crate::leader::decide::{self, Decision, DecisionInput};
use crate::leader::explanation::Explanation;
use crate::leader::sightings::LastSeenTracker;
use crate::leader::space::SpaceHistory;
use crate::leader::writes::{self, LeaderClaim, NameClaim};
use crate::records::keys::{self, PerHost};
use crate::topology::records::Records;
use crate::topology::{MemberStatus, Topology};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};
use quorate_base::task;

/// The pause between rounds while nothing changes. The controller has to poll, because a member
/// that fails sends no event.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between rounds while this host is not the controller, or after a round has failed.
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum pause before the next round while a learner is starting, and after a membership
/// change with an unknown result.
const MIN_PAUSE: Duration = Duration::from_millis(15);
/// While a learner is catching up, the controller waits this long before it reacts to a store
/// event, so that one round covers all events of a new host. The delay costs nothing, because the
/// next membership change has to wait for the learner anyway.
const EVENT_BATCH_DELAY: Duration = Duration::from_millis(100);
/// How often to probe a learner that does not answer yet. The interval matters only until the
/// learner opens its port. After that, a probe blocks until the learner answers.
const LEARNER_PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// Acts as the controller whenever the local etcd is the leader. Runs until the future is dropped.
pub(super) async fn run(context: Arc<Context>) {
    let mut local_etcd = context.signals.serving.subscribe();
    let mut published_explanation = None;
    loop {
        let local_ids = match local_etcd.wait_for(Option::is_some).await {
            Ok(local_ids) => local_ids.clone(),
            Err(_) => return,
        };
        let Some(local_ids) = local_ids else { continue };
        tokio::select! {
            () = run_rounds(&context, &local_ids, &mut published_explanation) => {}
            // The local etcd has exited or was restarted.
            _ = local_etcd.changed() => {}
        }
    }
}

/// Runs one round after another, for as long as the caller polls this future.
async fn run_rounds(
    context: &Context,
    local_ids: &Serving,
    published_explanation: &mut Option<Explanation>,
) {
    // Connect only to the local etcd, since the controller runs on the leader's host.
    let urls = vec![context.own_url.clone()];
    let access = Arc::clone(&context.tls.access);
    let etcd_is_run_by_agents = true;
    let endpoints =
        Endpoints::with_access(urls, Some(local_ids.cluster), etcd_is_run_by_agents, access);
    let store = EtcdStore::new(Arc::clone(&endpoints));
    let mut holds_ca_key = context.tls.holds_ca_key();

    let store_changed = Arc::new(Notify::new());
    let _watchers = watch_decision_records(context, &store_changed);
    let mut controller = Controller {
        context,
        local_ids,
        store: &store,
        memory: LeaderMemory::new(context),
        last_seen_tracker: LastSeenTracker::default(),
        published_explanation,
        backoff: Backoff::default(),
    };
    // The name claim is this agent's reservation of its host name in the store.
    let mut name_claim = context.signals.claim.subscribe();
    loop {
        name_claim.mark_unchanged();

        // A host that gains or loses the CA's key uses a different certificate, but an open
        // connection would keep the old one.
        if context.tls.holds_ca_key() != holds_ca_key {
            endpoints.reconnect();
            holds_ca_key = !holds_ca_key;
        }

        let outcome = controller.run_round().await;
        let pause = controller.finish_round(&outcome);
        let learner_urls = match outcome {
            Ok(RoundOutcome::AwaitingLearners(urls)) => urls,
            _ => Vec::new(),
        };
        let wakeup = wait_for_wakeup(context, &store_changed, &mut name_claim, &learner_urls);
        // The next round starts after the pause or at the wakeup, whichever comes first.
        drop(timeout(pause, wakeup).await);
    }
}

/// The state of the controller task while one etcd process runs on this host.
struct Controller<'a> {
    context: &'a Context,
    /// The cluster ID and the member ID of the local etcd.
    local_ids: &'a Serving,
    /// A client of the local etcd.
    store: &'a EtcdStore,
    memory: LeaderMemory,
    /// Tracks when each offline host was last seen. Unlike `memory`, it outlasts a change of
    /// leader.
    last_seen_tracker: LastSeenTracker,
    /// The explanation that this host last wrote to the store.
    published_explanation: &'a mut Option<Explanation>,
    /// Slows the rounds down while the store rejects requests.
    backoff: Backoff,
}

/// The data on which the controller acts during one round.
struct Round<'a> {
    context: &'a Context,
    store: &'a EtcdStore,
    /// The members and the cluster's records, as read at the start of the round.
    topology: &'a Topology,
    /// The same state, summarized for the rules in [`decide`].
    input: &'a DecisionInput,
    /// The fencing token: a condition for every write, so that the store rejects the writes of a
    /// replaced controller.
    fence: LeaderClaim,
    /// When the controller began to read `topology`.
    read_at: Instant,
}

/// The result of a round, which determines how soon the next one starts.
enum RoundOutcome {
    /// This host is not the controller.
    Follower,
    /// There is nothing to do.
    Idle,
    /// The learners with these client URLs are not ready yet.
    AwaitingLearners(Vec<String>),
    /// The cluster may have changed, so its state must be read again.
    Acted,
}

impl Controller<'_> {
    /// Reads the state of the cluster, and acts on it if this host is the controller.
    async fn run_round(&mut self) -> Result<RoundOutcome, StoreError> {
        let Controller { context, store, .. } = *self;
        let Some(LeaderRead { status, records, read_at }) = self.read_if_leader().await? else {
            return Ok(RoundOutcome::Follower);
        };
        let Some(topology) = topology::read(context, status, records).await else {
            return Ok(RoundOutcome::Idle);
        };

        // Add the facts that depend on earlier rounds, such as how long a member has been down.
        let now = self.memory.epoch.elapsed();
        let input = self.memory.clocks.observe(&topology, now);
        let last_seen_updates = self.last_seen_tracker.observe(&topology, now_seconds());

        // Reclaim space before any write, since a full store rejects writes.
        let has_acted =
            space::reclaim_if_needed(context, &topology, &input, &mut self.memory.space, now).await;
        if has_acted {
            return Ok(RoundOutcome::Acted);
        }

        let Some(fence) = claim::claim_role(context, store, &topology, read_at).await? else {
            return Ok(RoundOutcome::Follower);
        };
        self.memory.was_controller = true;
        let round = Round { context, store, topology: &topology, input: &input, fence, read_at };
        housekeeping::delete_stale_records(&round, &mut self.memory.clocks, now).await?;

        // Finish the change that is under way before deciding on another one.
        if let Some(ticket) = &topology.records.change {
            let age = self.memory.clocks.age(ticket.revision, now);
            return changes::resume(&round, ticket, age).await;
        }

        let decision = decide::decide(&input);
        if let Some(action) = decision.action {
            return changes::begin(&round, action).await;
        }
        self.memory.log_new_reasons(&decision);
        housekeeping::publish_explanation(&round, &decision, self.published_explanation).await?;

        // Do the remaining housekeeping last, since no host waits for it.
        housekeeping::update_member_records(&round).await?;
        if let Some(txn) = writes::record_last_seen(&last_seen_updates, fence) {
            store.txn(txn).await?;
        }
        if std::mem::take(&mut self.memory.history_may_have_grown) {
            housekeeping::trim_history(&round).await?;
        }

        let urls = unready_learner_urls(&topology, &input);
        Ok(if urls.is_empty() { RoundOutcome::Idle } else { RoundOutcome::AwaitingLearners(urls) })
    }

    /// Probes the local etcd and reads the cluster's records. Returns `None` unless that etcd is
    /// the leader.
    async fn read_if_leader(&mut self) -> Result<Option<LeaderRead>, StoreError> {
        let Controller { context, store, local_ids, .. } = *self;
        let mut read_at = Instant::now();
        let probe = context.rpc.probe(&context.own_url);
        let (status, prefetched) = if self.memory.was_controller {
            // This member probably still leads, so read the records without waiting for the probe.
            let (status, records) = tokio::join!(probe, read_records(store));
            (status, Some(records))
        } else {
            let status = probe.await;
            read_at = Instant::now();
            (status, None)
        };

        let Some(status) = status else { return Ok(None) };
        let is_own_member =
            status.cluster == local_ids.cluster && status.member == local_ids.member;
        if !is_own_member {
            return Ok(None);
        }
        if status.leader != status.member {
            let has_other_leader = status.leader != 0;
            if has_other_leader {
                self.last_seen_tracker.note_other_leader(status.leader, now_seconds());
            }
            return Ok(None);
        }

        let records = match prefetched {
            Some(records) => records?,
            None => read_records(store).await?,
        };
        Ok(Some(LeaderRead { status, records, read_at }))
    }

    /// Updates the memory after a round, and returns the longest pause before the next one.
    fn finish_round(&mut self, outcome: &Result<RoundOutcome, StoreError>) -> Duration {
        match outcome {
            Ok(RoundOutcome::Acted) => {
                self.memory.history_may_have_grown = true;
                Duration::ZERO
            }
            Ok(RoundOutcome::Idle | RoundOutcome::AwaitingLearners(_)) => IDLE_INTERVAL,
            Ok(RoundOutcome::Follower) => {
                self.memory = LeaderMemory::new(self.context);
                STANDBY_INTERVAL
            }
            Err(error @ StoreError::Refused(_)) => {
                tracing::debug!(%error, "the store rejects a request of the controller");
                self.backoff.pause(Instant::now()).max(STANDBY_INTERVAL)
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the state of the cluster");
                STANDBY_INTERVAL
            }
        }
    }
}

/// The answers of the local etcd while it is the leader.
struct LeaderRead {
    status: MemberStatus,
    records: Records,
    /// When the read of `records` began.
    read_at: Instant,
}

/// Facts that the controller remembers between rounds, and forgets when it loses its role.
struct LeaderMemory {
    /// The zero point of the times in `clocks` and `space`.
    epoch: Instant,
    /// Whether this host has held the controller role in an earlier round.
    was_controller: bool,
    /// Measures how long each member has been down or ready.
    clocks: Clocks,
    /// Earlier observations of the database size, and attempts to reclaim space.
    space: SpaceHistory,
    /// The reasons that are already in the log, and must not be repeated.
    logged_reasons: Vec<String>,
    /// Whether the history of membership changes needs to be trimmed again.
    history_may_have_grown: bool,
}

impl LeaderMemory {
    fn new(context: &Context) -> LeaderMemory {
        LeaderMemory {
            epoch: Instant::now(),
            was_controller: false,
            clocks: new_clocks(context),
            space: SpaceHistory::default(),
            logged_reasons: Vec::new(),
            history_may_have_grown: true,
        }
    }

    /// Logs why the controller is not adding, promoting or removing certain hosts.
    fn log_new_reasons(&mut self, decision: &Decision) {
        let reasons_by_host = &decision.held;
        let reasons = decide::summarize_reasons(reasons_by_host);
        for reason in &reasons {
            if !self.logged_reasons.contains(reason) {
                tracing::info!("{reason}");
            }
        }
        self.logged_reasons = reasons;
    }
}

/// Notifies `changed` whenever a record changes that can affect a decision. Dropping the result
/// stops the watches.
fn watch_decision_records(context: &Context, changed: &Arc<Notify>) -> JoinSet<()> {
    // Per host: its running agent, its offer as a spare, its leave request, and its settings.
    let per_host = [PerHost::Host, PerHost::Volunteer, PerHost::Leave, PerHost::Site];
    let cluster_wide = [keys::size(), keys::controller()];
    let mut watchers = JoinSet::new();
    for prefix in per_host.map(PerHost::all).into_iter().chain(cluster_wide) {
        let watcher =
            topology::notify_on_change(Arc::clone(&context.store), prefix, Arc::clone(changed));
        task::spawn_in(&mut watchers, watcher);
    }
    watchers
}

/// Waits for a reason to start the next round early.
async fn wait_for_wakeup(
    context: &Context,
    store_changed: &Notify,
    name_claim: &mut watch::Receiver<Option<NameClaim>>,
    learner_urls: &[String],
) {
    let awaits_learners = !learner_urls.is_empty();
    let store_event = async {
        store_changed.notified().await;
        if awaits_learners {
            sleep(EVENT_BATCH_DELAY).await;
        }
    };
    tokio::select! {
        () = store_event => {}
        // The controller cannot act until this host has claimed its name. The watch on the store
        // is not enough here: the agent writes its claim before it sets `signals.claim`, and a
        // round between those two steps sees no claim.
        Ok(()) = name_claim.changed() => {}
        () = wait_for_any_learner(context, learner_urls), if awaits_learners => {}
    }
}

/// Probes these learners until one of them answers. The other members are very busy while learners
/// join, so this function does not probe them.
async fn wait_for_any_learner(context: &Context, learner_urls: &[String]) {
    sleep(MIN_PAUSE).await;
    let probes = learner_urls.iter().map(|url| {
        Box::pin(async move {
            while context.rpc.probe(url).await.is_none() {
                sleep(LEARNER_PROBE_INTERVAL).await;
            }
        })
    });
    select_all(probes).await;
}

fn unready_learner_urls(topology: &Topology, input: &DecisionInput) -> Vec<String> {
    input
        .learners
        .iter()
        .filter(|learner| !learner.ready)
        .filter_map(|learner| topology.member(learner.id))
        .filter_map(|member| topology.url_of(member))
        .collect()
}

/// Builds the input of a membership decision on any member, as a newly elected controller would.
/// So the times for which members have been unreachable or ready are all zero.
pub(super) async fn read_decision_input(context: &Context) -> Option<DecisionInput> {
    let status = context.rpc.probe(&context.own_url).await?;
    let records = read_records(&context.store).await.ok()?;
    let topology = topology::read(context, status, records).await?;
    Some(new_clocks(context).observe(&topology, Duration::ZERO))
}

async fn read_records(store: &EtcdStore) -> Result<Records, StoreError> {
    topology::records(store, &Records::for_decisions(), UNLIMITED).await
}

fn new_clocks(context: &Context) -> Clocks {
    Clocks::new(clocks::Settings {
        dead_after: context.settings.dead_after,
        ideal: context.settings.ideal,
        strict: context.settings.strict,
    })
}
