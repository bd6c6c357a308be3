//! Keeps this host's exports and its presence record up to date in the store. Other hosts see from
//! the presence record that this host is online.
//!
//! The publisher compares the store with the desired exports, makes one change, and waits until the
//! watch reports that change. This loop also repairs keys that other clients have changed.
//!
//! The publisher publishes nothing while another agent uses this host name. With `--dry-run`, it
//! writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::forbidden::ForbiddenTopics;
use super::leases::{Leases, renew};
use super::sealer::Sealer;
use super::tracker::OwnRecords;
use super::{PublishView, Refused, unix_now};
use quorate_base::deadline::until;
use quorate_base::events::{Action, Event, Kind, word};
use quorate_base::ident::{HostName, counted};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Compare, Entry, LeaseId, Op, Rejection, Store, StoreError, Txn};
use quorate_cluster::leader::writes::NameClaim;
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::operator_settings::permissions::{ExportPermissions, MissingRight};
use quorate_exchange::exports::publish::plan::{PublishPlan, StoredExports, plan};
use quorate_exchange::exports::publish::presence::{AgentInstance, PresenceState, Rival, standing};
use quorate_exchange::exports::publish::wanted::{Sealing, WantedExport};
use quorate_exchange::exports::records::host::{Presence, SESSION_SECONDS, Session};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::{Life, shown};
use quorate_exchange::exports::{Address, ExportTopic, OperatorSettings};

/// How long the store keeps a host's exports after the host's agent has stopped.
const TTL: Duration = Duration::from_secs(SESSION_SECONDS);
/// The time between two refreshes of the lease: a third of [`TTL`].
const REFRESH: Duration = Duration::from_secs(20);
/// The minimum time between two writes of this host's convergence status to the store.
/// `write_convergence` makes a few exceptions, for example after a new deploy.
const CONVERGENCE_INTERVAL: Duration = Duration::from_secs(1);
/// A new deploy or a changed export can make the host busy. The publisher then waits this long
/// before it writes a "busy" record. If the host converges again within this time, the store never
/// shows the host as busy.
const CONVERGENCE_DELAY: Duration = Duration::from_millis(200);
/// The time limit for a call to the store. A write that times out may still succeed. In that case,
/// the follower (the task that watches the store) reports the write to the publisher.
const PATIENCE: Duration = Duration::from_secs(5);
/// The first and the longest pause after the store has rejected a write because it is full.
const FULL_STORE_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));

pub struct Publisher {
    pub store: Arc<dyn Store>,
    pub host: HostName,
    pub me: AgentInstance,
    pub name_claim: watch::Receiver<Option<NameClaim>>,
    pub noop: bool,
    pub wanted: watch::Receiver<Option<Vec<WantedExport>>>,
    pub own: watch::Receiver<OwnRecords>,
    pub own_convergence: watch::Receiver<Option<ConvergenceRecord>>,
    pub granted: watch::Receiver<Arc<OperatorSettings>>,
    pub view: watch::Sender<PublishView>,
}

/// The publisher's in-memory state.
#[derive(Default)]
pub struct PublisherState {
    /// The store's cluster ID and revision, as last seen. The publisher uses these values to detect
    /// that the store was replaced or restored.
    seen: (Option<u64>, i64),
    /// The lease of this host's presence record.
    lease: Option<LeaseId>,
    /// The session ID that this agent writes into its presence record and its exports. `None` until
    /// the agent first writes or takes over the presence record.
    session: Option<String>,
    /// When to refresh the lease.
    refresh: Option<Instant>,
    /// The revisions of this host's last writes. A watch reports each write some time later, and
    /// [`OwnRecords`] then stores its revision too. So if a revision in [`OwnRecords`] is lower
    /// than its counterpart here, the watch event for that write has not arrived yet.
    exports_written: i64,
    presence_written: i64,
    slots_written: BTreeMap<ExportTopic, RecordWrite>,
    /// The fields of a large export are stored in numbered chunks. This map records which chunks
    /// are in the store. Each key is the digest of an export's fields, and each value is a set of
    /// chunk numbers. `None` until the stored chunks are known.
    bodies: Option<BTreeMap<String, BTreeSet<usize>>>,
    lifetimes: Leases,
    /// True if the store is known to hold exactly the wanted exports. The flag is reset when the
    /// stored exports or the wanted exports change. The next call of `step` then compares them
    /// again.
    clean: bool,
    /// The last convergence record that this host wrote, with its lease and the time of the write.
    last_convergence: Option<(LeaseId, ConvergenceRecord, Instant)>,
    /// The revision of the last convergence record.
    convergence_written: i64,
    /// The deploy that this host was running when it last reported convergence.
    converged_deploy: Option<u64>,
    /// The time when the publisher last wrote exports. Also set when the publisher has to postpone
    /// a write because it does not know the encryption keys yet.
    exported_at: Option<Instant>,
    /// The number of store outages already handled by `check_convergence`. During an outage, the
    /// store may be restored from a snapshot. So after each new outage, `check_convergence` checks
    /// that the store still has this host's convergence record.
    losses: u64,
    /// The time when this host's convergence status changed. `None` once the change has been
    /// written.
    pending_since: Option<Instant>,
    /// The time when the host became busy.
    busy_since: Option<Instant>,
    /// Why the store rejected this host's public key at the last attempt.
    key_error: Option<Refusal>,
    /// The pauses after errors. No event signals that the store accepts writes again.
    backoff: Backoff,
    /// Set from a rejected write until all writes have succeeded.
    refusal: Option<Refusal>,
    forbidden: ForbiddenTopics,
    /// The result of the last plan. The status shows it when there is no `refusal`.
    report: PublishView,
}

