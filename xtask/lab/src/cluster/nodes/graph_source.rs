//! Lets the nodes of `cluster up` apply either a graph file of their own or deploys.
//!
//! `start.sh` chooses the source at each start of a node: the graph file applies unless it is
//! missing or empty. An agent whose file is untouched has nothing to lose, so it hands over to
//! deploys while it runs. Every other change of the source needs a restart of the node.

use std::io::Read as _;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::power;
use crate::cluster::inside::{command, copy};
use crate::cluster::plan::objects::Agent;
use crate::cluster::plan::{Listed, cuts, labels, names};
use crate::cluster::status::look;
use crate::cluster::{find, lock};
use crate::engine::{Container, Engine, FileEntry, Power, State, Trouble};
use crate::interrupt::Stop;
use crate::project::{EMPTY_GRAPH, GRAPH, START_SCRIPT};
use crate::ui::Ui;

/// `start.sh` writes its choice to this file.
const STARTED_WITH: &str = "/etc/quorate/started-with";
/// Written to that file, this asks the agent to apply deploys. The agent replaces it when it does.
const HANDOVER: &[u8] = b"handover\n";
/// The content of that file on a node that applies deploys.
const DEPLOYS: &[u8] = b"deploys\n";
/// After this time without an answer, the agent counts as too old for a handover.
const HANDOVER_LIMIT: Duration = Duration::from_secs(20);
/// How long restarted agents may take to report to the store. Without a quorum, they never do.
const REPORT_LIMIT: Duration = Duration::from_secs(60);
/// The pause between two questions about that. Nothing tells a process outside the nodes.
const REPORT_PAUSE: Duration = Duration::from_millis(20);

/// Where an agent gets its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GraphSource {
    File,
    Deploys,
}

/// The state of a node's graph file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GraphFile {
    /// It is missing or empty.
    Absent,
    /// It is still the file of a new node, which has no resources.
    Untouched,
    /// The user has written it.
    Own,
}

/// A node that can change its source.
struct SwitchableNode {
    host: String,
    id: String,
    file: GraphFile,
    /// The source of its agent. `None` unless the agent is running.
    running: Option<GraphSource>,
}

/// The files that a new node needs before its first start. It applies deploys if an existing node
/// does.
pub(super) async fn first_files(engine: &Engine, ours: &Listed) -> anyhow::Result<Vec<FileEntry>> {
    let mut files = copy::entries(START_SCRIPT, include_bytes!("start.sh"), 0o755);
    for (_, node) in ours.nodes() {
        if graph_file(engine, node).await? == GraphFile::Absent {
            files.extend(without_graph_file());
            break;
        }
    }
    Ok(files)
}

/// The files that make a new node start with deploys.
pub(crate) fn without_graph_file() -> Vec<FileEntry> {
    copy::entries(GRAPH, b"", 0o644)
}

/// Makes each node apply deploys, unless the user has written its graph file. Returns the nodes
/// with such a file.
pub(crate) async fn prefer_deploys(
    engine: &Engine,
    cluster: &str,
    watched: (&Stop, &Ui),
) -> anyhow::Result<Vec<String>> {
    let nodes = switch(engine, cluster, GraphSource::Deploys, watched).await?;
    let own = nodes.into_iter().filter(|node| node.file == GraphFile::Own);
    Ok(own.map(|node| node.host).collect())
}

/// Restarts the nodes that applied deploys and now have a graph file, or the reverse.
pub(crate) async fn follow_files(
    engine: &Engine,
    cluster: &str,
    watched: (&Stop, &Ui),
) -> anyhow::Result<()> {
    switch(engine, cluster, GraphSource::File, watched).await.map(drop)
}

/// Says that the graph file of these nodes wins, and how to change that.
pub(crate) fn own_file_advice(cluster: &str, hosts: &[String]) -> String {
    let flag = names::flag(cluster);
    format!(
        "deploys do not reach {}, because a node's own {GRAPH} takes precedence. To change that, \
         run `cargo xtask cluster{flag} exec {} -- rm {GRAPH}`, and then \
         `cargo xtask cluster{flag} deploy DIR`",
        hosts.join(", "),
        hosts.join(","),
    )
}

