//! Starts the cluster tasks, notices if one of them fails, and shuts them down in the right order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};

use super::blocker::Blocker;
use super::contact;
use crate::etcd_store::EtcdStore;
use crate::runtime::etcd::{old_entries, snapshots};
use crate::runtime::tasks::Tasks;
use crate::runtime::topology::status;
use crate::runtime::{
    AgentOrder, ClusterHandle, Context, Operator, StopMode, diagnosis, first_use, leader, leave,
    membership, name_claim, orders, tls,
};
use crate::startup::Start;
use quorate_base::task;

/// If a task fails after the agent has run this long, the agent restarts. If a task fails earlier,
/// the agent exits, since the failure would probably recur.
const MIN_UPTIME_FOR_RESTART: Duration = Duration::from_secs(60);

/// The cluster tasks, grouped by the moment at which a shutdown stops them.
#[derive(Default)]
struct TaskGroups {
    /// The task that runs the local etcd member. It stops first.
    membership: Tasks,
    /// The controller, and the task that claims the host name. They stop before the agent releases
    /// the name, which could otherwise be claimed again.
    claimants: Tasks,
    /// All other tasks. They stop last.
    background: Tasks,
}

/// Runs the cluster tasks in the background. `first_step` waits until the problem in `blocker` is
/// solved.
pub(super) fn spawn(
    agent: Arc<Context>,
    first_step: Start,
    blocker: Option<Blocker>,
    orders: mpsc::Receiver<AgentOrder>,
) -> ClusterHandle {
    let (stop, stop_requests) = watch::channel(None);
    let store_ready = agent.signals.store_ready.subscribe();
    ClusterHandle {
        store: Arc::new(EtcdStore::new_when_ready(Arc::clone(&agent.endpoints), store_ready)),
        status: agent.status.subscribe(),
        state: Arc::clone(&agent.folder),
        operator: Operator::new(&agent),
        name_claim: agent.signals.claim.subscribe(),
        orders,
        stop,
        task: task::spawn(supervise(agent, first_step, blocker, stop_requests)),
    }
}

/// Runs the cluster tasks until a stop is requested, and then shuts them down.
async fn supervise(
    agent: Arc<Context>,
    first_step: Start,
    blocker: Option<Blocker>,
    mut stop_requests: watch::Receiver<Option<StopMode>>,
) {
    let began = Instant::now();
    let mut tasks = start_tasks(&agent, first_step, blocker);
    let failure = tokio::select! {
        _ = stop_requests.wait_for(Option::is_some) => None,
        failure = tasks.background.lost() => Some(failure),
        failure = tasks.claimants.lost() => Some(failure),
        failure = tasks.membership.lost() => Some(failure),
    };

    if let Some(failure) = failure {
        tracing::error!("{failure}; this is a bug in quorate, please report it");
        let may_restart = began.elapsed() > MIN_UPTIME_FOR_RESTART;
        let order = if may_restart { AgentOrder::Restart } else { AgentOrder::Fail };
        if agent.orders.try_send(order).is_err() {
            tracing::info!("the agent is already stopping, so it will not restart itself");
        }
        // An error means that the `ClusterHandle` was dropped, which also aborts this task.
        drop(stop_requests.wait_for(Option::is_some).await);
    }

    tasks.membership.end().await;
    leave::run(&agent, stop_requests, tasks.claimants).await;
    tasks.background.end().await;
}

fn start_tasks(agent: &Arc<Context>, first_step: Start, blocker: Option<Blocker>) -> TaskGroups {
    let mut tasks = TaskGroups::default();
    tasks.background.start("cluster-status", status::run(Arc::clone(agent)));
    tasks.background.start("store-access", first_use::run(Arc::clone(agent)));
    tasks.background.start("diagnosis", diagnosis::run(Arc::clone(agent)));
    tasks.background.start("orders", orders::run(Arc::clone(agent)));
    tasks.background.start("snapshots", snapshots::run(Arc::clone(agent)));
    tasks.background.start("etcd-upgrade", old_entries::run(Arc::clone(agent)));
    tasks.background.start("cluster-events", status::news(Arc::clone(agent)));
    let seed_checker = Arc::clone(agent);
    tasks.background.start("seed-check", async move {
        contact::warn_about_seeds(&seed_checker).await;
        // A task that returns counts as failed.
        std::future::pending().await
    });
    if agent.tls.has_duties() {
        tasks.background.start("certificates", tls::run(Arc::clone(agent)));
    }

    tasks.claimants.start("controller", leader::run(Arc::clone(agent)));
    tasks.claimants.start("name-claim", name_claim::run(Arc::clone(agent)));

    let agent = Arc::clone(agent);
    tasks.membership.start("membership", async move {
        if let Some(blocker) = blocker {
            blocker.wait(&agent).await;
        }
        membership::run(&agent, first_step).await;
    });
    tasks
}
