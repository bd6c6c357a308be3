//! The job that reboots this host.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;

use super::command::{capture, spawn};
use super::{JobFolder, turn};
use crate::installation::run;
use quorate_exchange::jobs::{End, Outcome};
use quorate_exchange::questions::DrainQuery;

/// `cancelled` ends the wait for the turn.
pub(super) async fn reboot(
    folder: &JobFolder,
    if_needed: bool,
    cancelled: impl Future<Output = io::Result<String>>,
) -> io::Result<Outcome> {
    if if_needed && !is_needed().await? {
        return Ok(End::NotNeeded.into());
    }
    if let Some(inhibitor) = inhibitor().await {
        return Ok(End::Failed(inhibitor).into());
    }

    let drained = tokio::select! {
        biased;
        Ok(by) = cancelled => Err(End::cancelled(&by)),
        drained = drain(folder) => drained.map_err(End::Failed),
    };
    // Without its pipe, the job counts as one that cannot be stopped.
    drop(fs::remove_file(folder.cancel_pipe()));
    let outcome = match drained {
        Ok(failed_drain) => shut_down(folder, failed_drain).await,
        Err(end) => Ok(end.into()),
    };
    if !matches!(outcome, Ok(Outcome { end: End::Rebooted, .. })) {
        turn::ask_drain(&folder.state_dir, DrainQuery::NoReboot).await;
    }
    outcome
}

/// Takes the turn. Returns why the drain has failed, if it has.
async fn drain(folder: &JobFolder) -> Result<Option<String>, String> {
    // After an upgrade, the running agent may be older than this process, and give no answer.
    let taken = turn::take(&folder.state_dir, false).await?;
    turn::ask_drain(&folder.state_dir, DrainQuery::Rebooting).await;
    if taken.has_waited
        && let Some(inhibitor) = inhibitor().await
    {
        return Err(inhibitor);
    }
    Ok(taken.failed_drain)
}

async fn shut_down(folder: &JobFolder, failed_drain: Option<String>) -> io::Result<Outcome> {
    let rebooted = Outcome { failed_drain, ..End::Rebooted.into() };
    // The shutdown may kill this process at any moment. The result counts once the mark is gone.
    File::create(folder.reboot_mark())?;
    let request = async {
        folder.finish(&rebooted)?;
        let child = spawn(Command::new("systemctl").args(["--no-block", "reboot"]))?;
        capture(child, Duration::MAX).await
    };
    match request.await {
        Ok(Outcome { end: End::Exit(0) | End::Signal(_), .. }) => Ok(rebooted),
        failed => fs::remove_file(folder.reboot_mark()).and(failed),
    }
}

/// Debian and Ubuntu leave a file. A system with dnf has a program that tells.
async fn is_needed() -> io::Result<bool> {
    if Path::new("/run/reboot-required").exists() {
        return Ok(true);
    }
    if Path::new("/etc/debian_version").exists() || !Path::new("/usr/bin/dnf").exists() {
        return Ok(false);
    }
    // dnf also exits with 1 if it does not know the command.
    if run(&["dnf", "needs-restarting", "--help"]).await.is_err() {
        let why = "cannot tell whether this host needs a reboot; install dnf's `needs-restarting`";
        return Err(io::Error::other(why));
    }
    let asked = Command::new("dnf").args(["needs-restarting", "-r"]).output().await?;
    match asked.status.code() {
        Some(0) => Ok(false),
        Some(1) if !asked.stdout.is_empty() => Ok(true),
        _ => {
            let why = String::from_utf8_lossy(&asked.stderr);
            Err(io::Error::other(format!("`dnf needs-restarting` has failed: {}", why.trim())))
        }
    }
}

/// Names a program that blocks a shutdown. Before version 257, systemd lets root ignore it, and
/// `--check-inhibitors` would also refuse because somebody is logged in.
async fn inhibitor() -> Option<String> {
    let [service, object] = ["org.freedesktop.login1", "/org/freedesktop/login1"];
    let manager = "org.freedesktop.login1.Manager";
    let call = ["busctl", "--json=short", "call", service, object, manager, "ListInhibitors"];
    blocker(&run(&call).await.ok()?)
}

fn blocker(reply: &str) -> Option<String> {
    /// What, who, why, the mode, the user and the process.
    type Inhibitor = (String, String, String, String, u32, u32);
    #[derive(Deserialize)]
    struct Reply {
        data: (Vec<Inhibitor>,),
    }
    let Reply { data: (inhibitors,) } = serde_json::from_str(reply).ok()?;
    let blocks = |(what, _, _, mode, ..): &Inhibitor| {
        mode == "block" && what.split(':').any(|action| action == "shutdown")
    };
    let (_, who, why, _, _, pid) = inhibitors.into_iter().find(blocks)?;
    Some(format!("{who} (process {pid}) inhibits the reboot: {why}; try again when it has ended"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_inhibitor_that_blocks_a_shutdown_counts() {
        let reply = |what, mode| {
            format!(r#"{{"type":"a(ssssuu)","data":[[["{what}","APT","busy","{mode}",0,7]]]}}"#)
        };
        let named = blocker(&reply("sleep:shutdown", "block")).unwrap();
        assert!(named.starts_with("APT (process 7) inhibits the reboot: busy;"), "{named}");
        assert_eq!(blocker(&reply("shutdown", "delay")), None);
        assert_eq!(blocker(&reply("sleep", "block")), None);
    }
}
