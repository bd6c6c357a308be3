//! The controller, which changes the membership. It runs in the agent on the etcd leader's host.
//!
//! An agent claims the controller role by writing a key to the store. The agent keeps the role
//! until another agent overwrites that key. The controller makes one change at a time, based on
//! data that is at most 2 s old.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Context, Serving, fault, now_seconds};
use crate::etcd_store::{Cause, Endpoints, EtcdStore};
use crate::leader::change::{self, TicketOutcome};
use crate::leader::clocks::{self, Clocks};
use crate::leader::decide::{self, Action, Decision, DecisionInput, RemovalReason};
use crate::leader::explanation::Explanation;
use crate::leader::sightings::Sightings;
use crate::leader::space::SpaceHistory;
use crate::leader::writes::{self, LeaderClaim};
use crate::records::keys::{self, ChangeKind, ChangeRecord, ControllerRecord, PerHost};
use crate::runtime::topology::{self, UNLIMITED};
use crate::topology::Topology;
use crate::topology::records::{Records, Versioned};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};
use quorate_base::task;

mod space;

/// How often to check the cluster when nothing changes. The controller has to poll, because a
/// member that fails sends no event.
const CALM: Duration = Duration::from_secs(1);
/// The minimum pause before the controller checks the cluster again. The pause applies while a
/// learner is starting, and after a membership change with an unknown result.
const FORMING: Duration = Duration::from_millis(15);
/// While a learner is catching up, the controller waits this long before it reacts to a store
/// event. Every new host causes several events. With the delay, one check of the cluster covers all
/// these events. The delay costs nothing, because the next membership change has to wait for the
/// learner anyway.
const GATHER: Duration = Duration::from_millis(100);
/// How often to probe a learner that does not answer yet. The interval matters only until the
/// learner opens its port. After that, a probe blocks until the learner answers.
const KNOCK: Duration = Duration::from_millis(5);
/// The controller does not act on data older than this.
const FRESH: Duration = Duration::from_secs(2);
/// A host does not become the controller if its own etcd takes longer than this for a read.
const BRISK: Duration = Duration::from_secs(1);
/// Suppose a member is removed, and a new member is added at the same address within one second.
/// etcd then mistakes the new member for the removed one. The controller waits this long before it
/// tries again to add the new member.
const SAME_SECOND: Duration = Duration::from_millis(1_100);
/// How many finished membership changes the history keeps.
const HISTORY: usize = 200;

/// What the controller found or did when it checked the cluster.
enum LookOutcome {
    /// Another member leads.
    Follower,
    /// Nothing to do.
    Calm,
    /// Learners are getting ready. The list contains their URLs.
    Forming(Vec<String>),
    /// Something was changed, so check again.
    Acted,
}

/// The data that the controller uses during one check of the cluster.
struct ClusterLook<'a> {
    agent: &'a Context,
    store: &'a EtcdStore,
    seen: &'a Topology,
    observation: &'a DecisionInput,
    fence: LeaderClaim,
    at: Instant,
}

/// Facts that the controller remembers from one check to the next.
struct LeaderMemory {
    born: Instant,
    /// Whether this host was the controller at the last check.
    decides: bool,
    clocks: Clocks,
    keeper: SpaceHistory,
    /// The lines that `report` has logged and must not repeat. Each line says why the controller is
    /// not adding, promoting or removing a host.
    said: Vec<String>,
    /// Whether the history of membership changes may have grown since it was last trimmed to
    /// [`HISTORY`] entries.
    changed: bool,
}

impl LeaderMemory {
    fn new(agent: &Context) -> LeaderMemory {
        LeaderMemory {
            born: Instant::now(),
            decides: false,
            clocks: Clocks::new(settings(agent)),
            keeper: SpaceHistory::default(),
            said: Vec::new(),
            changed: true,
        }
    }

    /// Logs why the controller is not adding, promoting or removing certain hosts. An unchanged
    /// reason is not logged again.
    fn report(&mut self, decision: &Decision) {
        if decision.action.is_some() {
            return;
        }
        let lines = decide::summed_up(&decision.held);
        for line in lines.iter().filter(|line| !self.said.contains(line)) {
            tracing::info!("{line}");
        }
        self.said = lines;
    }
}

fn settings(agent: &Context) -> clocks::Settings {
    clocks::Settings {
        dead_after: agent.settings.dead_after,
        ideal: agent.settings.ideal,
        strict: agent.settings.strict,
    }
}

