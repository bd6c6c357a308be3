//! Publishes this host's exports. This is the first half of an export's journey: the agent sends
//! the *wanted* exports, the publisher writes them to the store, and the follower on each
//! collecting host reads them.
//!
//! The publisher works in steps. Each step compares the wanted state with the *stored* records, as
//! this host's own follower reports them, and makes the next write. Then the publisher waits until
//! the follower reports that write. This loop also repairs keys that other clients have changed.
//!
//! Besides the [`exports`], it writes the [`presence`] record that marks the host as online, the
//! host's public key, and the [`convergence`] record. It publishes nothing while another agent uses
//! this host name. With `--dry-run`, it writes nothing.
//!
//! A *topic* is the channel and kind of an export. To *seal* an export is to encrypt its private
//! fields for the collecting hosts.

mod convergence;
mod exports;
mod presence;
mod report;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::convergence::WriteTime;
pub use self::state::PublisherState;
use self::state::Refusal;
use super::PublishView;
use super::sealer::Sealer;
use super::store_timeout::with_timeout;
use super::tracker::OwnRecords;
use quorate_base::deadline::until;
use quorate_base::ident::HostName;
use quorate_base::store::{Compare, LeaseId, Op, Store, StoreError, Txn};
use quorate_cluster::leader::writes::NameClaim;
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::publish::presence::{AgentInstance, PresenceState, presence_state};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::{ExportTopic, OperatorSettings};

/// The task that writes this host's records, with its channels to the rest of the agent.
pub struct Publisher {
    pub store: Arc<dyn Store>,
    pub host: HostName,
    /// Distinguishes this agent from other agents with the same host name.
    pub me: AgentInstance,
    /// Set while the cluster reserves the host name for this agent.
    pub name_claim: watch::Receiver<Option<NameClaim>>,
    /// Whether the agent runs with `--dry-run`.
    pub noop: bool,
    /// The exports to publish. `None` until the agent has a graph.
    pub wanted: watch::Receiver<Option<Vec<WantedExport>>>,
    /// This host's records in the store, as the follower has last seen them.
    pub own_records: watch::Receiver<OwnRecords>,
    /// The convergence record to write.
    pub own_convergence: watch::Receiver<Option<ConvergenceRecord>>,
    /// The labels of all hosts, and the export policy.
    pub operator_settings: watch::Receiver<Arc<OperatorSettings>>,
    /// Reports the state of this host's exports to the agent.
    pub view: watch::Sender<PublishView>,
}

/// When to run the next step, unless an event arrives earlier.
type NextStep = Option<Instant>;

/// The state that the store should have. Each part is `None` while it is not known.
struct WantedRecords<'a> {
    exports: Option<&'a [WantedExport]>,
    convergence: Option<ConvergenceRecord>,
}

/// A presence record that belongs to this agent.
struct OwnedPresence {
    lease: LeaseId,
    session: String,
    /// A condition for writes: the record is unchanged, so no other agent has taken over the name.
    guard: Compare,
}

impl Publisher {
    /// Publishes until it is cancelled. If `withdraw` is set by then, it also takes the host and
    /// its exports offline.
    pub(super) async fn run(
        mut self,
        mut sealer: Sealer,
        cancel: CancellationToken,
        withdraw: &AtomicBool,
    ) {
        let mut state = PublisherState::default();
        self.publish_until_cancelled(&mut state, &mut sealer, &cancel).await;
        if !self.noop && withdraw.load(Ordering::Acquire) {
            self.withdraw_host(&state).await;
        }
    }

