//! Maintains the *presence record*, the key that marks this host as online, and its lease.
//!
//! The record also acts as a lock on the host name. Each write of a step has a *guard*: the
//! condition that the record is unchanged. So an agent that has lost the name cannot publish.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::state::PublisherState;
use super::{NextStep, Publisher, earliest};
use crate::exchange::leases::{Leases, renew};
use crate::exchange::store_timeout::with_timeout;
use crate::exchange::tracker::OwnRecords;
use quorate_base::store::{Compare, LeaseId, Op, StoreError, Txn};
use quorate_exchange::exports::publish::presence::Rival;
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::records::host::{Presence, SESSION_SECONDS};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::shown;

/// How long the store keeps a host's exports after the host's agent has stopped.
const LEASE_TTL: Duration = Duration::from_secs(SESSION_SECONDS);
/// The time between two refreshes of the lease: a third of [`LEASE_TTL`].
const LEASE_REFRESH_INTERVAL: Duration = Duration::from_secs(20);

impl Publisher {
    /// Writes this host's exports, and marks the host as online. `replaces` is the revision of the
    /// presence record to overwrite, if there is one.
    ///
    /// This can take several transactions, and only the last one marks the host as online. The
    /// store may still hold outdated exports from an earlier run of the agent. If the host appeared
    /// online first, other hosts could apply those exports.
    pub(super) async fn claim_presence(
        &self,
        state: &mut PublisherState,
        stored: &OwnRecords,
        wanted: Option<&[WantedExport]>,
        replaces: Option<i64>,
    ) -> Result<NextStep, StoreError> {
        // Without a graph, there is nothing to publish yet.
        let Some(wanted) = wanted else { return Ok(None) };
        let session = state.session.clone().unwrap_or_else(|| Uuid::new_v4().to_string());
        let plan = self.plan_writes(state, stored, wanted, &session).await?;
        if self.noop {
            self.report_dry_run(stored, plan);
            return Ok(None);
        }

        let key = keys::presence(&self.host);
        let guard = match replaces {
            Some(revision) => Compare::Revision(key.clone(), revision),
            None => Compare::Missing(key.clone()),
        };
        let lease = self.ensure_lease(state).await?;
        let value = Presence::new(&self.me.instance, &session).encode();
        let put_presence = Op::Put { key, value, lease: Some(lease) };
        state.session = Some(session);

        // From now on, only this process should write this host's exports. Remember the latest
        // known revision, so that `standing` can tell old writes from new ones. Old writes come
        // from earlier agents. A new write by another process means that a second agent is using a
        // copy of this state directory.
        state.exports_written = stored.exports_revision;

        match self.commit_plan(state, plan, &guard, Some(put_presence)).await {
            Ok(()) => Ok(state.refresh_at),
            // The lease has expired since `ensure_lease`. The next step gets a new one.
            Err(StoreError::LeaseGone) => {
                state.forget_lease();
                Ok(Some(state.backoff.next_try()))
            }
            Err(error) => Err(error),
        }
    }

    /// Takes over the presence record from an earlier agent with the same host name.
    ///
    /// The takeover changes the record, so the earlier agent can no longer write. A later step
    /// replaces the earlier agent's exports.
    pub(super) async fn inherit_presence(
        &self,
        state: &mut PublisherState,
        session: &str,
        revision: i64,
    ) -> Result<NextStep, StoreError> {
        let key = keys::presence(&self.host);
        let lease = self.ensure_lease(state).await?;
        let value = Presence::new(&self.me.instance, session).encode();
        let txn = Txn {
            when: vec![Compare::Revision(key.clone(), revision)],
            then: vec![Op::Put { key, value, lease: Some(lease) }],
        };

        let committed = with_timeout(self.store.txn(txn)).await?;
        if committed.applied {
            state.presence_written = committed.revision;
            state.exports_written = 0;
            state.chunks = None;
            state.is_in_sync = false;
        }
        Ok(state.refresh_at)
    }

    /// Stops publishing, because another agent uses this host name.
    pub(super) fn yield_to_rival(&self, state: &mut PublisherState, rival: &Rival) {
        // The rival owns the host's records and leases. Forget them, so that this agent does not
        // remove them during its shutdown.
        state.forget_lease();
        state.convergence.written = None;
        state.lifetimes = Leases::default();

        let host = &self.host;
        let rival = match rival {
            Rival::Instance(instance) => format!("another agent (ID {})", shown(instance)),
            Rival::Copy => "another agent with a copy of the same state directory".to_owned(),
            Rival::Unknown => "another agent".to_owned(),
        };
        let message = format!(
            "XE05 host name {host} is already used by {rival}, so this agent publishes no exports. \
             Give one of the agents a different `--hostname`"
        );
        self.report_permanent_problem(state, message);
    }

    /// Refreshes the leases that are due, and returns the time of the next refresh. Forgets a lease
    /// that has expired.
    pub(super) async fn refresh_leases(
        &self,
        state: &mut PublisherState,
    ) -> Result<NextStep, StoreError> {
        if let Some(lease) = state.lease
            && state.refresh_at.is_some_and(|due| due <= Instant::now())
        {
            // `renew` costs an extra read, which is worthwhile only if exports depend on the lease.
            let refreshed = if state.report.exports > 0 {
                renew(&*self.store, &self.host, lease).await
            } else {
                with_timeout(self.store.refresh(lease)).await
            };
            match refreshed {
                Ok(()) => state.refresh_at = self.next_refresh(),
                Err(StoreError::LeaseGone) => state.forget_lease(),
                Err(error) => return Err(error),
            }
        }

        let lifetimes_due = state.lifetimes.refresh(&*self.store, &self.host).await?;
        Ok(earliest([state.refresh_at, lifetimes_due]))
    }

    /// Returns a valid lease: the current one or a new one.
    async fn ensure_lease(&self, state: &mut PublisherState) -> Result<LeaseId, StoreError> {
        // An immediate refresh shows whether the current lease is still valid.
        state.refresh_at = state.lease.map(|_| Instant::now());
        self.refresh_leases(state).await?;
        if let Some(lease) = state.lease {
            return Ok(lease);
        }

        let lease = with_timeout(self.store.grant(LEASE_TTL)).await?;
        state.lease = Some(lease);
        state.refresh_at = self.next_refresh();
        Ok(lease)
    }

    fn next_refresh(&self) -> Option<Instant> {
        self.store.leases_expire().then(|| Instant::now() + LEASE_REFRESH_INTERVAL)
    }

    /// Takes this host offline at once, by revoking the leases that would otherwise have to expire.
    pub(super) async fn withdraw_host(&self, state: &PublisherState) {
        if let Err(error) = self.announce_leave(state).await {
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
        if state.convergence.written.is_some() {
            txn.then.push(Op::Delete { key: keys::convergence(&self.host) });
        }

        let summary = self.own_records.borrow().exports.publisher.clone();
        // A summary that the watch has not updated yet would hide the newest exports.
        let is_current = self.own_records.borrow().exports_revision >= state.exports_written;
        let may_write = state.lease.is_some() && !self.is_decommissioned();
        if let Some(mut summary) = summary
            && is_current
            && may_write
        {
            summary.left = true;
            let key = keys::publisher(&self.host);
            if let Some(revision) = self.own_records.borrow().exports.revision {
                txn.when.push(Compare::Revision(key.clone(), revision));
            }
            txn.then.push(Op::Put { key, value: summary.encode(), lease: None });
        }

        // A needless request would delay the shutdown if the store is unreachable.
        if txn.then.is_empty() {
            return Ok(());
        }
        with_timeout(self.store.txn(txn)).await.map(drop)
    }
}
