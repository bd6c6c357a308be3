//! Checks that a host still reaches its cluster after it has applied a new deploy.
//!
//! Otherwise, no fix could reach the host, so it returns to its previous deploy. The check opens a
//! new connection, because most firewalls let the established ones pass.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{Activity, StoreChecks};
use quorate_base::ident::HostName;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Store, StoreError};
use quorate_cluster::{ClusterStatus, Role};
use quorate_exchange::deploys::{self, RunningDeploy};

/// How often to check that the store still answers, while the resources of a deploy are running.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long [`passes`] waits for all resources of the deploy to finish. A limit is needed because
/// some graphs never converge.
const RUNS_LIMIT: Duration = Duration::from_secs(600);
/// Contact may take at least this long to return after a host has gone back.
const RECOVERY_MIN: Duration = Duration::from_secs(10);

/// The way from this host to its cluster.
#[derive(Clone)]
pub(super) struct Contact {
    pub(super) store: Arc<dyn Store>,
    pub(super) host: HostName,
    pub(super) cluster: watch::Receiver<ClusterStatus>,
}

impl Contact {
    /// Waits until the store answers a read of this deploy's record, and a new connection.
    pub(super) async fn answer(self, id: u64) {
        let mut backoff = Backoff::brief();
        loop {
            let is_answered = match self.store.keys(&deploys::key(id)).await {
                Ok(_) => self.store.accepts_connection(&self.other_voters()).await,
                Err(error) => !matches!(error, StoreError::Unavailable(_)),
            };
            if is_answered {
                return;
            }
            backoff.wait().await;
        }
    }

    /// The URLs that a member must reach, because its own etcd would prove nothing.
    fn other_voters(&self) -> Vec<String> {
        let status = self.cluster.borrow();
        let members = status.cluster.as_ref().map_or(&[][..], |cluster| &cluster.members);
        let is_own = |host: &str| host == self.host.as_str();
        if !members.iter().any(|member| is_own(&member.host)) {
            return Vec::new();
        }
        let others = members.iter().filter(|it| it.role == Role::Voter && !is_own(&it.host));
        others.flat_map(|voter| voter.client.clone()).collect()
    }
}

/// Waits until the resources of the deploy have run. Then probes the store, and returns whether it
/// answers within `limit`.
///
/// Suppose one resource breaks the network, and the next resource hangs as a result. To detect this
/// case early, the function also probes the store at intervals while it waits.
pub(super) async fn passes(
    checks: StoreChecks,
    deploy: RunningDeploy,
    mut activity: watch::Receiver<Activity>,
    limit: Duration,
) -> bool {
    let idle = Activity::Idle(Some(deploy));
    let start = Instant::now();
    loop {
        let has_run = timeout(limit.min(INTERVAL), reached(&mut activity, &idle)).await.is_ok();
        let has_answered = timeout(limit, checks.answer()).await.is_ok();
        if has_run || !has_answered || start.elapsed() >= RUNS_LIMIT {
            return has_answered;
        }
    }
}

/// Waits until contact returns after the host has left the deploy `id` for `previous`. Returns
/// whether that has taken so long that the deploy was not the cause.
pub(super) async fn was_innocent(
    contact: Contact,
    (id, previous): (u64, Option<RunningDeploy>),
    mut activity: watch::Receiver<Activity>,
    limit: Duration,
) -> bool {
    let mut answer = std::pin::pin!(contact.answer(id));
    let long_after_return = async {
        reached(&mut activity, &Activity::Idle(previous)).await;
        tokio::time::sleep(limit.max(RECOVERY_MIN)).await;
    };
    tokio::select! {
        () = &mut answer => return false,
        () = long_after_return => {}
    }
    answer.await;
    true
}

async fn reached(activity: &mut watch::Receiver<Activity>, wanted: &Activity) {
    if activity.wait_for(|now| now == wanted).await.is_err() {
        // The agent is stopping. Wait for ever, so that nothing is decided about the deploy.
        std::future::pending().await
    }
}
