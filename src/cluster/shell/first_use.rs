//! Keeps the rest of the agent from using the store while a new cluster forms. Store requests would
//! slow down the members that are joining. The delay is a few seconds at most.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::Context;
use crate::cluster::leader::explanation::Explanation;
use crate::cluster::records::keys;
use crate::store::{Change, Entry, Store, StoreError};

/// The longest time that the rest of the agent waits for a new cluster. Seven hosts form a cluster
/// in less time.
pub(super) const FORMS: Duration = Duration::from_secs(3);

/// Waits for the first attempt to claim the host name, and then lets the rest of the agent use the
/// store. A new host also waits until the cluster has stopped adding members, because many hosts
/// may have started together. This second wait is skipped with an external etcd.
pub(super) async fn run(agent: Arc<Context>) {
    let new = agent.folder.remembered_endpoints().is_empty();
    let mut named = agent.signals.named.subscribe();
    if named.wait_for(|named| *named).await.is_ok() {
        let ours = agent.folder.identity().token.is_some_and(|token| !token.is_empty());
        if new && ours {
            drop(timeout(FORMS, formed(&agent)).await);
        }
        agent.signals.others.send_replace(true);
    }
    std::future::pending().await
}

/// Waits until the controller reports that no host is joining. If this host can run etcd, the
/// report must also show that the controller knows this host.
async fn formed(agent: &Context) -> Result<(), StoreError> {
    let key = keys::decision();
    let rests = |entry: &Entry| {
        let explanation =
            (entry.key == key).then(|| keys::read::<Explanation>(&entry.value)).flatten();
        explanation.is_some_and(|explanation| {
            explanation.rests() && (agent.etcd.program.is_none() || explanation.knows(&agent.host))
        })
    };
    let now = agent.store.range(&key).await?;
    if now.entries.iter().any(rests) {
        return Ok(());
    }
    let mut changes = agent.store.watch(&key, now.revision + 1).await?;
    while let Some(batch) = changes.recv().await {
        let said = |change: &Change| matches!(change, Change::Put(entry) if rests(entry));
        if batch?.changes.iter().any(said) {
            return Ok(());
        }
    }
    Ok(())
}
