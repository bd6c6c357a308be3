//! Runs agents and etcd members as plain processes on this machine, for `bench` and `chaos`.

pub(crate) mod agent;
pub(crate) mod certificates;
pub(crate) mod gateway;
pub(crate) mod hosts;
pub(crate) mod member;
pub(crate) mod usage;

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// How often [`until`] checks its condition. This interval is much shorter than the times that the
/// benchmarks measure.
const CHECK_EVERY: Duration = Duration::from_millis(3);

/// A running program. Dropping it kills the program.
pub(crate) struct Process {
    child: Child,
}

impl Process {
    /// Starts a program and appends its output to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> anyhow::Result<Process> {
        let log = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn();
        let child = child.with_context(|| format!("cannot start {:?}", command.get_program()))?;
        Ok(Process { child })
    }

    /// The process ID.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// The IDs of the child processes, such as an agent's etcd.
    pub(crate) fn children(&self) -> anyhow::Result<Vec<u32>> {
        let mut found = Vec::new();
        let threads = fs::read_dir(format!("/proc/{}/task", self.id()));
        for thread in threads.context("the process has ended")? {
            let list = fs::read_to_string(thread?.path().join("children")).unwrap_or_default();
            for child in list.split_whitespace() {
                found.push(child.parse()?);
            }
        }
        Ok(found)
    }

    /// Sends a signal to the process.
    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        send(self.id(), signal)
    }

    /// Sends a signal to the children of the process.
    pub(crate) fn signal_children(&self, signal: Signal) -> anyhow::Result<()> {
        self.children()?.into_iter().try_for_each(|child| send(child, signal))
    }

    /// Sends a signal to the children of the process, and then to the process itself.
    pub(crate) fn signal_all(&self, signal: Signal) -> anyhow::Result<()> {
        self.signal_children(signal)?;
        self.signal(signal)
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits until the process exits by itself. Returns its exit status.
    fn wait(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        let mut status = None;
        until("the exit of a process", Instant::now(), within, || {
            status = self.child.try_wait().ok().flatten();
            status.is_some()
        })?;
        status.context("no exit status")
    }

    /// Asks the process to stop, and waits until it has exited.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::SIGTERM)?;
        self.child.wait().context("cannot wait for a process")?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.has_exited() {
            // Resume the process and its children first. When an agent dies, its etcd gets SIGTERM.
            // A frozen etcd could not handle that signal and would outlive the agent.
            drop(self.signal_all(Signal::SIGCONT));
            drop(self.child.kill());
            drop(self.child.wait());
        }
    }
}

fn send(process: u32, signal: Signal) -> anyhow::Result<()> {
    kill(Pid::from_raw(i32::try_from(process)?), signal)
        .with_context(|| format!("cannot send {signal} to process {process}"))
}

/// A free port outside the ephemeral range.
///
/// The kernel picks the source ports of clients from the ephemeral range. Suppose that a client
/// keeps retrying a closed port in this range. One attempt could get a source port that equals the
/// destination port. The client would then connect to itself.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let own = (std::process::id() % 400) as u16 * 50;
        let port = 10_000 + own.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000;
        if is_free(port) {
            return port;
        }
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Waits until a condition holds; returns the time since `start`.
pub(crate) fn until(
    what: &str,
    start: Instant,
    within: Duration,
    mut holds: impl FnMut() -> bool,
) -> anyhow::Result<Duration> {
    loop {
        if holds() {
            return Ok(start.elapsed());
        }
        if start.elapsed() > within {
            bail!("{what}: timed out after {} s", within.as_secs());
        }
        std::thread::sleep(CHECK_EVERY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_process_is_killed_with_its_log_kept() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo started; sleep 600 & wait"]);
        let process = Process::start(&mut command, &log).unwrap();
        let within = agent::PATIENCE;
        let has_child = || process.children().is_ok_and(|all| all.len() == 1);
        until("a child", Instant::now(), within, has_child).unwrap();
        process.signal_children(Signal::SIGKILL).unwrap();
        let id = process.id();
        drop(process);
        assert!(send(id, Signal::SIGCONT).is_err());
        assert_eq!(fs::read_to_string(log).unwrap(), "started\n");
    }

    #[test]
    fn waiting_returns_exit_status() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "exit 3"]);
        let mut process = Process::start(&mut command, &folder.path().join("log")).unwrap();
        let status = process.wait(agent::PATIENCE).unwrap();
        assert_eq!(status.code(), Some(3));
    }
}
