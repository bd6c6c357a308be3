//! Shared code for the test programs. It starts agents as processes. It also reads their visible
//! results: files, output, exit codes and `quorate status`.

#![expect(dead_code, reason = "each test program uses a part of the kit")]

pub(crate) mod authority;
pub(crate) mod etcd;
pub(crate) mod host;
pub(crate) mod in_process;
pub(crate) mod process;
mod program;
pub(crate) mod writer;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

pub(crate) use self::program::PROGRAM;

/// The usual time limit for one test step, in seconds. It is long enough for a busy machine with
/// two cores.
pub(crate) const LONG: u64 = 40;
/// Time between two checks of a condition.
const LOOK: Duration = Duration::from_millis(2);
/// A longer polling interval. Use it if every check of the condition starts a program.
const RARE_LOOK: Duration = Duration::from_millis(20);

/// Waits until `condition` returns a value. If that takes longer than `seconds`, panics with `what`
/// in the message.
pub(crate) fn wait_for<T>(seconds: u64, what: &str, condition: impl FnMut() -> Option<T>) -> T {
    let found = look_for(seconds, LOOK, condition);
    found.unwrap_or_else(|| panic!("not within {seconds} s: {what}"))
}

/// Waits until `condition` returns a value, and polls less often than [`wait_for`]. After
/// `seconds`, calls `what` to build a message and panics with that message.
pub(crate) fn wait_with<T>(
    seconds: u64,
    what: impl Fn() -> String,
    condition: impl FnMut() -> Option<T>,
) -> T {
    let found = look_for(seconds, RARE_LOOK, condition);
    found.unwrap_or_else(|| panic!("not within {seconds} s: {}", what()))
}

/// Polls `condition` until it returns a value. Returns `None` after `seconds`.
fn look_for<T>(
    seconds: u64,
    every: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Option<T> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        if let Some(value) = condition() {
            return Some(value);
        }
        if Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(every);
    }
}

/// Whether the whole text matches the pattern, in which `*` stands for anything.
pub(crate) fn fits(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let mut last = "";
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
        last = part;
    }
    rest.is_empty() || (pattern.contains('*') && text.ends_with(last))
}

/// A folder for one test, with a state directory in it.
pub(crate) struct Site {
    folder: tempfile::TempDir,
}

impl Site {
    /// Creates an empty folder.
    pub(crate) fn new() -> Self {
        Site { folder: tempfile::tempdir().expect("a temporary folder") }
    }

    /// Creates an empty folder outside `/tmp`. The agent watches the parent folders of its files.
    /// If it watched `/tmp`, it would wake up whenever another program creates a file there.
    pub(crate) fn apart() -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"));
        Site { folder: folder.expect("a temporary folder") }
    }

    /// The path of a file in the folder.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file; `DIR` in the text becomes the folder's path.
    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        // Write a temporary file and rename it, so that a reader never sees a partial file.
        let draft = self.path(&format!(".{name}.new"));
        std::fs::write(&draft, self.fill(text)).expect("a file");
        std::fs::rename(&draft, &path).expect("a rename");
        path
    }

    /// The text with `DIR` replaced by the folder's path.
    pub(crate) fn fill(&self, text: &str) -> String {
        text.replace("DIR", &self.folder.path().display().to_string())
    }

    /// The content of a file, if it exists.
    pub(crate) fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.path(name)).ok()
    }

    /// Starts an agent with `words` as further arguments. Its state directory is the subfolder
    /// `state`.
    pub(crate) fn agent(&self, words: &[&str]) -> Agent {
        self.agent_with(None, words)
    }

    /// Like `agent`, but can set one more environment variable.
    pub(crate) fn agent_with(&self, variable: Option<(&str, &str)>, words: &[&str]) -> Agent {
        let state = self.path("state");
        let mut command = Command::new(PROGRAM);
        command.args(["run", "--hostname", "h1", "--prefix"]).arg(&state);
        command.args(words.iter().map(|word| self.fill(word)));
        command.envs(variable.map(|(name, value)| (name, self.fill(value))));
        Agent::spawn(command, state, self.path("log"))
    }
}

/// A running agent. Dropping it kills the agent.
pub(crate) struct Agent {
    child: Child,
    state: PathBuf,
    log: PathBuf,
}

