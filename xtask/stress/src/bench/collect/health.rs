//! Measures what passing health checks cost the store, and how soon a crashed service leaves the
//! lists of other hosts.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::Bench;
use super::containers::{GRAPH, root};
use super::discovery::{FAILURES, PORT_ROW, gathers, median_row, time_until};
use crate::bench::file_events::Files;
use crate::bench::table::Row;
use crate::processes::agent::{PATIENCE, replace};
use lab::{Agent, Debian, Lab, LabSpec, Lease};

const PROBES: usize = 10;
/// Hosts report their convergence with a delay, which is shorter than this.
const SETTLING_TIME: Duration = Duration::from_secs(5);
const CALM_TIME: Duration = Duration::from_secs(30);

/// A service that exits when somebody opens a pipe, and cannot start without that pipe.
const UNIT: &str = "[Service]
ExecStart=/bin/sh -c 'exec 3</srv/%N; exit 1'
";
const BACKEND: &str = "language: 3
graph: backend
resources:
  svc: [{name: APP, state: running}]
  value: [{name: backend, any: up, export: {while: 'svc[APP]'}}]
";

pub(super) fn writes_of_calm_probes(bench: &mut Bench) -> anyhow::Result<()> {
    let mut graph = "graph: backend
resources:
  value: [{name: backend, any: up, export: {while: 'probe[p0]'}}]
  probe:
"
    .to_owned();
    for number in 0..PROBES {
        graph += &format!("  - {{name: p{number}, path: /proc, every: 1s}}\n");
    }

    let (members, folder) = bench.members()?;
    let hosts = bench.options.collectors.iter().copied().max().unwrap_or(1);
    let mut agents = Vec::new();
    for number in 0..hosts {
        let mut agent = bench.agent(&members.urls(), &folder, &format!("h{number}"));
        agent.graph(&graph)?;
        agent.start()?;
        agent.until("its export", |status| status["exports"] == 1)?;
        agents.push(agent);
    }
    std::thread::sleep(SETTLING_TIME);

    let before = members.client(0).revision()?;
    std::thread::sleep(CALM_TIME);
    let writes = members.client(0).revision()? - before;
    bench.add(Row {
        scenario: "calm-probes",
        n: agents.len(),
        unit: "writes",
        ours: writes as f64,
        also: format!("in {} s, with {PROBES} probes on each host", CALM_TIME.as_secs()),
        ..Row::default()
    });
    Ok(())
}

pub(super) fn crash_of_a_service(bench: &mut Bench) -> anyhow::Result<()> {
    let lab = Lab::internal(LabSpec {
        name: format!("b-crash-{:04x}", std::process::id() & 0xffff),
        nodes: 4,
        voters: 3,
        lease: Lease::Book,
        agent: Agent::Insecure,
        debian: Some(Debian { packages: Vec::new() }),
        files: Vec::new(),
        logs: None,
    })?;
    let mut lists = Vec::new();
    for node in ["h1", "h2", "h3"] {
        let root = root(&lab, node)?;
        replace(&root.join(GRAPH), &gathers(Path::new("/srv/backends")))?;
        lists.push(root.join("srv/backends"));
    }
    let lists = Files::new(lists)?;
    let backend = root(&lab, "h4")?;

    let mut times = Vec::new();
    for round in 0..FAILURES {
        // A service that has crashed before would count as a crash loop.
        let name = format!("app{round}");
        fs::write(backend.join(format!("etc/systemd/system/{name}.service")), UNIT)?;
        let made = lab.exec("h4", &format!("mkfifo /srv/{name}"), PATIENCE)?;
        ensure!(made.exit == 0, "cannot create a pipe on h4: {}", made.lines.join(" "));
        replace(&backend.join(GRAPH), &BACKEND.replace("APP", &name))?;
        time_until(&lists, "up", Instant::now())?;
        std::thread::sleep(SETTLING_TIME);

        let pipe = backend.join("srv/crashed");
        fs::rename(backend.join("srv").join(name), &pipe)?;
        let began = Instant::now();
        // Unlike a plain writer, this does not block if the service has ended already.
        let _open = fs::File::options().read(true).write(true).open(pipe)?;
        times.push(time_until(&lists, "", began)?);
    }

    let mut row = median_row("service-crash", &times)?;
    // Consul notices a crash only at its next check of the port.
    if let Some(port) = bench.rows.iter().find(|row| row.scenario == PORT_ROW) {
        row.peers.clone_from(&port.peers);
    }
    bench.add(row);
    lab.down()
}
