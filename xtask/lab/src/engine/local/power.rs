//! Starts, stops, kills and freezes the processes of a node.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use super::supervise::VERB;
use super::{Local, Node, gone, process, read};
use crate::engine::objects::{Ended, Power};
use crate::engine::{Answer, EngineError, State, Trouble};
use crate::paths;

/// Time limit for a clean stop. Container engines use the same limit.
const SOFT: Duration = Duration::from_secs(10);
/// How often to check whether processes have ended. The system reports the end of a process only to
/// its parent, so polling is necessary.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// The exit code of a killed process.
const KILLED: i64 = 137;

impl Local {
    /// Starts, stops, kills or freezes a node.
    pub async fn power(&self, id: &str, power: Power) -> Answer<()> {
        let node = self.node(id);
        node.made()?;
        match power {
            Power::Start => node.start(),
            Power::Kill => {
                node.needs(&[State::Running, State::Paused])?;
                node.kill().await
            }
            Power::Stop => node.stop().await,
            Power::Restart => {
                node.stop().await?;
                node.start()
            }
            Power::Pause => {
                node.needs(&[State::Running])?;
                node.all(Signal::SIGSTOP);
                Ok(())
            }
            Power::Unpause => {
                node.needs(&[State::Paused])?;
                node.all(Signal::SIGCONT);
                Ok(())
            }
        }
    }

    /// Sends SIGINT to a node's main process and waits until it has ended.
    pub async fn interrupt(&self, id: &str) -> Answer<()> {
        let node = self.node(id);
        node.needs(&[State::Running])?;
        node.main(Signal::SIGINT);
        node.ended_within(Duration::MAX).await;
        Ok(())
    }

    /// How a node has ended. `None` if it is still running.
    pub fn ended(&self, id: &str) -> Answer<Option<Ended>> {
        let node = self.node(id);
        node.made()?;
        if matches!(node.state(), State::Running | State::Paused) {
            return Ok(None);
        }
        let code = fs::read_to_string(node.folder.join("exit")).ok();
        let code = code.and_then(|text| text.trim().parse().ok()).unwrap_or(KILLED);
        Ok(Some(Ended { code, out_of_memory: false }))
    }
}

impl Node {
    /// The supervisor of the node's main process. `None` if no supervisor is alive.
    pub(super) fn supervisor(&self) -> Option<(u32, process::Seen)> {
        let (pid, started) = read::<(u32, u64)>(&self.folder.join("pid")).ok().flatten()?;
        let seen = process::look(pid)?;
        (seen.started == started && seen.state != 'Z').then_some((pid, seen))
    }

    pub(super) fn state(&self) -> State {
        match self.supervisor() {
            Some((_, seen)) if seen.state == 'T' => State::Paused,
            Some(_) => State::Running,
            None if self.folder.join("pid").exists() => State::Exited,
            None => State::Created,
        }
    }

    pub(super) fn needs(&self, states: &[State]) -> Answer<()> {
        let state = self.state();
        if states.contains(&state) {
            return Ok(());
        }
        let word = match state {
            State::Running => "the node is running",
            State::Paused => "the node is paused",
            _ => "the node is not running",
        };
        Err(EngineError { trouble: Trouble::Conflict, message: word.to_owned() })
    }

    fn start(&self) -> Answer<()> {
        if matches!(self.state(), State::Running | State::Paused) {
            return Ok(());
        }
        gone(fs::remove_file(self.folder.join("exit")))?;
        let program = paths::program().map_err(|e| EngineError::other(e.to_string()))?;
        let log = fs::File::options().create(true).append(true).open(self.folder.join("log"))?;
        let mut command = tokio::process::Command::new(program);
        command.arg(VERB).arg(&self.folder).process_group(0).kill_on_drop(false);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.env(process::MARK, &self.folder);
        let child = command.spawn()?;
        let seen = child.id().and_then(|pid| Some((pid, process::look(pid)?.started)));
        let seen =
            seen.ok_or_else(|| EngineError::other("the node exited right after its start"))?;
        let text = serde_json::to_vec(&seen).map_err(|e| EngineError::other(e.to_string()))?;
        Ok(fs::write(self.folder.join("pid"), text)?)
    }

    async fn stop(&self) -> Answer<()> {
        if !matches!(self.state(), State::Running | State::Paused) {
            return Ok(());
        }
        self.main(Signal::SIGTERM);
        // A frozen process must be resumed to receive the signal.
        self.all(Signal::SIGCONT);
        match self.ended_within(SOFT).await {
            true => Ok(()),
            false => self.kill().await,
        }
    }

    pub(super) async fn kill(&self) -> Answer<()> {
        let ran = matches!(self.state(), State::Running | State::Paused);
        loop {
            // Search again in each round, because a process may have forked since the last search.
            let all = process::of(&self.folder.to_string_lossy());
            if all.is_empty() {
                break;
            }
            all.iter().for_each(|pid| process::signal(*pid, Signal::SIGKILL));
            sleep(LOOK_AGAIN).await;
        }
        if ran {
            fs::write(self.folder.join("exit"), KILLED.to_string())?;
        }
        Ok(())
    }

    /// Sends a signal to the supervisor, which forwards it to the main process.
    fn main(&self, signal: Signal) {
        if let Some((pid, _)) = self.supervisor() {
            process::signal(pid, signal);
        }
    }

    fn all(&self, signal: Signal) {
        let all = process::of(&self.folder.to_string_lossy());
        all.iter().for_each(|pid| process::signal(*pid, signal));
    }

    /// Waits up to `limit` for the node's supervisor to exit. Returns `false` on timeout.
    async fn ended_within(&self, limit: Duration) -> bool {
        let start = Instant::now();
        while self.supervisor().is_some() {
            if start.elapsed() >= limit {
                return false;
            }
            sleep(LOOK_AGAIN).await;
        }
        true
    }
}
