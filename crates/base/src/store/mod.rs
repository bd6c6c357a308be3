//! The shared key-value store. In a cluster, etcd provides it. A standalone agent keeps it in
//! memory.
//!
//! All functions take full keys: the caller, not the store, adds [`PREFIX`].

use std::time::Duration;

use async_trait::async_trait;
use thiserror::Error;
use tokio::sync::mpsc;

pub mod follow;
pub mod host_settings;
pub mod memory;
pub mod read_only;
pub mod retry;

/// The prefix of all keys.
pub const PREFIX: &str = "/quorate/1/";

/// The maximum number of batches that can wait in a watch's queue if the reader is slow. When the
/// queue is full, the watch pauses.
pub const WATCH_QUEUE: usize = 64;

/// Id of a lease. When a lease ends, the keys bound to it are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseId(pub i64);

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The full key.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
    /// The revision of the key's last change.
    pub revision: i64,
    /// The lease that the key is bound to.
    pub lease: Option<LeaseId>,
}

/// All entries below a prefix at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The entries, sorted by key.
    pub entries: Vec<Entry>,
    /// The revision of the store when the snapshot was taken.
    pub revision: i64,
}

impl Snapshot {
    /// The entry with exactly this key.
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }
}

/// One change below a watched prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The key was created or got a new value.
    Put(Entry),
    /// The key was deleted.
    Delete {
        /// The full key.
        key: String,
    },
}

/// The changes of one or more revisions, in order. A revision is never split between batches.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The newest revision in this batch.
    pub revision: i64,
    /// The changes.
    pub changes: Vec<Change>,
}

/// Receives the results of a watch. An error is always the last result.
pub type WatchReceiver = mpsc::Receiver<Result<Batch, StoreError>>;

/// A condition of a transaction.
///
/// There is deliberately no condition on a key's value. If the key is missing, etcd treats every
/// comparison of its value as false, even "not equal" (etcd-io/etcd#10566).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    /// The key does not exist.
    Missing(String),
    /// True if the key was last changed at this revision.
    Revision(String, i64),
}

/// A write in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets the value of a key.
    Put {
        /// The full key.
        key: String,
        /// The value.
        value: Vec<u8>,
        /// The lease to bind the key to.
        lease: Option<LeaseId>,
    },
    /// Deletes a key.
    Delete {
        /// The full key.
        key: String,
    },
}

/// A transaction. It makes all of its writes if all conditions hold, and none otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions.
    pub when: Vec<Compare>,
    /// The writes.
    pub then: Vec<Op>,
}

/// The result of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Whether the conditions held and the writes were made.
    pub applied: bool,
    /// Whether the transaction was sent more than once, because an attempt got no usable answer. If
    /// so, the writes may have been made even if `applied` is false. The first attempt may have
    /// succeeded and changed the keys. The second attempt may then find that the conditions no
    /// longer hold.
    pub repeated: bool,
    /// The revision of the store after the transaction.
    pub revision: i64,
}

/// Why a request to the store failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoreError {
    /// No endpoint answers, or there is no leader. A later request may succeed.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// The requested revision was compacted. The caller has to read all entries again.
    #[error("etcd has compacted the requested revision")]
    Compacted,
    /// The lease has ended.
    #[error("the etcd lease has expired or was revoked")]
    LeaseGone,
    /// The store rejected the request. A retry would be rejected too.
    #[error("the store rejected the request: {0}")]
    Refused(Rejection),
}

/// Why the store rejected a request. Each variant has the store's own text.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Rejection {
    /// This host lacks the right to make the request.
    #[error("{0}")]
    PermissionDenied(String),
    /// The database has reached its quota.
    #[error("{0}")]
    DatabaseFull(String),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

/// A key-value store with revisions, watches, transactions and leases.
#[async_trait]
pub trait Store: Send + Sync {
    /// Returns all entries whose keys start with `prefix`. The prefix can also be a complete key.
    /// The read is linearizable.
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError>;
    /// Reads one key.
    async fn get(&self, key: &str) -> Result<Option<Entry>, StoreError> {
        Ok(self.range(key).await?.entries.into_iter().find(|entry| entry.key == key))
    }
    /// Returns one snapshot per prefix. Each snapshot is at least as recent as the preceding
    /// snapshot.
    async fn ranges(&self, prefixes: &[String]) -> Result<Vec<Snapshot>, StoreError> {
        let mut snapshots = Vec::new();
        for prefix in prefixes {
            snapshots.push(self.range(prefix).await?);
        }
        Ok(snapshots)
    }
    /// Does the same as [`Store::range`], but leaves the values empty.
    async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let mut all = self.range(prefix).await?;
        all.entries.iter_mut().for_each(|entry| entry.value = Vec::new());
        Ok(all)
    }
    /// Returns the entries below `prefix` that were changed at or after revision `since`.
    async fn changed(&self, prefix: &str, since: i64) -> Result<Snapshot, StoreError> {
        let mut all = self.range(prefix).await?;
        all.entries.retain(|entry| entry.revision >= since);
        Ok(all)
    }
    /// The id of the cluster behind this store, if known. If the id changes, earlier results and
    /// revisions are meaningless.
    fn identity(&self) -> Option<u64> {
        None
    }
    /// Watches all changes below `prefix`, starting with revision `from`. With 0, the watch starts
    /// now. To end the watch, drop the receiver.
    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError>;
    /// Like [`Store::watch`], but the watch causes no traffic while nothing changes. It learns of a
    /// dead member from the other requests of this store.
    async fn watch_quietly(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.watch(prefix, from).await
    }
    /// Runs a transaction.
    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError>;
    /// Creates a lease that ends `ttl` after its last refresh.
    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError>;
    /// Resets the lease's remaining time to its `ttl`.
    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError>;
    /// Ends the lease and deletes its keys, all in one revision.
    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError>;
    /// Whether a server answers over a new connection. It is one of `urls`, or any server if that
    /// list is empty.
    async fn accepts_connection(&self, _urls: &[String]) -> bool {
        true
    }
    /// Whether leases need regular refreshing to stay alive. In the store of a standalone agent,
    /// leases never expire.
    fn leases_expire(&self) -> bool {
        true
    }
}
