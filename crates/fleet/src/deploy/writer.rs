//! Writes deploys to the store. Only one `quorate deploy` command can write at a time.
//!
//! A small deploy is one transaction and needs no lock. A command that needs several transactions
//! takes the deploy lock, which is a key with a lease. Each transaction checks that the command
//! still holds the lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::CommandError;
use crate::known::{Known, read_deploys, silent};
use crate::lock::Lock;
use quorate_base::store::{Compare, Op, Store, StoreError, Txn};
use quorate_exchange::deploys::{self, DeployRecord, PIECE_BYTES};

/// How long a command tries to note the failures of a deploy.
const NOTE: Duration = Duration::from_secs(2);
/// How many pieces of a deploy's data are written in one transaction. A piece has up to 500 KiB,
/// and etcd limits a transaction to 1.5 MiB.
const PIECES: usize = 2;
/// The maximum number of conditions or deletions in one transaction. etcd allows 128.
const OPERATIONS: usize = 100;

/// Writes deploys while holding the deploy lock.
pub(super) struct Writer {
    store: Arc<dyn Store>,
    lock: Lock,
}

impl Writer {
    /// Takes the deploy lock. Waits if another command holds it.
    pub(super) async fn lock(store: &Arc<dyn Store>, by: &str) -> Result<Self, CommandError> {
        let lock = Lock::take(store, &deploys::deployer_key(), by, "deploying").await?;
        Ok(Writer { store: store.clone(), lock })
    }

    /// Releases the deploy lock.
    pub(super) async fn unlock(self) {
        self.lock.unlock().await;
    }

    /// Makes these changes if this command still holds the lock.
    async fn write(&self, then: Vec<Op>) -> Result<(), CommandError> {
        let when = vec![self.lock.is_held()];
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
            key: deploys::data_key(self.id, at),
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
        when.push(Compare::Missing(deploys::deployer_key()));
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
    Op::Put { key: deploys::key(id), value: record.encode(), lease: None }
}

/// Notes in the record of each deploy on which hosts it has failed or recovered, for `quorate
/// deploy list` and later rollbacks. An error or a concurrent change ends the attempt, because the
/// next command looks at the hosts again.
pub(super) async fn note_outcomes(store: &dyn Store, records: BTreeMap<u64, DeployRecord>) {
    for (id, noted) in records {
        let key = deploys::key(id);
        let note = async {
            let entry = store.range(&key).await.ok()?.entries.pop()?;
            let mut record = DeployRecord::decode(&entry.value)?;
            record.failed.extend(noted.failed);
            record.recovered = noted.recovered;
            record.health.merge(noted.health);
            let when = vec![Compare::Revision(key.clone(), entry.revision)];
            let txn = Txn { when, then: vec![put_record(id, &record)] };
            store.txn(txn).await.ok()
        };
        drop(tokio::time::timeout(NOTE, note).await);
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
    let Ok(lock) = Lock::try_take(store, &deploys::deployer_key(), by).await? else {
        return Ok(());
    };
    let writer = Writer { store: store.clone(), lock };
    let deleted = writer.delete_unused(known).await;
    writer.unlock().await;
    deleted
}

/// Returns the keys that can be deleted. An old deploy can be deleted if no known host needs it.
/// Uploaded data can be deleted if it is not part of any deploy.
async fn unused_keys(store: &dyn Store, known: &Known) -> Result<Vec<String>, CommandError> {
    let data = store.keys(&deploys::data_prefix(None)).await.map_err(silent)?.entries;
    let deploys = read_deploys(store).await?;
    let hosts: Vec<_> = known.hosts.keys().cloned().collect();
    let old = deploys.removable(&hosts, &known.running());
    let unused = data.into_iter().filter(|entry| {
        let Some((id, piece)) = deploys::data_of(&entry.key) else { return true };
        // The data of a deploy is split into numbered pieces. An interrupted upload may have used
        // the same deploy number before. If that upload was larger, its extra pieces are still in
        // the store but are unused.
        let is_extra = deploys.get(id).is_some_and(|record| piece >= record.pieces());
        !deploys.is_known(id) || old.contains(&id) || is_extra
    });
    // A deploy has one key for its record and further keys for its data. The keys are deleted in
    // the order of this list. Put the records first, so that no host finds a record without its
    // data.
    Ok(old.iter().map(|id| deploys::key(*id)).chain(unused.map(|entry| entry.key)).collect())
}
