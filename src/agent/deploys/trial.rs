//! Checks that a host still reaches its cluster after it has applied a new deploy.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Activity;
use crate::deploy::{self, RunningDeploy};
use crate::store::{Store, StoreError};

/// The pause after a failed request.
const RETRY: Duration = Duration::from_secs(1);
/// How long the check waits for the resources of the deploy. Some graphs never converge.
const RUNS_LIMIT: Duration = Duration::from_secs(600);

/// Waits until the resources of the deploy have run. Returns whether the store then answers within
/// `limit`.
///
/// While resources are running, the store is also asked after each `limit`. A resource may hang
/// because an earlier one has cut the network.
pub(super) async fn passes(
    store: Arc<dyn Store>,
    deploy: RunningDeploy,
    mut activity: watch::Receiver<Activity>,
    limit: Duration,
) -> bool {
    let (key, idle) = (deploy::key(deploy.id), Activity::Idle(deploy));
    let mut waited = Duration::ZERO;
    loop {
        let has_run = timeout(limit, activity.wait_for(|now| *now == idle)).await.is_ok();
        let answer = async {
            while let Err(StoreError::Unavailable(_)) = store.keys(&key).await {
                sleep(RETRY).await;
            }
        };
        let has_answered = timeout(limit, answer).await.is_ok();
        waited += limit;
        if has_run || !has_answered || waited >= RUNS_LIMIT {
            return has_answered;
        }
    }
}