/// Asks the local etcd for the state of the cluster, and builds the input for a membership
/// decision. That input includes how long each member has been unreachable or ready. This function
/// does not know these durations, so it sets them to zero, as a newly elected controller does.
pub(super) async fn observation(agent: &Context) -> Option<DecisionInput> {
    let own = agent.rpc.probe(&agent.own_url).await?;
    let records = records(&agent.store).await.ok()?;
    let seen = topology::read(agent, own, records).await?;
    Some(Clocks::new(settings(agent)).observe(&seen, Duration::ZERO))
}

async fn records(store: &EtcdStore) -> Result<Records, StoreError> {
    topology::records(store, &Records::for_decisions(), UNLIMITED).await
}

/// Acts as the controller whenever the local etcd is the leader. Runs until the future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    let mut serving = agent.signals.serving.subscribe();
    let mut written = None;
    loop {
        let Ok(now) = serving.wait_for(Option::is_some).await.map(|s| s.clone()) else { return };
        let Some(now) = now else { continue };
        tokio::select! {
            () = lead(&agent, &now, &mut written) => {}
            // The local etcd has exited or was restarted.
            _ = serving.changed() => {}
        }
    }
}

/// Runs the controller's checks in a loop. The caller stops the loop when the local etcd exits or
/// is restarted. The parameter `written` remembers the last [`Explanation`] that this host has
/// published in the store.
async fn lead(agent: &Arc<Context>, serving: &Serving, written: &mut Option<Explanation>) {
    // Connect only to the local etcd, since the controller runs on the leader's host.
    let (url, access) = (vec![agent.own_url.clone()], Arc::clone(&agent.tls.access));
    let own = Endpoints::with_access(url, Some(serving.cluster), true, access);
    let store = EtcdStore::new(Arc::clone(&own));
    let mut acting = agent.tls.holds_key();
    let wake = Arc::new(Notify::new());
    let mut watchers = JoinSet::new();
    let hosts =
        [PerHost::Host, PerHost::Volunteer, PerHost::Leave, PerHost::Site].map(PerHost::all);
    for prefix in hosts.into_iter().chain([keys::size(), keys::controller()]) {
        task::spawn_in(
            &mut watchers,
            topology::rouse(Arc::clone(&agent.store), prefix, Arc::clone(&wake)),
        );
    }
    let mut memory = LeaderMemory::new(agent);
    let mut sightings = Sightings::default();
    let mut claim = agent.signals.claim.subscribe();
    let mut backoff = Backoff::default();
    loop {
        claim.mark_unchanged();
        if agent.tls.holds_key() != acting {
            // This host has gained or lost the CA's key, so it now uses a different certificate. An
            // open connection would keep the old certificate, so reconnect.
            own.reconnect();
            acting = !acting;
        }
        let looked = look(agent, serving, &store, &mut memory, &mut sightings, written).await;
        let mut learners = Vec::new();
        let pause = match looked {
            Ok(LookOutcome::Acted) => {
                memory.changed = true;
                Duration::ZERO
            }
            Ok(LookOutcome::Forming(urls)) => {
                learners = urls;
                CALM
            }
            Ok(LookOutcome::Calm) => CALM,
            Ok(LookOutcome::Follower) => {
                memory = LeaderMemory::new(agent);
                CALM / 2
            }
            Err(error @ StoreError::Refused(_)) => {
                tracing::debug!(%error, "the store rejects a request of the controller");
                backoff.pause(Instant::now()).max(CALM / 2)
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the state of the cluster");
                CALM / 2
            }
        };
        let woken = async {
            wake.notified().await;
            if !learners.is_empty() {
                tokio::time::sleep(GATHER).await;
            }
        };
        // The controller cannot act until this host has claimed its name, so also wake up when
        // `signals.claim` changes. The watch on the store is not enough. The agent first writes its
        // claim to the store, and only then sets `signals.claim`. If the watch wakes this loop
        // between those two steps, the loop sees no claim and goes back to sleep.
        let news = async {
            tokio::select! {
                () = woken => {}
                Ok(()) = claim.changed() => {}
                () = answer(agent, &learners), if !learners.is_empty() => {}
            }
        };
        drop(timeout(pause, news).await);
    }
}

