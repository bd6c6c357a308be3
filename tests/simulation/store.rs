//! A simulated store for all hosts, with revisions, transactions and leases. The store itself loses
//! no data. The rest of the simulation decides which messages get lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use quorate_base::store::{
    Batch, Change, Committed, Compare, Entry, LeaseId, Op, Snapshot, StoreError, Txn, WatchReceiver,
};

/// The content of the store.
#[derive(Default)]
pub(crate) struct Store {
    entries: BTreeMap<String, Entry>,
    revision: i64,
    leases: BTreeMap<i64, Lease>,
    pub(crate) now: Duration,
    /// The revisions that no watch has got yet.
    pub(crate) news: Vec<Batch>,
    /// What happens to the requests of the host whose turn it is.
    pub(crate) link: Link,
    granted: i64,
}

struct Lease {
    ttl: Duration,
    ends: Duration,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Link {
    #[default]
    Works,
    LosesRequests,
    /// Transactions are applied, but report an error.
    LosesAnswers,
}

impl Store {
    /// All entries below a prefix.
    pub(crate) fn range(&self, prefix: &str) -> Snapshot {
        let below = self.entries.values().filter(|entry| entry.key.starts_with(prefix));
        Snapshot { entries: below.cloned().collect(), revision: self.revision }
    }

    /// Runs a transaction completely or not at all.
    pub(crate) fn txn(&mut self, txn: Txn) -> Committed {
        let holds = |compare: &Compare| match compare {
            Compare::Missing(key) => !self.entries.contains_key(key),
            Compare::Revision(key, revision) => {
                self.entries.get(key).is_some_and(|entry| entry.revision == *revision)
            }
        };
        if !txn.when.iter().all(holds) {
            return Committed { applied: false, repeated: false, revision: self.revision };
        }
        self.revision += 1;
        let mut changes = Vec::new();
        for op in txn.then {
            match op {
                Op::Put { key, value, lease } => {
                    let entry = Entry { key: key.clone(), value, revision: self.revision, lease };
                    self.entries.insert(key, entry.clone());
                    changes.push(Change::Put(entry));
                }
                Op::Delete { key } => {
                    if self.entries.remove(&key).is_some() {
                        changes.push(Change::Delete { key });
                    }
                }
            }
        }
        self.news.push(Batch { revision: self.revision, changes });
        Committed { applied: true, repeated: false, revision: self.revision }
    }

    pub(crate) fn put(&mut self, key: String, value: Vec<u8>) {
        self.txn(Txn { when: Vec::new(), then: vec![Op::Put { key, value, lease: None }] });
    }

    /// Ends the leases whose time is over, and deletes their keys.
    pub(crate) fn expire(&mut self) {
        while let Some((&id, _)) = self.leases.iter().find(|(_, lease)| lease.ends <= self.now) {
            self.revoke(LeaseId(id));
        }
    }

    fn revoke(&mut self, lease: LeaseId) {
        self.leases.remove(&lease.0);
        let bound = self.entries.values().filter(|entry| entry.lease == Some(lease));
        let then = bound.map(|entry| Op::Delete { key: entry.key.clone() }).collect();
        self.txn(Txn { when: Vec::new(), then });
    }
}

/// The store as a publisher sees it. Each request ends at once.
#[derive(Clone, Default)]
pub(crate) struct SharedStore(Arc<Mutex<Store>>);

fn no_answer() -> StoreError {
    StoreError::Unavailable("no answer".to_owned())
}

impl SharedStore {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Store> {
        self.0.lock().expect("one thread uses the store")
    }

    fn reach(&self) -> Result<MutexGuard<'_, Store>, StoreError> {
        Some(self.lock()).filter(|store| store.link != Link::LosesRequests).ok_or_else(no_answer)
    }
}

#[async_trait]
impl quorate_base::store::Store for SharedStore {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        Ok(self.reach()?.range(prefix))
    }

    async fn watch(&self, _: &str, _: i64) -> Result<WatchReceiver, StoreError> {
        unreachable!("the simulation delivers the events of all watches itself")
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        let mut store = self.reach()?;
        let committed = store.txn(txn);
        if store.link == Link::LosesAnswers { Err(no_answer()) } else { Ok(committed) }
    }

    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        let store = &mut *self.reach()?;
        store.granted += 1;
        store.leases.insert(store.granted, Lease { ttl, ends: store.now + ttl });
        Ok(LeaseId(store.granted))
    }

    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
        let store = &mut *self.reach()?;
        let lease = store.leases.get_mut(&lease.0).ok_or(StoreError::LeaseGone)?;
        lease.ends = store.now + lease.ttl;
        Ok(())
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.reach()?.revoke(lease);
        Ok(())
    }
}

pub(crate) fn key_of(change: &Change) -> &str {
    match change {
        Change::Put(entry) => &entry.key,
        Change::Delete { key } => key,
    }
}
