//! Finds out whether systemd is about to end the host or the agent.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use zbus::OwnedObjectPath;

use super::manager::Manager;
use super::{Error, Scope};

/// Why a run changes nothing.
pub const SHUTS_DOWN: &str = "the host shuts down";

/// Nothing reports that a command has begun to wait.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// What systemd is about to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Host,
    /// systemd first stops the units that need the agent. To start one would cancel that.
    Agent,
}

/// The number, the unit, the type, the state, the job's path and the unit's path.
type ListedJob = (u32, String, String, String, OwnedObjectPath, OwnedObjectPath);

/// Returns `None` also on a host without systemd.
pub async fn ending() -> Option<Ending> {
    ask().await.ok().flatten()
}

pub async fn is_shutting_down() -> bool {
    ending().await == Some(Ending::Host)
}

async fn ask() -> Result<Option<Ending>, Error> {
    let mut jobs = jobs().await?;
    if jobs.iter().any(|(_, unit, job, ..)| unit == "shutdown.target" && job == "start") {
        return Ok(Some(Ending::Host));
    }
    jobs.retain(|(_, _, job, ..)| job == "stop" || job == "restart");
    if jobs.is_empty() {
        return Ok(None);
    }
    let own = own_unit().await?;
    Ok(jobs.iter().any(|(.., unit)| *unit == own).then_some(Ending::Agent))
}

async fn jobs() -> Result<Vec<ListedJob>, Error> {
    Ok(Manager::get(Scope::System).await?.call("ListJobs", &()).await?.body().deserialize()?)
}

async fn own_unit() -> Result<OwnedObjectPath, Error> {
    let manager = Manager::get(Scope::System).await?;
    Ok(manager.call("GetUnitByPID", &std::process::id()).await?.body().deserialize()?)
}

/// Runs while the agent stops. If that stop is the only job that runs, a `systemctl` of a command
/// can only be waiting for it. This ends such a `systemctl`. Its job stays in the queue.
pub async fn cancel_deadlocked_systemctls() {
    let mut before = Vec::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let (Ok(jobs), Ok(own)) = (jobs().await, own_unit().await) else { continue };
        let running = jobs.iter().filter(|(_, _, _, state, ..)| state == "running");
        let is_stuck = running.map(|(.., unit)| unit).eq([&own]);
        let now = if is_stuck { own_systemctls() } else { Vec::new() };
        for pid in now.iter().filter(|pid| before.contains(*pid)) {
            if kill(*pid, Signal::SIGTERM).is_ok() {
                tracing::warn!("ended a `systemctl` that waited for the end of this agent");
            }
        }
        before = now;
    }
}

/// The processes of `systemctl` in the agent's own service.
fn own_systemctls() -> Vec<Pid> {
    let read = |pid: Pid, file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let own = read(Pid::this(), "cgroup");
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|it| it.file_name().to_str()?.parse().ok().map(Pid::from_raw));
    pids.filter(|pid| read(*pid, "comm").is_some_and(|name| name == "systemctl\n"))
        .filter(|pid| own.is_some() && read(*pid, "cgroup") == own)
        .collect()
}