/// The last write to a record of one topic.
struct RecordWrite {
    revision: i64,
    /// The record, if the write has deleted it.
    deleted: Option<Address>,
}

/// A write that keeps failing.
struct Refusal {
    why: String,
    backoff: Backoff,
    next_try: Instant,
}

impl Refusal {
    /// Notes another failure. The pauses go on growing from those of `before`.
    fn after(before: Option<Refusal>, error: &StoreError) -> Refusal {
        let mut backoff = match (before, error) {
            (Some(before), _) => before.backoff,
            (None, StoreError::Refused(Rejection::DatabaseFull(_))) => {
                Backoff::new(FULL_STORE_PAUSES.0, FULL_STORE_PAUSES.1)
            }
            (None, _) => Backoff::default(),
        };
        Refusal { why: error.to_string(), next_try: backoff.next_try(), backoff }
    }

    /// The end of the pause, unless it is over.
    fn pause(&self) -> Option<Instant> {
        Some(self.next_try).filter(|at| *at > Instant::now())
    }
}

/// When to run the next step, unless an event arrives earlier.
type NextLook = Option<Instant>;

impl Publisher {
    /// Publishes until it is cancelled.
    pub(super) async fn run(
        mut self,
        mut sealer: Sealer,
        cancel: CancellationToken,
        withdraw: &AtomicBool,
    ) {
        let mut state = PublisherState::default();
        self.keep(&mut state, &mut sealer, &cancel).await;
        if self.noop || !withdraw.load(Ordering::Acquire) {
            return;
        }
        if let Err(error) = self.announce_leave(&state).await {
            tracing::debug!(%error, "cannot tell the other hosts that this host leaves");
        }
        for lease in state.lease.into_iter().chain(state.lifetimes.leases()) {
            // If the lease is gone, etcd has already removed its exports.
            if let Err(error) = with_timeout(self.store.revoke(lease)).await
                && error != StoreError::LeaseGone
            {
                tracing::warn!(
                    %error,
                    "cannot withdraw exports; they will be removed when their lease expires"
                );
            }
        }
    }

    /// Removes this host's convergence record, and marks its exports as withdrawn on purpose.
    async fn announce_leave(&self, state: &PublisherState) -> Result<(), StoreError> {
        let mut txn = Txn::default();
        if state.last_convergence.is_some() {
            txn.then.push(Op::Delete { key: keys::convergence(&self.host) });
        }
        let summary = self.own.borrow().own.publisher.clone();
        // A summary that the watch has not updated yet would hide the newest exports.
        let is_current = self.own.borrow().exports_revision >= state.exports_written;
        if let Some(mut summary) = summary
            && state.lease.is_some()
            && is_current
            && !self.granted.borrow().is_decommissioned(&self.host)
        {
            summary.left = true;
            let key = keys::publisher(&self.host);
            txn.when.extend(
                self.own.borrow().own.revision.map(|at| Compare::Revision(key.clone(), at)),
            );
            txn.then.push(Op::Put { key, value: summary.encode(), lease: None });
        }
        // A needless request would delay the shutdown if the store is unreachable.
        if txn.then.is_empty() {
            return Ok(());
        }
        with_timeout(self.store.txn(txn)).await.map(drop)
    }

