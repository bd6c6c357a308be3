//! Measures how long a change to one export takes to reach the collecting hosts. The cluster has a
//! thousand hosts with ten thousand exports in total. Also measures the traffic while nothing
//! changes.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::baseline::{Syncs, raw};
use super::members::{Client, Members, cpu, put};
use super::simulated_hosts::Simulated;
use super::{Bench, HostTimes, percentiles, rank};
use crate::bench::file_events::Files;
use crate::bench::table::{Row, number};
use crate::processes::agent::Agent;
use crate::processes::usage::disk_writes;

/// The number of simulated hosts.
const HOSTS: usize = 1_000;
/// Number of exports per simulated host.
const EACH: usize = 10;
/// How many agents start at a time.
const AT_ONCE: usize = 10;
/// How long the idle cluster is observed. Each host renews its lease at least once in this time.
const QUIET: Duration = Duration::from_secs(25);
/// Pause between two changes. Agents write their progress to the store up to a second after a
/// change. The pause is slightly longer, so that these writes do not slow down the next change.
const GAP: Duration = Duration::from_millis(1100);
/// How long an agent may put off a write to its disk. Released agents wait up to a minute.
const WRITE_DELAY: Duration = Duration::from_secs(65);
/// The gRPC methods that an agent calls even when it is idle. They renew the agent's lease and
/// check that its watches still work.
const KEEP_ALIVE: [&str; 2] = ["LeaseKeepAlive", "Watch"];
/// The gRPC method that reads keys.
const READ: &str = "Range";

fn simulated(members: &Members) -> anyhow::Result<Vec<Simulated>> {
    let client = members.client(0);
    let content = "x".repeat(200);
    let mut hosts = Vec::new();
    for n in 0..HOSTS {
        let file = |at: usize| (format!("f{n}-{at}"), content.clone());
        let host = Simulated { host: format!("n{n}"), files: (0..EACH).map(file).collect() };
        let mut puts: Vec<_> = (0..EACH).map(|at| host.record(at, 1)).collect();
        puts.extend([host.publisher(1), host.presence()]);
        let puts: Vec<_> = puts.iter().map(|(key, value)| put(key, value)).collect();
        client.write(&puts)?;
        hosts.push(host);
    }
    Ok(hosts)
}

/// Watches one file per agent: the file that the agent creates from the collected export.
fn taken(all: &[Agent]) -> anyhow::Result<Files> {
    Files::new(all.iter().map(|one| one.path("in").join("f0-0")).collect())
}

/// Starts `count` agents. Each reads all exports, but collects only one file. Returns the agents,
/// and the time that the first agent needed to write that file, including startup.
fn collectors(bench: &Bench, seeds: &str, count: usize) -> anyhow::Result<(Vec<Agent>, Duration)> {
    let folder = tempfile::Builder::new().prefix("collect-").tempdir_in(&bench.folder)?.keep();
    let (mut all, mut alone): (Vec<Agent>, _) = (Vec::new(), Duration::ZERO);
    while all.len() < count {
        let began = Instant::now();
        let some = if all.is_empty() { 1 } else { AT_ONCE.min(count - all.len()) };
        for n in all.len()..all.len() + some {
            let mut one = bench.agent(seeds, &folder, &format!("c{n}"));
            let into = one.path("in");
            fs::create_dir_all(&into)?;
            one.graph(&format!(
                "graph: g\nresources: {{}}\ncollect:\n- rule: r\n  kind: file\n  into: {}/\n  \
                 where: {{name: f0-0}}\n",
                into.display()
            ))?;
            one.start()?;
            all.push(one);
        }
        taken(&all)?.until_all_hold(&"x".repeat(200), began)?;
        alone = if some == all.len() { began.elapsed() } else { alone };
    }
    for one in &all {
        one.until("convergence", |status| status["converged"] == true)?;
    }
    Ok((all, alone))
}

/// Counts the messages of an idle cluster. Lease renewals and the keep-alive messages of watches
/// are not counted.
fn idle(members: &Members, count: usize) -> anyhow::Result<Row> {
    let (before, sent, received) = (members.messages()?, members.sent()?, members.received()?);
    std::thread::sleep(QUIET);
    let (sent, received) = (members.sent()? - sent, members.received()? - received);
    let mut counts = members.messages()?;
    counts.iter_mut().for_each(|(method, count)| *count -= before.get(method).unwrap_or(&0.0));
    let alive = KEEP_ALIVE.map(|method| counts.remove(method).unwrap_or(0.0));
    counts.retain(|_, count| *count > 0.0);
    let each = |bytes: f64| bytes / count as f64 / QUIET.as_secs_f64();
    let also = format!(
        "in {} s, not counting {:.0} lease and {:.0} watch keep-alives: {counts:?}; \
         bytes/s per host: {:.1} to etcd, {:.1} from it",
        QUIET.as_secs(),
        alive[0],
        alive[1],
        each(received),
        each(sent)
    );
    let ours = counts.values().sum();
    Ok(Row {
        scenario: "one-change idle",
        n: count,
        unit: "messages",
        ours,
        also,
        ..Row::default()
    })
}

