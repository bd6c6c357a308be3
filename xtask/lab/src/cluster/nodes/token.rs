//! Gets a join token from a running node. A command uses the same token for all nodes that it
//! creates. Also makes the choice about authentication for a new cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::inside::logs;
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::names;
use crate::cluster::plan::objects::Wanted;
use crate::engine::{Engine, ExecRequest};
use crate::paths::Exit;
use crate::project::{AGENT_PATH, STATE};

/// The shortest pause between two attempts to get a join token. Polling is necessary, because the
/// toolkit is not notified when a node is ready.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long the first agent of a cluster may take to accept a request.
const FIRST_ANSWER: Duration = Duration::from_secs(20);
/// How long the token is valid. `cluster up` never takes this long.
const GOOD: &str = "1h";

/// Gets one join token for all new nodes. Keeps asking the nodes in `seeds` until one of them
/// creates the token.
///
/// # Errors
/// Fails if no node creates a token in time. The error includes the message from the last attempt.
pub(crate) async fn from(
    engine: &Engine,
    wanted: &Wanted,
    place: &Place,
    seeds: &[String],
    is_given_up: &AtomicBool,
) -> anyhow::Result<String> {
    let numbers = (1..=u8::MAX).filter(|number| seeds.contains(&place.address(*number)));
    let nodes: Vec<String> =
        numbers.map(|number| names::container(&wanted.cluster, &names::node(number))).collect();
    let uses = u16::from(wanted.nodes.max(1)).to_string();
    let words = [AGENT_PATH, "cluster", "token", "--prefix", STATE, "--ttl", GOOD, "--uses", &uses];
    let argv: Vec<String> = words.map(str::to_owned).to_vec();
    let begun = Instant::now();
    let mut last = String::from("no node is running");
    while begun.elapsed() < engine.step_limit() && !is_given_up.load(Ordering::Relaxed) {
        let round = Instant::now();
        for node in &nodes {
            let request = ExecRequest { argv: argv.clone(), env: Vec::new() };
            match engine.exec(node, request).await {
                Ok((0, said)) => return Ok(String::from_utf8_lossy(&said).trim().to_owned()),
                Ok((_, said)) => last = String::from_utf8_lossy(&said).trim().to_owned(),
                // The container may not exist yet, so try again.
                Err(failure) => last = failure.to_string(),
            }
        }
        if let Some(last_words) = all_have_failed(engine, &nodes).await {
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
pub(crate) async fn decline_authentication(engine: &Engine, node: &str) {
    let words = [AGENT_PATH, "cluster", "auth", "disable", "--prefix", STATE];
    let begun = Instant::now();
    while begun.elapsed() < FIRST_ANSWER {
        let request = ExecRequest { argv: words.map(str::to_owned).to_vec(), env: Vec::new() };
        match engine.exec(node, request).await {
            Ok((0, _)) | Err(_) => return,
            Ok(_) => sleep(ASK_EVERY).await,
        }
    }
}

/// If each of these containers has exited with an error, says how the last one did.
async fn all_have_failed(engine: &Engine, containers: &[String]) -> Option<String> {
    let mut report = None;
    for container in containers {
        // A container that has not started yet has the code 0.
        let ended = engine.ended(container).await.ok()?.filter(|ended| ended.code > 0)?;
        let log = logs::all(engine, container).await.unwrap_or_default();
        let last_line = log.last().map_or("it printed nothing", |line| &line.text);
        report = Some(format!("{container} exited with code {}: {last_line}", ended.code));
    }
    report
}
