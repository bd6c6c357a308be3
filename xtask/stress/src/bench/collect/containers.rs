//! Edits an exported file in one container, and measures how soon the change appears in another
//! container. For the baseline, two plain clients connect to the same etcd cluster. One client
//! writes a key, and the other watches that key.
//!
//! Starting a command in a node takes longer than the measured operation. So the benchmark accesses
//! the nodes' files through `/proc/PID/root`. Access through `/proc` needs a local container engine
//! and root privileges.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::baseline::{Syncs, raw};
use super::members::Client;
use super::to_other_hosts::{collects, exports};
use super::{Bench, HostTimes};
use crate::bench::file_events::Files;
use crate::processes::agent::replace;
use crate::processes::gateway::Gateway;
use lab::{Agent, Lab, LabSpec, Lease, NodeFile};

/// The number of nodes. All of them are voters.
const NODES: u8 = 3;
/// The path of a node's graph file, relative to the node's root directory.
pub(super) const GRAPH: &str = "etc/quorate/site.yaml";
/// The folder for collected files.
const INTO: &str = "/srv/in";
/// The port on which a node's store serves clients.
const PORT: u16 = 2379;
/// How long a command may take.
const COMMAND: Duration = Duration::from_secs(10);
/// Pause before the next value is exported, so that all hosts can process the previous value.
const GAP: Duration = Duration::from_millis(20);

/// The root directory of a node, as a path on this machine.
pub(super) fn root(lab: &Lab, node: &str) -> anyhow::Result<PathBuf> {
    let root = PathBuf::from(format!("/proc/{}/root", lab.process(node)?));
    let there = root.join("etc/quorate").is_dir();
    ensure!(there, "cannot read the files of {node}; run this as root on the container host");
    Ok(root)
}

/// Creates a client for a node's etcd.
fn client(lab: &Lab, node: &str) -> anyhow::Result<Client> {
    let said = lab.exec(node, "hostname -i", COMMAND)?;
    let address = said.lines.first().and_then(|line| line.split_whitespace().next());
    let address = address.context("`hostname -i` printed no address in a node")?;
    Ok(Client(Gateway::tcp(std::net::SocketAddr::new(address.parse()?, PORT))))
}

pub(super) fn from_one_to_another(bench: &mut Bench) -> anyhow::Result<()> {
    let keep = |node: &str| NodeFile {
        node: node.to_owned(),
        path: format!("{INTO}/.keep"),
        bytes: Vec::new(),
    };
    let lab = Lab::up(LabSpec {
        name: format!("b-collect-{:04x}", std::process::id() & 0xffff),
        nodes: NODES,
        voters: NODES,
        lease: Lease::Book,
        agent: Agent::Insecure,
        debian: None,
        files: vec![keep("h2")],
        logs: None,
    })?;
    let (from, to) = (root(&lab, "h1")?, root(&lab, "h2")?);
    replace(&to.join(GRAPH), &collects(Path::new(INTO)))?;
    let files = Files::new(vec![to.join("srv/in/v")])?;
    replace(&from.join(GRAPH), &exports("first"))?;
    files.until_all_hold("first", Instant::now())?;
    let mut times = HostTimes::default();
    for round in 0..bench.rounds {
        std::thread::sleep(GAP);
        let text = format!("value {round}");
        let began = Instant::now();
        replace(&from.join(GRAPH), &exports(&text))?;
        times.0.push(files.until_all_hold(&text, began)?);
    }
    let watches = [client(&lab, "h2")?];
    let limit = raw(
        &client(&lab, "h1")?,
        &watches,
        &bench.folder.join("raw"),
        bench.rounds,
        Syncs::Nothing,
    )?;
    let also = format!("{NODES} containers; limit: {}", super::percentiles(&limit.each())?);
    bench.add_times(["containers p50", "containers p99", ""], 1, (&times, &limit), also)?;
    lab.down()
}
