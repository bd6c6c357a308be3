//! Checks that a host still reaches its cluster after it has applied a new deploy.
//!
//! Otherwise, no fix could reach the host, so it returns to its previous deploy. The check uses the
//! agent's open connection, and therefore misses a firewall rule that blocks only new connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Activity;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};
use quorate_exchange::deploy::{self, RunningDeploy};

/// How often to check that the store still answers, while the resources of a deploy are running.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long [`passes`] waits for all resources of the deploy to finish. A limit is needed because
/// some graphs never converge.
const RUNS_LIMIT: Duration = Duration::from_secs(600);

/// Waits until the resources of the deploy have run. Then probes the store, and returns whether it
/// answers within `limit`.
///
/// Suppose one resource breaks the network, and the next resource hangs as a result. To detect this
/// case early, the function also probes the store at intervals while it waits.
pub(super) async fn passes(
    store: Arc<dyn Store>,
    deploy: RunningDeploy,
    mut activity: watch::Receiver<Activity>,
    limit: Duration,
) -> bool {
    let (id, idle, start) = (deploy.id, Activity::Idle(deploy), Instant::now());
    loop {
        let runs_end = async {
            if activity.wait_for(|now| *now == idle).await.is_err() {
                // The agent is stopping. Wait for ever, so that the deploy neither passes nor
                // fails.
                std::future::pending().await
            }
        };
        let has_run = timeout(limit.min(INTERVAL), runs_end).await.is_ok();
        let has_answered = timeout(limit, answer(store.clone(), id)).await.is_ok();
        if has_run || !has_answered || start.elapsed() >= RUNS_LIMIT {
            return has_answered;
        }
    }
}

/// Waits until the store answers a read of this deploy's record.
pub(super) async fn answer(store: Arc<dyn Store>, id: u64) {
    let mut backoff = Backoff::brief();
    while let Err(StoreError::Unavailable(_)) = store.keys(&deploy::key(id)).await {
        backoff.wait().await;
    }
}
