//! The job that reboots this host.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::JobFolder;
use super::command::{capture, spawn};
use crate::installation::run;
use crate::protocol::socket;
use quorate_base::task;
use quorate_exchange::jobs::{End, Outcome};
use quorate_exchange::questions::{DrainQuery, DrainState, Query};

/// How long a reboot waits for a lock. Much later, it would surprise the operator.
const LOCK_WAIT_LIMIT: Duration = Duration::from_secs(600);
/// The pause before the next question to an agent that restarts.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn reboot(folder: &JobFolder, if_needed: bool) -> io::Result<Outcome> {
    if if_needed && !is_needed().await? {
        return Ok(End::NotNeeded.into());
    }
    if let Some(inhibitor) = inhibitor().await {
        return Ok(End::Failed(inhibitor).into());
    }

    let outcome = match drain(folder).await {
        Ok(()) => shut_down(folder).await,
        Err(why) => Ok(End::Failed(why).into()),
    };
    if !matches!(outcome, Ok(Outcome { end: End::Rebooted, .. })) {
        ask_agent(folder, DrainQuery::NoReboot).await;
    }
    outcome
}

/// Waits until the agent holds its locks, and has drained its exports.
async fn drain(folder: &JobFolder) -> Result<(), String> {
    let deadline = Instant::now() + LOCK_WAIT_LIMIT;
    let mut has_waited = false;
    loop {
        let is_late = Instant::now() >= deadline;
        match ask_agent(folder, DrainQuery::BeforeReboot).await {
            Some(DrainState::Locked(why)) if is_late => return Err(format!("gave up {why}")),
            Some(state) if state.is_waiting() => has_waited = true,
            None if is_late => return Err("the agent has stopped before the reboot".to_owned()),
            None if has_waited => sleep(RETRY_INTERVAL).await,
            // After an upgrade, the running agent may be older than this process.
            Some(_) | None => break,
        }
    }
    ask_agent(folder, DrainQuery::Rebooting).await;
    if has_waited { inhibitor().await.map_or(Ok(()), Err) } else { Ok(()) }
}

async fn ask_agent(folder: &JobFolder, query: DrainQuery) -> Option<DrainState> {
    let state_dir = folder.state_dir.clone();
    let reply = task::spawn_blocking(move || socket::ask_query(&state_dir, Query::Drain(query)));
    let Ok(Ok(Ok(state))) = reply.await else { return None };
    serde_json::from_value(state).ok()
}

async fn shut_down(folder: &JobFolder) -> io::Result<Outcome> {
    // The shutdown may kill this process at any moment. The result counts once the mark is gone.
    File::create(folder.reboot_mark())?;
    let request = async {
        folder.finish(&End::Rebooted.into())?;
        let child = spawn(Command::new("systemctl").args(["--no-block", "reboot"]))?;
        capture(child, Duration::MAX).await
    };
    match request.await {
        Ok(Outcome { end: End::Exit(0) | End::Signal(_), .. }) => Ok(End::Rebooted.into()),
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