impl Agent {
    /// Starts an agent with this command and state directory. Its log goes into a file.
    pub(crate) fn spawn(mut command: Command, state: PathBuf, log: PathBuf) -> Agent {
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(&log).expect("a log"));
        Agent { child: command.spawn().expect("the agent starts"), state, log }
    }

    /// The agent's process ID.
    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).expect("a process id")
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid()), signal).expect("a signal");
    }

    /// Waits for the agent to exit, and returns its exit status.
    pub(crate) fn end(&mut self, seconds: u64) -> ExitStatus {
        let log = self.log.clone();
        let what = || format!("the agent ends; its log:\n{}", text(&log));
        wait_with(seconds, what, || self.child.try_wait().expect("a child"))
    }

    /// Waits for the agent to exit, and returns its exit code. The code is 128 or more if a signal
    /// killed the agent.
    pub(crate) fn exit_code(&mut self, seconds: u64) -> i32 {
        use std::os::unix::process::ExitStatusExt;
        let status = self.end(seconds);
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
    }

    /// Sends a signal and waits. Returns the exit code and the time that the agent took to end.
    pub(crate) fn stop(&mut self, signal: Signal, seconds: u64) -> (i32, Duration) {
        self.signal(signal);
        let since = Instant::now();
        (self.exit_code(seconds), since.elapsed())
    }

    /// Kills the agent.
    pub(crate) fn kill(&mut self) {
        self.stop(Signal::SIGKILL, LONG);
    }

    /// Whether the agent's process has ended. Does not reap the process.
    pub(crate) fn is_gone(&self) -> bool {
        let state = std::fs::read_to_string(format!("/proc/{}/stat", self.pid()));
        state.unwrap_or_default().rsplit(") ").next().is_some_and(|rest| rest.starts_with('Z'))
    }

    /// Checks that the agent fails to start and exits with `code`. It must print exactly one error,
    /// which must match the pattern `sentence`.
    pub(crate) fn refused(&mut self, code: i32, sentence: &str) -> Duration {
        let since = Instant::now();
        let got = self.exit_code(LONG);
        let took = since.elapsed();
        let log = self.log();
        assert_eq!(got, code, "{log}");
        let said = log.lines().filter_map(|line| line.strip_prefix("error: ")).collect::<Vec<_>>();
        assert_eq!(said.len(), 1, "one sentence: {log}");
        assert!(fits(said[0], sentence), "said:   {}\nwanted: {sentence}", said[0]);
        took
    }

    /// The status, if the agent answers.
    pub(crate) fn try_status(&self) -> Option<Value> {
        let mut command = Command::new(PROGRAM);
        command.args(["status", "--json", "--prefix"]).arg(&self.state);
        let output = command.output().expect("status runs");
        serde_json::from_slice(&output.stdout).ok()
    }

    /// Waits until the agent answers, and returns its status.
    pub(crate) fn status(&self) -> Value {
        let what = || format!("the agent answers; its log:\n{}", self.log());
        wait_with(10, what, || self.try_status())
    }

    /// Waits until the status fulfils the condition.
    pub(crate) fn status_where(
        &self,
        seconds: u64,
        what: &str,
        good: impl Fn(&Value) -> bool,
    ) -> Value {
        wait_for(seconds, what, || Some(self.status()).filter(&good))
    }

    /// Waits until the status fulfils the condition. After a timeout, panics with the status and
    /// the log.
    pub(crate) fn until(&self, seconds: u64, good: impl Fn(&Value) -> bool) -> Value {
        let what = || {
            let status = self.try_status().unwrap_or_default();
            let (role, reason, cluster) = (&status["role"], &status["reason"], &status["cluster"]);
            format!("{role} {reason} {cluster:#}\n{}", self.log())
        };
        wait_with(seconds, what, || self.try_status().filter(&good))
    }

    /// Waits until the agent has this role.
    pub(crate) fn role(&self, seconds: u64, role: &str) -> Value {
        self.until(seconds, |status| status["role"] == role)
    }

    /// Waits until the agent's status shows the role `blocked` and a reason that matches `reason`.
    /// A blocked agent needs a person to solve its problem.
    pub(crate) fn blocked(&self, seconds: u64, reason: &str) {
        self.until(seconds, |status| {
            let said = status["reason"].as_str().unwrap_or_default();
            status["role"] == "blocked" && fits(said, reason)
        });
    }

    /// The log so far.
    pub(crate) fn log(&self) -> String {
        text(&self.log)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.child.kill().expect("the agent is ours to kill");
            self.child.wait().expect("the agent is ours to wait for");
        }
    }
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// The state of one resource in a status.
pub(crate) fn state_of<'a>(status: &'a Value, id: &str) -> &'a str {
    let all = status["resources"].as_array().expect("a list of resources");
    let found = all.iter().find(|one| one["id"] == id);
    found.and_then(|one| one["state"].as_str()).unwrap_or("absent")
}