    async fn keep(
        &mut self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        cancel: &CancellationToken,
    ) {
        loop {
            let Some(looked) = cancel.run_until_cancelled(self.look(state, sealer)).await else {
                return;
            };
            let next = looked.unwrap_or_else(|error| Some(self.failed(state, &error)));
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.own.changed() => match changed {
                    Ok(()) => state.clean = false,
                    Err(_) => return,
                },
                changed = self.wanted.changed() => match changed {
                    Ok(()) => state.start_over(),
                    Err(_) => return,
                },
                changed = self.own_convergence.changed() => if changed.is_err() { return },
                Ok(()) = self.granted.changed() => {
                    state.start_over();
                    state.forbidden.check_soon();
                }
                Ok(()) = self.name_claim.changed() => {}
                () = sealer.changed() => {}
                () = until(next) => {}
            }
        }
    }

    /// Makes one step with the newest values of the channels.
    pub async fn look(
        &mut self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
    ) -> Result<NextLook, StoreError> {
        self.me.named_at = self.name_claim.borrow_and_update().map(|claim| claim.revision);
        let mut own = latest(&mut self.own, &mut state.clean);
        let site = latest(&mut self.granted, &mut state.clean);
        if let Some(since) = site.proved {
            own.own.doubt_before(since);
        }
        let wanted = latest(&mut self.wanted, &mut state.clean);
        let wanted = wanted.map(|wanted| own.own.resolve(&self.host, wanted));
        let sealed = wanted.map(|wanted| sealer.seal(wanted, &site, &mut state.clean));
        if let Some(None) = sealed {
            state.exported_at = Some(Instant::now());
        }
        let wanted = sealed.flatten();
        let own_convergence = self.own_convergence.borrow_and_update().clone();

        let is_needed = |topic: &ExportTopic| {
            own.own.records.keys().any(|address| address.slot() == *topic)
                || wanted.as_deref().is_none_or(|all| all.iter().any(|one| one.slot() == *topic))
        };
        if state.forbidden.check(&*self.store, &self.host, is_needed).await {
            state.clean = false;
        }

        let next = self.step(state, sealer, &own, wanted.as_deref(), own_convergence).await;
        if next.is_err() {
            state.bodies = None;
            state.clean = false;
        }
        Ok(next?.into_iter().chain(state.forbidden.next_check()).min())
    }

    /// Compares this host's records in the store with the wanted state. If there is a difference,
    /// makes the next write towards the wanted state.
    async fn step(
        &self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        own: &OwnRecords,
        wanted: Option<&[WantedExport]>,
        own_convergence: Option<ConvergenceRecord>,
    ) -> Result<NextLook, StoreError> {
        if own.current {
            state.see(self.store.identity(), own.presence_revision);
        }
        let next = self.keep_alive(state).await?;
        if !own.current || state.is_ahead_of(own) {
            return Ok(next);
        }
        if self.granted.borrow().is_decommissioned(&self.host) {
            let host = &self.host;
            let text = format!("XE03 cannot publish the exports of {host}: the host was removed");
            let undo = format!("to undo, run `quorate host decommission {host} --undo`");
            self.refuse_all(state, format!("{text}; {undo}"));
            return Ok(next);
        }
        // The publisher compares the wanted exports with the stored exports in `own`. Another task
        // loads the stored exports, one topic (channel and kind) at a time. Wait until that task
        // has loaded the topic of every wanted export.
        let known = |export: &WantedExport| own.slots.contains_key(&export.slot());
        if wanted.is_some_and(|wanted| !wanted.iter().all(known)) {
            return Ok(next);
        }
        let standing = standing(&self.me, own.present.as_ref(), &own.own, state.exports_written);
        if let Some(pause) = state.refusal.as_ref().and_then(Refusal::pause)
            && !matches!(standing, PresenceState::Taken { .. })
        {
            return Ok(next.into_iter().chain([pause]).min());
        }
        match standing {
            PresenceState::Taken { by } => {
                // Another agent uses this host name, and now owns the host's records and leases.
                // Forget the records and leases, so that this agent does not remove them during its
                // shutdown.
                (state.lease, state.refresh) = (None, None);
                (state.last_convergence, state.lifetimes) = (None, Leases::default());
                self.refuse_all(state, name_in_use(&self.host, &by));
                Ok(None)
            }
            PresenceState::Ours { lease, session, revision } => {
                if state.lease != Some(lease) {
                    (state.lease, state.refresh) = (Some(lease), Some(Instant::now()));
                    self.keep_alive(state).await?;
                }
                state.session = Some(session.clone());
                let guard = Compare::Revision(keys::presence(&self.host), revision);
                let published = match wanted {
                    Some(wanted) => self.publish(state, own, wanted, &guard, &session).await,
                    None => Ok(()),
                };
                // Publish this host's public key even if publishing the exports has failed.
                let shown = self.publish_key(state, sealer, &guard).await;
                published?;
                self.check_convergence(state, own.losses).await?;
                let again = match own_convergence {
                    Some(record) => self.write_convergence(state, lease, revision, record).await?,
                    None => None,
                };
                if again.is_none() && state.refusal.take().is_some() {
                    self.update_view(state.report.clone());
                }
                let next = self.keep_alive(state).await?;
                Ok(next.into_iter().chain(again).chain(shown).min())
            }
            PresenceState::Inherited { session, revision } if wanted.is_some() && !self.noop => {
                self.inherit(state, &session, revision).await
            }
            PresenceState::Inherited { revision, .. } => {
                self.claim(state, own, wanted, Some(revision)).await
            }
            PresenceState::Free { replaces } => self.claim(state, own, wanted, replaces).await,
        }
    }

    /// Takes over the presence record (the key that marks this host as online) from an earlier
    /// agent with the same host name.
    ///
    /// The earlier agent can write only while that key is unchanged. The takeover changes the key,
    /// so the earlier agent can no longer write. A later call of `step` replaces the earlier
    /// agent's exports.
    async fn inherit(
        &self,
        state: &mut PublisherState,
        session: &str,
        revision: i64,
    ) -> Result<NextLook, StoreError> {
        let (key, lease) = (keys::presence(&self.host), Some(self.lease(state).await?));
        let value = Presence::new(&self.me.instance, session).encode();
        let txn = Txn {
            when: vec![Compare::Revision(key.clone(), revision)],
            then: vec![Op::Put { key, value, lease }],
        };
        let committed = with_timeout(self.store.txn(txn)).await?;
        if committed.applied {
            (state.presence_written, state.exports_written) = (committed.revision, 0);
            (state.bodies, state.clean) = (None, false);
        }
        Ok(state.refresh)
    }

    /// Writes the wanted exports. This agent must already own the host's presence record.
    async fn publish(
        &self,
        state: &mut PublisherState,
        own: &OwnRecords,
        wanted: &[WantedExport],
        guard: &Compare,
        session: &str,
    ) -> Result<(), StoreError> {
        let mut committed = Ok(());
        if !state.clean {
            let plan = self.plan(state, own, wanted, session).await?;
            committed = self.commit(state, own, plan, guard.clone(), None).await;
            state.clean = committed.is_ok();
        }
        // A new lease comes second, because it would revive the expired versions of the exports.
        let kept = self.keep_lifetimes(state, own, wanted, guard).await;
        committed.and(kept)
    }

    /// Publishes this host's public key, so that others can seal exports for it. An error is logged
    /// once, and the write is retried.
    async fn publish_key(
        &self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        guard: &Compare,
    ) -> NextLook {
        if self.noop {
            return None;
        }
        if let Some(pause) = state.key_error.as_ref().and_then(Refusal::pause) {
            return Some(pause);
        }
        let since = self.granted.borrow().proved;
        let (put, again) = sealer.publish_key(since);
        let Some(put) = put else { return again };
        let txn = Txn { when: vec![guard.clone()], then: vec![put] };
        let before = state.key_error.take();
        let Err(error) = with_timeout(self.store.txn(txn)).await else { return again };
        if before.as_ref().is_none_or(|before| before.why != error.to_string()) {
            tracing::warn!(
                %error,
                "this host cannot receive encrypted exports yet, because it failed to publish its \
                 public key; retrying"
            );
        }
        Some(state.key_error.insert(Refusal::after(before, &error)).next_try)
    }

    /// After a lost connection, checks that the store still has the convergence status that this
    /// host wrote last. A restored store may have an older status, which must then be overwritten.
    async fn check_convergence(
        &self,
        state: &mut PublisherState,
        losses: u64,
    ) -> Result<(), StoreError> {
        if state.last_convergence.is_some() && state.losses != losses {
            let key = keys::convergence(&self.host);
            let found = with_timeout(self.store.keys(&key)).await?.entries;
            let ours = |one: &Entry| one.key == key && one.revision == state.convergence_written;
            if !found.iter().any(ours) {
                state.last_convergence = None;
            }
        }
        state.losses = losses;
        Ok(())
    }

    /// Writes the record that says whether this host has converged. The rate of writes is limited,
    /// since a host can switch often between idle and busy.
    ///
    /// `revision` is the revision of the key that marks this host as online. The write has no
    /// effect if that key has changed, for example because another agent took over the host name.
    async fn write_convergence(
        &self,
        state: &mut PublisherState,
        lease: LeaseId,
        revision: i64,
        record: ConvergenceRecord,
    ) -> Result<NextLook, StoreError> {
        let before = state.last_convergence.as_ref().filter(|(under, ..)| *under == lease);
        match before {
            _ if self.noop => return Ok(None),
            Some((_, before, _)) if *before == record => {
                (state.pending_since, state.busy_since) = (None, None);
                return Ok(None);
            }
            // Somebody waits for this acknowledgement.
            Some((_, before, _)) if record.acks.iter().any(|ack| !before.acks.contains(ack)) => {}
            // The operator's next command may be a rollout, which does not judge paused hosts.
            Some((_, before, _)) if before.is_paused() != record.is_paused() => {}
            Some((_, before, at)) => {
                let now = Instant::now();
                let pending_since = *state.pending_since.get_or_insert(now);
                state.busy_since = state.busy_since.or(Some(now)).filter(|_| !record.converged);
                let has_switched = state.converged_deploy != record.deploy_id();
                let due = match state.busy_since.filter(|_| before.converged) {
                    // A new deploy has made the host busy. Delay the "busy" record: most deploys
                    // finish within the delay, and then only the "converged" record is written.
                    Some(since) if has_switched => since + CONVERGENCE_DELAY,
                    // Neither a new deploy nor a changed export has made the host busy. So the
                    // cause is probably on this host. Write the "busy" record immediately.
                    Some(_) if before.exports == record.exports => now,
                    // A changed export can make all hosts busy at once, and most of them converge
                    // again quickly. Delay the "busy" record, so that the store does not get a
                    // burst of needless writes.
                    Some(since) => since + CONVERGENCE_DELAY,
                    // The host has converged on a new deploy. The command `quorate deploy` is
                    // waiting for the "converged" record. Write the record immediately, unless the
                    // host has just changed its exports. In that case, wait so that other hosts can
                    // receive the exports first.
                    None if has_switched && record.converged => {
                        state.exported_at.map_or(now, |at| at + CONVERGENCE_INTERVAL)
                    }
                    None => (pending_since + CONVERGENCE_DELAY).max(*at + CONVERGENCE_INTERVAL),
                };
                if now < due {
                    return Ok(Some(due));
                }
            }
            None => {}
        }
        let (key, value) = (keys::convergence(&self.host), record.encode());
        let follows = record.deploy.follows;
        let txn = Txn {
            when: vec![Compare::Revision(keys::presence(&self.host), revision)],
            // If the host gets its graph from `quorate deploy`, write the record without a lease.
            // The record then shows which deploy the host runs, even while the host is offline.
            then: vec![Op::Put { key, value, lease: (!follows).then_some(lease) }],
        };
        let committed = with_timeout(self.store.txn(txn)).await?;
        if committed.applied {
            state.convergence_written = committed.revision;
            if record.converged {
                state.converged_deploy = record.deploy_id();
            }
            (state.last_convergence, state.pending_since) =
                (Some((lease, record, Instant::now())), None);
        }
        Ok(None)
    }

    /// Refreshes the leases that are due. Forgets a lease that has expired.
    async fn keep_alive(&self, state: &mut PublisherState) -> Result<NextLook, StoreError> {
        if let Some((lease, at)) = state.lease.zip(state.refresh)
            && at <= Instant::now()
        {
            let renewed = if state.report.exports > 0 {
                renew(&*self.store, &self.host, lease).await
            } else {
                with_timeout(self.store.refresh(lease)).await
            };
            match renewed {
                Ok(()) => state.refresh = self.next_refresh(),
                Err(StoreError::LeaseGone) => (state.lease, state.refresh) = (None, None),
                Err(error) => return Err(error),
            }
        }
        let lifetimes = state.lifetimes.refresh(&*self.store, &self.host).await?;
        Ok(state.refresh.into_iter().chain(lifetimes).min())
    }

    /// Writes this host's exports, and marks the host as online.
    ///
    /// This can take several transactions, and only the last one marks the host as online. The
    /// store may still hold outdated exports from an earlier run of the agent. If the host appeared
    /// online first, other hosts could apply those exports.
    async fn claim(
        &self,
        state: &mut PublisherState,
        own: &OwnRecords,
        wanted: Option<&[WantedExport]>,
        replaces: Option<i64>,
    ) -> Result<NextLook, StoreError> {
        // Without a graph, there is nothing to publish yet.
        let Some(wanted) = wanted else { return Ok(None) };
        let session = match &state.session {
            Some(session) => session.clone(),
            None => Uuid::new_v4().to_string(),
        };
        let plan = self.plan(state, own, wanted, &session).await?;
        let key = keys::presence(&self.host);
        let guard = match replaces {
            Some(revision) => Compare::Revision(key.clone(), revision),
            None => Compare::Missing(key.clone()),
        };
        if self.noop {
            return self.commit(state, own, plan, guard, None).await.map(|()| None);
        }
        let lease = self.lease(state).await?;
        let value = Presence::new(&self.me.instance, &session).encode();
        let put = Op::Put { key, value, lease: Some(lease) };
        state.session = Some(session);
        // From now on, only this process should write this host's exports. Remember the latest
        // known revision, so that `standing` can tell old writes from new ones. Old writes come
        // from earlier agents. A new write by another process means that a second agent is using a
        // copy of this state directory.
        state.exports_written = own.exports_revision;
        match self.commit(state, own, plan, guard, Some(put)).await {
            // The lease expired between the calls of `lease` and `commit`. The next step gets a new
            // lease.
            Err(StoreError::LeaseGone) => {
                (state.lease, state.refresh) = (None, None);
                Ok(Some(state.backoff.next_try()))
            }
            result => result.map(|()| state.refresh),
        }
    }

    /// Compares the wanted exports with the store.
    async fn plan(
        &self,
        state: &mut PublisherState,
        own: &OwnRecords,
        wanted: &[WantedExport],
        session: &str,
    ) -> Result<PublishPlan, StoreError> {
        let bodies = match &state.bodies {
            Some(bodies) => bodies.clone(),
            None => {
                let there = with_timeout(self.store.keys(&keys::bodies_prefix(&self.host))).await?;
                let mut bodies: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
                for entry in there.entries {
                    if let Some((digest, number)) = keys::chunk_of(&self.host, &entry.key) {
                        bodies.entry(digest).or_default().insert(number);
                    }
                }
                state.bodies.insert(bodies).clone()
            }
        };
        let own =
            StoredExports { bodies, forbidden: self.missing_rights(state), ..own.own.clone() };
        let session = Session { at: Some(unix_now()), ..self.me.session(session) };
        Ok(plan(&self.host, &own, wanted, &session))
    }

    /// Says for each topic that the store has rejected why it does so.
    fn missing_rights(&self, state: &PublisherState) -> BTreeMap<ExportTopic, MissingRight> {
        let mut all = BTreeMap::new();
        for topic in state.forbidden.iter() {
            let site = self.granted.borrow();
            let why = ExportPermissions::new(&site.policy, BTreeSet::new())
                .and_then(|rights| rights.check(&self.host, &site.labels(&self.host), topic).err());
            all.insert(topic.clone(), why.unwrap_or(MissingRight::NotGranted));
        }
        all
    }

    /// Some exports stay published for a set time after this host goes offline. This method creates
    /// their leases.
    async fn keep_lifetimes(
        &self,
        state: &mut PublisherState,
        own: &OwnRecords,
        wanted: &[WantedExport],
        guard: &Compare,
    ) -> Result<(), StoreError> {
        let mut durations = BTreeSet::new();
        for export in wanted {
            // An export that is not ready keeps its stored version, and the lifetime of that.
            let mut stored = None;
            if export.awaits.is_some() || matches!(export.sealing, Sealing::Waits(_)) {
                stored = own.own.records.get(&export.address(&self.host));
            }
            let life = stored.map_or(export.life, |record| record.life);
            for life in [life, life.in_checksum()] {
                if let Life::For(seconds) = life {
                    durations.insert(seconds);
                }
            }
        }
        if self.noop || (durations.is_empty() && own.lifetimes.is_empty()) {
            return Ok(());
        }

        let may_have_leftovers = !state.clean || state.forbidden.iter().next().is_some();
        let Publisher { store, host, .. } = self;
        let there = &own.lifetimes;
        state.lifetimes.keep(store, host, there, &durations, may_have_leftovers, guard).await
    }

    /// Returns a valid lease: the current one or a new one.
    async fn lease(&self, state: &mut PublisherState) -> Result<LeaseId, StoreError> {
        state.refresh = state.lease.map(|_| Instant::now());
        self.keep_alive(state).await?;
        if let Some(lease) = state.lease {
            return Ok(lease);
        }
        let lease = with_timeout(self.store.grant(TTL)).await?;
        (state.lease, state.refresh) = (Some(lease), self.next_refresh());
        Ok(lease)
    }

    fn next_refresh(&self) -> Option<Instant> {
        self.store.leases_expire().then(|| Instant::now() + REFRESH)
    }

    /// Commits the transactions of a plan. Each transaction applies only if the comparison in
    /// `guard` holds. If `presence` is given, the last transaction also writes the key that marks
    /// this host as online.
    async fn commit(
        &self,
        state: &mut PublisherState,
        own: &OwnRecords,
        plan: PublishPlan,
        guard: Compare,
        presence: Option<Op>,
    ) -> Result<(), StoreError> {
        let PublishPlan {
            bodies,
            mut txns,
            garbage,
            exports,
            stays,
            put,
            deleted,
            mut messages,
            refused,
        } = plan;
        let there = own.own.records.len();
        if self.noop {
            let problems = messages.len();
            messages.extend(noop_message("publish", put));
            messages.extend(noop_message("withdraw", deleted));
            let view = PublishView { exports: there, messages, problems, ..PublishView::default() };
            self.update_view(view);
            return Ok(());
        }
        let claims = presence.is_some();
        if txns.is_empty() && claims {
            txns.push(Txn::default());
        }
        if let Some(last) = txns.last_mut() {
            last.then.extend(presence);
        }
        // The `garbage` transactions run last and delete unused data. Skip them if this call writes
        // the presence key. After that write, the comparison in `guard` no longer holds, so the
        // `garbage` transactions would fail.
        let garbage = if claims { Vec::new() } else { garbage };
        for mut txn in bodies.into_iter().chain(txns).chain(garbage) {
            // A large upload can take longer than a short lifetime.
            state.lifetimes.refresh(&*self.store, &self.host).await?;
            txn.when.push(guard.clone());
            let ops = txn.then.clone();
            let committed = with_timeout(self.store.txn(txn)).await;
            if let Err(StoreError::Refused(Rejection::PermissionDenied(why))) = &committed
                && state.forbidden.find(&*self.store, &self.host, &ops).await?
            {
                // The next plan leaves those topics out, so this is no reason to pause.
                return Err(StoreError::Unavailable(why.clone()));
            }
            let committed = committed?;
            if !committed.applied {
                // Another process has written to the store. The follower (the task that watches the
                // store) will report what that process changed.
                return Err(StoreError::Unavailable(
                    "another process changed this host's exports at the same time".to_owned(),
                ));
            }
            state.note(&self.host, &ops, committed.revision);
            ops.iter().filter_map(export_event).for_each(quorate_base::events::journal::record);
        }
        if put + deleted > 0 {
            tracing::info!(
                "exports updated: {put} written, {deleted} withdrawn, {exports} in total"
            );
        }
        let problems = messages.len();
        let refused = Refused::These(refused);
        let retrying =
            self.missing_rights(state).values().any(|it| *it == MissingRight::NotGranted);
        state.report = PublishView { exports, stays, messages, problems, retrying, refused };
        // After a rejection, only the last write of a step shows that the store accepts writes.
        if state.refusal.is_none() {
            self.update_view(state.report.clone());
        }
        Ok(())
    }

    /// Reports a problem that keeps this host from publishing, and that no retry can fix.
    fn refuse_all(&self, state: &mut PublisherState, message: String) {
        state.refusal = None;
        self.update_view(PublishView {
            messages: vec![message],
            problems: 1,
            refused: Refused::All,
            ..PublishView::default()
        });
    }

    fn update_view(&self, view: PublishView) {
        self.view.send_if_modified(|old| {
            let differs = *old != view;
            if differs {
                for message in view.messages.iter().filter(|new| !old.messages.contains(new)) {
                    tracing::warn!("{message}");
                }
                *old = view;
            }
            differs
        });
    }

    /// Reports an error, and returns the time of the next step.
    fn failed(&self, state: &mut PublisherState, error: &StoreError) -> Instant {
        // The full message of `Unavailable` starts with "the store is unavailable". Omit those
        // words, because they can be wrong: `commit` also returns this error for a write conflict.
        let why = match error {
            StoreError::Unavailable(why) => why.clone(),
            other => other.to_string(),
        };
        tracing::debug!(error = why, "cannot publish exports, retrying");
        let StoreError::Refused(why) = error else { return state.backoff.next_try() };
        let before = self.view.borrow().clone();
        let message = format!("XE03 cannot publish the exports of {}: {why}; retrying", self.host);
        self.update_view(PublishView {
            messages: vec![message],
            problems: 1,
            retrying: true,
            refused: Refused::All,
            ..before
        });
        state.refusal = Some(Refusal::after(state.refusal.take(), error));
        // A step during the pause only refreshes the leases.
        state.backoff.next_try().min(Instant::now() + FULL_STORE_PAUSES.0)
    }
}

