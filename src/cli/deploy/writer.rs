//! Writes deploys to the store. Only one `quorate deploy` command can write at a time.
//!
//! A small deploy is one transaction and needs no lock. A command that needs several transactions
//! takes the deploy lock, which is a key with a lease. Each transaction checks that the command
//! still holds the lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::AbortHandle;

use super::site::{Known, read_deploys, silent};
use crate::agent::tell;
use crate::cli::site::CommandError;
use crate::deploy::progress::{self, HostState};
use crate::deploy::{self, DeployRecord, Deploys, PIECE_BYTES};
use crate::ident::{HostName, shown};
use crate::store::{Change, Compare, LeaseId, Op, Snapshot, Store, StoreError, Txn};

/// If a command is killed, its lock expires after this time.
const LEASE: Duration = Duration::from_secs(30);
/// How long a command waits for the store when it releases the deploy lock.
const RELEASE: Duration = Duration::from_secs(2);
/// How often a command renews the lease of the deploy lock while it holds the lock.
const RENEWAL: Duration = Duration::from_secs(10);
/// How many pieces of a deploy's data are written in one transaction. A piece has up to 500 KiB,
/// and etcd limits a transaction to 1.5 MiB.
const PIECES: usize = 2;
/// The maximum number of conditions or deletions in one transaction. etcd allows 128.
const OPERATIONS: usize = 100;
/// The maximum number of failed hosts that a record names. Every host reads every record.
const FAILED_MAX: usize = 20;

/// Identifies the command that holds the lock. Stored as the value of the lock key.
#[derive(Serialize, Deserialize)]
struct Holder {
    by: String,
    /// A random UUID. It distinguishes two `quorate deploy` processes of the same user.
    run: String,
}

/// The lease of the deploy lock, while this process holds the lock. It is global so that
/// [`release`] can revoke it after Ctrl-C.
static HELD: Mutex<Option<(Arc<dyn Store>, LeaseId)>> = Mutex::new(None);

/// Releases the deploy lock in the store, if this process holds that lock.
pub(super) async fn release() {
    let held = HELD.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some((store, lease)) = held
        && let Ok(Err(error)) = tokio::time::timeout(RELEASE, store.revoke(lease)).await
    {
        tracing::debug!(
            %error,
            "cannot release the deploy lock; it will be released when its lease expires"
        );
    }
}

/// Writes deploys while holding the deploy lock.
pub(super) struct Writer {
    store: Arc<dyn Store>,
    /// The revision at which this command got the lock.
    revision: i64,
    renewal: AbortHandle,
}

impl Writer {
    /// Takes the deploy lock. Waits if another command holds it.
    pub(super) async fn lock(store: &Arc<dyn Store>, by: &str) -> Result<Self, CommandError> {
        let mut is_reported = false;
        loop {
            let other = match Writer::try_lock(store, by).await? {
                Ok(writer) => return Ok(writer),
                Err(other) => other,
            };
            let Some(entry) = other.entries.first() else { continue };
            if !is_reported {
                let other = serde_json::from_slice::<Holder>(&entry.value);
                let other = other.map_or_else(|_| "another command".to_owned(), |one| one.by);
                tell(format_args!("waiting   for {}, who is deploying\n", shown(&other)));
                is_reported = true;
            }
            wait_for_removal(&**store, &entry.key, other.revision + 1).await?;
        }
    }

    /// Takes the lock if it is free. Otherwise, returns `Ok(Err(snapshot))` with a snapshot of the
    /// lock key. The snapshot is empty if the lock was released right after this attempt.
    async fn try_lock(
        store: &Arc<dyn Store>,
        by: &str,
    ) -> Result<Result<Self, Snapshot>, CommandError> {
        let key = deploy::deployer_key();
        let holder = Holder { by: by.to_owned(), run: uuid::Uuid::new_v4().to_string() };
        let value = serde_json::to_vec(&holder).map_err(super::failed)?;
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
        let renewal = tokio::spawn(renew(store.clone(), lease)).abort_handle();
        Ok(Ok(Writer { store: store.clone(), revision: entry.revision, renewal }))
    }

