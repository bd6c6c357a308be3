//! Carries out commands from other hosts, such as "restart". To send a command to HOST, another
//! host writes the key `order/HOST`. The agent on HOST deletes the key before carrying out the
//! command. If the key stayed, a "restart" command would restart the agent again and again.

use std::sync::Arc;

use super::{AgentOrder, Context};
use crate::records::keys::{self, OrderRecord, PerHost};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Compare, Entry, Op, Store, Txn};

/// Carries out commands from other hosts until this future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    // Wait until the cluster has formed, since no host sends commands before then.
    let mut turn = agent.signals.store_ready.subscribe();
    if turn.wait_for(|ours| *ours).await.is_err() {
        return;
    }
    let (key, mut backoff) = (PerHost::Order.of(&agent.host), Backoff::default());
    loop {
        let Ok(snapshot) = agent.store.range(&key).await else {
            backoff.wait().await;
            continue;
        };
        if let Some(entry) = snapshot.get(&key) {
            if !take(agent.store.as_ref(), entry).await {
                backoff.wait().await;
            } else if let Some(record) = keys::read(&entry.value) {
                obey(&agent, &record).await;
            }
            continue;
        }
        if let Ok(mut changes) = agent.store.watch(&key, snapshot.revision + 1).await {
            // Read the key again after any change or error.
            drop(changes.recv().await);
            backoff = Backoff::default();
        } else {
            backoff.wait().await;
        }
    }
}

/// Deletes a command from the store, and returns whether the agent should carry it out. Returns
/// false if a newer command has replaced this command, or if the deletion failed.
async fn take(store: &dyn Store, command: &Entry) -> bool {
    let key = &command.key;
    let when = vec![Compare::Revision(key.clone(), command.revision)];
    let then = vec![Op::Delete { key: key.clone() }];
    match store.txn(Txn { when, then }).await {
        Ok(done) if done.applied => true,
        Ok(done) if !done.repeated => false,
        // Perhaps the deletion succeeded and only the response was lost. So check whether the key
        // is gone.
        _ => store.get(key).await.is_ok_and(|entry| entry.is_none()),
    }
}

async fn obey(agent: &Context, record: &OrderRecord) {
    let Some(order) = AgentOrder::parse(&record.what) else {
        tracing::warn!(
            by = %record.by,
            order = %record.what,
            "ignoring an unknown command from another host"
        );
        return;
    };
    tracing::info!(by = %record.by, order = %order.as_str(), "command received from another host");
    if !agent.send_order(order).await {
        tracing::info!("ignoring a command from another host: this agent is already stopping");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::memory::MemoryStore;

    async fn send(store: &MemoryStore, command: &str) -> Entry {
        let put = Op::Put { key: "/order/h1".into(), value: command.into(), lease: None };
        store.txn(Txn { when: Vec::new(), then: vec![put] }).await.unwrap();
        store.range("/order/h1").await.unwrap().entries.remove(0)
    }

    #[tokio::test]
    async fn replaced_command_is_not_carried_out() {
        let store = MemoryStore::default();
        let old = send(&store, "leave").await;
        let new = send(&store, "restart").await;
        assert!(!take(&store, &old).await);
        assert!(take(&store, &new).await);
        assert!(store.range("/order/h1").await.unwrap().entries.is_empty());
    }
}
