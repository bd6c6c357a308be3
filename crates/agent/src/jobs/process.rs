//! The process of a job, `quorate job run`. It has its own systemd scope, so it outlives the agent.

use std::fs::File;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;

use super::{JobFolder, command, reboot, removal, turn, upgrade};
use crate::installation::{self, controls_systemd};
use crate::restart;
use quorate_base::task;
use quorate_exchange::jobs::{End, Outcome, Task};

fn scope(folder: &JobFolder, pid: &str) -> String {
    format!("quorate-job-{}-{pid}.scope", folder.id)
}

/// Starts the process of a claimed job. Its standard input holds the lock.
pub fn spawn(folder: &JobFolder, lock: File) -> io::Result<()> {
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
pub async fn run(folder: &JobFolder) -> io::Result<()> {
    let job = folder.job().ok_or(io::ErrorKind::InvalidData)?;
    let ended =
        |end: Result<End, installation::Error>| end.map(Outcome::from).map_err(io::Error::other);
    let mut is_killed = false;
    let outcome = match &job.task {
        Task::Command { words, user, timeout_seconds } => {
            let stop = async {
                let end = tokio::select! {
                    () = tokio::time::sleep(Duration::from_secs(*timeout_seconds)) => End::TimedOut,
                    Ok(by) = canceller(folder) => End::cancelled(&by),
                };
                is_killed = true;
                end
            };
            let command = command::execute(words, user.as_deref(), stop);
            if job.drain {
                turn::run_command(folder, job.force, command, canceller(folder)).await
            } else {
                command.await
            }
        }
        Task::Remove { uninstall } => ended(removal::remove(&folder.state_dir, *uninstall).await),
        _ if !controls_systemd() => Err(io::Error::other("its agent needs root and systemd")),
        Task::Reboot { if_needed } => reboot::reboot(folder, *if_needed, canceller(folder)).await,
        Task::Package(_) => ended(upgrade::quorate(folder, None).await),
        Task::Version(version) => ended(upgrade::quorate(folder, Some(version)).await),
        Task::Etcd(_) => ended(upgrade::etcd(folder).await),
    };
    let outcome = outcome.unwrap_or_else(|error| End::Failed(error.to_string()).into());
    let written = folder.finish(&outcome);
    if is_killed && controls_systemd() {
        let scope = scope(folder, &std::process::id().to_string());
        Command::new("systemctl").args(["kill", "--signal=KILL", &scope]).status().await?;
    }
    written
}

/// Tells the process of a job to kill its command. Keep the result until the job has ended: a
/// process that is still starting finds the message only while the pipe is open.
pub(super) async fn cancel(folder: &JobFolder, by: &str) -> io::Result<pipe::Sender> {
    let mut pipe = pipe::OpenOptions::new().read_write(true).open_sender(folder.cancel_pipe())?;
    pipe.write_all(format!("{by}\n").as_bytes()).await?;
    Ok(pipe)
}

/// Waits for [`cancel`], and returns the name of the operator.
async fn canceller(folder: &JobFolder) -> io::Result<String> {
    let pipe = pipe::OpenOptions::new().read_write(true).open_receiver(folder.cancel_pipe())?;
    BufReader::new(pipe).lines().next_line().await?.ok_or(io::ErrorKind::UnexpectedEof.into())
}
