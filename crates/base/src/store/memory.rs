//! An in-memory store for an agent that runs without a cluster. It behaves like etcd:
//! `store::contract` runs the same checks on both stores.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::{
    Batch, Change, Committed, Compare, Entry, LeaseId, Op, Rejection, Snapshot, Store, StoreError,
    Txn, WatchReceiver,
};
use crate::task;

/// How many changes the store keeps. A watch needs these changes if it starts at a past revision or
/// if its reader is slow. The agent's own readers are at most a few thousand changes behind. A
/// reader that falls behind by more than this limit has to read all entries again.
pub const HISTORY: usize = 8192;

/// A soft limit on the number of changes in one [`Batch`]. The limit keeps the queues of slow
/// readers small. A batch can exceed the limit, because a revision is never split between batches.
const BATCH_CHANGES: usize = 256;
/// The same for the size of its values.
const BATCH_BYTES: usize = 256 << 10;

/// An in-memory store. Clones share the same data.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    shared: Arc<Shared>,
}

impl MemoryStore {
    /// Creates an empty store at revision 1, like etcd.
    pub fn new() -> Self {
        Self::with_history(HISTORY)
    }

    /// Creates an empty store. The parameter `changes` limits how many past changes the store
    /// keeps.
    pub fn with_history(changes: usize) -> Self {
        Self::with(changes, true)
    }

    /// Creates an empty store for a standalone agent. Its leases do not expire, so the agent need
    /// not wake up to refresh them.
    pub fn standalone() -> Self {
        Self::with(HISTORY, false)
    }

    fn with(history_limit: usize, leases_expire: bool) -> Self {
        let state = State { revision: 1, history_limit, ..State::default() };
        let (revisions, _) = watch::channel(state.revision);
        let state = Mutex::new(state);
        MemoryStore { shared: Arc::new(Shared { state, revisions, leases_expire }) }
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Store for MemoryStore {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        Ok(self.shared.lock().range(prefix))
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        // The history keeps the changes for a slow reader, so a longer queue would only copy them.
        let (to, batches) = mpsc::channel(1);
        let news = self.shared.revisions.subscribe();
        let from = if from == 0 { self.shared.lock().revision + 1 } else { from };
        let shared = Arc::downgrade(&self.shared);
        task::spawn(send_changes(shared, prefix.to_owned(), from, news, to));
        Ok(batches)
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        self.shared.change(|state| state.txn(txn))
    }

    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        let id = {
            let mut state = self.shared.lock();
            state.last_lease += 1;
            let id = state.last_lease;
            let lease = Lease { ttl, ends: Instant::now() + ttl, keys: BTreeSet::new() };
            state.leases.insert(id, lease);
            id
        };
        if self.shared.leases_expire {
            task::spawn(expire(Arc::downgrade(&self.shared), id));
        }
        Ok(LeaseId(id))
    }

    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
        let mut state = self.shared.lock();
        let lease = state.leases.get_mut(&lease.0).ok_or(StoreError::LeaseGone)?;
        lease.ends = Instant::now() + lease.ttl;
        Ok(())
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.shared.change(|state| state.end_lease(lease.0))
    }

    fn leases_expire(&self) -> bool {
        self.shared.leases_expire
    }
}

/// Data that the store shares with its watches and leases.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// The newest revision. Watches wait for it to change.
    revisions: watch::Sender<i64>,
    leases_expire: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Ignore poisoning. A panic cannot leave a partial change, because changes are computed
        // before they are stored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let before = state.revision;
        let result = change(&mut state);
        if state.revision != before {
            self.revisions.send_replace(state.revision);
        }
        result
    }
}

/// Sends the changes below `prefix` until the receiver or the store is dropped.
async fn send_changes(
    shared: Weak<Shared>,
    prefix: String,
    from: i64,
    mut news: watch::Receiver<i64>,
    to: mpsc::Sender<Result<Batch, StoreError>>,
) {
    let mut next = from;
    loop {
        // Clear the pending notification before reading the changes. A write that happens during
        // the read then wakes this task again.
        news.borrow_and_update();
        let Some(found) = shared.upgrade().map(|shared| shared.lock().changes_since(&prefix, next))
        else {
            return;
        };
        let message = match found {
            Ok((None, after)) => {
                next = after;
                tokio::select! {
                    () = to.closed() => return,
                    changed = news.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) => return,
                    },
                }
            }
            Ok((Some(batch), after)) => {
                next = after;
                Ok(batch)
            }
            Err(error) => Err(error),
        };
        let last = message.is_err();
        if to.send(message).await.is_err() || last {
            return;
        }
    }
}

