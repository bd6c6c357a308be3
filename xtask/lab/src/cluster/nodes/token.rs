//! Gets a join token from a running node, and hands it to new nodes. A command uses the same token
//! for all nodes that it creates. Also makes the choice about authentication for a new cluster.
//!
//! A new node starts with an empty token file, and `await-token.sh` holds its agent back until the
//! token arrives. So all containers can start before the first agent answers.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::inside::{command, copy, logs};
use crate::engine::{Container, Engine, FileEntry};
use crate::paths::Exit;
use crate::project::{AGENT_PATH, AWAIT_TOKEN, STATE, TOKEN};

/// The shortest pause between two attempts to get a join token. Polling is necessary, because the
/// toolkit is not notified when a node is ready.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long the first agent of a cluster may take to accept a request.
const FIRST_ANSWER: Duration = Duration::from_secs(20);
/// How long the token is valid. `cluster up` never takes this long.
const GOOD: &str = "1h";

/// The files with which a new node waits for its token.
pub(super) fn files_to_await() -> Vec<FileEntry> {
    let mut files = copy::entries(AWAIT_TOKEN, include_bytes!("await-token.sh"), 0o755);
    files.extend(copy::entries(TOKEN, b"", 0o600));
    files
}

/// Lets the agent of a waiting node start with this token.
///
/// # Errors
/// Fails if the node has stopped, or does not take the token in time.
pub(super) async fn hand_over(
    engine: &Engine,
    node: &Container,
    token: &str,
) -> anyhow::Result<()> {
    let script = format!("sh {AWAIT_TOKEN}");
    let variable = format!("JOIN_TOKEN={token}");
    let handover =
        command::with_variable(engine, &node.id, &script, &variable, engine.step_limit());
    let why = match handover.await {
        Ok(output) if output.exit == 0 => return Ok(()),
        Ok(output) if output.timed_out => "it has not started in time".to_owned(),
        Ok(output) => format!("exit code {}: {}", output.exit, output.lines.join("; ")),
        Err(failure) => failure.to_string(),
    };
    let why = all_have_failed(engine, &[node]).await.unwrap_or(why);
    Err(Exit::error(Exit::FAILED, format!("{} does not take its join token: {why}", node.name)))
}

/// Gets a join token for `uses` new nodes. Keeps asking the containers in `seeds` until one of them
/// creates the token.
///
/// # Errors
/// Fails if no node creates a token in time. The error includes the message from the last attempt.
pub(super) async fn create(
    engine: &Engine,
    seeds: &[&Container],
    uses: u8,
) -> anyhow::Result<String> {
    let script = format!("{AGENT_PATH} cluster token --prefix {STATE} --ttl {GOOD} --uses {uses}");
    let begun = Instant::now();
    let mut last = String::from("no node is running");
    while begun.elapsed() < engine.step_limit() {
        let round = Instant::now();
        for seed in seeds {
            match command::in_open_shell(engine, &seed.id, &script, engine.step_limit()).await {
                Ok(output) if output.exit == 0 => return Ok(output.lines.join("\n")),
                Ok(output) => last = output.lines.join("\n"),
                Err(failure) => last = failure.to_string(),
            }
        }
        if let Some(last_words) = all_have_failed(engine, seeds).await {
            last = last_words;
            break;
        }
        sleep(ASK_EVERY.max(round.elapsed())).await;
    }
    let text = format!("no node can create a join token for the new nodes: {last}");
    Err(Exit::error(Exit::TIMED_OUT, text))
}

/// Says that a new cluster does without authentication, so that its status reports no problem. If
/// the agent in `node` does not answer, the problem remains, and names the command.
pub(super) async fn decline_authentication(engine: &Engine, node: &str) {
    let script = format!("{AGENT_PATH} cluster auth disable --prefix {STATE}");
    let begun = Instant::now();
    while begun.elapsed() < FIRST_ANSWER {
        match command::in_open_shell(engine, node, &script, engine.step_limit()).await {
            Ok(output) if output.exit != 0 => sleep(ASK_EVERY).await,
            _ => return,
        }
    }
}

/// If each of these containers has exited with an error, says how the last one did.
async fn all_have_failed(engine: &Engine, containers: &[&Container]) -> Option<String> {
    let mut report = None;
    for container in containers {
        let ended = engine.ended(&container.id).await.ok()?.filter(|ended| ended.code > 0)?;
        let log = logs::all(engine, &container.id).await.unwrap_or_default();
        let last_line = log.last().map_or("it printed nothing", |line| &line.text);
        report = Some(format!("{} exited with code {}: {last_line}", container.name, ended.code));
    }
    report
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::{Command, Stdio};

    /// A command that runs the script in `folder`.
    fn script(folder: &Path) -> Command {
        let mut command = Command::new("sh");
        command.arg(folder.join("await-token")).current_dir(folder).stdout(Stdio::piped());
        command
    }

    fn node_folder() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("await-token"), include_bytes!("await-token.sh")).unwrap();
        folder
    }

    #[test]
    fn agent_starts_with_the_token_whichever_side_is_first() {
        for is_node_first in [true, false] {
            let folder = node_folder();
            fs::write(folder.path().join("token"), "").unwrap();
            let start_node = || script(folder.path()).args(["cat", "token"]).spawn().unwrap();
            let hand_over = || script(folder.path()).env("JOIN_TOKEN", "secret").spawn().unwrap();

            let early_node = is_node_first.then(start_node);
            let handover = hand_over();
            let node = early_node.unwrap_or_else(start_node);

            assert!(handover.wait_with_output().unwrap().status.success());
            assert_eq!(node.wait_with_output().unwrap().stdout, b"secret");
            assert!(!folder.path().join("token.pipe").exists());
        }
    }

    #[test]
    fn restarted_node_waits_for_no_token_even_without_one() {
        let folder = node_folder();
        let restart = || script(folder.path()).args(["echo", "runs"]).output().unwrap().stdout;
        assert_eq!(restart(), b"runs\n");

        fs::write(folder.path().join("token"), "secret").unwrap();
        assert_eq!(restart(), b"runs\n");
    }
}
