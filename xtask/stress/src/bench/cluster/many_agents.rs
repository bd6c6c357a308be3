//! Measures the load on the leader's host when many agents join as clients. Also counts how many
//! changes occur in the store when one agent dies.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::Bench;
use super::crowd::{Crowd, Processors};
use crate::processes::until;
use crate::processes::usage::Usage;

/// How long the benchmark watches the idle cluster to measure CPU use and to count store writes.
const LOOK: Duration = Duration::from_secs(30);
/// How long to wait until the store releases the host name of a dead agent. This is more than twice
/// the duration of the agent's lease.
const ENDED: Duration = Duration::from_secs(30);

/// Measures a cluster with as many agents as `--agents` specifies. Three of them are voters.
pub(super) fn many(bench: &Bench) -> anyhow::Result<()> {
    let mut crowd = Crowd::of_voters(bench, usize::from(bench.options.agents), Processors::Apart)?;
    let (all, took) = (crowd.hosts.len(), crowd.join()?);
    println!("many-agents: all {all} joined after {:.1} s", took.as_secs_f64());
    // After its claim, an agent still writes its facts, its key and its state.
    crowd.wait_for_rest()?;
    let hosts = &crowd.hosts;
    let decider = hosts.iter().position(|host| host.gateway().leads());
    let decider = &hosts[decider.context("the cluster has no leader")?];
    let others = &hosts[all - 1];
    let looked = [("the controller", decider.process()?.id()), ("its etcd", decider.etcd_id()?)];
    let looked = looked.into_iter().chain([("a client agent", others.process()?.id())]);
    let looked: Vec<(&str, u32)> = looked.collect();
    let before: Vec<_> = looked.iter().map(|(_, id)| Usage::of(*id)).collect();
    let (began, quiet) = (Instant::now(), crowd.revision()?);
    std::thread::sleep(LOOK);
    let spent = began.elapsed();
    let written = crowd.revision()? - quiet;
    for ((name, id), before) in looked.iter().zip(before) {
        let now = Usage::of(*id)?;
        let percent = (now.cpu - before?.cpu).as_secs_f64() * 100.0 / spent.as_secs_f64();
        let bar = if *name == "the controller" { "  goal: at most 2 %" } else { "" };
        println!("many-agents: {name:24} {percent:5.1} % of a core, {} KiB{bar}", now.memory_kib);
    }
    ensure!(crowd.claims()? == all, "some agents exited unexpectedly");
    let (before, killed) = (crowd.revision()?, Instant::now());
    crowd.hosts[all - 1].kill()?;
    let gone = until("expiry of the killed agent's host name", killed, ENDED, || {
        crowd.claims().is_ok_and(|n| n < all)
    })?;
    let events = crowd.revision()? - before;
    println!(
        "many-agents: one agent killed: {events} store write(s), its host name was free after \
         {:.1} s; idle cluster: {written} write(s) in {} s",
        gone.as_secs_f64(),
        LOOK.as_secs()
    );
    ensure!(events == 1, "the death of an agent caused {events} writes to the store instead of 1");
    ensure!(written == 0, "the idle cluster made {written} writes to the store");
    Ok(())
}