/// Switches the nodes whose agent has the wrong source. `untouched` is the source for a node whose
/// graph file the user has not written.
async fn switch(
    engine: &Engine,
    cluster: &str,
    untouched: GraphSource,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<Vec<SwitchableNode>> {
    let ours = find::cluster(engine, cluster).await?;
    let nodes = stop.race(inspect(engine, &ours)).await?;
    let mut outdated = Vec::new();
    let mut emptied = Vec::new();
    for node in &nodes {
        let wanted = match node.file {
            GraphFile::Absent => GraphSource::Deploys,
            GraphFile::Untouched => untouched,
            GraphFile::Own => GraphSource::File,
        };
        if node.file == GraphFile::Untouched && wanted == GraphSource::Deploys {
            emptied.push(node);
        }
        if node.running.is_some_and(|source| source != wanted) {
            outdated.push((node.host.clone(), wanted));
        }
    }

    let handovers = try_join_all(emptied.iter().map(|node| hand_over(engine, node)));
    let handed_over = Vec::from_iter(stop.race(handovers).await?.into_iter().flatten());
    if outdated.is_empty() {
        return Ok(nodes);
    }

    let before = look::view(engine, cluster, &ours).await;
    let mut restarted = outdated.clone();
    restarted.retain(|(host, _)| !handed_over.contains(&host));
    let hosts = Vec::from_iter(restarted.iter().map(|(host, _)| host.clone()));
    let phase = ui.phase("switch", 0);
    if !hosts.is_empty() {
        phase.say(&format!("restarting {}", hosts.join(" ")));
        // Ctrl-C must not leave the nodes stopped.
        stop.hold();
        let silent = Ui::new(true, true);
        power::power(engine, cluster, &hosts, Power::Stop, &silent).await?;
        power::power(engine, cluster, &hosts, Power::Start, &silent).await?;
        stop.release();
    }

    if let Some(leader) = before.leader() {
        stop.race(await_cluster(engine, &ours, leader, &outdated)).await?;
        if !hosts.is_empty() {
            stop.race(return_leadership(engine, &ours, leader)).await?;
        }
    }
    drop(phase);
    report(cluster, &restarted, ui);
    Ok(nodes)
}

/// Empties the graph file of a node. Returns the node's name if its agent has changed to deploys.
async fn hand_over<'a>(
    engine: &Engine,
    node: &'a SwitchableNode,
) -> anyhow::Result<Option<&'a String>> {
    let is_asked = node.running == Some(GraphSource::File);
    // The request comes first, because the agent looks for it when the graph file changes.
    let mut files = Vec::new();
    if is_asked {
        files.extend(copy::entries(STARTED_WITH, HANDOVER, 0o644));
    }
    files.extend(without_graph_file());
    engine.upload_in_open_shell(&node.id, "/", &files).await?;

    let start = Instant::now();
    while is_asked && start.elapsed() < HANDOVER_LIMIT {
        if started_with(engine, &node.id).await? == Some(GraphSource::Deploys) {
            return Ok(Some(&node.host));
        }
        tokio::time::sleep(REPORT_PAUSE).await;
    }
    Ok(None)
}

async fn inspect(engine: &Engine, ours: &Listed) -> anyhow::Result<Vec<SwitchableNode>> {
    let mut nodes = ours.nodes();
    nodes.retain(|(_, node)| {
        Agent::parse(labels::get(&node.labels, labels::AGENT)) == Agent::Switchable
    });
    let inspections = nodes.into_iter().map(async |(host, node)| {
        let (file, started) = if surely_applies_deploys(engine, &node.id).await {
            (GraphFile::Absent, Some(GraphSource::Deploys))
        } else {
            (graph_file(engine, node).await?, started_with(engine, &node.id).await?)
        };
        let running = started.filter(|_| node.state == State::Running);
        Ok(SwitchableNode { host, id: node.id.clone(), file, running })
    });
    try_join_all(inspections).await
}

/// Recognises the usual case without reading a file, which is slow. Each text in [`STARTED_WITH`]
/// has another length.
async fn surely_applies_deploys(engine: &Engine, id: &str) -> bool {
    engine.file_size(id, GRAPH).await == Some(0)
        && engine.file_size(id, STARTED_WITH).await == Some(DEPLOYS.len())
}

