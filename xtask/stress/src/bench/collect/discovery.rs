//! Measures how soon three lists follow a backend that changes, closes its port, and dies. Consul
//! gets the same task if it is installed. Both check once a second, and the first failure counts.
//! A change also has plain etcd clients as its baseline.

use std::fs;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::poll::{PollFd, PollFlags, poll};

use super::baseline::{Changes, Syncs, raw};
use super::consul::{self, Consul};
use super::{Bench, percentiles, rank};
use crate::bench::file_events::Files;
use crate::bench::table::{self, Row};
use crate::processes::agent::Agent;
use crate::processes::free_port;

pub(super) const LISTS: usize = 3;
const CHANGE_ROW: &str = "discovery change";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_SAMPLES: u32 = 9;
const CHECK_TIMEOUT_MS: u16 = 30_000;
/// Lets all hosts finish their work on one change before the next one.
const CHANGE_GAP: Duration = Duration::from_millis(300);
/// How often the port closes, and how often the host dies. Each time takes seconds.
const FAILURES: u32 = 5;

/// The host whose service the lists name.
pub(super) trait Backend {
    fn start(&mut self) -> anyhow::Result<()>;
    /// Offers the service on this port. The lists then consist of `mark`.
    fn publish(&self, port: u16, mark: &str) -> anyhow::Result<()>;
    fn kill(&mut self);
}

impl Backend for Agent {
    fn start(&mut self) -> anyhow::Result<()> {
        Agent::start(self)
    }

    fn publish(&self, port: u16, mark: &str) -> anyhow::Result<()> {
        let graph = format!(
            "language: 3
graph: backend
resources:
  probe: [{{name: health, host: 127.0.0.1, port: {port}, every: 1s, fall: 1}}]
  value: [{{name: backend, any: {mark}, export: {{while: 'probe[health]', lifetime: 2s}}}}]
"
        );
        self.graph(&graph)
    }

    fn kill(&mut self) {
        Agent::kill(self);
    }
}

/// A graph that writes the marks of all backends into the file `list`.
fn gathers(list: &Path) -> String {
    let content = "{% for e in exports %}{{ e.fields.any }}{% endfor %}";
    format!(
        "language: 3
graph: balancer
collect:
- rule: backends
  kind: value
  gather: {{kind: file, name: list, path: {list:?}, content: '{content}'}}
"
    )
}

/// The time from `began` until the last list has this text.
fn time_until(lists: &Files, text: &str, began: Instant) -> anyhow::Result<Duration> {
    lists.until_all_hold(text, began)?.into_iter().max().context("there is no list")
}

#[derive(Default)]
struct Times {
    change: Vec<Duration>,
    closed_port: Vec<Duration>,
    failed_check: Vec<Duration>,
    dead_host: Vec<Duration>,
}

