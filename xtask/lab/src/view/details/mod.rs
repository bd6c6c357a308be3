//! The details of one host: its log, its exports, and why it collects what it does.
//!
//! This file asks the engine and the agent. `report` decides what the page may show.

mod report;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::time::timeout;

use self::report::LOG_LINES_MAX;
pub(super) use self::report::without_secrets;
pub use self::report::{Answers, Details};
use super::node;
use crate::cluster::plan::labels;
use crate::cluster::{find, lock};
use crate::engine::{Container, Engine, ExecRequest, OUTPUT_LIMIT, State};

/// How long the engine may take to list the nodes, and then how long a node may take to answer.
const TIME_LIMIT: Duration = Duration::from_secs(15);
/// Prints what [`Answers::read`] expects. The arguments select the agent. The questions that may
/// have to wait for the store come last.
const QUESTIONS: &str = r#"echo
ask() { topic=$1; shift; timeout -s KILL 5 quorate "$@" 2>/dev/null | sed "s/^/$topic /"; }
ask status status --json "$@" | grep . || exit 0
ask event events "$@" | tail -n 200
ask collect collect explain --json "$@"
ask exports exports list --json "$@"
"#;

/// Reads the details of the node that the dashboard calls `host`. If a part is not available, the
/// result says why. `host` is only compared with the names of the nodes, and reaches no command.
pub async fn details(engine: &Engine, cluster: &str, host: &str) -> Details {
    let Ok(Ok(all)) = timeout(TIME_LIMIT, find::all(engine)).await else {
        return Details::unavailable("The container engine is not responding.", &[]);
    };
    let ours = all.of(cluster);
    let Some((_, node)) = ours.nodes().into_iter().find(|(_, it)| node::name(it) == host) else {
        return Details::unavailable("The cluster has no node with this name.", &[]);
    };

    // Whatever has arrived before the time limit is still shown.
    let mut log = Vec::new();
    let mut output = Vec::new();
    let reading = async {
        read_log(engine, node, &mut log).await;
        if node.state == State::Running {
            ask_agent(engine, node, &mut output).await;
        }
        // The engine lists a killed node as running for up to a second.
        matches!(engine.ended(&node.id).await, Ok(Some(_)))
    };
    let has_ended = timeout(TIME_LIMIT, reading).await.unwrap_or(false);

    match node.state {
        State::Running if !has_ended => {
            Details::of(&Answers::read(&String::from_utf8_lossy(&output)), &log)
        }
        State::Paused => Details::unavailable("This node is frozen, so it cannot answer.", &log),
        _ => Details::unavailable("This node is not running.", &log),
    }
}

async fn read_log(engine: &Engine, node: &Container, log: &mut Vec<String>) {
    let mut lines = engine.last_logs(&node.id, false, 0, Some(LOG_LINES_MAX));
    let mut size = 0;
    while size < OUTPUT_LIMIT
        && let Some(Ok(line)) = lines.next().await
    {
        size += line.text.len();
        log.push(line.text);
    }
}

async fn ask_agent(engine: &Engine, node: &Container, output: &mut Vec<u8>) {
    let mut argv = ["sh", "-c", QUESTIONS, "sh"].map(str::to_owned).to_vec();
    argv.extend(node::agent_flags(node).into_iter().map(str::to_owned));
    let request = ExecRequest { argv, env: Vec::new() };

    let mut starting = lock::freezing(labels::get(&node.labels, labels::NODE)).await.ok();
    let Ok(mut pieces) = engine.stream(&node.id, request).await else { return };
    while output.len() < OUTPUT_LIMIT
        && let Some(Ok(piece)) = pieces.next().await
    {
        // The first output shows that the command has started.
        drop(starting.take());
        output.extend(piece);
    }
}
