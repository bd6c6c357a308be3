//! Manages the leases of exports that have a TTL. The store keeps such an export for a set time
//! after the exporting agent has stopped. Exports with the same TTL share one lease.
//!
//! A *short* lifetime is below 10 seconds. It costs four renewals per lifetime from the exporting
//! host, and two reads per second from each collecting host. etcd extends each lifetime to at least
//! 1.5 times its election timeout.
//!
//! Other hosts cannot tell a busy host from a dead one. So a host whose renewal of a short lifetime
//! was late takes a longer lease for a while.
//!
//! A lease outlasts its last export for a while. Otherwise, a failed health check would cause a
//! second write just when the other hosts update their lists, and the recovery two more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::store_timeout::with_timeout;
use quorate_base::ident::HostName;
use quorate_base::store::{Compare, LeaseId, Op, Store, StoreError, Txn};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::Life;
use quorate_exchange::exports::working_set::{BUSY_PERIOD, PROMPT_MAX};

/// The longest time between two refreshes of a lease. etcd counts a lease's TTL from the last
/// refresh. When a host stops, its last refresh may be up to a minute old. So an export with a TTL
/// of 60 minutes may expire 59 minutes after its host stops.
const REFRESH_MAX: Duration = Duration::from_secs(60);
/// How long a lease without exports is kept. Most services restart within this time.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// What a busy host adds to the lease of a short lifetime.
const BUSY_EXTRA_SECONDS: u64 = 2;

#[derive(Clone, Copy)]
struct KeptLease {
    id: LeaseId,
    /// The seconds for which it was granted. `None` for a lease that was found in the store.
    granted: Option<u64>,
    refresh_at: Instant,
}

/// The leases that this host refreshes.
#[derive(Default)]
pub(super) struct Leases {
    /// The lease of each TTL.
    kept: BTreeMap<u64, KeptLease>,
    /// When the refresh of a short lifetime has last been late.
    late_at: Option<Instant>,
    /// Since when each kept TTL has had no export.
    unused_since: BTreeMap<u64, Instant>,
    /// The revision at which the last key was written.
    pub(super) written: i64,
}

impl Leases {
    /// Creates the leases of this host's exports. All exports with the same TTL share one lease.
    /// The parameter `wanted` lists the required TTLs in seconds.
    ///
    /// Each lease is recorded under a key in the store, so that a restarted agent can find its
    /// leases. The parameter `there` holds these recorded leases, indexed by TTL. For each TTL:
    /// - If the TTL is required and has a recorded lease, the method reuses that lease. The lease
    ///   of a short lifetime is replaced unless it is known to have the right length.
    /// - If the TTL is required but has no recorded lease, the method creates a lease and a key.
    /// - If the TTL is no longer required, the method deletes its key after [`UNUSED_MAX`].
    ///
    /// `may_have_leftovers` says that the store may still have exports that should be withdrawn.
    /// Their keys are deleted at once, because that ends a short lifetime too.
    pub(super) async fn keep(
        &mut self,
        store: &Arc<dyn Store>,
        host: &HostName,
        there: &BTreeMap<u64, Option<LeaseId>>,
        wanted: &BTreeSet<u64>,
        may_have_leftovers: bool,
        guard: &Compare,
    ) -> Result<(), StoreError> {
        for seconds in wanted {
            let length = self.lease_seconds(*seconds);
            if let Some(id) = there.get(seconds).copied().flatten() {
                let granted = self.adopt(*seconds, id).granted;
                if granted == Some(length) || !Life::For(*seconds).is_short() {
                    continue;
                }
            }
            let id = with_timeout(store.grant(Duration::from_secs(length))).await?;
            let refresh_at = next_refresh(*seconds);
            let key = keys::lifetime(host, *seconds);
            let put = Op::Put { key, value: b"{\"v\":1}".to_vec(), lease: Some(id) };
            let txn = Txn { when: vec![guard.clone()], then: vec![put] };
            let committed = with_timeout(store.txn(txn)).await?;
            if committed.applied {
                self.kept.insert(*seconds, KeptLease { id, granted: Some(length), refresh_at });
                self.written = committed.revision;
            }
        }

        self.forget_unused(wanted, if may_have_leftovers { Duration::ZERO } else { UNUSED_MAX });
        let gone = there.keys().filter(|it| !wanted.contains(it) && !self.kept.contains_key(it));
        let ops: Vec<Op> =
            gone.map(|seconds| Op::Delete { key: keys::lifetime(host, *seconds) }).collect();
        if !ops.is_empty() {
            with_timeout(store.txn(Txn { when: vec![guard.clone()], then: ops })).await?;
        }
        Ok(())
    }

