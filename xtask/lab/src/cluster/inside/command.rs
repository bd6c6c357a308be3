//! Runs a command in a node, with a timeout.
//!
//! The timeout is enforced inside the node, because the command would keep running if the toolkit
//! only disconnected. Stdout and stderr are also merged inside the node, which keeps their lines in
//! order.

use std::time::{Duration, Instant};

use crate::engine::{Answer, Engine, ExecRequest};

/// Extra time to wait for the node after the command's timeout has expired. A node that has not
/// answered by then counts as dead.
const GRACE: Duration = Duration::from_secs(5);
/// The environment variable that marks a command and its child processes, so that all of them can
/// be killed after a timeout.
pub const MARK: &str = "QUORATE_EXEC";

/// The result of a command in a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The exit code. It is 137 if the command was killed, for example after a timeout.
    pub exit: i64,
    /// Lines of both output streams in the order in which they were written, without newlines.
    pub lines: Vec<String>,
    /// Whether the timeout expired. In that case, all processes of the command have been killed.
    pub timed_out: bool,
    /// Time from sending the command to receiving the last byte of its output.
    pub elapsed: Duration,
}

/// Runs a shell command.
pub(crate) async fn shell(
    engine: &Engine,
    id: &str,
    command: &str,
    timeout: Duration,
) -> Answer<Output> {
    run(engine, id, shell_words(command), timeout, Start::Alone).await
}

/// Like [`shell`], for one of many commands in the same node.
pub(crate) async fn in_open_shell(
    engine: &Engine,
    id: &str,
    command: &str,
    timeout: Duration,
) -> Answer<Output> {
    run(engine, id, shell_words(command), timeout, Start::InOpenShell).await
}

/// Like [`in_open_shell`], with a further `NAME=VALUE` in the environment of the command.
pub(crate) async fn with_variable(
    engine: &Engine,
    id: &str,
    command: &str,
    variable: &str,
    timeout: Duration,
) -> Answer<Output> {
    run(engine, id, shell_words(command), timeout, Start::InOpenShellWith(variable)).await
}

fn shell_words(command: &str) -> Vec<String> {
    vec!["sh".to_owned(), "-c".to_owned(), format!("exec 2>&1; {command}")]
}

/// How a command gets into its node.
enum Start<'a> {
    Alone,
    WithInput(&'a [u8]),
    InOpenShell,
    InOpenShellWith(&'a str),
}

/// Runs a program with these arguments, without a shell.
pub(crate) async fn program(
    engine: &Engine,
    id: &str,
    argv: &[String],
    timeout: Duration,
) -> Answer<Output> {
    run(engine, id, program_words(argv), timeout, Start::Alone).await
}

/// Like [`program`], for one of many commands in the same node.
pub(crate) async fn program_in_open_shell(
    engine: &Engine,
    id: &str,
    argv: &[String],
    timeout: Duration,
) -> Answer<Output> {
    run(engine, id, program_words(argv), timeout, Start::InOpenShell).await
}

/// Runs what the user has typed: a single word is a line for the shell.
pub(crate) async fn typed(
    engine: &Engine,
    id: &str,
    command: &[String],
    input: Option<&[u8]>,
    timeout: Duration,
) -> Answer<Output> {
    let words = match command {
        [line] => shell_words(line),
        argv => program_words(argv),
    };
    run(engine, id, words, timeout, input.map_or(Start::Alone, Start::WithInput)).await
}

fn program_words(argv: &[String]) -> Vec<String> {
    let mut all: Vec<String> =
        ["sh", "-c", "exec 2>&1; exec \"$@\"", "sh"].map(str::to_owned).to_vec();
    all.extend(argv.iter().cloned());
    all
}

async fn run(
    engine: &Engine,
    id: &str,
    command: Vec<String>,
    timeout: Duration,
    how: Start<'_>,
) -> Answer<Output> {
    let start = Instant::now();
    let mark = mark();
    let mut env = vec!["COLUMNS=80".to_owned(), mark.clone()];
    if let Start::InOpenShellWith(variable) = how {
        env.push(variable.to_owned());
    }
    let request = ExecRequest { argv: envelope(command, timeout), env };
    let running = async {
        match how {
            Start::Alone => engine.exec(id, request).await,
            Start::WithInput(input) => engine.exec_with_input(id, request, input).await,
            Start::InOpenShell | Start::InOpenShellWith(_) => {
                engine.exec_in_open_shell(id, request).await
            }
        }
    };
    let (exit, bytes, late) = match tokio::time::timeout(timeout + GRACE, running).await {
        Ok(done) => {
            let (exit, bytes) = done?;
            (exit, bytes, false)
        }
        Err(_) => (137, Vec::new(), true),
    };
    let elapsed = start.elapsed();
    let timed_out = late || (exit == 137 && elapsed >= timeout);
    if timed_out {
        engine.exec(id, sweep(&mark)).await?;
    }
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().map(str::to_owned).collect();
    Ok(Output { exit, lines, timed_out, elapsed })
}

fn envelope(command: Vec<String>, timeout: Duration) -> Vec<String> {
    // Use whole seconds, because not every busybox supports fractions.
    let seconds = timeout.as_secs_f64().ceil().max(1.0);
    let mut argv: Vec<String> =
        ["timeout", "-s", "KILL", &format!("{seconds}")].map(str::to_owned).to_vec();
    argv.extend(command);
    argv
}

/// Kills all commands that this process has started in a node.
pub(crate) async fn end(engine: &Engine, id: &str) -> Answer<()> {
    let ours = format!("{MARK}={}[.]", std::process::id());
    engine.exec(id, sweep(&ours)).await.map(|_| ())
}

/// Builds a request that kills all remaining processes of a command. The `timeout` program kills
/// only the main process, so child processes can survive.
pub(crate) fn sweep(mark: &str) -> ExecRequest {
    let script = format!(
        "for p in /proc/[0-9]*; do grep -qs '{mark}' $p/environ && kill -9 ${{p#/proc/}}; done"
    );
    ExecRequest { argv: vec!["sh".to_owned(), "-c".to_owned(), script], env: vec![] }
}

/// Returns a new entry for the environment of a command; see [`MARK`]. No entry is the start of
/// another one.
pub(crate) fn mark() -> String {
    format!("{MARK}={}.{}-", std::process::id(), token())
}

/// Returns a new number on each call, to distinguish the commands that this process runs in nodes.
fn token() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_in_node_is_at_least_one_whole_second() {
        for (timeout, seconds) in [(0, "1"), (999, "1"), (1000, "1"), (1500, "2"), (10_000, "10")] {
            let argv = envelope(vec!["sh".to_owned()], Duration::from_millis(timeout));
            assert_eq!(argv, ["timeout", "-s", "KILL", seconds, "sh"], "{timeout}");
        }
    }
}