impl PublisherState {
    /// Compares the exports again, and ends a pause: the store may accept the new write.
    fn start_over(&mut self) {
        self.clean = false;
        if let Some(refusal) = &mut self.refusal {
            refusal.next_try = Instant::now();
        }
    }

    /// Checks whether the store was replaced, emptied or restored. If so, the publisher forgets
    /// what it has written to the store.
    fn see(&mut self, store: Option<u64>, revision: i64) {
        let (known, before) = std::mem::replace(&mut self.seen, (store, revision));
        let is_other = known.is_some() && store.is_some() && known != store;
        if is_other || revision < before {
            let (lease, session) = (self.lease, self.session.take());
            let refresh = lease.map(|_| Instant::now());
            *self = PublisherState { seen: self.seen, lease, session, refresh, ..Self::default() };
        }
    }

    /// Whether `own` is outdated: this host wrote to the store, and the watch event for that write
    /// has not arrived yet.
    fn is_ahead_of(&self, own: &OwnRecords) -> bool {
        let lags = |(slot, write): (&ExportTopic, &RecordWrite)| {
            // No event comes for the deletion of a record that was gone already.
            let has_event =
                write.deleted.as_ref().is_none_or(|it| own.own.records.contains_key(it));
            has_event && own.slots.get(slot).is_some_and(|revision| *revision < write.revision)
        };
        // The checksums say nothing about a topic with a damaged record.
        let is_proven = || own.whole && own.own.records.values().all(|it| it.digest.is_some());
        own.exports_revision < self.exports_written
            || own.presence_revision < self.presence_written.max(self.lifetimes.written)
            || (self.slots_written.iter().any(lags) && !is_proven())
    }