    /// How long the lease of a lifetime should be now.
    fn lease_seconds(&self, lifetime: u64) -> u64 {
        let is_busy = self.late_at.is_some_and(|late_at| late_at.elapsed() < BUSY_PERIOD);
        let needs_extra = is_busy && Life::For(lifetime).is_short();
        if needs_extra { lifetime + BUSY_EXTRA_SECONDS } else { lifetime }
    }

    /// Refreshes the lease that the store has for a lifetime from now on.
    fn adopt(&mut self, lifetime: u64, id: LeaseId) -> KeptLease {
        let known = self.kept.get(&lifetime).copied().filter(|lease| lease.id == id);
        let lease = known.unwrap_or(KeptLease { id, granted: None, refresh_at: Instant::now() });
        self.kept.insert(lifetime, lease);
        lease
    }

    /// Stops refreshing the leases that have not been wanted for `limit`.
    fn forget_unused(&mut self, wanted: &BTreeSet<u64>, limit: Duration) {
        let before = std::mem::take(&mut self.unused_since);
        let unused = Vec::from_iter(self.kept.keys().copied().filter(|it| !wanted.contains(it)));
        for seconds in unused {
            let since = before.get(&seconds).copied().unwrap_or_else(Instant::now);
            if since.elapsed() < limit {
                self.unused_since.insert(seconds, since);
            } else {
                self.kept.remove(&seconds);
            }
        }
    }

    /// Refreshes the leases that are due, and returns the time of the next refresh. A lease that
    /// has ended is forgotten, and the end of its key makes [`Leases::keep`] replace it.
    pub(super) async fn refresh(
        &mut self,
        store: &dyn Store,
        host: &HostName,
    ) -> Result<Option<Instant>, StoreError> {
        for (seconds, lease) in self.kept.clone() {
            if lease.refresh_at > Instant::now() {
                continue;
            }
            let renewed = renew(store, host, lease.id).await;
            if Life::For(seconds).is_short() && lease.refresh_at.elapsed() > PROMPT_MAX {
                self.late_at = Some(Instant::now());
            }

            let refresh_at = next_refresh(seconds);
            match renewed {
                Ok(()) => self.kept.insert(seconds, KeptLease { refresh_at, ..lease }),
                Err(StoreError::LeaseGone) => self.kept.remove(&seconds),
                Err(error) => return Err(error),
            };
        }
        let next = self.kept.values().map(|lease| lease.refresh_at).min();
        Ok(next.filter(|_| store.leases_expire()))
    }

    /// Returns all leases, so that the caller can revoke them.
    pub(super) fn leases(&self) -> impl Iterator<Item = LeaseId> + '_ {
        self.kept.values().map(|lease| lease.id)
    }
}

fn next_refresh(seconds: u64) -> Instant {
    let usual = (Duration::from_secs(seconds) / 3).min(REFRESH_MAX);
    Instant::now() + Life::For(seconds).short_renewal_interval().unwrap_or(usual)
}

/// Refreshes a lease that exports depend on, and makes sure that a working member has done so.
///
/// A leader whose disk hangs goes on confirming refreshes, while the new leader lets the lease
/// expire (etcd-io/etcd#15247). It cannot answer a read, and that makes the host switch members.
pub(super) async fn renew(
    store: &dyn Store,
    host: &HostName,
    lease: LeaseId,
) -> Result<(), StoreError> {
    with_timeout(store.keys(&keys::presence(host))).await?;
    with_timeout(store.refresh(lease)).await
}