fn report(cluster: &str, restarted: &[(String, GraphSource)], ui: &Ui) {
    let hosts_with = |wanted| {
        let chosen = restarted.iter().filter(|(_, source)| *source == wanted);
        Vec::from_iter(chosen.map(|(host, _)| host.clone()))
    };

    let hosts = hosts_with(GraphSource::Deploys);
    if !hosts.is_empty() {
        ui.line("restarted", &format!("{}, to apply deploys from now on", hosts.join(" ")));
    }
    let hosts = hosts_with(GraphSource::File);
    if !hosts.is_empty() {
        ui.line("restarted", &format!("{}, to apply {GRAPH} from now on", hosts.join(" ")));
        ui.line("note", &own_file_advice(cluster, &hosts));
    }
}

/// Waits until the store knows the new source of each switched host, because `quorate deploy`
/// reads it there.
async fn await_cluster(
    engine: &Engine,
    ours: &Listed,
    leader: &str,
    switched: &[(String, GraphSource)],
) -> anyhow::Result<()> {
    let nodes = ours.nodes();
    let Some((_, node)) = nodes.iter().find(|(host, _)| host == leader) else { return Ok(()) };
    let mut recorded = cuts::recorded(ours);
    recorded.retain(|cut| cut.holds(lock::now()));
    let reaches_leader = |host: &str| {
        let ends = [names::number(host), names::number(leader)];
        !recorded.iter().any(|cut| ends.contains(&Some(cut.node)) && ends.contains(&Some(cut.peer)))
    };

    let start = Instant::now();
    while start.elapsed() < REPORT_LIMIT {
        let states = look::host_states(engine, &node.id).await;
        let has_reported =
            |(host, source): &(String, GraphSource)| match states.get(host).map(String::as_str) {
                None | Some("offline" | "silent") => !reaches_leader(host),
                Some("own-file") => *source == GraphSource::File,
                Some(_) => *source == GraphSource::Deploys,
            };
        if switched.iter().all(has_reported) {
            break;
        }
        tokio::time::sleep(REPORT_PAUSE).await;
    }
    Ok(())
}

async fn return_leadership(engine: &Engine, ours: &Listed, leader: &str) -> anyhow::Result<()> {
    let nodes = ours.nodes();
    let Some((_, node)) = nodes.iter().find(|(host, _)| host == leader) else { return Ok(()) };
    // The cluster works with any leader, so a refusal is no error.
    let words = ["quorate", "cluster", "move-leader", leader].map(str::to_owned);
    command::program(engine, &node.id, &words, engine.step_limit()).await?;
    Ok(())
}

async fn graph_file(engine: &Engine, node: &Container) -> anyhow::Result<GraphFile> {
    Ok(match read(engine, &node.id, GRAPH).await?.as_deref() {
        Some([]) => GraphFile::Absent,
        Some(bytes) if bytes == EMPTY_GRAPH.as_bytes() => GraphFile::Untouched,
        _ => GraphFile::Own,
    })
}

/// `None` if the node has not yet started its agent.
async fn started_with(engine: &Engine, id: &str) -> anyhow::Result<Option<GraphSource>> {
    Ok(match read(engine, id, STARTED_WITH).await?.as_deref() {
        Some(b"file\n" | HANDOVER) => Some(GraphSource::File),
        Some(DEPLOYS) => Some(GraphSource::Deploys),
        _ => None,
    })
}

/// Reads a file of a node, which need not be running. A missing file is empty. `None` for a link or
/// a directory.
async fn read(engine: &Engine, id: &str, path: &str) -> anyhow::Result<Option<Vec<u8>>> {
    if let Some(bytes) = engine.read_in_open_shell(id, path).await {
        return Ok(Some(bytes));
    }
    let archive = match engine.download(id, path).await {
        Err(failure) if failure.trouble == Trouble::Missing => return Ok(Some(Vec::new())),
        archive => archive?,
    };
    let mut archive = tar::Archive::new(archive.as_slice());
    let first = archive.entries()?.next().transpose()?;
    let Some(mut file) = first.filter(|entry| entry.header().entry_type().is_file()) else {
        return Ok(None);
    };

    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}
