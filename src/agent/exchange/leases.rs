//! Manages the leases of exports that have a TTL. The store keeps such an export for a set time
//! after the exporting agent has stopped. Exports with the same TTL share one lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::publisher::with_timeout;
use quorate_base::ident::HostName;
use quorate_base::store::{Compare, LeaseId, Op, Store, StoreError, Txn};
use quorate_exchange::exchange::records::keys;

/// The longest time between two refreshes of a lease. etcd counts a lease's TTL from the last
/// refresh. When a host stops, its last refresh may be up to a minute old. So an export with a TTL
/// of 60 minutes may expire 59 minutes after its host stops.
const REFRESH_MAX: Duration = Duration::from_secs(60);

/// The leases that this host refreshes.
#[derive(Default)]
pub(super) struct Leases {
    kept: BTreeMap<u64, (LeaseId, Instant)>,
}

impl Leases {
    /// Creates and refreshes the leases of this host's exports. All exports with the same TTL share
    /// one lease. The parameter `wanted` lists the required TTLs in seconds. Returns the time of
    /// the next refresh.
    ///
    /// Each lease is recorded under a key in the store, so that a restarted agent can find its
    /// leases. The parameter `there` holds these recorded leases, indexed by TTL. For each TTL:
    /// - If the TTL is required and has a recorded lease, the method reuses that lease.
    /// - If the TTL is required but has no recorded lease, the method creates a lease and a key.
    /// - If the TTL is no longer required, the method deletes its key.
    pub(super) async fn keep(
        &mut self,
        store: &Arc<dyn Store>,
        host: &HostName,
        there: &BTreeMap<u64, Option<LeaseId>>,
        wanted: &BTreeSet<u64>,
        guard: &Compare,
    ) -> Result<Option<Instant>, StoreError> {
        for seconds in wanted {
            let ttl = Duration::from_secs(*seconds);
            let known = there.get(seconds).copied().flatten();
            let kept = self.kept.get(seconds).copied();
            match (known, kept) {
                (Some(lease), Some((ours, at))) if lease == ours && at > Instant::now() => {}
                (Some(lease), _) => match with_timeout(store.refresh(lease)).await {
                    Ok(()) => self.note(*seconds, lease),
                    Err(StoreError::LeaseGone) => {
                        self.kept.remove(seconds);
                    }
                    Err(error) => return Err(error),
                },
                // This agent has just created the lease and stored a key for it. The map `there`
                // does not show the key yet, because the watch event has not arrived.
                (None, Some((_, at))) if at > Instant::now() => {}
                (None, _) => {
                    let lease = with_timeout(store.grant(ttl)).await?;
                    let key = keys::lifetime(host, *seconds);
                    let put = Op::Put { key, value: b"{\"v\":1}".to_vec(), lease: Some(lease) };
                    let txn = Txn { when: vec![guard.clone()], then: vec![put] };
                    if with_timeout(store.txn(txn)).await?.applied {
                        self.note(*seconds, lease);
                    }
                }
            }
        }
        let gone = there.keys().filter(|seconds| !wanted.contains(seconds));
        let ops: Vec<Op> =
            gone.map(|seconds| Op::Delete { key: keys::lifetime(host, *seconds) }).collect();
        if !ops.is_empty() {
            with_timeout(store.txn(Txn { when: vec![guard.clone()], then: ops })).await?;
        }
        self.kept.retain(|seconds, _| wanted.contains(seconds));
        let next = self.kept.values().map(|(_, at)| *at).min();
        Ok(next.filter(|_| store.leases_expire()))
    }

    fn note(&mut self, seconds: u64, lease: LeaseId) {
        let pause = (Duration::from_secs(seconds) / 3).min(REFRESH_MAX);
        self.kept.insert(seconds, (lease, Instant::now() + pause));
    }

    /// Returns all leases, so that the caller can revoke them.
    pub(super) fn leases(&self) -> impl Iterator<Item = LeaseId> + '_ {
        self.kept.values().map(|(lease, _)| *lease)
    }
}