/// Waits until the time of the lease `id` has run out, and then removes the lease and its keys.
async fn expire(shared: Weak<Shared>, id: i64) {
    loop {
        let Some(ends) =
            shared.upgrade().and_then(|shared| shared.lock().leases.get(&id).map(|l| l.ends))
        else {
            return;
        };
        sleep_until(ends).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.change(|state| state.end_lease_if_over(id, Instant::now()));
    }
}

#[derive(Debug, Default)]
struct State {
    revision: i64,
    keys: BTreeMap<String, Stored>,
    /// The revision, the key and the new value of each change. A deletion has no value.
    history: VecDeque<(i64, String, Option<Stored>)>,
    history_limit: usize,
    /// The newest revision whose changes were dropped from the history.
    compacted: i64,
    leases: BTreeMap<i64, Lease>,
    last_lease: i64,
}

#[derive(Clone, Debug)]
struct Stored {
    value: Arc<[u8]>,
    revision: i64,
    lease: Option<LeaseId>,
}

#[derive(Debug)]
struct Lease {
    ttl: Duration,
    ends: Instant,
    keys: BTreeSet<String>,
}

impl State {
    fn range(&self, prefix: &str) -> Snapshot {
        let from = self.keys.range(prefix.to_owned()..);
        let entries = from
            .take_while(|(key, _)| key.starts_with(prefix))
            .map(|(key, stored)| entry(key, stored))
            .collect();
        Snapshot { entries, revision: self.revision }
    }

    /// Returns the next batch of changes below `prefix`, starting at revision `from`. Also returns
    /// the revision to continue from. A batch contains only complete revisions.
    fn changes_since(&self, prefix: &str, from: i64) -> Result<(Option<Batch>, i64), StoreError> {
        if from <= self.compacted {
            return Err(StoreError::Compacted);
        }
        let start = self.history.partition_point(|(revision, ..)| *revision < from);
        let mut changes = Vec::new();
        let (mut newest, mut bytes) = (from, 0);
        for (revision, key, stored) in self.history.range(start..) {
            if (changes.len() >= BATCH_CHANGES || bytes >= BATCH_BYTES) && *revision != newest {
                return Ok((Some(Batch { revision: newest, changes }), newest + 1));
            }
            if key.starts_with(prefix) {
                bytes += stored.as_ref().map_or(0, |stored| stored.value.len());
                changes.push(match stored {
                    Some(stored) => Change::Put(entry(key, stored)),
                    None => Change::Delete { key: key.clone() },
                });
                newest = *revision;
            }
        }
        let after = from.max(self.revision + 1);
        Ok(((!changes.is_empty()).then_some(Batch { revision: newest, changes }), after))
    }

    fn holds(&self, compare: &Compare) -> bool {
        match compare {
            Compare::Missing(key) => !self.keys.contains_key(key),
            Compare::Revision(key, revision) => {
                self.keys.get(key).map_or(0, |stored| stored.revision) == *revision
            }
        }
    }

    fn txn(&mut self, txn: Txn) -> Result<Committed, StoreError> {
        self.check(&txn.then)?;
        if !txn.when.iter().all(|compare| self.holds(compare)) {
            return Ok(Committed { applied: false, repeated: false, revision: self.revision });
        }
        self.write(txn.then);
        Ok(Committed { applied: true, repeated: false, revision: self.revision })
    }

    /// Rejects the same transactions as etcd: those that write a key twice or use an unknown lease.
    fn check(&self, ops: &[Op]) -> Result<(), StoreError> {
        let mut puts = BTreeSet::new();
        for op in ops {
            let Op::Put { key, lease, .. } = op else { continue };
            if !puts.insert(key) {
                let why = format!("key {key} is written twice");
                return Err(StoreError::Refused(Rejection::Other(why)));
            }
            if lease.is_some_and(|lease| !self.leases.contains_key(&lease.0)) {
                return Err(StoreError::LeaseGone);
            }
        }
        for op in ops {
            if let Op::Delete { key } = op
                && puts.contains(key)
            {
                let why = format!("key {key} is written and deleted");
                return Err(StoreError::Refused(Rejection::Other(why)));
            }
        }
        Ok(())
    }