    async fn publish_until_cancelled(
        &mut self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        cancel: &CancellationToken,
    ) {
        while let Some(result) = cancel.run_until_cancelled(self.step(state, sealer)).await {
            let next_step = match result {
                Ok(next_step) => next_step,
                Err(error) => Some(self.report_error(state, &error)),
            };

            // The first three channels close only when the agent or the follower has stopped.
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.own_records.changed() => match changed {
                    Ok(()) => state.is_in_sync = false,
                    Err(_) => return,
                },
                changed = self.wanted.changed() => match changed {
                    Ok(()) => state.start_over(),
                    Err(_) => return,
                },
                changed = self.own_convergence.changed() => if changed.is_err() { return },
                Ok(()) = self.operator_settings.changed() => {
                    state.start_over();
                    state.forbidden.check_soon();
                }
                Ok(()) = self.name_claim.changed() => {}
                () = sealer.changed() => {}
                () = until(next_step) => {}
            }
        }
    }

    /// Makes one step with the newest values of the channels.
    pub async fn step(
        &mut self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
    ) -> Result<NextStep, StoreError> {
        self.me.named_at = self.name_claim.borrow_and_update().map(|claim| claim.revision);
        // The agent sends its exports before the record that reports on them. So read the record
        // first, or it could be written ahead of them.
        let convergence = self.own_convergence.borrow_and_update().clone();
        let mut stored = read_latest(&mut self.own_records, &mut state.is_in_sync);
        let settings = read_latest(&mut self.operator_settings, &mut state.is_in_sync);
        // Before etcd authentication was enabled, any client could have forged this host's records.
        if let Some(authenticated_since) = settings.proved {
            stored.exports.doubt_before(authenticated_since);
        }
        let exports = self.seal_wanted_exports(state, sealer, &stored, &settings);
        let exports = exports.as_deref();

        self.recheck_forbidden_topics(state, &stored, exports).await;

        let wanted = WantedRecords { exports, convergence };
        match self.reconcile(state, sealer, &stored, wanted).await {
            Ok(next_step) => Ok(earliest([next_step, state.forbidden.next_check()])),
            Err(error) => {
                // A write that timed out may still have succeeded, so compare everything again.
                // That includes the chunks in which large exports are stored.
                state.chunks = None;
                state.is_in_sync = false;
                Err(error)
            }
        }
    }

    /// Returns the wanted exports, with their private fields encrypted. Returns `None` until the
    /// agent has a graph and knows the necessary keys.
    fn seal_wanted_exports(
        &mut self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        stored: &OwnRecords,
        settings: &OperatorSettings,
    ) -> Option<Arc<[WantedExport]>> {
        let wanted = read_latest(&mut self.wanted, &mut state.is_in_sync)?;
        let wanted = stored.exports.resolve(&self.host, wanted);
        let sealed = sealer.seal(wanted, settings, &mut state.is_in_sync);
        if sealed.is_none() {
            // The postponed write must delay the "converged" record, just as a real write does.
            state.exported_at = Some(Instant::now());
        }
        sealed
    }

    /// Checks whether the store has begun to allow a topic (channel and kind) that it rejected.
    async fn recheck_forbidden_topics(
        &self,
        state: &mut PublisherState,
        stored: &OwnRecords,
        wanted: Option<&[WantedExport]>,
    ) {
        let is_needed = |topic: &ExportTopic| {
            stored.exports.records.keys().any(|address| address.topic() == *topic)
                || wanted
                    .is_none_or(|exports| exports.iter().any(|export| export.topic() == *topic))
        };
        let has_changed = state.forbidden.check(&*self.store, &self.host, is_needed).await;
        if has_changed {
            state.is_in_sync = false;
        }
    }

    /// Compares this host's records in the store with the wanted state. If there is a difference,
    /// makes the next write towards the wanted state.
    async fn reconcile(
        &self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        stored: &OwnRecords,
        wanted: WantedRecords<'_>,
    ) -> Result<NextStep, StoreError> {
        // The stored records are `current` if the follower is connected and has read them all.
        if stored.current {
            state.observe_store(self.store.identity(), stored.presence_revision);
        }

        // The leases come first, because they must stay alive even while nothing can be written.
        let next_refresh = self.refresh_leases(state).await?;
        // Do not compare before the follower has reported the last write.
        if !stored.current || state.is_ahead_of(stored) {
            return Ok(next_refresh);
        }
        if self.is_decommissioned() {
            self.report_decommissioned(state);
            return Ok(next_refresh);
        }

        // The follower loads the stored exports one topic at a time. A comparison needs them all.
        let is_loaded = |export: &WantedExport| stored.slots.contains_key(&export.topic());
        if wanted.exports.is_some_and(|exports| !exports.iter().all(is_loaded)) {
            return Ok(next_refresh);
        }

        // After a rejected write, pause. Only the loss of the host name is handled immediately.
        let presence = presence_state(
            &self.me,
            stored.present.as_ref(),
            &stored.exports,
            state.exports_written,
        );
        if let Some(pause_end) = state.refusal.as_ref().and_then(Refusal::paused_until)
            && !matches!(presence, PresenceState::Taken { .. })
        {
            return Ok(earliest([next_refresh, Some(pause_end)]));
        }

        // Only the agent that owns the presence record may write. Otherwise the next write acquires
        // that record, which may be missing, or left over from before this agent's restart.
        let can_publish = wanted.exports.is_some() && !self.noop;
        match presence {
            PresenceState::Ours { lease, session, revision } => {
                let guard = Compare::Revision(keys::presence(&self.host), revision);
                let presence = OwnedPresence { lease, session, guard };
                self.write_records(state, sealer, stored, wanted, &presence).await
            }
            PresenceState::Free { replaces } => {
                self.claim_presence(state, stored, wanted.exports, replaces).await
            }
            PresenceState::Inherited { session, revision } if can_publish => {
                self.inherit_presence(state, &session, revision).await
            }
            PresenceState::Inherited { revision, .. } => {
                self.claim_presence(state, stored, wanted.exports, Some(revision)).await
            }
            PresenceState::Taken { by } => {
                self.yield_to_rival(state, &by);
                Ok(None)
            }
        }
    }

    /// Writes the exports, the public key and the convergence record of a host that is online.
    async fn write_records(
        &self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        stored: &OwnRecords,
        wanted: WantedRecords<'_>,
        presence: &OwnedPresence,
    ) -> Result<NextStep, StoreError> {
        // After a restart, the agent continues the lease and the session of its presence record.
        let OwnedPresence { lease, session, guard } = presence;
        if state.lease != Some(*lease) {
            state.lease = Some(*lease);
            state.refresh_at = Some(Instant::now());
            self.refresh_leases(state).await?;
        }
        state.session = Some(session.clone());

        let published = match wanted.exports {
            Some(exports) => self.publish_exports(state, stored, exports, guard, session).await,
            None => Ok(()),
        };
        // Publish this host's public key even if publishing the exports has failed.
        let key_due = self.publish_key(state, sealer, guard).await;
        published?;

        state.convergence.verify_after_outage(&*self.store, &self.host, stored.losses).await?;
        let convergence_due = match wanted.convergence {
            Some(record) => {
                let is_final = wanted.exports.is_some() && state.is_covered_by(&record, stored);
                let exported_at = state.exported_at.filter(|_| !is_final);
                self.write_convergence(state, record, presence, exported_at).await?
            }
            None => None,
        };

        // Once no write is left, an earlier rejection is over.
        if convergence_due.is_none() && state.refusal.is_some() {
            state.refusal = None;
            self.update_view(state.report.clone());
        }

        let next_refresh = self.refresh_leases(state).await?;
        Ok(earliest([next_refresh, convergence_due, key_due]))
    }

    /// Publishes this host's public key, so that others can seal exports for it. An error is logged
    /// once, and the write is retried.
    async fn publish_key(
        &self,
        state: &mut PublisherState,
        sealer: &mut Sealer,
        guard: &Compare,
    ) -> NextStep {
        if self.noop {
            return None;
        }
        if let Some(pause_end) = state.key_refusal.as_ref().and_then(Refusal::paused_until) {
            return Some(pause_end);
        }

        let authenticated_since = self.operator_settings.borrow().proved;
        let (put_key, next_check) = sealer.publish_key(authenticated_since);
        let Some(put_key) = put_key else { return next_check };
        let txn = Txn { when: vec![guard.clone()], then: vec![put_key] };
        let previous = state.key_refusal.take();
        let Err(error) = with_timeout(self.store.txn(txn)).await else { return next_check };

        if previous.as_ref().is_none_or(|previous| previous.why != error.to_string()) {
            tracing::warn!(
                %error,
                "this host cannot receive encrypted exports yet, because it failed to publish its \
                 public key; retrying"
            );
        }
        let refusal = state.key_refusal.insert(Refusal::new(previous, &error));
        Some(refusal.next_try)
    }

    /// Writes the record that says whether this host has converged, or returns when that is due.
    async fn write_convergence(
        &self,
        state: &mut PublisherState,
        record: ConvergenceRecord,
        presence: &OwnedPresence,
        exported_at: Option<Instant>,
    ) -> Result<NextStep, StoreError> {
        if self.noop {
            return Ok(None);
        }
        match state.convergence.schedule_write(&record, presence.lease, exported_at) {
            WriteTime::Never => return Ok(None),
            WriteTime::Later(due) => return Ok(Some(due)),
            WriteTime::Now => {}
        }

        // If the host gets its graph from `quorate deploy`, write the record without a lease. The
        // record then shows which deploy the host runs, even while the host is offline.
        let lease = if record.deploy.follows { None } else { Some(presence.lease) };
        let put = Op::Put { key: keys::convergence(&self.host), value: record.encode(), lease };
        let txn = Txn { when: vec![presence.guard.clone()], then: vec![put] };
        let committed = with_timeout(self.store.txn(txn)).await?;
        if committed.applied {
            state.convergence.record_write(record, presence.lease, committed.revision);
        }
        Ok(None)
    }

    fn is_decommissioned(&self) -> bool {
        self.operator_settings.borrow().is_decommissioned(&self.host)
    }
}

/// Returns the channel's value, and clears `is_in_sync` if the value is new.
///
/// The check and the read happen under one lock. Otherwise, another thread could send a value
/// between the two, and the publisher would never publish that change.
fn read_latest<T: Clone>(channel: &mut watch::Receiver<T>, is_in_sync: &mut bool) -> T {
    let value = channel.borrow_and_update();
    if value.has_changed() {
        *is_in_sync = false;
    }
    value.clone()
}

fn earliest(times: impl IntoIterator<Item = NextStep>) -> NextStep {
    times.into_iter().flatten().min()
}
