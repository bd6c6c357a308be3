//! Makes systemd drain this host before a shutdown of the machine stops its services.
//!
//! systemd stops the agent and the services at the same time, so the agent's own stop comes too
//! late. But it stops units in the reverse order of their start. So the agent creates a transient
//! unit that comes after itself and after the services, and whose stop command waits for the drain.
//! A stop or restart of the agent alone does not touch that unit.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::installation::{self, controls_systemd, run};
use crate::{restart, systemd};
use quorate_base::task;

const UNIT: &str = "quorate-drain.service";
/// The time that the stop command gets beyond the limit of the drain.
const STOP_MARGIN: Duration = Duration::from_secs(15);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HookSettings {
    /// The units that must outlast the drain.
    pub(crate) units: BTreeSet<String>,
    /// The longest time that a drain takes.
    pub(crate) limit: Duration,
}

/// Keeps the unit up to date. It may outlive the last export: its drain then takes no time.
#[derive(Default)]
pub(crate) struct ShutdownHook {
    graph_number: u64,
    settings: Option<watch::Sender<HookSettings>>,
}

impl ShutdownHook {
    /// Returns true once for each graph.
    pub(crate) fn is_outdated(&mut self, graph_number: u64) -> bool {
        std::mem::replace(&mut self.graph_number, graph_number) != graph_number
    }

    pub(crate) fn install(&mut self, wanted: HookSettings, state_dir: &Arc<Path>) {
        match &self.settings {
            Some(settings) if *settings.borrow() == wanted => {}
            Some(settings) => drop(settings.send_replace(wanted)),
            None if systemd::is_service() && controls_systemd() => {
                let (sender, receiver) = watch::channel(wanted);
                task::spawn(keep_installed(receiver, state_dir.clone()));
                self.settings = Some(sender);
            }
            None => {}
        }
    }
}

async fn keep_installed(mut settings: watch::Receiver<HookSettings>, state_dir: Arc<Path>) {
    loop {
        let wanted = settings.borrow_and_update().clone();
        if let Err(error) = replace_unit(&wanted, &state_dir).await {
            tracing::warn!(%error, "cannot create {UNIT}, so a shutdown will not drain this host");
        }
        if settings.changed().await.is_err() {
            return;
        }
    }
}

async fn replace_unit(
    settings: &HookSettings,
    state_dir: &Path,
) -> Result<(), installation::Error> {
    if is_shutting_down().await {
        return Ok(());
    }
    let program = std::env::current_exe().map_err(installation::Error::of("find this program"))?;
    let program = restart::original(program);
    let command = [&*program.to_string_lossy(), "job", "drain", &state_dir.to_string_lossy()]
        .map(|word| format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"")));

    // The target comes after all enabled services, also those that only an `exec` restarts.
    let mut after = vec!["multi-user.target", "quorate.service"];
    after.extend(settings.units.iter().map(String::as_str));

    // The order of a transient unit cannot change. This fails if there is none yet.
    drop(run(&["systemctl", "stop", UNIT]).await);
    run(&[
        "systemd-run",
        // During a boot, the start waits for the target.
        "--no-block",
        "--quiet",
        "--collect",
        "--remain-after-exit",
        "--description=Drain this host before a shutdown",
        &format!("--unit={UNIT}"),
        &format!("--property=After={}", after.join(" ")),
        &format!("--property=ExecStop={}", command.join(" ")),
        &format!("--property=TimeoutStopSec={}", (settings.limit + STOP_MARGIN).as_secs()),
        "true",
    ])
    .await
    .map(drop)
}

/// `systemctl is-system-running` would fail in this state.
pub(crate) async fn is_shutting_down() -> bool {
    let state = run(&["systemctl", "show", "--value", "--property", "SystemState"]).await;
    state.is_ok_and(|state| state == "stopping")
}