    /// Applies the writes as one new revision. If they change nothing, no revision is created.
    fn write(&mut self, ops: Vec<Op>) {
        let revision = self.revision + 1;
        for op in ops {
            match op {
                Op::Put { key, value, lease } => {
                    self.unbind(&key);
                    if let Some(bound) = lease.and_then(|lease| self.leases.get_mut(&lease.0)) {
                        bound.keys.insert(key.clone());
                    }
                    let stored = Stored { value: value.into(), revision, lease };
                    self.record(revision, key.clone(), Some(stored.clone()));
                    self.keys.insert(key, stored);
                }
                Op::Delete { key } => {
                    self.unbind(&key);
                    if self.keys.remove(&key).is_some() {
                        self.record(revision, key, None);
                    }
                }
            }
        }
        self.trim_history();
    }

    fn unbind(&mut self, key: &str) {
        let lease = self.keys.get(key).and_then(|stored| stored.lease);
        if let Some(lease) = lease.and_then(|lease| self.leases.get_mut(&lease.0)) {
            lease.keys.remove(key);
        }
    }

    fn record(&mut self, revision: i64, key: String, stored: Option<Stored>) {
        self.revision = revision;
        self.history.push_back((revision, key, stored));
    }

    /// Drops old revisions from the history, but never the newest one.
    fn trim_history(&mut self) {
        while self.history.len() > self.history_limit
            && let Some(&(oldest, ..)) = self.history.front()
            && oldest < self.revision
        {
            while self.history.front().is_some_and(|(revision, ..)| *revision == oldest) {
                self.history.pop_front();
            }
            self.compacted = oldest;
        }
    }

    fn end_lease(&mut self, id: i64) -> Result<(), StoreError> {
        let lease = self.leases.remove(&id).ok_or(StoreError::LeaseGone)?;
        self.write(lease.keys.into_iter().map(|key| Op::Delete { key }).collect());
        Ok(())
    }

    fn end_lease_if_over(&mut self, id: i64, now: Instant) {
        if self.leases.get(&id).is_some_and(|lease| lease.ends <= now) {
            // This call cannot fail, because the lease exists.
            drop(self.end_lease(id));
        }
    }
}

fn entry(key: &str, stored: &Stored) -> Entry {
    Entry {
        key: key.to_owned(),
        value: stored.value.to_vec(),
        revision: stored.revision,
        lease: stored.lease,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str) -> Txn {
        let op = Op::Put { key: key.to_owned(), value: Vec::new(), lease: None };
        Txn { when: Vec::new(), then: vec![op] }
    }

    #[tokio::test]
    async fn watch_behind_the_history_fails_as_compacted() {
        let store = MemoryStore::with_history(3);
        for number in 0..10 {
            store.txn(put(&format!("/k/{number}"))).await.unwrap();
        }
        let mut old = store.watch("/k/", 2).await.unwrap();
        assert_eq!(old.recv().await.unwrap().unwrap_err(), StoreError::Compacted);
        assert!(old.recv().await.is_none(), "nothing comes after an error");
        let mut recent = store.watch("/k/", 9).await.unwrap();
        let batch = recent.recv().await.unwrap().unwrap();
        assert_eq!((batch.revision, batch.changes.len()), (11, 3));
    }

    #[tokio::test]
    async fn watches_end_with_the_store() {
        let store = MemoryStore::new();
        let mut watch = store.watch("/", 1).await.unwrap();
        drop(store);
        assert!(watch.recv().await.is_none());
    }

    #[tokio::test]
    async fn unread_watch_does_not_block_writers() {
        let store = MemoryStore::new();
        let _unread = store.watch("/", 1).await.unwrap();
        for number in 0..2 * HISTORY {
            store.txn(put(&format!("/k/{number}"))).await.unwrap();
        }
        assert_eq!(store.shared.lock().history.len(), HISTORY);
    }
}
