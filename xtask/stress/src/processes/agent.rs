//! Runs an agent in its own folder, which holds its graph file, log and state.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, bail};
use nix::sys::signal::Signal;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use serde_json::Value;

use super::{Process, send};

/// How long to wait for an agent, for example until it reports the expected status.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
/// Time between two requests for an agent's status.
const ASK_EVERY: Duration = Duration::from_millis(5);

/// An agent. Dropping it kills the process.
pub(crate) struct Agent {
    program: PathBuf,
    folder: PathBuf,
    flags: Vec<String>,
    etcd: Option<PathBuf>,
    follows_deploys: bool,
    process: Option<Process>,
}

impl Agent {
    /// Prepares an agent without starting it. `flags` are passed to `quorate run`.
    pub(crate) fn new(program: &Path, folder: &Path, flags: &[&str]) -> Agent {
        Agent {
            program: program.to_owned(),
            folder: folder.to_owned(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            etcd: None,
            follows_deploys: false,
            process: None,
        }
    }

    /// Sets the etcd program that the agent runs. The path must not contain a symbolic link.
    pub(crate) fn with_etcd(self, etcd: &Path) -> Agent {
        Agent { etcd: Some(etcd.to_owned()), ..self }
    }

    /// Lets the agent run the cluster's deploys instead of a graph file.
    pub(crate) fn following_deploys(self) -> Agent {
        Agent { follows_deploys: true, ..self }
    }

    /// Sets the program for the next start.
    pub(crate) fn replace_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// The path of a file in the agent's folder. The agent uses `graph.yaml`, `log` and `state`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Replaces the agent's graph file atomically, as editors do.
    pub(crate) fn graph(&self, text: &str) -> anyhow::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let draft = self.path("graph.new");
        fs::write(&draft, text)?;
        Ok(fs::rename(draft, self.path("graph.yaml"))?)
    }

    /// Starts the agent. It inherits no environment variables from this process.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.program);
        command.env_clear().envs(self.etcd.iter().map(|etcd| ("QUORATE_ETCD", etcd)));
        command.arg("run").arg("--prefix").arg(self.path("state")).args(&self.flags);
        if self.follows_deploys {
            command.arg("empty");
        } else {
            command.arg("yaml").arg(self.path("graph.yaml"));
        }
        self.process = Some(Process::start(&mut command, &self.path("log"))?);
        Ok(())
    }

    /// The running process. Fails if it has not been started or has been stopped.
    pub(crate) fn process(&self) -> anyhow::Result<&Process> {
        self.process.as_ref().context("the agent is not running")
    }

    /// The processor time so far. `/proc` would count it in steps of 10 ms.
    pub(crate) fn processor_time(&self) -> anyhow::Result<Duration> {
        let process = Pid::from_raw(self.process()?.id().cast_signed());
        Ok(clock_getcpuclockid(process)?.now()?.into())
    }

    /// Whether the agent was started, and not stopped or killed since.
    pub(crate) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the agent has exited by itself since the last call.
    pub(crate) fn has_just_exited(&mut self) -> bool {
        self.process.take_if(|process| process.has_exited()).is_some()
    }

    /// Sends a signal to the agent's etcd, if it runs one.
    pub(crate) fn signal_etcd(&self, signal: Signal) {
        let (Some(process), Some(etcd)) = (&self.process, &self.etcd) else { return };
        for child in process.children().unwrap_or_default() {
            if fs::read_link(format!("/proc/{child}/exe")).is_ok_and(|program| program == *etcd) {
                // Ignore errors: an etcd that has just ended needs no signal.
                drop(send(child, signal));
            }
        }
    }

    /// Kills the agent and its etcd. Neither can react to the end of the other.
    pub(crate) fn kill(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        if !process.has_exited() {
            // Ignore errors: they mean that a process has ended.
            drop(process.signal(Signal::SIGSTOP));
            drop(process.signal_children(Signal::SIGKILL));
            drop(process.signal(Signal::SIGKILL));
        }
    }

    /// Asks the agent to stop, and waits until it has exited.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        self.process.take().context("the agent is not running")?.stop()
    }

    /// The output of `quorate status --json`.
    pub(crate) fn status(&self) -> anyhow::Result<Value> {
        let mut command = Command::new(&self.program);
        command.args(["status", "--json", "--prefix"]).arg(self.path("state"));
        Ok(serde_json::from_slice(&command.output()?.stdout)?)
    }

    /// Waits until the agent's status meets a condition.
    pub(crate) fn until(&self, what: &str, good: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.status().is_ok_and(|status| good(&status)) {
            if began.elapsed() > PATIENCE {
                bail!("{}: timed out waiting for {what}", self.folder.display());
            }
            thread::sleep(ASK_EVERY);
        }
        Ok(())
    }
}