/// Probes these learners until one of them answers. The other members are very busy while learners
/// join, so this function does not probe them.
async fn answer(agent: &Context, learners: &[String]) {
    tokio::time::sleep(FORMING).await;
    let each = learners.iter().map(|url| {
        Box::pin(async move {
            while agent.rpc.probe(url).await.is_none() {
                tokio::time::sleep(KNOCK).await;
            }
        })
    });
    futures_util::future::select_all(each).await;
}

async fn look(
    agent: &Context,
    serving: &Serving,
    store: &EtcdStore,
    memory: &mut LeaderMemory,
    sightings: &mut Sightings,
    written: &mut Option<Explanation>,
) -> Result<LookOutcome, StoreError> {
    let mut at = Instant::now();
    let asked = agent.rpc.probe(&agent.own_url);
    let (own, found) = match memory.decides {
        // Only the leader needs the cluster's records from the store. This member was the leader at
        // the last check, and probably still is. So read the records now, without waiting for the
        // status to confirm that this member still leads.
        true => tokio::join!(asked, async { Some(records(store).await) }),
        false => {
            let own = asked.await;
            at = Instant::now();
            (own, None)
        }
    };
    let Some(own) = own else { return Ok(LookOutcome::Follower) };
    let ours = own.cluster == serving.cluster && own.member == serving.member;
    if !ours || own.leader != own.member {
        if ours && own.leader != 0 {
            sightings.follow(own.leader, now_seconds());
        }
        return Ok(LookOutcome::Follower);
    }
    let found = match found {
        Some(found) => found?,
        None => records(store).await?,
    };
    let Some(seen) = topology::read(agent, own, found).await else { return Ok(LookOutcome::Calm) };
    let now = memory.born.elapsed();
    let observation = memory.clocks.observe(&seen, now);
    let last_seen = sightings.observe(&seen, now_seconds());
    // Reclaim space before any write, since a full store rejects writes.
    if space::keep(agent, &seen, &observation, &mut memory.keeper, now).await {
        return Ok(LookOutcome::Acted);
    }
    let Some(fence) = claim(agent, store, &seen, at).await? else {
        return Ok(LookOutcome::Follower);
    };
    memory.decides = true;
    let look = ClusterLook { agent, store, seen: &seen, observation: &observation, fence, at };
    sweep(&look, &mut memory.clocks, now).await?;
    if let Some(Versioned { record: ticket, revision, .. }) = &seen.records.change {
        let age = memory.clocks.age(*revision, now);
        let verdict = change::judge(&seen, ticket, &observation, age);
        return go_on(&look, ticket, *revision, verdict).await;
    }
    let decision = decide::decide(&observation);
    memory.report(&decision);
    if decision.action.is_none() {
        explain(&look, &decision, written).await?;
    }
    if let Some(action) = decision.action {
        return act(&look, action).await;
    }
    // Do the housekeeping last, since no host waits for it.
    keep_books(&look).await?;
    if let Some(txn) = writes::last_seen(&last_seen, fence) {
        store.txn(txn).await?;
    }
    if std::mem::take(&mut memory.changed) {
        shorten(&look).await?;
    }
    let coming = observation.learners.iter().filter(|learner| !learner.ready);
    let members = coming.filter_map(|learner| seen.members.iter().find(|m| m.id == learner.id));
    let urls: Vec<String> = members.filter_map(|member| seen.url_of(member)).collect();
    match urls.is_empty() {
        true => Ok(LookOutcome::Calm),
        false => Ok(LookOutcome::Forming(urls)),
    }
}

