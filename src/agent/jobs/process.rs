//! The process of a job, `quorate job run`. It has its own systemd scope, so it outlives the agent.

use std::fs::File;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::{JobFolder, command, reboot, removal, upgrade};
use crate::agent::restart;
use crate::installation::{self, controls_systemd};
use quorate_base::task;
use quorate_exchange::jobs::{End, Outcome, Task};

fn scope(folder: &JobFolder, pid: &str) -> String {
    format!("quorate-job-{}-{pid}.scope", folder.id)
}

/// Starts the process of a claimed job. Its standard input holds the lock.
pub(crate) fn spawn(folder: &JobFolder, lock: File) -> io::Result<()> {
    let program = restart::original(std::env::current_exe()?);
    let mut command = Command::new(&program);
    if controls_systemd() {
        let unit = scope(folder, "$$");
        let script = format!("exec systemd-run --scope --quiet --collect --unit={unit} -- \"$@\"");
        command = Command::new("/bin/sh");
        command.args(["-c", &script, "sh"]).arg(program);
    }
    command.args(["job", "run"]).arg(&folder.state_dir).arg(folder.id.to_string());
    let inherited = std::env::vars_os().filter(|(name, _)| {
        let name = name.to_string_lossy().to_ascii_uppercase();
        name == "PATH" || name == "LANG" || name.ends_with("_PROXY")
    });
    command.env_clear().envs(inherited).current_dir("/").process_group(0);
    let mut child = command.stdin(lock).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    task::spawn(async move { drop(child.wait().await) });
    Ok(())
}

/// Does the work of a job, and writes its result.
pub(crate) async fn run(folder: &JobFolder) -> io::Result<()> {
    let job = folder.job().ok_or(io::ErrorKind::InvalidData)?;
    let ended =
        |end: Result<End, installation::Error>| end.map(Outcome::from).map_err(io::Error::other);
    let outcome = match &job.task {
        Task::Command { words, user, timeout_seconds } => {
            command::execute(words, user.as_deref(), Duration::from_secs(*timeout_seconds)).await
        }
        Task::Remove { uninstall } => ended(removal::remove(&folder.state_dir, *uninstall).await),
        _ if !controls_systemd() => Err(io::Error::other("its agent needs root and systemd")),
        Task::Reboot { if_needed } => reboot::reboot(folder, *if_needed).await,
        Task::Package(_) => ended(upgrade::quorate(folder, None).await),
        Task::Version(version) => ended(upgrade::quorate(folder, Some(version)).await),
        Task::Etcd(_) => ended(upgrade::etcd(folder).await),
    };
    let outcome = outcome.unwrap_or_else(|error| End::Failed(error.to_string()).into());
    let written = folder.finish(&outcome);
    if outcome.end == End::TimedOut && controls_systemd() {
        let scope = scope(folder, &std::process::id().to_string());
        Command::new("systemctl").args(["kill", "--signal=KILL", &scope]).status().await?;
    }
    written
}
