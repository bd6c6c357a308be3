//! Counts what one host costs in a small cluster and in a large one.
//!
//! Processor time and memory are means over the clients. Requests, events and bytes are etcd's
//! totals, divided by the hosts. So they include each host's share of the voters and of the one
//! collecting host. What the idle cluster costs in the same time is subtracted.

use std::time::{Duration, Instant};

use super::crowd::{Crowd, VOTERS, wait_for};
use super::{Bench, FAILED};
use crate::processes::usage::Usage;

const SMALL: usize = 50;
/// Three periods of the lease of a host name.
const IDLE: Duration = Duration::from_secs(9);
const METRICS: [&str; 3] = [
    "grpc_server_started_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_network_client_grpc_sent_bytes_total",
];

/// Milliseconds of processor time, requests, events and bytes, for each host.
type Counts = [f64; 4];

/// The counts since the start of the cluster, at one moment.
struct Reading {
    counts: Counts,
    at: Instant,
}

impl Reading {
    /// A client that is not running counts as 0.
    fn of(crowd: &Crowd<'_>) -> anyhow::Result<Reading> {
        let hosts = crowd.hosts.len() as f64;
        let [requests, events, bytes] = crowd.metrics(METRICS)?.map(|sum| sum / hosts);
        let cpu = mean(crowd, |usage| usage.cpu.as_secs_f64() * 1000.0);
        Ok(Reading { counts: [cpu, requests, events, bytes], at: Instant::now() })
    }
}

fn mean(crowd: &Crowd<'_>, figure: fn(&Usage) -> f64) -> f64 {
    let clients = &crowd.hosts[VOTERS..];
    let usages = clients.iter().filter_map(|host| Usage::of(host.process().ok()?.id()).ok());
    usages.map(|usage| figure(&usage)).sum::<f64>() / clients.len() as f64
}

/// One step in the life of the cluster.
struct Step {
    name: &'static str,
    counts: Counts,
    /// How long the average client has run meanwhile.
    seconds: f64,
    /// The memory that a client shares with no other, after the step.
    memory_kib: f64,
}

impl Step {
    /// Waits until the cluster rests, and takes the counts since `before`.
    fn since(name: &'static str, before: &Reading, crowd: &Crowd<'_>) -> anyhow::Result<Step> {
        crowd.wait_for_rest()?;
        let now = Reading::of(crowd)?;
        Ok(Step {
            name,
            counts: std::array::from_fn(|at| now.counts[at] - before.counts[at]),
            seconds: (now.at - before.at).as_secs_f64(),
            memory_kib: mean(crowd, |usage| (usage.memory_kib - usage.mapped_kib) as f64),
        })
    }
}

pub(super) fn small_and_large(bench: &Bench) -> anyhow::Result<()> {
    println!("host-cost: hosts step      processor ms  requests  events    bytes  own KiB");
    let small = count(bench, SMALL)?;
    let large = count(bench, bench.agents)?;
    let ratio = large.as_secs_f64() / small.as_secs_f64();
    println!("host-cost: the large cluster joins in {ratio:.1} times the time of the small one");
    Ok(())
}

/// Prints the counts, and returns how long the join has taken.
fn count(bench: &Bench, hosts: usize) -> anyhow::Result<Duration> {
    let mut crowd = Crowd::of_voters(bench, hosts)?;
    let applied = |crowd: &Crowd<'_>, version| {
        wait_for("the deploy on all hosts", Instant::now(), || crowd.has_applied(version))
    };
    crowd.store(1)?;

    let before = Reading::of(&crowd)?;
    let joined = crowd.join()?;
    applied(&crowd, 1)?;
    let mut join = Step::since("join", &before, &crowd)?;
    join.seconds -= joined.as_secs_f64() / 2.0;

    // A new host first asks for the members after some seconds.
    std::thread::sleep(IDLE);
    let before = Reading::of(&crowd)?;
    std::thread::sleep(IDLE.saturating_sub(Duration::from_secs(2)));
    let idle = Step::since("idle", &before, &crowd)?;

    let before = Reading::of(&crowd)?;
    crowd.store(2)?;
    applied(&crowd, 2)?;
    let deploy = Step::since("deploy", &before, &crowd)?;

    // A host that leaves withdraws its export. Then it publishes the export again.
    let before = Reading::of(&crowd)?;
    crowd.hosts[VOTERS].interrupt(FAILED)?;
    wait_for("the withdrawal", Instant::now(), || crowd.collected().len() < hosts)?;
    crowd.start(VOTERS)?;
    applied(&crowd, 2)?;
    let export = Step::since("export", &before, &crowd)?;

    let mut before = Reading::of(&crowd)?;
    before.counts[0] = 0.0;
    crowd.hosts[VOTERS..].iter_mut().try_for_each(|host| host.kill())?;
    let stopped = before.at.elapsed();
    let rejoined = crowd.join()?;
    let mut restart = Step::since("restart", &before, &crowd)?;
    restart.seconds -= (stopped + rejoined).as_secs_f64() / 2.0;

    let per_second = idle.counts.map(|count| count / idle.seconds);
    let print = |name: &str, [cpu, requests, events, bytes]: Counts, memory: f64| {
        println!(
            "host-cost: {hosts:5} {name:9} {cpu:12.1} {requests:9.1} {events:7.1} {bytes:8.0} \
             {memory:8.0}"
        );
    };
    for Step { name, counts, seconds, memory_kib } in [join, deploy, export, restart] {
        let own = std::array::from_fn(|at| (counts[at] - per_second[at] * seconds).max(0.0));
        print(name, own, memory_kib);
    }
    print("idle 1 s", per_second, idle.memory_kib);
    println!("host-cost: {hosts:5} hosts have joined after {:.1} s", joined.as_secs_f64());
    Ok(joined)
}