    /// Releases the deploy lock.
    pub(super) async fn unlock(self) {
        self.renewal.abort();
        release().await;
    }

    /// Makes these changes if this command still holds the lock.
    async fn write(&self, then: Vec<Op>) -> Result<(), CommandError> {
        let when = vec![Compare::Revision(deploy::deployer_key(), self.revision)];
        match self.store.txn(Txn { when, then }).await.map_err(silent)?.applied {
            true => Ok(()),
            false => Err(CommandError::failed(
                "the deploy lock expired because this command stalled, and someone else may be \
                 deploying now; run the command again",
            )),
        }
    }

    /// Writes the data of a deploy, and then its record. `progress` is called with the number of
    /// bytes written so far.
    pub(super) async fn store(
        &self,
        upload: &Upload<'_>,
        progress: impl Fn(usize),
    ) -> Result<(), CommandError> {
        let (mut pieces, mut written) = (upload.pieces(), 0);
        while written < upload.data.len() {
            self.write(pieces.by_ref().take(PIECES).collect()).await?;
            written = upload.data.len().min(written + PIECES * PIECE_BYTES);
            progress(written);
        }
        let record = put_record(upload.id, &upload.record);
        self.write(vec![record]).await.map_err(|error| upload.uncertain(error))
    }

    /// Writes several records at once.
    pub(super) async fn records(&self, all: &[(u64, DeployRecord)]) -> Result<(), CommandError> {
        self.write(all.iter().map(|(id, record)| put_record(*id, record)).collect()).await
    }

    async fn delete_unused(&self, known: &Known) -> Result<(), CommandError> {
        for some in unused_keys(&*self.store, known).await?.chunks(OPERATIONS) {
            self.write(some.iter().map(|key| Op::Delete { key: key.clone() }).collect()).await?;
        }
        Ok(())
    }
}

/// A deploy to write.
pub(super) struct Upload<'a> {
    pub(super) id: u64,
    pub(super) record: DeployRecord,
    /// The deploy's packed files. Empty if the files are already in the store. In that case, only
    /// `record` is written.
    pub(super) data: &'a [u8],
}

impl Upload<'_> {
    fn pieces(&self) -> impl Iterator<Item = Op> {
        (0..).zip(self.data.chunks(PIECE_BYTES)).map(|(at, piece)| Op::Put {
            key: deploy::data_key(self.id, at),
            value: piece.to_vec(),
            lease: None,
        })
    }

    /// Writes the deploy in one transaction. Returns `false` if the deploy is too large for one
    /// transaction, or if another command holds the lock. Also returns `false` if the stored
    /// deploys have changed since `known` was read.
    pub(super) async fn store_without_lock(
        &self,
        store: &dyn Store,
        known: &Known,
    ) -> Result<bool, CommandError> {
        let mut when = known.unchanged();
        if self.data.len() > PIECES * PIECE_BYTES || when.len() > OPERATIONS {
            return Ok(false);
        }
        when.push(Compare::Missing(deploy::deployer_key()));
        let then = self.pieces().chain([put_record(self.id, &self.record)]).collect();
        let committed = store.txn(Txn { when, then }).await.map_err(|error| match error {
            StoreError::Refused(_) => silent(error),
            _ => self.uncertain(silent(error)),
        })?;
        if committed.applied || !committed.repeated {
            return Ok(committed.applied);
        }
        // The transaction was retried, and the retry failed. But an earlier attempt may have
        // succeeded, and only its response was lost. So check whether the deploy is in the store.
        let deploys = read_deploys(store).await.map_err(|error| self.uncertain(error))?;
        Ok(deploys.get(self.id) == Some(&self.record))
    }

    /// Extends an error message with a note that the deploy may have been stored anyway.
    fn uncertain(&self, error: CommandError) -> CommandError {
        let (why, id) = (&error.sentence, self.id);
        let sentence = format!(
            "{why}; deploy {id} may have been stored despite this error; see \
             `quorate deploy status`"
        );
        CommandError { sentence, ..error }
    }
}

