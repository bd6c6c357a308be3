//! Queries the agents of all nodes for their status.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{Node, View};
use crate::cluster::inside::command;
use crate::cluster::lock;
use crate::cluster::plan::Listed;
use crate::engine::{Engine, State};
use crate::project::{STATE, STATUS};

/// How many nodes are asked at the same time. A question starts several processes, and makes a
/// spare probe all voters. Many at once would delay the heartbeats of the cluster.
const AT_ONCE: usize = 3;
/// A node that has not answered after this time no longer holds up the others.
const TURN: Duration = Duration::from_secs(1);

/// The shell command that prints the number of out-of-memory kills in a node. It supports both
/// versions of cgroups.
const KILLED: &str = "cd /sys/fs/cgroup; \
    grep -h '^oom_kill ' memory.events memory/memory.oom_control 2>/dev/null; true";

/// Asks all agents for their status, and returns the state of the whole cluster.
pub(crate) async fn view(engine: &Engine, cluster: &str, ours: &Listed) -> View {
    let mut view = View::new(cluster, ours, lock::now());
    let turns = &Semaphore::new(AT_ONCE);
    join_all(view.nodes.iter_mut().map(|node| async move {
        let turn = turns.acquire().await;
        let mut answer = std::pin::pin!(fill(engine, node));
        if tokio::time::timeout(TURN, &mut answer).await.is_err() {
            drop(turn);
            answer.await;
        }
    }))
    .await;
    view
}

/// Whether the newest node says that the cluster still forms. That saves asking all the others.
pub(crate) async fn is_forming(engine: &Engine, cluster: &str, ours: &Listed) -> bool {
    let mut view = View::new(cluster, ours, lock::now());
    if view.nodes.iter().any(|node| !node.managed || node.state != State::Running) {
        return false;
    }
    let [_, .., newest] = &mut view.nodes[..] else { return false };
    fill(engine, newest).await;
    !newest.healthy() || view.voting() != view.target()
}

/// Returns the state of the cluster according to the container engine. Does not query any agent.
pub(crate) async fn nodes_alone(engine: &Engine, cluster: &str, ours: &Listed) -> View {
    let mut view = View::new(cluster, ours, lock::now());
    for node in &mut view.nodes {
        (node.managed, node.asked) = (false, false);
    }
    let ended = view.nodes.iter_mut().filter(|node| node.state == State::Exited);
    join_all(ended.map(|node| fill(engine, node))).await;
    view
}

async fn fill(engine: &Engine, node: &mut Node) {
    match node.state {
        State::Running => (node.agent, node.starved) = ask(engine, &node.id).await,
        State::Exited => {
            let ended = engine.ended(&node.id).await.ok().flatten();
            node.ended = ended.map(|ended| (ended.code, ended.out_of_memory));
        }
        _ => {}
    }
}

/// Returns the status of the agent in a running node, or null if no agent answers. Also returns
/// whether the OOM killer has killed any process in the node. The number of OOM kills is read from
/// the node's cgroup, because the container engine reports OOM kills only for the main process.
async fn ask(engine: &Engine, id: &str) -> (Value, bool) {
    let killed = match engine.is_local() {
        // Skip the OOM check: nodes that are plain processes have no memory limit, and the cgroup
        // file would describe the whole machine.
        true => "",
        false => KILLED,
    };
    let command = format!("{STATUS} --prefix {STATE} 2>/dev/null; {killed}");
    // `quorate status` gives up on a hung agent by itself. The long limit is for its own start.
    let answer = tokio::select! {
        answer = command::in_open_shell(engine, id, &command, engine.step_limit()) => answer.ok(),
        () = until_paused(engine, id), if !engine.is_local() => None,
    };
    let Some(output) = answer else { return (Value::Null, false) };
    let (counts, answer): (Vec<String>, Vec<String>) =
        output.lines.into_iter().partition(|line| line.starts_with("oom_kill "));
    let starved = counts.iter().any(|line| line != "oom_kill 0");
    (serde_json::from_str(&answer.join("\n")).unwrap_or_default(), starved)
}

/// Returns once a container is paused or has stopped, and so cannot finish a command.
async fn until_paused(engine: &Engine, id: &str) {
    loop {
        tokio::time::sleep(TURN).await;
        if !engine.is_awake(id).await.unwrap_or(false) {
            return;
        }
    }
}

/// Asks a node for the `state` of each host in `quorate deploy status`. Empty without an answer.
pub(crate) async fn host_states(engine: &Engine, id: &str) -> BTreeMap<String, String> {
    let status = json_of(engine, id, ["deploy", "status"]).await;

    let mut states = BTreeMap::new();
    for host in status["hosts"].as_array().into_iter().flatten() {
        if let (Some(name), Some(state)) = (host["host"].as_str(), host["state"].as_str()) {
            states.insert(name.to_owned(), state.to_owned());
        }
    }
    states
}

/// Asks one agent which hosts have not stored their facts yet. `None` if all have, or if the agent
/// does not answer.
pub(crate) async fn missing_facts(engine: &Engine, view: &View) -> Option<String> {
    let asked = view.asked().filter(|node| node.managed)?;
    view.lacks_facts(&json_of(engine, &asked.id, ["host", "list"]).await)
}

/// Runs a command of quorate with `--json` in a node. Null without an answer.
async fn json_of(engine: &Engine, id: &str, [noun, verb]: [&str; 2]) -> Value {
    let words = ["quorate", noun, verb, "--json"].map(str::to_owned);
    match command::program_in_open_shell(engine, id, &words, engine.step_limit()).await {
        Ok(output) => serde_json::from_str(&output.lines.join("\n")).unwrap_or_default(),
        Err(_) => Value::Null,
    }
}