/// Changes one export once for each of the `rounds`. Returns how long each collecting host took to
/// apply each change.
fn changes(
    members: &Members,
    host: &mut Simulated,
    all: &[Agent],
    rounds: Range<u32>,
) -> anyhow::Result<HostTimes> {
    let files = taken(all)?;
    let mut times = HostTimes::default();
    for round in rounds {
        std::thread::sleep(GAP);
        let generation = u64::from(round) + 2;
        let text = format!("value {round}");
        host.files[0].1.clone_from(&text);
        let [record, publisher] = [host.record(0, generation), host.publisher(generation)];
        let puts = [put(&record.0, &record.1), put(&publisher.0, &publisher.1)];
        let began = Instant::now();
        members.client(0).write(&puts)?;
        times.0.push(files.until_all_hold(&text, began)?);
    }
    Ok(times)
}

/// Measures what a collecting host writes to its disk for a single change, also later on.
fn disk(members: &Members, host: &mut Simulated, all: &[Agent]) -> anyhow::Result<Row> {
    let written = || -> anyhow::Result<Vec<u64>> {
        all.iter().map(|one| disk_writes(one.process()?.id())).collect()
    };
    let before = written()?;
    changes(members, host, all, 0..1)?;
    std::thread::sleep(WRITE_DELAY);
    let most = written()?.iter().zip(before).map(|(after, before)| after - before).max();

    let also = format!(
        "the most that a host wrote within {} s of one change, in whole pages, with the \
         collected file and the log",
        WRITE_DELAY.as_secs()
    );
    let ours = most.unwrap_or(0) as f64 / 1024.0;
    Ok(Row { scenario: "one-change disk", n: all.len(), unit: "KiB", ours, also, ..Row::default() })
}

pub(super) fn among_many(bench: &mut Bench) -> anyhow::Result<()> {
    let count = bench.options.collectors.iter().copied().max().map(usize::from);
    let count = count.context("there are no collectors")?;
    let (members, folder) = bench.members()?;
    let mut hosts = simulated(&members)?;
    let (all, cold) = collectors(bench, &members.urls(), count)?;
    let ours = rank(&[cold], 50)?;
    let also = format!("time until one agent has read {} exports and collected one", HOSTS * EACH);
    bench.add(Row { scenario: "one-change cold", n: 1, unit: "ms", ours, also, ..Row::default() });
    bench.add(idle(&members, count)?);
    // Let the delayed writes of the start pass.
    std::thread::sleep(WRITE_DELAY.saturating_sub(QUIET));
    bench.add(disk(&members, &mut hosts[0], &all)?);
    let busy = || {
        all.iter()
            .map(|one| one.process().map_or(Duration::ZERO, |it| cpu(it.id())))
            .sum::<Duration>()
    };
    let (before, sent, worked) = (members.messages()?, members.sent()?, busy());
    let times = changes(&members, &mut hosts[0], &all, 1..bench.rounds + 1)?;
    let each = f64::from(bench.rounds) * count as f64;
    let (bytes, worked) = ((members.sent()? - sent) / each, (busy() - worked).as_secs_f64() / each);
    let reads = |counts: &BTreeMap<String, f64>| counts.get(READ).copied();
    let reads = reads(&members.messages()?).unwrap_or(0.0) - reads(&before).unwrap_or(0.0);
    let judged = all.iter().map(|one| Ok(one.status()?["judged"].as_u64().unwrap_or(u64::MAX)));
    let judged = judged.collect::<anyhow::Result<Vec<u64>>>()?.into_iter().max().unwrap_or(0);
    drop(all);
    let watches: Vec<Client> = (0..count).map(|n| members.client(n + 1)).collect();
    let limit =
        raw(&members.client(0), &watches, &folder.join("raw"), bench.rounds, Syncs::Nothing)?;
    let also = format!(
        "per change and host: {bytes:.0} bytes from etcd, {} ms of CPU time; {}",
        number(worked * 1000.0),
        percentiles(&times.each())?
    );
    bench.add_times(
        ["one-change p50", "one-change p99", "one-change last p50"],
        count,
        (&times, &limit),
        also,
    )?;
    let row = |scenario, unit, ours, also: String| Row {
        scenario,
        n: count,
        unit,
        ours,
        also,
        ..Row::default()
    };
    let also = format!("in {} changes", bench.rounds);
    bench.add(row("one-change reads", "reads", reads, also));
    bench.add(row("one-change judged", "exports", judged as f64, "for the last change".to_owned()));
    ensure!(judged <= 1, "{judged} exports were evaluated for a single change");
    ensure!(reads < 1.0, "agents made {reads:.0} reads although they watch all changes");
    Ok(())
}
