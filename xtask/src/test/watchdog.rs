//! Runs a test program, and makes sure that the run ends.
//!
//! Two things could block a run forever: a test that hangs, and a process that a failed test has
//! left behind. The leftover process keeps the output pipe open, so reading from the pipe never
//! ends.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The environment variable that marks a program and all processes that it starts.
const MARK: &str = "XTASK_TEST_PROGRAM";
/// How long to wait for further output after the program has exited.
const LAST_OUTPUT: Duration = Duration::from_secs(30);

/// How a program has ended.
pub(super) struct Ended {
    pub(super) status: ExitStatus,
    /// Whether the program was killed because it printed nothing for too long.
    pub(super) has_hung: bool,
    /// The command lines of the processes that had to be killed.
    pub(super) killed: Vec<String>,
}

enum Event {
    Line(String),
    Exit(std::io::Result<ExitStatus>),
}

/// Runs the program and passes each line of its output to `on_line`. If the program stays silent
/// for longer than `max_silence`, it is killed together with the processes that it started.
pub(super) fn run(
    command: &mut Command,
    max_silence: Duration,
    mut on_line: impl FnMut(&str),
) -> anyhow::Result<Ended> {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let mark = format!("{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
    command.env(MARK, &mark).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child =
        command.spawn().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    let stdout = child.stdout.take().context("the child's output is not a pipe")?;
    let outputs = [stdout.as_raw_fd(), std::io::stderr().as_raw_fd()];
    let outputs = outputs.iter().flat_map(|fd| target("self", *fd));
    let outputs: Vec<PathBuf> = outputs.filter(|output| output != "/dev/null").collect();
    // The channel has no buffer, so a slow `on_line` makes the child wait before it can print more.
    let (lines, events) = mpsc::sync_channel(0);
    let exit = lines.clone();
    std::thread::spawn(move || {
        BufReader::new(stdout).split(b'\n').map_while(Result::ok).try_for_each(|line| {
            lines.send(Event::Line(String::from_utf8_lossy(&line).into_owned()))
        })
    });
    std::thread::spawn(move || exit.send(Event::Exit(child.wait())));
    let (mut status, mut has_hung, mut killed) = (None, false, Vec::new());
    let mut deadline: Option<Instant> = None;
    while deadline.is_none_or(|end| Instant::now() < end) {
        match events.recv_timeout(if status.is_none() { max_silence } else { LAST_OUTPUT }) {
            Ok(Event::Line(line)) => on_line(&line),
            Ok(Event::Exit(exit)) => {
                status = Some(exit.context("cannot wait for the tests")?);
                // Kill only the processes that keep the program's stdout or stderr open. Other
                // processes may be services that other tests still use, such as a container engine.
                let holds_output = |pid: &str| {
                    [1, 2].iter().flat_map(|fd| target(pid, *fd)).any(|it| outputs.contains(&it))
                };
                killed.extend(kill_marked(&mark, holds_output));
                deadline = Some(Instant::now() + LAST_OUTPUT);
            }
            Err(RecvTimeoutError::Timeout) if status.is_none() => {
                has_hung = true;
                killed.extend(kill_marked(&mark, |_| true));
            }
            Err(_) => break,
        }
    }
    Ok(Ended { status: status.context("the tests have no exit status")?, has_hung, killed })
}

/// The file or pipe that a file descriptor of a process refers to.
fn target(pid: &str, fd: i32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/fd/{fd}")).ok()
}

/// Finds the processes whose environment variable [`MARK`] has the value `mark`. Calls `select`
/// with the pid of each such process, and kills the process if the result is true. Returns the
/// command lines of the killed processes.
fn kill_marked(mark: &str, select: impl Fn(&str) -> bool) -> Vec<String> {
    let variable = format!("{MARK}={mark}");
    let kill_if_marked = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let pid = Pid::from_raw(name.parse().ok()?);
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let is_marked = environment.split(|byte| *byte == 0).any(|one| one == variable.as_bytes());
        (is_marked && select(&name)).then_some(())?;
        let words = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        kill(pid, Signal::SIGKILL).ok()?;
        Some(String::from_utf8_lossy(&words).replace(char::is_control, " ").trim_end().to_owned())
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(kill_if_marked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_script(script: &str, max_silence: u64) -> (Ended, Vec<String>) {
        let (mut command, mut lines) = (Command::new("sh"), Vec::new());
        let limit = Duration::from_secs(max_silence);
        let ended = run(command.args(["-c", script]), limit, |line| lines.push(line.to_owned()));
        (ended.unwrap(), lines)
    }

    #[test]
    fn leftover_process_does_not_block_the_run() {
        // The script waits until its background process has become `sleep 1000`. The test expects
        // to see exactly this command line.
        let script = "sleep 1000 & until grep -q ^sleep /proc/$!/cmdline; do :; done; \
            echo failed; exit 3";
        let (ended, lines) = run_script(script, 100);
        assert_eq!((ended.status.code(), ended.has_hung), (Some(3), false));
        assert_eq!(ended.killed, ["sleep 1000"]);
        assert_eq!(lines, ["failed"]);
    }

    #[test]
    fn silent_program_is_killed_with_its_processes() {
        let (ended, lines) = run_script("printf 'test a ... '; sleep 1000 >/dev/null; true", 5);
        assert!(ended.has_hung && !ended.status.success());
        assert!(ended.killed.contains(&"sleep 1000".to_owned()), "{:?}", ended.killed);
        assert_eq!(lines, ["test a ... "]);
    }

    #[test]
    fn invalid_utf8_does_not_end_the_output() {
        let (ended, lines) = run_script(r"printf 'a\377\nb\n'", 100);
        assert!(ended.status.success());
        assert_eq!(lines, ["a\u{fffd}", "b"]);
    }
}
