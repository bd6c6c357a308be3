//! A lock in the store. It is a key with a lease, so a killed command cannot keep it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::AbortHandle;

use super::CommandError;
use super::known::silent;
use quorate_base::ident::shown;
use quorate_base::stderr::tell;
use quorate_base::store::{Change, Compare, LeaseId, Op, Snapshot, Store, Txn};
use quorate_base::task;

/// If a command is killed, its lock expires after this time.
const LEASE: Duration = Duration::from_secs(30);
/// How long a command waits for the store when it releases the lock.
const RELEASE: Duration = Duration::from_secs(2);
/// How often a command renews the lease of the lock while it holds the lock.
const RENEWAL: Duration = Duration::from_secs(10);

/// Identifies the command that holds the lock. Stored as the value of the lock key.
#[derive(Serialize, Deserialize)]
struct Holder {
    by: String,
    /// A random UUID. It distinguishes two processes of the same user.
    run: String,
}

/// The lease of the lock, while this process holds the lock. It is global so that
/// [`release`] can revoke it after Ctrl-C.
static HELD: Mutex<Option<(Arc<dyn Store>, LeaseId)>> = Mutex::new(None);

/// Releases the lock in the store, if this process holds that lock.
pub async fn release() {
    let held = HELD.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some((store, lease)) = held
        && let Ok(Err(error)) = tokio::time::timeout(RELEASE, store.revoke(lease)).await
    {
        tracing::debug!(
            %error,
            "cannot release the lock; it will be released when its lease expires"
        );
    }
}

/// A lock that this process holds. It holds at most one.
pub(crate) struct Lock {
    key: String,
    /// Keys with this lease vanish together with the lock.
    pub(crate) lease: LeaseId,
    /// The revision at which this command got the lock.
    revision: i64,
    renewal: AbortHandle,
}

impl Lock {
    /// Takes the lock. Waits if another command holds it.
    pub(crate) async fn take(
        store: &Arc<dyn Store>,
        key: &str,
        by: &str,
        activity: &str,
    ) -> Result<Self, CommandError> {
        let mut is_reported = false;
        loop {
            let other = match Lock::try_take(store, key, by).await? {
                Ok(lock) => return Ok(lock),
                Err(other) => other,
            };
            let Some(entry) = other.entries.first() else { continue };
            if !is_reported {
                let other = serde_json::from_slice::<Holder>(&entry.value);
                let other = other.map_or_else(|_| "another command".to_owned(), |one| one.by);
                tell(format_args!("waiting   for {}, who is {activity}\n", shown(&other)));
                is_reported = true;
            }
            wait_for_removal(&**store, &entry.key, other.revision + 1).await?;
        }
    }

    /// Takes the lock if it is free. Otherwise, returns `Ok(Err(snapshot))` with a snapshot of the
    /// lock key. The snapshot is empty if the lock was released right after this attempt.
    pub(crate) async fn try_take(
        store: &Arc<dyn Store>,
        key: &str,
        by: &str,
    ) -> Result<Result<Self, Snapshot>, CommandError> {
        let key = key.to_owned();
        let holder = Holder { by: by.to_owned(), run: uuid::Uuid::new_v4().to_string() };
        let value = serde_json::json!(holder).to_string().into_bytes();
        let lease = store.grant(LEASE).await.map_err(silent)?;
        *HELD.lock().unwrap_or_else(PoisonError::into_inner) = Some((store.clone(), lease));
        let put = Op::Put { key: key.clone(), value: value.clone(), lease: Some(lease) };
        let txn = Txn { when: vec![Compare::Missing(key.clone())], then: vec![put] };
        store.txn(txn).await.map_err(silent)?;
        // A failed transaction does not prove that another command holds the lock. If a response is
        // lost, the store client retries the transaction. The first attempt may already have taken
        // the lock, and then the retry fails. So read the key to see who holds the lock.
        let mut found = store.range(&key).await.map_err(silent)?;
        found.entries.retain(|entry| entry.key == key);
        let Some(entry) = found.entries.first().filter(|entry| entry.value == value) else {
            release().await;
            return Ok(Err(found));
        };
        let renewal = task::spawn(renew(store.clone(), lease)).abort_handle();
        Ok(Ok(Lock { key, lease, revision: entry.revision, renewal }))
    }

    /// Releases the lock.
    pub(crate) async fn unlock(self) {
        self.renewal.abort();
        release().await;
    }

    /// The condition of a transaction that needs the lock.
    pub(crate) fn is_held(&self) -> Compare {
        Compare::Revision(self.key.clone(), self.revision)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

async fn renew(store: Arc<dyn Store>, lease: LeaseId) {
    loop {
        tokio::time::sleep(RENEWAL).await;
        if let Err(error) = store.refresh(lease).await {
            tracing::debug!(%error, "cannot renew the lock");
        }
    }
}

/// Waits until the key is deleted, or the watch ends because its member has gone down.
async fn wait_for_removal(store: &dyn Store, key: &str, from: i64) -> Result<(), CommandError> {
    let mut watch = store.watch(key, from).await.map_err(silent)?;
    while let Some(Ok(batch)) = watch.recv().await {
        let is_gone = |change: &Change| matches!(change, Change::Delete { key: one } if one == key);
        if batch.changes.iter().any(is_gone) {
            return Ok(());
        }
    }
    Ok(())
}