    /// Remembers that the transaction with the operations `ops` was committed at `revision`.
    fn note(&mut self, host: &HostName, ops: &[Op], revision: i64) {
        for op in ops {
            let (key, is_put) = match op {
                Op::Put { key, .. } => (key, true),
                Op::Delete { key } => (key, false),
            };
            match keys::parse(key) {
                Some(keys::Key::Record(address)) => {
                    let slot = address.slot();
                    let deleted = (!is_put).then_some(address);
                    self.slots_written.insert(slot, RecordWrite { revision, deleted });
                }
                Some(keys::Key::Publisher(_)) => {
                    (self.exports_written, self.exported_at) = (revision, Some(Instant::now()));
                }
                Some(keys::Key::Presence(_)) => self.presence_written = revision,
                _ => self.note_body(keys::chunk_of(host, key), is_put),
            }
        }
    }

    fn note_body(&mut self, piece: Option<(String, usize)>, is_put: bool) {
        let (Some((digest, number)), Some(bodies)) = (piece, &mut self.bodies) else { return };
        if is_put {
            bodies.entry(digest).or_default().insert(number);
        } else if let Some(numbers) = bodies.get_mut(&digest) {
            numbers.remove(&number);
            if numbers.is_empty() {
                bodies.remove(&digest);
            }
        }
    }
}