impl Times {
    fn rows(&self) -> [(&'static str, &[Duration]); 4] {
        [
            (CHANGE_ROW, &self.change),
            ("discovery closed port", &self.closed_port),
            ("discovery failed check", &self.failed_check),
            ("discovery dead host", &self.dead_host),
        ]
    }
}

pub(super) fn beside_consul(bench: &mut Bench) -> anyhow::Result<()> {
    let ours = of_agents(bench)?;
    let (journal_only, with_file_sync) = of_plain_clients(bench)?;
    let mut theirs = None;
    if which::which(consul::PROGRAM).is_ok() {
        let folder = bench.folder.join(consul::PROGRAM);
        let lists = list_paths(&folder)?;
        theirs = Some(measure(&mut Consul::with_servers(&folder, &lists)?, lists, bench.rounds)?);
    } else {
        eprintln!("skipped Consul, because `consul` is not in PATH");
    }

    for (at, (scenario, times)) in ours.rows().into_iter().enumerate() {
        let mut row = median_row(scenario, times)?;
        if scenario == CHANGE_ROW {
            row.limit = Some(journal_only);
            let baseline = table::number(with_file_sync);
            row.also = format!("baseline if it syncs the file too: {baseline} ms; {}", row.also);
        }
        if let Some(theirs) = &theirs {
            row.peer = Some((consul::PROGRAM, rank(theirs.rows()[at].1, 50)?));
        }
        bench.add(row);
    }
    Ok(())
}

fn median_row(scenario: &'static str, times: &[Duration]) -> anyhow::Result<Row> {
    let also = percentiles(times)?;
    Ok(Row { scenario, n: LISTS, unit: "ms", ours: rank(times, 50)?, also, ..Row::default() })
}

/// Creates a folder for each list.
fn list_paths(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for number in 0..LISTS {
        let own = folder.join(format!("list{number}"));
        fs::create_dir_all(&own)?;
        paths.push(own.join("backends"));
    }
    Ok(paths)
}

fn of_agents(bench: &Bench) -> anyhow::Result<Times> {
    let (members, folder) = bench.members()?;
    let seeds = members.urls();
    let lists = list_paths(&folder)?;
    let mut balancers = Vec::new();
    for (number, (list, seed)) in lists.iter().zip(seeds.split(',')).enumerate() {
        let mut balancer = bench.agent(seed, &folder, &format!("lb{number}"));
        balancer.graph(&gathers(list))?;
        balancer.start()?;
        balancers.push(balancer);
    }

    let mut backend = bench.agent(&seeds, &folder, "backend");
    backend.graph("graph: backend\nresources: {}\n")?;
    measure(&mut backend, lists, bench.rounds)
}

/// The median time in milliseconds until plain etcd clients have written all lists: if they sync a
/// journal, and if they sync the list too.
fn of_plain_clients(bench: &Bench) -> anyhow::Result<(f64, f64)> {
    let (members, folder) = bench.members()?;
    let changes = Changes { watchers: LISTS, rounds: bench.rounds, gap: CHANGE_GAP };
    let median = |syncs| rank(&raw(&members, &folder, changes, syncs)?.last(), 50);
    Ok((median(Syncs::Journal)?, median(Syncs::JournalAndFile)?))
}

fn measure(backend: &mut dyn Backend, lists: Vec<PathBuf>, rounds: u32) -> anyhow::Result<Times> {
    let lists = Files::new(lists)?;
    let port = free_port();
    let mut service = Service::listen(port)?;
    let mut mark = "first".to_owned();
    backend.start()?;
    backend.publish(port, &mark)?;
    time_until(&lists, &mark, Instant::now())?;

    let mut times = Times::default();
    for round in 0..rounds {
        sleep(CHANGE_GAP);
        service.accept_all();
        mark = format!("mark{round}");
        let began = Instant::now();
        backend.publish(port, &mark)?;
        times.change.push(time_until(&lists, &mark, began)?);
    }

    // Nothing shows when a connection is refused, so the time of that check is predicted. Timers
    // fire a little late, which must not count as a part of the reaction.
    let interval = service.real_interval()?;
    // The failures are spread evenly over the time between two checks.
    let offsets = (0..FAILURES).map(|round| CHECK_INTERVAL * (2 * round + 1) / (2 * FAILURES));
    for offset in offsets.clone() {
        let failed_check = service.next_check()? + interval;
        sleep(offset);
        let began = Instant::now();
        drop(service);
        let took = time_until(&lists, "", began)?;
        times.closed_port.push(took);
        times.failed_check.push((began + took).saturating_duration_since(failed_check));
        service = Service::listen(port)?;
        time_until(&lists, &mark, Instant::now())?;
    }

    for offset in offsets {
        service.next_check()?;
        sleep(offset);
        let began = Instant::now();
        backend.kill();
        times.dead_host.push(time_until(&lists, "", began)?);
        backend.start()?;
        time_until(&lists, &mark, Instant::now())?;
    }
    Ok(times)
}

/// The port that the health check connects to.
struct Service(TcpListener);

impl Service {
    fn listen(port: u16) -> anyhow::Result<Service> {
        let listener = TcpListener::bind(("127.0.0.1", port))?;
        listener.set_nonblocking(true)?;
        Ok(Service(listener))
    }

    fn accept_all(&self) {
        while self.0.accept().is_ok() {}
    }

    /// Waits for the next check, and returns its time.
    fn next_check(&self) -> anyhow::Result<Instant> {
        self.accept_all();
        let ready = poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], CHECK_TIMEOUT_MS)?;
        ensure!(ready > 0, "the backend no longer checks its port");
        Ok(Instant::now())
    }

    /// Measures the median time between two checks.
    fn real_interval(&self) -> anyhow::Result<Duration> {
        let mut intervals = Vec::new();
        let mut last = self.next_check()?;
        for _ in 0..INTERVAL_SAMPLES {
            let check = self.next_check()?;
            intervals.push(check - last);
            last = check;
        }
        table::rank(&intervals, 50).context("no interval was measured")
    }
}
