//! Keeps a reader up to date about all keys below a prefix. The reader first receives all entries
//! and then each change. If the connection fails, the reader is notified and keeps its data. After
//! reconnecting, it receives only the changes that it missed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::mpsc;

use super::retry::Backoff;
use super::{Batch, Change, Snapshot, Store, StoreError};
use crate::task;

/// How many events are queued for a slow reader, in addition to the watch's own queue.
const QUEUE: usize = 16;

/// An event on the channel that [`follow`] returns. The receiver of these events is called the
/// reader.
#[derive(Clone, Debug)]
pub enum FollowEvent {
    /// All entries whose keys start with the followed prefix. They replace the data from all
    /// earlier events.
    Reset(Snapshot),
    /// All changes since the last event. An empty batch only means that the store is reachable
    /// again.
    Changes(Batch),
    /// The store does not answer. The reader's data may be outdated until the next event.
    Lost(StoreError),
}

/// Sends events about all keys below `prefix` until the receiver is dropped.
pub fn follow(store: Arc<dyn Store>, prefix: &str) -> mpsc::Receiver<FollowEvent> {
    start(store, prefix, false)
}

/// Like [`follow`], with [`Store::watch_quietly`].
pub fn follow_quietly(store: Arc<dyn Store>, prefix: &str) -> mpsc::Receiver<FollowEvent> {
    start(store, prefix, true)
}

fn start(store: Arc<dyn Store>, prefix: &str, is_quiet: bool) -> mpsc::Receiver<FollowEvent> {
    let (to, messages) = mpsc::channel(QUEUE);
    let prefix = prefix.to_owned();
    task::spawn(async move {
        let mut follower =
            Follower { store: &*store, prefix: &prefix, events: &to, reported: None, is_quiet };
        tokio::select! {
            () = to.closed() => {}
            () = follower.run() => {}
        }
    });
    messages
}

/// Remembers which keys were already reported, and up to which revision. After an interruption,
/// comparing this record with the store shows which changes were missed.
struct ReportedEntries {
    store: Option<u64>,
    revision: i64,
    /// The revision of each key.
    keys: BTreeMap<String, i64>,
}

struct Follower<'a> {
    store: &'a dyn Store,
    prefix: &'a str,
    events: &'a mpsc::Sender<FollowEvent>,
    reported: Option<ReportedEntries>,
    is_quiet: bool,
}

enum StopReason {
    ReaderGone,
    Store(StoreError),
}

impl From<StoreError> for StopReason {
    fn from(error: StoreError) -> Self {
        StopReason::Store(error)
    }
}