fn put_record(id: u64, record: &DeployRecord) -> Op {
    Op::Put { key: deploy::key(id), value: record.encode(), lease: None }
}

/// Notes in the record of each deploy on which hosts it has failed, for `quorate deploy list`. The
/// note is only for display, so an error or a concurrent change of the record ends the attempt.
pub(super) async fn note_failures(
    store: &dyn Store,
    deploys: &Deploys,
    states: &BTreeMap<HostName, HostState>,
) {
    for (id, hosts) in progress::failures(states, deploys) {
        let key = deploy::key(id);
        let note = async {
            let entry = store.range(&key).await.ok()?.entries.pop()?;
            let mut record = DeployRecord::decode(&entry.value)?;
            let room = FAILED_MAX.saturating_sub(record.failed.len());
            record.failed.extend(hosts.into_iter().take(room));
            let when = vec![Compare::Revision(key.clone(), entry.revision)];
            let txn = Txn { when, then: vec![put_record(id, &record)] };
            (room > 0).then(|| store.txn(txn))?.await.ok()
        };
        drop(tokio::time::timeout(RELEASE, note).await);
    }
}

/// Removes old deploys and the data of interrupted uploads. If another command holds the deploy
/// lock, removes nothing. A later deploy will then clean up.
pub(super) async fn clean(
    store: &Arc<dyn Store>,
    by: &str,
    known: &Known,
) -> Result<(), CommandError> {
    if unused_keys(&**store, known).await?.is_empty() {
        return Ok(());
    }
    let Ok(writer) = Writer::try_lock(store, by).await? else { return Ok(()) };
    let deleted = writer.delete_unused(known).await;
    writer.unlock().await;
    deleted
}

/// Returns the keys that can be deleted. An old deploy can be deleted if no known host needs it.
/// Uploaded data can be deleted if it is not part of any deploy.
async fn unused_keys(store: &dyn Store, known: &Known) -> Result<Vec<String>, CommandError> {
    let data = store.keys(&deploy::data_prefix(None)).await.map_err(silent)?.entries;
    let deploys = read_deploys(store).await?;
    let hosts: Vec<_> = known.hosts.keys().cloned().collect();
    let old = deploys.removable(&hosts, &known.running());
    let unused = data.into_iter().filter(|entry| {
        let Some((id, piece)) = deploy::data_of(&entry.key) else { return true };
        // The data of a deploy is split into numbered pieces. An interrupted upload may have used
        // the same deploy number before. If that upload was larger, its extra pieces are still in
        // the store but are unused.
        let is_extra = deploys.get(id).is_some_and(|record| piece >= record.pieces());
        !deploys.is_known(id) || old.contains(&id) || is_extra
    });
    // A deploy has one key for its record and further keys for its data. The keys are deleted in
    // the order of this list. Put the records first, so that no host finds a record without its
    // data.
    Ok(old.iter().map(|id| deploy::key(*id)).chain(unused.map(|entry| entry.key)).collect())
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

async fn renew(store: Arc<dyn Store>, lease: LeaseId) {
    loop {
        tokio::time::sleep(RENEWAL).await;
        if let Err(error) = store.refresh(lease).await {
            tracing::debug!(%error, "cannot renew the deploy lock");
        }
    }
}

/// Waits until the key is deleted.
async fn wait_for_removal(store: &dyn Store, key: &str, from: i64) -> Result<(), CommandError> {
    let mut watch = store.watch(key, from).await.map_err(silent)?;
    while let Some(batch) = watch.recv().await {
        let batch = batch.map_err(silent)?;
        let is_gone = |change: &Change| matches!(change, Change::Delete { key: one } if one == key);
        if batch.changes.iter().any(is_gone) {
            return Ok(());
        }
    }
    Ok(())
}
