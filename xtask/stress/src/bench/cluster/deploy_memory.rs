//! Measures how much memory a voter needs after many large deploys.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::crowd::VOTERS;
use super::{Bench, FAILED};
use crate::processes::hosts::Host;
use crate::processes::until;
use crate::processes::usage::Usage;

/// Each agent copies the deployed file into its working directory.
const SITE: &str =
    "graph: site\nresources: {file: [{name: /proc/self/cwd/large, source: large}]}\n";
/// The size of that file in the first deploy. Each further deploy makes it one byte longer.
const FIRST_BYTES: usize = 1 << 20;
/// The number of deploys.
const MANY: usize = 300;
/// The pause before a measurement, so that all hosts are idle.
const QUIET: Duration = Duration::from_secs(2);
/// The key prefix of the records of deploys.
const RECORDS: &str = "/quorate/1/deploy/";

/// Measures the memory of a voter's agent and of its etcd before and after many deploys.
pub(super) fn measure(bench: &Bench) -> anyhow::Result<()> {
    let hosts = bench.formed(VOTERS)?;
    let site = bench.fresh()?;
    fs::write(site.join("site.yaml"), SITE)?;
    let looked = [("agent", hosts[0].process()?.id()), ("etcd", hosts[0].etcd_id()?)];
    let used = || looked.iter().map(|(_, id)| Usage::of(*id)).collect::<anyhow::Result<Vec<_>>>();
    change(&site, 0)?;
    hosts[0].deploy(&bench.programs, &site)?;
    std::thread::sleep(QUIET);
    let (before, start) = (used()?, Instant::now());
    for number in 1..=MANY {
        change(&site, number)?;
        hosts[0].store(&bench.programs, &site)?;
        let is_applied = || hosts.iter().all(|host| has_applied(host, number));
        until("a deploy on all hosts", Instant::now(), FAILED, is_applied)?;
    }
    let took = start.elapsed().as_secs();
    std::thread::sleep(QUIET);
    let kept = hosts[0].member().count(RECORDS, FAILED)?;
    println!("deploy-memory: {MANY} deploys of 1 MiB in {took} s; the store keeps {kept}");
    for (((name, _), before), after) in looked.iter().zip(before).zip(used()?) {
        let [before, mapped] = [before.memory_kib, after.mapped_kib].map(|kib| kib >> 10);
        let after = after.memory_kib >> 10;
        println!(
            "deploy-memory: a voter's {name:5} {before} -> {after} MiB, {mapped} MiB file-backed"
        );
    }
    ensure!(kept <= 50, "old deploys were not removed from the store");
    Ok(())
}

/// Gives the site the file of the deploy with this number.
fn change(site: &Path, number: usize) -> std::io::Result<()> {
    fs::write(site.join("large"), "x".repeat(FIRST_BYTES + number))
}

fn has_applied(host: &Host, number: usize) -> bool {
    fs::metadata(host.path("large")).is_ok_and(|file| file.len() == (FIRST_BYTES + number) as u64)
}
