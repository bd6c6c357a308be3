//! Measures whether a changed export costs a host with many resources more than one with few.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::Bench;
use super::members::{Members, put};
use super::simulated_hosts::Simulated;
use crate::bench::file_events::Files;
use crate::bench::table::{Row, ms, number};
use crate::processes::agent::Agent;

const FEW_RESOURCES: usize = 10;
const MANY_RESOURCES: usize = 5_000;
/// Agents combine the changes that follow each other more closely.
const CHANGE_INTERVAL: Duration = Duration::from_millis(300);
/// These changes are not counted. Agents do extra work for five seconds after their start.
const WARM_UP_CHANGES: u32 = 20;
const COUNTED_CHANGES: u32 = 60;

/// Starts a host with `count` files, and with a rule that gathers a list and notifies.
fn collector(
    bench: &Bench,
    members: &Members,
    folder: &Path,
    count: usize,
) -> anyhow::Result<Agent> {
    let mut agent = bench.agent(&members.urls(), folder, &format!("c{count}"));
    let home = agent.path("in");
    fs::create_dir_all(&home)?;
    let site = r#"language: 3
graph: g
resources:
  file: [{name: "HOME/{{ item }}", content: x, for_each: "range(COUNT)"}]
  noop: [{name: reload}]
collect:
- rule: list
  kind: file
  notify: noop[reload]
  gather: {kind: file, name: list, path: HOME/list, content: "{{ exports[0].fields.content }}"}
"#;
    let site = site.replace("COUNT", &count.to_string());
    agent.graph(&site.replace("HOME", &home.display().to_string()))?;
    agent.start()?;
    agent.until("convergence", |status| status["converged"] == true)?;
    Ok(agent)
}

pub(super) fn cost_of_a_change(bench: &mut Bench) -> anyhow::Result<()> {
    let (members, folder) = bench.members()?;
    let publish = |round: u32| {
        let files = vec![("backend".to_owned(), round.to_string())];
        let host = Simulated { host: "web".to_owned(), files };
        let generation = u64::from(round) + 1;
        let mut records = vec![host.record(0, generation), host.publisher(generation)];
        if round == 0 {
            records.push(host.presence());
        }
        let puts: Vec<_> = records.iter().map(|(key, value)| put(key, value)).collect();
        members.client(0).write(&puts)
    };
    publish(0)?;
    let small = collector(bench, &members, &folder, FEW_RESOURCES)?;
    let large = collector(bench, &members, &folder, MANY_RESOURCES)?;

    let lists = Files::new(vec![small.path("in/list"), large.path("in/list")])?;
    let mut before = [Duration::ZERO; 2];
    for round in 1..=WARM_UP_CHANGES + COUNTED_CHANGES {
        let began = Instant::now();
        publish(round)?;
        lists.until_all_hold(&round.to_string(), began)?;
        std::thread::sleep(CHANGE_INTERVAL);
        if round == WARM_UP_CHANGES {
            before = [small.processor_time()?, large.processor_time()?];
        }
    }

    let few = ms((small.processor_time()? - before[0]) / COUNTED_CHANGES);
    let many = ms((large.processor_time()? - before[1]) / COUNTED_CHANGES);
    bench.add(Row {
        scenario: "large-graph",
        n: MANY_RESOURCES,
        unit: "times",
        ours: many / few,
        also: format!(
            "{} ms of processor time for a change, and {} ms among {FEW_RESOURCES} resources",
            number(many),
            number(few)
        ),
        ..Row::default()
    });
    Ok(())
}
