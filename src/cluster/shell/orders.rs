//! Carries out commands from other hosts, such as "restart". A host sends a command by writing the
//! key `order/HOST`. The agent deletes the key before carrying out the command. If the key stayed,
//! a "restart" command would restart the agent again and again.

use std::sync::Arc;
use std::time::Duration;

use super::{AgentOrder, Context};
use crate::cluster::records::keys;
use crate::cluster::records::keys::{OrderRecord, PerHost};
use crate::store::{Compare, Op, Store, Txn};

/// The pause before the next request to a store that did not answer.
const AGAIN: Duration = Duration::from_secs(1);

/// Carries out commands from other hosts until this future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    // Wait until the cluster has formed, since no host sends commands before then.
    let mut turn = agent.signals.others.subscribe();
    if turn.wait_for(|ours| *ours).await.is_err() {
        return;
    }
    let key = PerHost::Order.of(&agent.host);
    loop {
        let Ok(snapshot) = agent.store.range(&key).await else {
            tokio::time::sleep(AGAIN).await;
            continue;
        };
        if let Some(entry) = snapshot.entries.iter().find(|entry| entry.key == key) {
            let when = vec![Compare::Revision(key.clone(), entry.revision)];
            let then = vec![Op::Delete { key: key.clone() }];
            let taken = agent.store.txn(Txn { when, then }).await.is_ok_and(|done| done.applied);
            let record: Option<OrderRecord> = keys::read(&entry.value);
            if let Some(record) = record
                && (taken || is_gone(&agent, &key, entry.revision).await)
            {
                obey(&agent, &record);
            }
            continue;
        }
        if let Ok(mut changes) = agent.store.watch(&key, snapshot.revision + 1).await {
            // Read the key again after any change or error.
            drop(changes.recv().await);
        } else {
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Whether `key` has been deleted or overwritten since it was written at `revision`. The agent uses
/// this check when its request to delete the key seems to have failed. If the check returns true,
/// the agent assumes that the deletion succeeded and only the response was lost.
async fn is_gone(agent: &Context, key: &str, revision: i64) -> bool {
    let now = agent.store.range(key).await;
    now.is_ok_and(|now| now.entries.iter().all(|one| one.key != key || one.revision != revision))
}

fn obey(agent: &Context, record: &OrderRecord) {
    let Some(order) = AgentOrder::parse(&record.what) else {
        tracing::warn!(
            by = %record.by,
            order = %record.what,
            "ignoring an unknown command from another host"
        );
        return;
    };
    tracing::info!(by = %record.by, order = %order.as_str(), "command received from another host");
    if agent.orders.try_send(order).is_err() {
        tracing::info!("the agent is already stopping");
    }
}
