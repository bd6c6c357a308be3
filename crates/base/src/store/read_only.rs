//! A read-only view of a store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{Committed, LeaseId, Rejection, Snapshot, Store, StoreError, Txn, WatchReceiver};

/// Passes reads to another store and rejects writes.
pub struct ReadOnlyStore {
    store: Arc<dyn Store>,
    why: String,
}

impl ReadOnlyStore {
    /// Creates a view of `store`. Writes fail with `why` as their reason.
    pub fn new(store: Arc<dyn Store>, why: String) -> Self {
        ReadOnlyStore { store, why }
    }

    fn reject<T>(&self) -> Result<T, StoreError> {
        Err(StoreError::Refused(Rejection::Other(self.why.clone())))
    }
}

#[async_trait]
impl Store for ReadOnlyStore {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.store.range(prefix).await
    }

    async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.store.keys(prefix).await
    }

    async fn changed(&self, prefix: &str, since: i64) -> Result<Snapshot, StoreError> {
        self.store.changed(prefix, since).await
    }

    fn identity(&self) -> Option<u64> {
        self.store.identity()
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.store.watch(prefix, from).await
    }

    async fn txn(&self, _txn: Txn) -> Result<Committed, StoreError> {
        self.reject()
    }

    async fn grant(&self, _ttl: Duration) -> Result<LeaseId, StoreError> {
        self.reject()
    }

    async fn refresh(&self, _lease: LeaseId) -> Result<(), StoreError> {
        self.reject()
    }

    async fn revoke(&self, _lease: LeaseId) -> Result<(), StoreError> {
        self.reject()
    }

    async fn accepts_connection(&self, urls: &[String]) -> bool {
        self.store.accepts_connection(urls).await
    }

    fn leases_expire(&self) -> bool {
        self.store.leases_expire()
    }
}
