//! Measures `quorate deploy plan` against one real agent, whose store also has the records of
//! simulated hosts. These hosts are offline; the plan covers them like any other.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::fleet::Variant;
use super::{Bench, fleet};
use crate::bench::table::{Row, exponent, ms};
use crate::bench::timed::{Figure, median, timed};
use crate::processes::gateway::encode;
use crate::processes::hosts::{Host, Programs, form};
use crate::processes::until;

/// The time limit for the agent's start, and for one request to the store.
const PATIENCE: Duration = Duration::from_secs(30);
/// Each host has three records, and etcd accepts 512 operations in one transaction.
const HOSTS_PER_WRITE: usize = 100;

/// The output of `quorate deploy plan --json`.
#[derive(Deserialize)]
struct Plan {
    hosts: Vec<Planned>,
}

#[derive(Deserialize)]
struct Planned {
    host: String,
    changes: Vec<IgnoredAny>,
}

/// Measures each number of hosts, and how the time grows from the smallest to the largest.
pub(super) fn without_rules(bench: &mut Bench) -> anyhow::Result<()> {
    let mut counts: Vec<usize> = bench.options.hosts.iter().map(|count| (*count).into()).collect();
    counts.sort_unstable();
    counts.dedup();
    let mut measured = Vec::new();
    for count in counts {
        let figures = first_and_changed(bench, count, Variant::Plain)?;
        let scenarios = [["plan first", "plan first peak"], ["plan change", "plan change peak"]];
        add(bench, scenarios, count, figures);
        measured.push((count, figures.map(|figure| ms(figure.wall))));
    }
    let [small, .., large] = measured[..] else { return Ok(()) };
    for (at, scenario) in ["plan first growth", "plan change growth"].into_iter().enumerate() {
        let ours = exponent((small.0, small.1[at]), (large.0, large.1[at]));
        let also = format!("from {} hosts; 1 is linear", small.0);
        bench.add(Row { scenario, n: large.0, unit: "exponent", ours, also, ..Row::default() });
    }
    Ok(())
}

/// Measures the largest number of hosts, with balancers that gather the exports of web hosts.
pub(super) fn with_a_rule(bench: &mut Bench) -> anyhow::Result<()> {
    let count = bench.options.most_hosts();
    let figures = first_and_changed(bench, count, Variant::Collects)?;
    let scenarios = [
        ["plan-collect first", "plan-collect first peak"],
        ["plan-collect change", "plan-collect change peak"],
    ];
    add(bench, scenarios, count, figures);
    Ok(())
}

/// Measures the largest number of hosts, with the same roles in mcl.
pub(super) fn in_mcl(bench: &mut Bench) -> anyhow::Result<()> {
    let count = bench.options.most_hosts();
    let figures = first_and_changed(bench, count, Variant::Mcl)?;
    add(
        bench,
        [["plan-mcl first", "plan-mcl first peak"], ["plan-mcl change", "plan-mcl change peak"]],
        count,
        figures,
    );
    Ok(())
}

/// Adds a row for the time of each figure, and one for its memory if that is known.
fn add(bench: &mut Bench, scenarios: [[&'static str; 2]; 2], n: usize, figures: [Figure; 2]) {
    for ([time, scenario], figure) in scenarios.into_iter().zip(figures) {
        bench.add(Row::of(time, n, &figure));
        if figure.peak_kib > 0 {
            let ours = figure.peak_kib.div_ceil(1024) as f64;
            bench.add(Row { scenario, n, unit: "MiB", ours, ..Row::default() });
        }
    }
}

/// The writes that create a host: its labels, its facts, and its report that it follows deploys.
fn records(number: usize) -> [Value; 3] {
    let host = fleet::host(number);
    let report = json!({"v": 1, "generation": 1, "exports": "", "converged": true,
        "deploy": {"follows": true}});
    [
        ("h", json!({"v": 1, "labels": host["labels"]})),
        ("f", json!({"v": 1, "language": 3, "abilities": ["mcl"], "facts": host["facts"]})),
        ("conv", report),
    ]
    .map(|(prefix, value)| {
        let key = format!("/quorate/1/{prefix}/{}", host["host"].as_str().unwrap_or_default());
        json!({"requestPut": {"key": encode(key), "value": encode(value.to_string())}})
    })
}

/// Measures the plan of the first deploy. Stores it, and measures the plan of a changed variable.
fn first_and_changed(bench: &Bench, count: usize, variant: Variant) -> anyhow::Result<[Figure; 2]> {
    let (agent, etcd) = (bench.agent.clone(), crate::bench::etcd()?);
    let programs = Programs { agent, etcd, certificates: None, timers: None };
    let folder = bench.fresh()?;
    let mut hosts = Host::set(1, &folder)?;
    form(&programs, &mut hosts, 1)?;
    let real = &hosts[0];
    let has_facts = || real.gateway().count("/quorate/1/f/", PATIENCE).is_ok_and(|count| count > 0);
    until("the facts of the agent", Instant::now(), PATIENCE, has_facts)?;
    for numbers in Vec::from_iter(0..count).chunks(HOSTS_PER_WRITE) {
        let puts: Vec<Value> = numbers.iter().copied().flat_map(records).collect();
        real.gateway().ask("/v3/kv/txn", &json!({"success": puts}), PATIENCE)?;
    }
    let site = folder.join("site");
    let mut command: Vec<OsString> = vec![bench.agent.clone().into()];
    command.extend(["deploy".into(), "plan".into(), site.clone().into()]);
    command.extend(["--prefix".into(), real.state().into()]);

    fleet::write(&site, variant, fleet::TIMEOUT, bench.options.language)?;
    verify(&command, count, fleet::RESOURCES)?;
    let first = measure(bench, &command, &folder.join("first.log"))?;
    real.store(&programs, &site)?;
    fleet::write(&site, variant, fleet::TIMEOUT + 1, bench.options.language)?;
    verify(&command, count, fleet::READERS)?;
    Ok([first, measure(bench, &command, &folder.join("change.log"))?])
}

fn measure(bench: &Bench, command: &[OsString], log: &Path) -> anyhow::Result<Figure> {
    let figures = (0..bench.rounds).map(|_| timed(command, log));
    median(&figures.collect::<anyhow::Result<Vec<_>>>()?).context("there were no rounds")
}

/// Checks that the plan has at least `changes` for each simulated host, and none for the real one.
fn verify(command: &[OsString], count: usize, changes: usize) -> anyhow::Result<()> {
    let output = Command::new(&command[0]).args(&command[1..]).arg("--json").output()?;
    let text = |bytes| String::from_utf8_lossy(bytes);
    ensure!(output.status.success(), "{}{}", text(&output.stderr), text(&output.stdout));
    let plan: Plan = serde_json::from_slice(&output.stdout).context("cannot read the plan")?;
    let (simulated, real): (Vec<_>, Vec<_>) =
        plan.hosts.iter().partition(|planned| planned.host.starts_with("node"));
    ensure!(real.iter().all(|real| real.changes.is_empty()), "the site would change this machine");
    let complete = simulated.iter().filter(|planned| planned.changes.len() >= changes).count();
    ensure!(complete == count, "only {complete} of {count} hosts have {changes} changes");
    Ok(())
}
