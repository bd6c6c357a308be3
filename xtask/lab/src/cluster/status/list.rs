//! `cluster status` lists the nodes of a cluster, and `cluster ls` lists all clusters.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::{View, look};
use crate::cluster::args::{Global, Status};
use crate::cluster::find;
use crate::cluster::plan::{Listed, labels, names};
use crate::engine::{Engine, State};
use crate::paths::Exit;
use crate::project::NODE_IMAGE;
use crate::ui::table;

/// Time between two updates of `status --watch`. Each update queries every node once.
pub(super) const WATCH: Duration = Duration::from_secs(1);

/// `cluster status`: prints the state of each node.
pub(crate) async fn status(
    engine: &Engine,
    global: &Global,
    how: &Status,
) -> anyhow::Result<ExitCode> {
    let cluster = global.name.as_str();
    loop {
        let ours = find::cluster(engine, cluster).await?;
        let view = match how.nodes_only {
            true => look::nodes_alone(engine, cluster, &ours).await,
            false => look::view(engine, cluster, &ours).await,
        };
        let view = view.with_lost_nodes(&ours);
        let text = match global.json {
            true => view.json().to_string(),
            false => human(&view),
        };
        if !how.watch {
            println!("{text}");
            let code = if view.healthy() { 0 } else { Exit::FAILED };
            return Ok(ExitCode::from(code));
        }
        match writeln!(std::io::stdout(), "{text}") {
            // A program such as `head` has closed the output pipe. Exit successfully, as after
            // Ctrl-C.
            Err(why) if why.kind() == std::io::ErrorKind::BrokenPipe => {
                return Ok(ExitCode::SUCCESS);
            }
            other => other?,
        }
        tokio::time::sleep(WATCH).await;
    }
}

pub(super) fn human(view: &View) -> String {
    let mut lines = table(&view.table());
    lines.extend(view.nodes.iter().filter_map(super::Node::rejection));
    for lost in view.nodes.iter().filter(|node| node.is_lost()) {
        lines.push(format!(
            "the container of {0} is gone; to replace it: cargo xtask cluster{1} node add {0}",
            lost.node,
            names::flag(&view.cluster)
        ));
    }
    lines.extend(view.fault_advice());
    if let Some(missing) = view.missing() {
        lines.push(format!("degraded: {missing}"));
    }
    lines.join("\n")
}

/// `cluster ls`: lists all clusters.
pub(crate) async fn clusters(engines: &[Engine], json: bool) -> anyhow::Result<ExitCode> {
    let mut rows: Vec<Row> = Vec::new();
    for engine in engines {
        let listed = find::all(engine).await?;
        let own = listed.clusters();
        rows.extend(own.iter().map(|name| row(name, &listed.of(name))));
        rows.extend(foreign(&listed));
    }
    if json {
        let clusters: Vec<_> = (rows.iter())
            .map(|r| {
                json!({"name": r.name, "nodes": r.nodes, "running": r.running, "state": r.state,
                       "subnet": r.subnet, "image": r.image})
            })
            .collect();
        println!("{}", json!({"schema": 1, "clusters": clusters}));
        return Ok(ExitCode::SUCCESS);
    }
    if rows.is_empty() {
        println!("no cluster. Start one: cargo xtask cluster up");
        return Ok(ExitCode::SUCCESS);
    }
    let head = ["NAME", "NODES", "STATE", "SUBNET", "IMAGE"].map(str::to_owned).to_vec();
    let cells = |r: &Row| {
        let nodes = format!("{}/{}", r.running, r.nodes);
        vec![r.name.clone(), nodes, r.state.clone(), r.subnet.clone(), r.image.clone()]
    };
    let all: Vec<Vec<String>> = std::iter::once(head).chain(rows.iter().map(cells)).collect();
    table(&all).iter().for_each(|line| println!("{line}"));
    Ok(ExitCode::SUCCESS)
}

struct Row {
    name: String,
    nodes: usize,
    running: usize,
    state: String,
    subnet: String,
    image: String,
}

fn row(name: &str, ours: &Listed) -> Row {
    let nodes = ours.nodes();
    let running = nodes.iter().filter(|(_, c)| c.state == State::Running).count();
    let lease = (ours.containers.iter().map(|c| &c.labels))
        .chain(ours.networks.iter().map(|n| &n.labels))
        .map(|labels| labels::get(labels, labels::LEASE))
        .next()
        .unwrap_or_default();
    let state = match (ours.finished(), lease) {
        _ if ours.without_state().is_empty() => "stored".to_owned(),
        (false, _) => "unfinished".to_owned(),
        (true, "keep") => "ready".to_owned(),
        (true, lease) => format!("ready ({lease})"),
    };
    let key = nodes.first().map(|(_, c)| labels::get(&c.labels, labels::IMAGE_KEY).to_owned());
    Row {
        name: name.to_owned(),
        nodes: nodes.len(),
        running,
        state,
        subnet: ours.place().map_or("-".to_owned(), |place| place.cidr()),
        image: key.unwrap_or("-".to_owned()),
    }
}

/// Containers that use the toolkit's node image but were created by Compose or by a person. They
/// are listed but never changed.
fn foreign(listed: &Listed) -> Vec<Row> {
    const PROJECT: &str = "com.docker.compose.project";
    let mut rows: Vec<Row> = Vec::new();
    for container in &listed.containers {
        let ours = container.labels.contains_key(labels::CLUSTER);
        if ours || !container.image.starts_with(NODE_IMAGE) {
            continue;
        }
        let (name, state) = match container.labels.get(PROJECT) {
            Some(project) => (project.clone(), "foreign (compose)"),
            None => (container.name.clone(), "foreign"),
        };
        let running = usize::from(container.state == State::Running);
        match rows.iter_mut().find(|row| row.name == name) {
            Some(row) => (row.nodes, row.running) = (row.nodes + 1, row.running + running),
            None => rows.push(Row {
                name,
                nodes: 1,
                running,
                state: state.to_owned(),
                subnet: "-".to_owned(),
                image: container.image.clone(),
            }),
        }
    }
    rows
}
