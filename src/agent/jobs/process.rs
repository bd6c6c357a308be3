//! The process of a job, `quorate job run`. It has its own systemd scope, so it outlives the agent.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, Uid, User};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use super::JobFolder;
use crate::agent::restart;
use crate::installation::{INSTALL, PROGRAM, controls_systemd};
use crate::protocol::status;
use quorate_exchange::jobs::{End, Outcome, Task};

/// How much of each stream is kept. Both must fit into one answer.
const TAIL_BYTES: usize = 64 << 10;
/// How long output is read after a command has ended. Its children may keep the pipes open.
const DRAIN: Duration = Duration::from_millis(200);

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
    tokio::spawn(async move { child.wait().await });
    Ok(())
}

/// Does the work of a job, and writes its result.
pub(crate) async fn run(folder: &JobFolder) -> io::Result<()> {
    let job = folder.job().ok_or(io::ErrorKind::InvalidData)?;
    let outcome = match &job.task {
        Task::Command { words, user, timeout_seconds } => {
            execute(words, user.as_deref(), Duration::from_secs(*timeout_seconds)).await
        }
        _ if !controls_systemd() => Err(io::Error::other("its agent needs root and systemd")),
        Task::Reboot { if_needed } => reboot(folder, *if_needed).await,
        Task::Package(_) => upgrade(folder, None).await,
        Task::Version(version) => upgrade(folder, Some(version)).await,
    };
    let outcome = outcome.unwrap_or_else(|error| End::Failed(error.to_string()).into());
    let written = folder.finish(&outcome);
    if outcome.end == End::TimedOut && controls_systemd() {
        let scope = scope(folder, &std::process::id().to_string());
        Command::new("systemctl").args(["kill", "--signal=KILL", &scope]).status().await?;
    }
    written
}

async fn execute(words: &[String], user: Option<&str>, limit: Duration) -> io::Result<Outcome> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    let account = match user {
        Some(name) => {
            let missing = || io::Error::other(format!("the user {name} does not exist"));
            let account = User::from_name(name)?.ok_or_else(missing)?;
            command.uid(account.uid.as_raw()).gid(account.gid.as_raw());
            Some(account)
        }
        None => User::from_uid(Uid::effective()).ok().flatten(),
    };
    if let Some(User { name, dir, .. }) = account {
        command.env("HOME", dir).env("USER", &name).env("LOGNAME", name);
    }
    let outcome = capture(command.args(arguments), limit).await;
    outcome.map_err(|why| io::Error::other(format!("cannot run {program}: {why}")))
}

async fn reboot(folder: &JobFolder, if_needed: bool) -> io::Result<Outcome> {
    if if_needed && !Path::new("/run/reboot-required").exists() {
        return Ok(End::NotNeeded.into());
    }
    // The shutdown may kill this process at any moment. The result counts once the mark is gone.
    File::create(folder.reboot_mark())?;
    let request = async {
        folder.finish(&End::Rebooted.into())?;
        capture(Command::new("systemctl").args(["--no-block", "reboot"]), Duration::MAX).await
    };
    match request.await {
        Ok(Outcome { end: End::Exit(0) | End::Signal(_), .. }) => Ok(End::Rebooted.into()),
        failed => fs::remove_file(folder.reboot_mark()).and(failed),
    }
}

/// Has no time limit, because a killed dpkg leaves a package half installed.
async fn upgrade(folder: &JobFolder, wanted: Option<&String>) -> io::Result<Outcome> {
    let package = folder.package();
    let script = async |verb| {
        let mut command = Command::new("sh");
        command.args(["-c", INSTALL, "sh", verb]).arg(&package).args(wanted);
        let Outcome { end, stdout, stderr, .. } = capture(&mut command, Duration::MAX).await?;
        let why =
            || format!("cannot {verb} the package ({end}): {}", stderr.trim().replace('\n', " / "));
        end.is_success().then_some(stdout).ok_or_else(|| io::Error::other(why()))
    };
    if wanted.is_some() {
        script("download").await?;
    }
    let printed = script("unpack").await?;
    let version = printed.trim().strip_prefix("quorate ");
    let version =
        version.ok_or_else(|| io::Error::other("the package does not contain quorate"))?;
    let before = status::ask(&folder.state_dir)?;
    // Two builds can have the same version.
    if before.version == version
        && fs::read(PROGRAM)? == fs::read(package.with_extension("program"))?
    {
        return Ok(End::NotNeeded.into());
    }
    script("install").await?;
    match status::ask(&folder.state_dir) {
        Ok(now) if now.pid != before.pid && now.version == version => {
            Ok(End::Upgraded(now.version).into())
        }
        _ => Err(io::Error::other("the new agent does not run; see `journalctl --unit quorate`")),
    }
}

/// Runs a command. At the limit, kills its process group.
async fn capture(command: &mut Command, limit: Duration) -> io::Result<Outcome> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.process_group(0).spawn()?;
    let mut tails = [Vec::new(), Vec::new()];
    let waited = {
        let [stdout, stderr] = &mut tails;
        let both = futures_util::future::join(
            tail(child.stdout.take(), stdout),
            tail(child.stderr.take(), stderr),
        );
        let mut reading = std::pin::pin!(both);
        let mut waiting = std::pin::pin!(timeout(limit, child.wait()));
        tokio::select! {
            _ = &mut reading => waiting.await,
            waited = &mut waiting => {
                timeout(DRAIN, reading).await.ok();
                waited
            }
        }
    };
    let end = match waited.ok().transpose()? {
        Some(status) => {
            status.code().map_or(End::Signal(status.signal().unwrap_or_default()), End::Exit)
        }
        None => End::TimedOut,
    };
    if let Some(running) = child.id() {
        killpg(Pid::from_raw(running.cast_signed()), Signal::SIGKILL).ok();
    }
    let [stdout, stderr] = tails.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Ok(Outcome { stdout, stderr, ..end.into() })
}

async fn tail(stream: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    kept.reserve(2 * TAIL_BYTES);
    while let Ok(1..) = stream.read_buf(kept).await {
        kept.drain(..kept.len().saturating_sub(TAIL_BYTES));
    }
}
