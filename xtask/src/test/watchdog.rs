//! Runs a test program, and makes sure that the run ends.
//!
//! Two things could block a run forever: a test that hangs, and a process that a test has left
//! behind and that keeps a pipe open. So a run has a time limit, and its output goes to a file.

use std::fs;
use std::io::{Read, Seek};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;

use lab::interrupt::Stop;

/// The environment variable that marks a program and all processes that it starts. It also tells a
/// test that it may exit with [`lab::skip::EXIT_CODE`].
const MARK: &str = "XTASK_TEST_PROGRAM";
/// How long a late program may take to remove its containers.
const CLEAN_UP: Duration = Duration::from_mins(1);

/// When to end a program.
pub(super) struct Limit<'a> {
    /// After this time, the program may only clean up. Then it is killed together with the
    /// processes that it started.
    pub(super) time: Duration,
    /// Reports that the user has asked the toolkit to stop.
    pub(super) stop: &'a Stop,
    pub(super) on_stop: OnStop,
}

/// What happens to a program when the user asks the toolkit to stop.
#[derive(Clone, Copy)]
pub(super) enum OnStop {
    /// The program is killed together with the processes that it started.
    Kill,
    /// The program gets SIGINT, and cleans up by itself.
    Interrupt,
    /// The commands that a test has started get SIGINT. The test then fails, and cleans up.
    InterruptCommands,
    /// The program runs to its end, because only then does it remove its containers.
    Finish,
}

impl OnStop {
    /// How to make a late program clean up. `None` if it has nothing to clean up.
    fn when_late(self) -> Option<OnStop> {
        match self {
            OnStop::Kill => None,
            OnStop::Interrupt => Some(OnStop::Interrupt),
            OnStop::InterruptCommands | OnStop::Finish => Some(OnStop::InterruptCommands),
        }
    }
}

/// How a program has ended.
pub(super) struct Ended {
    pub(super) status: ExitStatus,
    /// The standard output and standard error, and a line for each process that had to be killed.
    pub(super) output: String,
}

/// Runs the program. If it fails, kills the processes that it has left behind.
pub(super) async fn run(mut command: Command, limit: Limit<'_>) -> anyhow::Result<Ended> {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let mark = format!("{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
    let mut file = tempfile::tempfile().context("cannot make a file for the output of a test")?;
    command.env(MARK, &mark).stdin(Stdio::null());
    command.stdout(file.try_clone()?).stderr(file.try_clone()?);
    // In a process group of its own, the program does not get the terminal's Ctrl-C.
    let child = command.process_group(0).spawn();
    let mut child =
        child.with_context(|| format!("cannot start {:?}", command.as_std().get_program()))?;
    let pid = Pid::from_raw(child.id().context("a test has no process ID")?.cast_signed());
    let end = |way| match way {
        OnStop::Kill => drop(kill_marked(&mark)),
        OnStop::Interrupt => kill(pid, Signal::SIGINT).unwrap_or(()),
        OnStop::InterruptCommands => drop(signal_marked(&mark, Signal::SIGINT, Some(pid))),
        OnStop::Finish => {}
    };
    let exit = async {
        if limit.stop.race(async { Ok(child.wait().await) }).await.is_err() {
            end(limit.on_stop);
        }
        child.wait().await
    };
    let exit = tokio::time::timeout(limit.time, exit).await;
    let mut remarks = String::new();
    if exit.is_err() {
        remarks += &format!("\nno result within {} s", limit.time.as_secs());
        if let Some(way) = limit.on_stop.when_late() {
            end(way);
            drop(tokio::time::timeout(CLEAN_UP, child.wait()).await);
        }
    }
    if !exit.is_ok_and(|exit| exit.is_ok_and(|status| status.success())) {
        remarks.extend(kill_marked(&mark).iter().flat_map(|process| ["\nkilled: ", process]));
    }
    let status = child.wait().await.context("cannot wait for a test")?;
    let mut output = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut output)?;
    Ok(Ended { status, output: String::from_utf8_lossy(&output).into_owned() + &remarks })
}

/// Kills the processes whose environment variable [`MARK`] has the value `mark`, and returns their
/// command lines.
fn kill_marked(mark: &str) -> Vec<String> {
    signal_marked(mark, Signal::SIGKILL, None)
}

fn signal_marked(mark: &str, signal: Signal, spared: Option<Pid>) -> Vec<String> {
    let variable = format!("{MARK}={mark}");
    let kill_if_marked = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        let environment = fs::read(entry.path().join("environ")).ok()?;
        environment.split(|byte| *byte == 0).find(|entry| *entry == variable.as_bytes())?;
        let words = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        (Some(pid) != spared).then(|| kill(pid, signal))?.ok()?;
        Some(String::from_utf8_lossy(&words).replace(char::is_control, " ").trim_end().to_owned())
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(kill_if_marked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: u64 = 120;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    async fn run_with(command: Command, on_stop: OnStop) -> Ended {
        let (_sender, stop) = Stop::new();
        let limit = Limit { time: Duration::from_secs(SECONDS), stop: &stop, on_stop };
        run(command, limit).await.unwrap()
    }

    /// Runs a script, and lets its time run out as soon as it has created the file `$READY`.
    async fn run_late(script: &str, on_stop: OnStop) -> Ended {
        let folder = tempfile::tempdir().unwrap();
        let ready = folder.path().join("ready");
        let mut command = shell(script);
        command.env("READY", &ready);
        let skip_time = async {
            while !ready.exists() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(SECONDS)).await;
            tokio::time::resume();
        };
        tokio::join!(run_with(command, on_stop), skip_time).0
    }

    #[tokio::test]
    async fn leftover_process_does_not_block_the_run() {
        // The script waits until its background process has become `sleep 1000`. The test expects
        // to see exactly this command line.
        let script = "sleep 1000 & until grep -aq ^sleep /proc/$!/cmdline; do :; done; \
            printf failed; exit 3";
        let ended = run_with(shell(script), OnStop::Kill).await;
        assert_eq!((ended.status.code(), &*ended.output), (Some(3), "failed\nkilled: sleep 1000"));
    }

    #[tokio::test]
    async fn silent_program_is_killed_with_its_processes() {
        let script = "printf 'test a ... '; sleep 1000 &
            until grep -aq ^sleep /proc/$!/cmdline; do :; done; : >$READY; wait";
        let ended = run_late(script, OnStop::Kill).await;
        assert!(!ended.status.success());
        assert!(
            ended.output.starts_with("test a ... \nno result within 120 s"),
            "{}",
            ended.output
        );
        assert!(ended.output.contains("\nkilled: sleep 1000"), "{}", ended.output);
    }

    #[tokio::test]
    async fn late_test_with_containers_gets_time_to_clean_up() {
        // A shell's background job, such as `cargo test &`, starts with SIGINT ignored.
        let script = "env --default-signal=INT sh -c 'trap exit INT; : >$READY
            while :; do sleep 0.1; done'; sleep 1; printf 'cleaned up'; exit 3";
        let ended = run_late(script, OnStop::Finish).await;
        assert_eq!(ended.status.code(), Some(3));
        assert!(ended.output.ends_with("cleaned up\nno result within 120 s"), "{}", ended.output);
    }

    #[tokio::test]
    async fn invalid_utf8_does_not_end_the_output() {
        let ended = run_with(shell(r"printf 'a\377\nb\n'"), OnStop::Kill).await;
        assert!(ended.status.success());
        assert_eq!(ended.output, "a\u{fffd}\nb\n");
    }
}