/// Returns the channel's value, and sets `clean` to false if the value is new.
///
/// The check and the read happen under one lock. Otherwise, another thread could send a value
/// between the two, and the publisher would never publish that change.
fn latest<T: Clone>(channel: &mut watch::Receiver<T>, clean: &mut bool) -> T {
    let value = channel.borrow_and_update();
    *clean &= !value.has_changed();
    value.clone()
}

pub(super) async fn with_timeout<T>(
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    match timeout(PATIENCE, call).await {
        Ok(answer) => answer,
        Err(_) => {
            let seconds = PATIENCE.as_secs();
            Err(StoreError::Unavailable(format!("no answer within {seconds} s")))
        }
    }
}

fn name_in_use(host: &HostName, by: &Rival) -> String {
    let by = match by {
        Rival::Instance(instance) => format!("another agent (ID {})", shown(instance)),
        Rival::Copy => "another agent with a copy of the same state directory".to_owned(),
        Rival::Unknown => "another agent".to_owned(),
    };
    format!(
        "XE05 host name {host} is already used by {by}, so this agent publishes no exports. Give \
         one of the agents a different `--hostname`"
    )
}

fn noop_message(verb: &str, count: usize) -> Option<String> {
    (count > 0)
        .then(|| format!("without --dry-run, the agent would {verb} {}", counted(count, "export")))
}

