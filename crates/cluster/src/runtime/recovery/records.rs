//! Updates the cluster's keys after a recovery. Increases the epoch, which counts the recoveries.
//! Deletes the keys that describe running agents, old members and pending changes.

use crate::etcd_store::EtcdStore;
use crate::records::keys::{self, ClusterRecord, PerHost, SizeRecord};
use quorate_base::store::{Op, Store, Txn};

/// Updates the records in the store after a recovery. Returns the cluster's UUID from before the
/// update.
///
/// A recovery from a snapshot creates a new cluster. In that case, the parameter `other` holds the
/// new cluster's UUID and etcd cluster token. If the recovery keeps the existing cluster, `other`
/// is `None`.
pub(crate) async fn renew(
    store: &EtcdStore,
    other: Option<(String, String)>,
) -> Result<String, String> {
    let (lists, _) = store.read_many(&[keys::cluster()]).await.map_err(|why| why.to_string())?;
    let entry = lists.first().and_then(|list| list.first());
    let record: Option<ClusterRecord> = entry.and_then(|entry| keys::read(&entry.value));
    let mut record = record.ok_or("the data does not belong to a quorate cluster")?;
    let former = record.uuid.clone();
    record.epoch = record.epoch.saturating_add(1);
    if let Some((uuid, token)) = other {
        (record.uuid, record.token) = (uuid, token);
    }
    let mut then = vec![Op::Put { key: keys::cluster(), value: keys::write(&record), lease: None }];
    for prefix in gone() {
        let found = store.range(&prefix).await.map_err(|why| why.to_string())?;
        then.extend(found.entries.into_iter().map(|entry| Op::Delete { key: entry.key }));
    }
    write(store, &then).await?;
    Ok(former)
}

/// Reads the desired number of voters.
pub(super) async fn size(store: &EtcdStore) -> Result<Option<SizeRecord>, String> {
    let (lists, _) = store.read_many(&[keys::size()]).await.map_err(|why| why.to_string())?;
    Ok(lists.first().and_then(|list| keys::read(&list.first()?.value)))
}

/// Commits the writes in several transactions. That is safe, since no other process uses this etcd,
/// and a failed recovery discards its data.
pub(super) async fn write(store: &EtcdStore, writes: &[Op]) -> Result<(), String> {
    for some in writes.chunks(crate::leader::writes::SWEEP) {
        let txn = Txn { when: Vec::new(), then: some.to_vec() };
        store.txn(txn).await.map_err(|why| why.to_string())?;
    }
    Ok(())
}

/// The key prefixes that a recovery deletes. The list includes the keys that mark agents as
/// running. The hosts of the old cluster may never return, so the store must not show their agents
/// as still running.
fn gone() -> Vec<String> {
    let mut prefixes =
        vec![keys::controller(), keys::change(), keys::decision(), keys::endpoints()];
    let kinds = [
        PerHost::Host,
        PerHost::Volunteer,
        PerHost::Nominate,
        PerHost::Leave,
        PerHost::Away,
        PerHost::Quarantine,
        PerHost::Order,
    ];
    prefixes.extend(kinds.map(PerHost::all));
    // An old question could start a job that nobody waits for.
    prefixes.push(format!("{}ask/", quorate_base::store::PREFIX));
    prefixes
}
