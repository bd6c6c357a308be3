//! Keeps the agent from stranding itself when its site changes the settings of its own service.
//!
//! Before a restart, `check` lets systemd try the new settings, and `turn` lets one voter go at a
//! time. After it, `fallback` returns to the last settings if the new ones do not work.

pub mod check;
pub mod fallback;
mod turn;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::systemd;
use crate::api::EXIT_FAILED;
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::store::retry::Backoff;
use quorate_base::task;
use quorate_cluster::runtime::Operator;
use quorate_cluster::{ClusterStatus, Role};
use quorate_kinds::kind::{InGraph, OwnRestart};

/// How long an agent with new settings may take to be back in its cluster. With the next start,
/// this stays below the time after which a voter counts as dead.
const TRIAL_LIMIT: Duration = Duration::from_secs(45);

/// The places of the settings of the service. Each stands for all below it.
const SETTINGS: [&str; 4] = [
    "/etc/default/quorate",
    "/etc/sysconfig/quorate",
    "/etc/systemd/system/quorate.service",
    "/etc/systemd/system/quorate.service.d",
];

/// Notes that a resource has changed this path. The next start may come without a warning.
pub(super) fn note_change(path: impl FnOnce() -> Option<std::path::PathBuf>) {
    let is_setting = |path: &Path| SETTINGS.iter().any(|place| path.starts_with(place));
    if fallback::is_possible()
        && path().is_some_and(|path| is_setting(&path))
        && let Err(why) = fallback::save()
    {
        tracing::warn!("{why}");
    }
}

/// Ends the process if new settings keep it from its cluster. systemd then starts it again.
pub(super) fn limit_trial() -> Option<JoinHandle<()>> {
    fallback::is_on_trial().then(|| {
        task::spawn(async {
            tokio::time::sleep(TRIAL_LIMIT).await;
            let why = format!("it has not reached its cluster within {} s", TRIAL_LIMIT.as_secs());
            tracing::error!("the agent returns to its last settings, because {why}");
            fallback::note_failure(&why);
            std::process::exit(EXIT_FAILED.into());
        })
    })
}

/// The agent as the service that a resource restarts.
pub(super) struct OwnService {
    host: HostName,
    store: Arc<dyn Store>,
    pub(super) operator: Option<Operator>,
    is_restarting: AtomicBool,
}

impl std::fmt::Debug for OwnService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnService")
    }
}

impl OwnService {
    /// Ends the trial of new settings and the turn of this host, as soon as it is in its cluster.
    pub(super) fn start(
        (host, store): (HostName, Arc<dyn Store>),
        operator: Option<Operator>,
        status: Option<watch::Receiver<ClusterStatus>>,
        trial: Option<JoinHandle<()>>,
    ) -> Arc<OwnService> {
        let own = Arc::new(OwnService { host, store, operator, is_restarting: false.into() });
        if systemd::is_service() {
            let own = own.clone();
            task::spawn(async move {
                if let Some(status) = status {
                    own.until_back(status).await;
                }
                trial.iter().for_each(JoinHandle::abort);
                fallback::pass();
            });
        }
        own
    }

    async fn until_back(&self, mut status: watch::Receiver<ClusterStatus>) {
        let is_back = |it: &ClusterStatus| {
            matches!(it.role, Role::Client | Role::Volunteer | Role::Learner | Role::Voter)
        };
        if status.wait_for(is_back).await.is_err() {
            return std::future::pending().await;
        }
        let mut backoff = Backoff::brief();
        while turn::end(&*self.store, &self.host).await.is_err() {
            backoff.wait().await;
        }
    }

    /// Whether a resource has asked for the restart. Only the next agent knows its result.
    pub(super) fn is_restarting(&self) -> bool {
        self.is_restarting.load(Ordering::Relaxed)
    }
}

#[async_trait]
impl OwnRestart for OwnService {
    async fn prepare(&self, unit: Option<&str>, resource: &InGraph) -> Result<(), String> {
        fallback::save()?;
        if let Some(unit) = unit {
            check::of_unit(unit).await.map_err(|why| {
                format!("the agent would not start with its new settings, so it runs on: {why}")
            })?;
        }
        if let Some(operator) = self.operator.as_ref().filter(|it| it.is_voter()) {
            turn::take(&*self.store, operator, &self.host, resource).await;
        }
        self.is_restarting.store(true, Ordering::Relaxed);
        Ok(())
    }
}