impl Follower<'_> {
    /// Runs until the receiver is dropped.
    async fn run(&mut self) {
        let mut backoff = Backoff::default();
        loop {
            let (progress, end) = self.read_and_watch().await;
            if progress {
                backoff = Backoff::default();
            }
            let gone = match end {
                StopReason::ReaderGone => return,
                // The revisions that the watch needs were compacted, so all keys must be listed
                // again. This is not an outage, so send no `Lost` event. The pause below still
                // applies, so that repeated compactions cannot cause a busy loop.
                StopReason::Store(StoreError::Compacted) => Ok(()),
                StopReason::Store(error) => self.events.send(FollowEvent::Lost(error)).await,
            };
            if gone.is_err() {
                return;
            }
            backoff.wait().await;
        }
    }

    /// Reads the entries, and then watches them for changes. Returns whether the watch reported
    /// anything, and why it ended.
    async fn read_and_watch(&mut self) -> (bool, StopReason) {
        let mut progress = false;
        let Err(end) = self.watch(&mut progress).await;
        (progress, end)
    }

    async fn watch(&mut self, progress: &mut bool) -> Result<!, StopReason> {
        let from = self.read().await?;
        let mut watched = match self.is_quiet {
            true => self.store.watch_quietly(self.prefix, from).await?,
            false => self.store.watch(self.prefix, from).await?,
        };
        while let Some(batch) = watched.recv().await {
            let batch = batch?;
            *progress = true;
            self.remember(&batch);
            self.send(FollowEvent::Changes(batch)).await?;
        }
        Err(StoreError::Unavailable("the watch ended".to_owned()).into())
    }

    /// Reads the store, and sends an event with the missed changes or with all entries. Returns the
    /// revision to watch from.
    async fn read(&mut self) -> Result<i64, StopReason> {
        let missed = match &self.reported {
            Some(known) => self.missed_changes(known).await?,
            None => None,
        };
        let (revision, message) = match missed {
            Some(batch) => (batch.revision, FollowEvent::Changes(batch)),
            None => {
                let snapshot = self.store.range(self.prefix).await?;
                (snapshot.revision, FollowEvent::Reset(snapshot))
            }
        };
        match &message {
            FollowEvent::Reset(snapshot) => {
                let keys =
                    snapshot.entries.iter().map(|it| (it.key.clone(), it.revision)).collect();
                self.reported =
                    Some(ReportedEntries { store: self.store.identity(), revision, keys });
            }
            FollowEvent::Changes(batch) => self.remember(batch),
            FollowEvent::Lost(_) => {}
        }
        self.send(message).await?;
        Ok(revision + 1)
    }

    /// Returns the changes since the last event. Lists all keys, but fetches only the values that
    /// changed. Returns `None` if the store now belongs to another cluster, or was reset to an
    /// earlier revision.
    async fn missed_changes(&self, known: &ReportedEntries) -> Result<Option<Batch>, StoreError> {
        let there = self.store.keys(self.prefix).await?;
        if there.revision < known.revision || self.store.identity() != known.store {
            return Ok(None);
        }
        let next = known.revision + 1;
        // A restored store can have the same identity and a higher revision, but another past.
        let mut old = there.entries.iter().filter(|entry| entry.revision < next);
        if old.any(|entry| known.keys.get(&entry.key) != Some(&entry.revision)) {
            return Ok(None);
        }
        let mut revision = there.revision;
        let mut changes = Vec::new();
        if there.entries.iter().any(|entry| entry.revision >= next) {
            let changed = self.store.changed(self.prefix, next).await?;
            // The keys and the changed values come from two separate requests. Each request may see
            // a different revision of the store. Resume the watch after the older revision, so that
            // no change between the two requests is lost.
            revision = revision.min(changed.revision);
            changes.extend(changed.entries.into_iter().map(Change::Put));
        }
        let there: BTreeSet<String> = there.entries.into_iter().map(|entry| entry.key).collect();
        let gone = known.keys.keys().filter(|key| !there.contains(*key)).cloned();
        changes.extend(gone.map(|key| Change::Delete { key }));
        Ok(Some(Batch { revision, changes }))
    }

    fn remember(&mut self, batch: &Batch) {
        let Some(known) = &mut self.reported else { return };
        known.revision = batch.revision;
        for change in &batch.changes {
            match change {
                Change::Put(entry) => known.keys.insert(entry.key.clone(), entry.revision),
                Change::Delete { key } => known.keys.remove(key),
            };
        }
    }

    async fn send(&self, message: FollowEvent) -> Result<(), StopReason> {
        self.events.send(message).await.map_err(|_| StopReason::ReaderGone)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use std::time::Duration;

    use async_trait::async_trait;
    use tokio::time::timeout;

    use super::*;
    use crate::store::memory::MemoryStore;
    use crate::store::{Committed, LeaseId, Op, Txn, WatchReceiver};

    const PATIENCE: Duration = Duration::from_secs(120);

    /// A store for tests. A test can inject errors into the store's calls, and can end a watch
    /// early.
    #[derive(Default)]
    struct UnreliableStore {
        inner: MemoryStore,
        ranges: Mutex<Vec<StoreError>>,
        watches: Mutex<Vec<StoreError>>,
        /// If set, each watch ends with this error after its first batch.
        ends_early: Option<StoreError>,
        /// Counts the calls to `range`, which reads all entries below a prefix. Calls with an
        /// injected error are not counted.
        reads: AtomicUsize,
        /// Pretend that the store was reset to an earlier revision.
        reset: AtomicBool,
    }

    fn fail(script: &Mutex<Vec<StoreError>>) -> Result<(), StoreError> {
        script.lock().unwrap().pop().map_or(Ok(()), Err)
    }

    #[async_trait]
    impl Store for UnreliableStore {
        async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
            fail(&self.ranges)?;
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.inner.range(prefix).await
        }

        async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
            let mut keys = self.inner.keys(prefix).await?;
            if self.reset.load(Ordering::Relaxed) {
                keys.revision = 0;
            }
            Ok(keys)
        }

        async fn changed(&self, prefix: &str, since: i64) -> Result<Snapshot, StoreError> {
            self.inner.changed(prefix, since).await
        }

        async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
            fail(&self.watches)?;
            let mut all = self.inner.watch(prefix, from).await?;
            let Some(end) = self.ends_early.clone() else { return Ok(all) };
            let (to, first) = mpsc::channel(2);
            tokio::spawn(async move {
                if let Some(batch) = all.recv().await {
                    to.send(batch).await.ok();
                    to.send(Err(end)).await.ok();
                }
            });
            Ok(first)
        }

        async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
            self.inner.txn(txn).await
        }

        async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
            self.inner.grant(ttl).await
        }

        async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
            self.inner.refresh(lease).await
        }

        async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
            self.inner.revoke(lease).await
        }
    }

    async fn put(store: &UnreliableStore, key: &str, value: &str) {
        let op = Op::Put { key: key.to_owned(), value: value.into(), lease: None };
        store.inner.txn(Txn { when: Vec::new(), then: vec![op] }).await.unwrap();
    }

    async fn next(messages: &mut mpsc::Receiver<FollowEvent>) -> String {
        let message = timeout(PATIENCE, messages.recv()).await.unwrap().unwrap();
        match message {
            FollowEvent::Reset(snapshot) => format!("reset {}", snapshot.entries.len()),
            FollowEvent::Changes(batch) => format!("changes {}", batch.changes.len()),
            FollowEvent::Lost(error) => format!("lost {error}"),
        }
    }

    #[tokio::test]
    async fn follower_sends_all_entries_and_then_changes() {
        let store = Arc::new(UnreliableStore::default());
        put(&store, "/a/1", "").await;
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        assert_eq!(next(&mut messages).await, "reset 1");
        put(&store, "/a/2", "").await;
        assert_eq!(next(&mut messages).await, "changes 1");
    }

    #[tokio::test]
    async fn compaction_causes_a_new_read_but_no_lost_event() {
        let watches = Mutex::new(vec![StoreError::Compacted]);
        let store = Arc::new(UnreliableStore { watches, ..UnreliableStore::default() });
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        assert_eq!(next(&mut messages).await, "reset 0");
        assert_eq!(next(&mut messages).await, "changes 0");
    }

    #[tokio::test]
    async fn follower_reads_only_missed_changes_after_interruption() {
        let watches = Mutex::new(vec![StoreError::Compacted]);
        let store = Arc::new(UnreliableStore { watches, ..UnreliableStore::default() });
        for name in ["gone", "kept", "put"] {
            put(&store, &format!("/a/{name}"), "old").await;
        }
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        assert_eq!(next(&mut messages).await, "reset 3");
        // The store rejects the follower's first watch. So the follower must find the next two
        // changes by reading the store.
        put(&store, "/a/put", "new").await;
        let delete = vec![Op::Delete { key: "/a/gone".to_owned() }];
        store.inner.txn(Txn { when: Vec::new(), then: delete }).await.unwrap();
        let FollowEvent::Changes(batch) =
            timeout(PATIENCE, messages.recv()).await.unwrap().unwrap()
        else {
            panic!("everything was read again");
        };
        let shown: Vec<String> = batch
            .changes
            .iter()
            .map(|change| match change {
                Change::Put(one) => format!("{} {}", one.key, String::from_utf8_lossy(&one.value)),
                Change::Delete { key } => format!("-{key}"),
            })
            .collect();
        assert_eq!(shown, ["/a/put new", "-/a/gone"]);
        assert_eq!(store.reads.load(Ordering::Relaxed), 1, "whole reads");
        put(&store, "/a/kept", "later").await;
        assert_eq!(next(&mut messages).await, "changes 1");
    }

    #[tokio::test]
    async fn store_with_an_older_revision_is_read_completely() {
        let short = Some(StoreError::Unavailable("broken".to_owned()));
        let store = Arc::new(UnreliableStore { ends_early: short, ..UnreliableStore::default() });
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        assert_eq!(next(&mut messages).await, "reset 0");
        put(&store, "/a/1", "").await;
        assert_eq!(next(&mut messages).await, "changes 1");
        store.reset.store(true, Ordering::Relaxed);
        assert_eq!(next(&mut messages).await, "lost the store is unavailable: broken");
        assert_eq!(next(&mut messages).await, "reset 1");
    }

    #[tokio::test]
    async fn follower_reports_unreachable_store_and_retries() {
        let down = || StoreError::Unavailable("down".to_owned());
        let ranges = Mutex::new(vec![down(), down()]);
        let store = Arc::new(UnreliableStore { ranges, ..UnreliableStore::default() });
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        for expected in ["lost the store is unavailable: down"; 2] {
            assert_eq!(next(&mut messages).await, expected);
        }
        assert_eq!(next(&mut messages).await, "reset 0");
    }

    #[tokio::test]
    async fn follower_stops_when_its_receiver_is_dropped() {
        let store = Arc::new(UnreliableStore::default());
        let messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        drop(messages);
        let alone = async {
            while Arc::strong_count(&store) > 1 {
                tokio::task::yield_now().await;
            }
        };
        timeout(PATIENCE, alone).await.unwrap();
    }

    #[tokio::test]
    async fn follower_loses_no_change_when_watches_break() {
        let short = Some(StoreError::Unavailable("broken".to_owned()));
        let store = Arc::new(UnreliableStore { ends_early: short, ..UnreliableStore::default() });
        let mut messages = follow(Arc::clone(&store) as Arc<dyn Store>, "/a/");
        let mut known: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let mut gaps = 0;
        let mut written = 0;
        let last = (b"9".to_vec(), "/a/6");
        while known.get(last.1) != Some(&last.0) {
            if written < 10 {
                put(&store, &format!("/a/{}", written * 4 % 10), &written.to_string()).await;
                written += 1;
            }
            match timeout(PATIENCE, messages.recv()).await.unwrap().unwrap() {
                FollowEvent::Reset(snapshot) => {
                    known = snapshot.entries.into_iter().map(|e| (e.key, e.value)).collect();
                }
                FollowEvent::Changes(batch) => {
                    known.extend(batch.changes.into_iter().filter_map(|c| {
                        let Change::Put(entry) = c else { return None };
                        Some((entry.key, entry.value))
                    }))
                }
                FollowEvent::Lost(_) => gaps += 1,
            }
        }
        let all = store.inner.range("/a/").await.unwrap().entries;
        assert_eq!(known, all.into_iter().map(|e| (e.key, e.value)).collect());
        assert!(gaps > 1, "the watch broke");
    }

    #[tokio::test]
    async fn store_with_another_past_is_read_again() {
        let store = UnreliableStore::default();
        put(&store, "/a/restored", "").await;
        let revision = store.inner.range("/").await.unwrap().revision;
        let (events, _receiver) = mpsc::channel(1);
        let follower = Follower {
            store: &store,
            prefix: "/a/",
            events: &events,
            reported: None,
            is_quiet: false,
        };
        let known = ReportedEntries { store: None, revision, keys: BTreeMap::new() };
        assert!(follower.missed_changes(&known).await.unwrap().is_none());
    }
}
