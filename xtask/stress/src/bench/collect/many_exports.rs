//! Measures one host with many exports: the first publication, a restart without changes, and a
//! single change. The baseline is a client that only writes and reads the same amount of data.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::members::{Members, put};
use super::{Bench, rank};
use crate::bench::table::{Row, ms, number};
use crate::processes::agent::{Agent, PATIENCE};

/// How many operations the baseline puts into one etcd transaction. The agent has the same limit.
const OPERATIONS: usize = 126;
/// How many keys the baseline fetches from etcd with one read request.
const PAGE: usize = 1_000;
/// Size of one export's record in bytes.
const RECORD: usize = 230;
/// How many times an agent is restarted.
const RESTARTS: usize = 5;
/// How many times one export is changed.
const CHANGES: usize = 10;

fn graph(count: usize, changed: &str) -> String {
    let mut text = "graph: g\nresources:\n  file:\n".to_owned();
    for n in 0..count {
        let content = if n == 0 { changed } else { "the content of one export" };
        text.push_str(&format!("  - name: \"@@f{n}\"\n    content: {content}\n"));
    }
    text
}

/// Measures the baseline: how long a plain client needs to write and read `count` records.
fn limits(members: &Members, count: usize) -> anyhow::Result<(Duration, Duration)> {
    let client = members.client(0);
    let value = vec![b'x'; RECORD];
    let began = Instant::now();
    let all: Vec<usize> = (0..count).collect();
    for some in all.chunks(OPERATIONS) {
        let puts: Vec<_> = some.iter().map(|n| put(&format!("/floor/{n:06}"), &value)).collect();
        client.write(&puts)?;
    }
    let (wrote, began) = (began.elapsed(), Instant::now());
    let read = client.read("/floor/", PAGE)?;
    ensure!(read == count, "read {read} of {count} keys");
    Ok((wrote, began.elapsed()))
}

/// Restarts an agent several times, and returns the duration of each start. A start is complete
/// when the agent's status shows all exports.
fn restarts(agent: &mut Agent, count: usize) -> anyhow::Result<Vec<Duration>> {
    let mut took = Vec::new();
    for _ in 0..RESTARTS {
        agent.stop()?;
        let began = Instant::now();
        agent.start()?;
        agent.until("all exports after a restart", |status| status["exports"] == count)?;
        took.push(began.elapsed());
    }
    Ok(took)
}

/// Measures restarts of an agent with only one export, to find the fixed cost of a start.
fn start(bench: &Bench, members: &Members, folder: &Path) -> anyhow::Result<Vec<Duration>> {
    let mut agent = bench.agent(&members.urls(), folder, "one");
    agent.graph(&graph(1, "one"))?;
    agent.start()?;
    agent.until("start-up", |status| status["exports"] == 1)?;
    restarts(&mut agent, 1)
}

pub(super) fn of_one_host(bench: &mut Bench) -> anyhow::Result<()> {
    for count in bench.options.exports.clone() {
        let (members, folder) = bench.members()?;
        let closed = members.client(1).watch("/quorate/1/xo/exporter", None)?;
        let mut agent = bench.agent(&members.urls(), &folder, "exporter");
        agent.graph(&graph(0, ""))?;
        agent.start()?;
        let after = |began: Instant| -> anyhow::Result<Duration> {
            let published = closed.recv_timeout(PATIENCE).context("the agent published nothing")?;
            Ok(published.saturating_duration_since(began))
        };
        agent.until("start-up", |status| status["store"]["state"] == "live")?;
        let (used, began) = (members.cpu(), Instant::now());
        agent.graph(&graph(count, "first"))?;
        let mut publish = after(began)?;
        agent.until("all exports", |status| status["exports"] == count)?;
        // The agent may publish in several steps. For each step, the channel `closed` delivers a
        // timestamp. Use the last timestamp, because the last step completes the publication.
        while let Ok(published) = closed.try_recv() {
            publish = published.saturating_duration_since(began);
        }
        let used = number(ms(members.cpu().saturating_sub(used)));
        let (wrote, read) = limits(&members, count)?;
        let mut changes = Vec::new();
        for round in 0..CHANGES {
            let began = Instant::now();
            agent.graph(&graph(count, &format!("change {round}")))?;
            changes.push(after(began)?);
        }
        while closed.try_recv().is_ok() {}
        let again = rank(&restarts(&mut agent, count)?, 50)?;
        std::thread::sleep(Duration::from_secs(2));
        // Count how often the agent published its exports during the restarts. The count must be 0.
        // Other writes, such as the agent's progress reports, are not counted.
        let written = closed.try_iter().count();
        agent.stop()?;
        let start = rank(&start(bench, &members, &folder)?, 50)?;
        let row = |scenario, ours, limit, also| Row {
            scenario,
            n: count,
            unit: "ms",
            ours,
            limit,
            also,
            ..Row::default()
        };
        let also = format!("etcd used {used} ms of CPU time");
        bench.add(row("many-exports publish", ms(publish), Some(ms(wrote)), also));
        let also = format!("{} ms of start-up subtracted from {} ms", number(start), number(again));
        bench.add(row("many-exports unchanged", (again - start).max(0.0), Some(ms(read)), also));
        let also = super::percentiles(&changes)?;
        bench.add(row("many-exports change", rank(&changes, 50)?, None, also));
        ensure!(written == 0, "the restarted agent published unchanged exports {written} times");
    }
    Ok(())
}