/// Tries to make this agent the controller. Returns `None` if this agent has not reserved its host
/// name in the store, or if another agent became the controller first. Also returns `None` if
/// reading the cluster's state took longer than [`BRISK`].
async fn claim(
    agent: &Context,
    store: &EtcdStore,
    seen: &Topology,
    began: Instant,
) -> Result<Option<LeaderClaim>, StoreError> {
    let Some(host) = *agent.signals.claim.borrow() else { return Ok(None) };
    let wanted = ControllerRecord {
        v: keys::VERSION,
        host: agent.host.clone(),
        instance: agent.instance.clone(),
        member: seen.own.member,
        term: seen.own.term,
    };
    let earlier = seen.records.controller.as_ref();
    if let Some(earlier) = earlier
        && earlier.record == wanted
        && earlier.lease == Some(host.lease)
    {
        return Ok(Some(LeaderClaim { revision: earlier.revision }));
    }
    if began.elapsed() > BRISK {
        return Ok(None);
    }
    let earlier = earlier.map(|earlier| earlier.revision);
    let done = store.txn(writes::control(&wanted, earlier, host.lease)).await?;
    if done.applied {
        tracing::info!(term = wanted.term, "this host now controls the cluster's membership");
        fault::point("claims");
    }
    if !done.applied && done.repeated {
        // Perhaps an earlier attempt succeeded, but the store's answer was lost.
        let now = store.range(&keys::controller()).await?;
        let ours = now.entries.iter().find(|one| {
            one.key == keys::controller()
                && one.value == keys::write(&wanted)
                && one.lease == Some(host.lease)
        });
        return Ok(ours.map(|entry| LeaderClaim { revision: entry.revision }));
    }
    Ok(done.applied.then_some(LeaderClaim { revision: done.revision }))
}

/// Explains why the controller is not changing the membership now. Writes the explanation to the
/// store, so that other hosts can show it to users. An unchanged explanation is not written again.
async fn explain(
    look: &ClusterLook<'_>,
    decision: &Decision,
    written: &mut Option<Explanation>,
) -> Result<(), StoreError> {
    let (host, term) = (&look.agent.host, look.seen.own.term);
    let explanation = Explanation::new(host, term, now_seconds(), look.observation, decision);
    if written.as_ref().is_none_or(|before| !explanation.same(before))
        && look.store.txn(writes::explanation(&explanation, look.fence)).await?.applied
    {
        *written = Some(explanation);
    }
    Ok(())
}

/// Deletes the records of former members. Also deletes a host's request to leave the cluster, if
/// the request's deadline has passed.
async fn sweep(
    look: &ClusterLook<'_>,
    clocks: &mut Clocks,
    now: Duration,
) -> Result<(), StoreError> {
    let void = |wish: &Versioned<keys::LeaveRecord>| {
        let limit = wish.record.deadline.map(Duration::from_secs);
        limit.is_some_and(|limit| clocks.age(wish.revision, now) > limit)
    };
    if let Some(txn) = writes::sweep(look.seen.stale(void), look.fence) {
        look.store.txn(txn).await?;
    }
    Ok(())
}

/// Updates the stored list of the voters' URLs, and the stored digest of each member's TLS key.
async fn keep_books(look: &ClusterLook<'_>) -> Result<(), StoreError> {
    let kept = look.seen.records.endpoints.as_ref().map(|kept| kept.revision);
    let new = look.seen.new_endpoints();
    if let Some(txn) = new.and_then(|list| writes::endpoints(&list, kept, look.fence)) {
        look.store.txn(txn).await?;
    }
    if let Some(txn) = writes::notes(&look.seen.to_note(), look.fence) {
        look.store.txn(txn).await?;
    }
    Ok(())
}

/// Trims the history of membership changes to the newest [`HISTORY`] entries.
async fn shorten(look: &ClusterLook<'_>) -> Result<(), StoreError> {
    let finished = look.store.range(&keys::histories()).await?;
    let surplus = finished.entries.len().saturating_sub(HISTORY);
    let oldest = finished.entries.into_iter().take(surplus).map(|e| e.key);
    if let Some(txn) = writes::sweep(oldest, look.fence) {
        look.store.txn(txn).await?;
    }
    Ok(())
}

/// Writes a ticket to the store, and then makes the membership change. The ticket is a record that
/// describes the pending change.
async fn act(look: &ClusterLook<'_>, action: Action) -> Result<LookOutcome, StoreError> {
    let agent = look.agent;
    if look.at.elapsed() > FRESH {
        return Ok(LookOutcome::Acted);
    }
    if let Action::MoveLeader { to } = action {
        let moved = agent.rpc.move_leader(&agent.own_url, to).await;
        let to = look.seen.host_of(to);
        match &moved {
            Ok(()) => tracing::info!(to, moved = "yes", "handed the leadership to another voter"),
            Err(error) => {
                tracing::info!(to, moved = "no", why = error.message, "leadership transfer failed");
            }
        }
        if moved.is_ok() {
            look.store.txn(writes::release(look.fence)).await?;
        }
        return Ok(LookOutcome::Follower);
    }
    let Some(ticket) = change::ticket(&action, look.seen, &agent.host, now_seconds()) else {
        return Ok(LookOutcome::Calm);
    };
    let opened = look.store.txn(writes::open(&ticket, look.fence)).await?;
    if !opened.applied {
        return Ok(LookOutcome::Acted);
    }
    fault::change(ticket.kind, "opened");
    order(look, &ticket, opened.revision).await
}

