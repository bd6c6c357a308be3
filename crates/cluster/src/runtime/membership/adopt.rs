//! Handles an etcd in which the key `cluster` is still missing. There are two cases:
//!
//! - Agents started this etcd. The cluster is then brand new, and its creator will write the key
//!   soon.
//! - The etcd is external. The first agent that connects then writes the key.

use std::time::Duration;

use tokio::time::timeout;

use crate::etcd::flags::is_member_name;
use crate::records::keys::{self, ClusterRecord};
use crate::runtime::{Context, now_seconds};
use quorate_base::store::{Change, Compare, Op, Store, Txn};

/// How long to wait for the first host to write the cluster record. After this time, the record is
/// reported as missing.
const FOUNDING: Duration = Duration::from_millis(500);

/// Waits until the host that creates the cluster has written the cluster record. `revision` is a
/// store revision at which the record did not exist yet.
pub(crate) async fn written(agent: &Context, revision: i64) -> Option<ClusterRecord> {
    let key = keys::cluster();
    let record = async {
        let mut changes = agent.store.watch(&key, revision + 1).await.ok()?;
        loop {
            let changes = changes.recv().await?.ok()?.changes;
            let put = changes.iter().find_map(|change| match change {
                Change::Put(entry) if entry.key == key => keys::read(&entry.value),
                _ => None,
            });
            if put.is_some() {
                return put;
            }
        }
    };
    timeout(FOUNDING, record).await.ok().flatten()
}

/// Returns the cluster record of an external etcd, and writes the record if it is missing. Returns
/// `None` if a request fails.
///
/// Also returns `None` if any member has a name of the form `HOST-ID`. Such a name shows that an
/// agent started the member, so the etcd is not external. If agents run the etcd, only the host
/// that created the cluster may write the record.
pub(crate) async fn record(agent: &Context) -> Option<ClusterRecord> {
    if agent.rpc.names(&agent.endpoints.urls()).await?.iter().any(|n| is_member_name(n)) {
        return None;
    }
    let record = ClusterRecord {
        v: keys::VERSION,
        uuid: uuid::Uuid::new_v4().to_string(),
        // Leave the token empty. Agents need it only to start an etcd member. With an external
        // etcd, agents never start a member.
        token: String::new(),
        created: now_seconds(),
        epoch: 0,
        timers: None,
    };
    let put = Op::Put { key: keys::cluster(), value: keys::write(&record), lease: None };
    let when = vec![Compare::Missing(keys::cluster())];
    let done = agent.store.txn(Txn { when, then: vec![put] }).await.ok()?;
    if done.applied {
        tracing::info!(
            prefix = %quorate_base::store::PREFIX,
            "initialized quorate's keys in an external etcd"
        );
        return Some(record);
    }
    // Another client wrote the record first.
    let entry = agent.store.get(&keys::cluster()).await.ok()??;
    keys::read(&entry.value)
}