/// The event for a write to the record of an export. It has the name, never the content.
fn export_event(op: &Op) -> Option<Event> {
    let (key, action) = match op {
        Op::Put { key, .. } => (key, Action::Published),
        Op::Delete { key } => (key, Action::Withdrawn),
    };
    let keys::Key::Record(address) = keys::parse(key)? else { return None };
    let export = format!("{}[{}]", address.kind, address.name);
    Some(Event::new(Kind::Export, action, &export, format!("{export} {}", word(&action))))
}

#[cfg(test)]
mod tests {
    use quorate_exchange::exports::DEFAULT_CHANNEL;
    use quorate_exchange::exports::publish::plan::OwnRecord;

    use super::*;

    fn address() -> Address {
        let from = HostName::parse("h1").unwrap();
        Address { channel: DEFAULT_CHANNEL.into(), kind: "file".into(), from, name: "a".into() }
    }

    /// What the watches have reported at revision 1: a damaged record.
    fn damaged() -> OwnRecords {
        let record = OwnRecord {
            generation: 0,
            life: Life::Session,
            digest: None,
            body: None,
            revision: 1,
            sealed: false,
            doubted: false,
        };
        let own = StoredExports { records: [(address(), record)].into(), ..Default::default() };
        OwnRecords { own, slots: [(address().slot(), 1)].into(), ..OwnRecords::default() }
    }

    fn after(op: Op) -> PublisherState {
        let mut state = PublisherState::default();
        state.note(&address().from, &[op], 2);
        state
    }

    #[test]
    fn repair_of_a_damaged_record_is_awaited() {
        let state = after(Op::Put { key: keys::record(&address()), value: vec![], lease: None });
        assert!(state.is_ahead_of(&OwnRecords { whole: true, ..damaged() }));
    }

    #[test]
    fn deletion_is_awaited_only_while_the_record_is_known() {
        let state = after(Op::Delete { key: keys::record(&address()) });
        assert!(state.is_ahead_of(&damaged()));
        assert!(!state.is_ahead_of(&OwnRecords { own: StoredExports::default(), ..damaged() }));
    }
}