/// Continues the pending membership change described in `ticket`.
async fn go_on(
    look: &ClusterLook<'_>,
    ticket: &ChangeRecord,
    revision: i64,
    verdict: TicketOutcome,
) -> Result<LookOutcome, StoreError> {
    match verdict {
        TicketOutcome::Done(order) => {
            let closing = change::closing(look.seen, ticket, order);
            close(look, ticket, revision, change::DONE, closing).await?;
        }
        TicketOutcome::CallOff => {
            let nothing = writes::Closing::default();
            close(look, ticket, revision, change::CALLED_OFF, nothing).await?;
        }
        TicketOutcome::Order => return order(look, ticket, revision).await,
    }
    Ok(LookOutcome::Acted)
}

/// Carries out the membership change described in `ticket`. After a promotion, this function may
/// also add the next learner.
async fn order(
    look: &ClusterLook<'_>,
    ticket: &ChangeRecord,
    revision: i64,
) -> Result<LookOutcome, StoreError> {
    let mut open = Some((ticket.clone(), revision));
    while let Some((ticket, revision)) = open {
        open = order_one(look, &ticket, revision).await?;
    }
    Ok(LookOutcome::Acted)
}

/// Carries out the membership change described in `ticket`. After a promotion, the controller may
/// start to add the next learner immediately. In that case, this function returns the ticket for
/// adding that learner, and the ticket's revision.
///
/// An error from etcd does not prove that the change failed. The controller's next check shows
/// whether the membership has changed.
async fn order_one(
    look: &ClusterLook<'_>,
    ticket: &ChangeRecord,
    revision: i64,
) -> Result<Option<(ChangeRecord, i64)>, StoreError> {
    if look.at.elapsed() > FRESH {
        return Ok(None);
    }
    let (rpc, url, id) = (&look.agent.rpc, &look.agent.own_url, ticket.member);
    let why = RemovalReason::for_log(&ticket.why);
    tracing::info!("{} {}: {why}", ticket.kind.doing(), ticket.host);
    let outcome = match ticket.kind {
        ChangeKind::Add => rpc
            .add_learner(url, &ticket.peer)
            .await
            .map(|(id, members)| Some(change::order(look.seen, ticket, id, &members))),
        ChangeKind::Promote => rpc.promote(url, id).await.map(|()| None),
        ChangeKind::Remove => rpc.remove(url, id).await.map(|()| None),
    };
    match outcome {
        Ok(order) => {
            fault::change(ticket.kind, "made");
            // `change::next` plans the next change from the cluster state in `look`. Discard that
            // plan if the state has become too old while the controller waited for etcd.
            let fresh = look.at.elapsed() <= FRESH;
            let next = change::next(ticket, look.seen, look.observation, now_seconds());
            let next = next.filter(|_| fresh);
            let closing = writes::Closing { next, ..change::closing(look.seen, ticket, order) };
            close(look, ticket, revision, change::DONE, closing).await
        }
        Err(error) => {
            tracing::debug!(why = error.message, "a membership change failed");
            let pause = if error.cause == Cause::NotFound { SAME_SECOND } else { FORMING };
            tokio::time::sleep(pause).await;
            Ok(None)
        }
    }
}

/// Marks the change in `ticket` as finished, and updates the affected records in the same
/// transaction. Returns the ticket of the next change, if one follows.
async fn close(
    look: &ClusterLook<'_>,
    ticket: &ChangeRecord,
    revision: i64,
    outcome: &str,
    closing: writes::Closing,
) -> Result<Option<(ChangeRecord, i64)>, StoreError> {
    let ended = change::ended(ticket, outcome, now_seconds());
    let closed = look.store.txn(writes::close(&ended, revision, &closing, look.fence)).await?;
    fault::change(ticket.kind, "closed");
    let next = closing.next.filter(|_| closed.applied);
    if let Some(next) = &next {
        fault::change(next.kind, "opened");
    }
    Ok(next.map(|next| (next, closed.revision)))
}
