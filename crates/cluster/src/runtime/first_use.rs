//! While a new cluster forms, this module makes most tasks wait before they use the store. Their
//! requests would slow down the members that are joining. The delay lasts a few seconds at most.
//! Tasks that manage the cluster are not delayed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::Context;
use crate::leader::explanation::Explanation;
use crate::records::keys;
use quorate_base::store::{Change, Entry, Store, StoreError};

/// The longest time that a new host waits for the cluster to form. Seven hosts can form a
/// cluster in this time. After the wait, tasks outside the cluster module start to use the store.
pub(super) const FORMS: Duration = Duration::from_secs(3);

/// Decides when tasks outside the cluster module may start to use the store. These tasks always
/// wait until the agent has tried once to reserve its host name in the store.
///
/// On a new host, the tasks also wait until the cluster has stopped adding members. Many hosts may
/// have started together, and their requests would slow down the members that are joining. This
/// second wait is skipped with an external etcd.
pub(super) async fn run(agent: Arc<Context>) {
    let new = agent.folder.remembered_endpoints().is_empty();
    let mut named = agent.signals.claim_attempted.subscribe();
    if named.wait_for(|named| *named).await.is_ok() {
        let ours = agent.folder.identity().token.is_some_and(|token| !token.is_empty());
        if new && ours {
            drop(timeout(FORMS, formed(&agent)).await);
        }
        agent.signals.store_ready.send_replace(true);
    }
    std::future::pending().await
}

/// Waits until the controller reports that no host is joining.
///
/// If this host can run etcd, the function also waits until the controller's report lists this
/// host. An unlisted host is still unknown to the controller, and may soon be added as a member.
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
