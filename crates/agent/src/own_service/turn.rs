//! Lets voters restart one at a time. A key in the store names the one whose turn it is.

use std::time::Duration;

use quorate_base::ident::{HostName, shown};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Compare, Op, PREFIX, Store, StoreError, Txn};
use quorate_cluster::requests::{Answer, Request, roll};
use quorate_cluster::runtime::Operator;
use quorate_kinds::kind::InGraph;

/// A turn ends by itself after this time, in case its host never returns.
const LEASE: Duration = Duration::from_secs(600);

fn key() -> String {
    format!("{PREFIX}restarting")
}

/// Waits until no other voter restarts, and the cluster can spare this one.
pub(super) async fn take(store: &dyn Store, operator: &Operator, host: &HostName, of: &InGraph) {
    let mut backoff = Backoff::brief();
    while let Err(why) = try_take(store, operator, host).await {
        of.note(&format!("the restart of the agent waits: {why}"));
        backoff.wait().await;
    }
    of.clear_note();
}

async fn try_take(store: &dyn Store, operator: &Operator, host: &HostName) -> Result<(), String> {
    let silent = |error: StoreError| error.to_string();
    let holder = store.range(&key()).await.map_err(silent)?.entries.pop();
    let own = host.as_str().as_bytes();
    match holder {
        Some(entry) if entry.value == own => {}
        Some(entry) => {
            return Err(format!("{} restarts", shown(&String::from_utf8_lossy(&entry.value))));
        }
        None => {
            // An unhealthy cluster may need the restart of another host first.
            is_well(operator).await?;
            let lease = Some(store.grant(LEASE).await.map_err(silent)?);
            let put = Op::Put { key: key(), value: own.to_vec(), lease };
            let txn = Txn { when: vec![Compare::Missing(key())], then: vec![put] };
            if !store.txn(txn).await.map_err(silent)?.applied {
                return Err("another voter restarts".to_owned());
            }
        }
    }
    is_well(operator).await
}

/// A cluster of one or two voters cannot help a gap.
async fn is_well(operator: &Operator) -> Result<(), String> {
    let Answer::Status(report) = operator.answer(Request::Status).await else {
        return Err("the cluster does not answer".to_owned());
    };
    roll::well(&report, report.cluster.as_ref().is_some_and(|cluster| cluster.voters < 3))
}

/// Ends the turn of this host, if it has one. Fails if the store does not answer.
pub(super) async fn end(store: &dyn Store, host: &HostName) -> Result<(), StoreError> {
    let holder = store.range(&key()).await?.entries.pop();
    let Some(own) = holder.filter(|entry| entry.value == host.as_str().as_bytes()) else {
        return Ok(());
    };
    let when = vec![Compare::Revision(key(), own.revision)];
    match store.txn(Txn { when, then: vec![Op::Delete { key: key() }] }).await {
        Err(error @ StoreError::Unavailable(_)) => Err(error),
        // A host that has lost its vote may not write the key. The lease ends it.
        _ => Ok(()),
    }
}
