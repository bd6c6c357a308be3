//! Benchmarks for a running agent: the time to repair a file, and the cost when idle.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, bail};

use super::site::BenchSite;
use super::{machine_limit, workload};
use crate::bench::file_events::Watcher;
use crate::bench::table::{Row, ms, rank};
use crate::processes::Process;
use crate::processes::agent::Agent;
use crate::processes::usage::Usage;
use lab::paths;

/// Time limit for the repair of a file.
const LOST: Duration = Duration::from_secs(5);
/// How long an agent may take to converge.
const REST: Duration = Duration::from_secs(120);
/// An agent counts as idle when it has not woken up for this long.
const STILL: Duration = Duration::from_millis(500);
/// Pause before the next file is damaged, so that the agent can finish the previous repair.
const GAP: Duration = Duration::from_millis(3);

/// A converged agent that manages `n` files.
struct Kept {
    agent: Agent,
    target: PathBuf,
}

impl Kept {
    fn start(program: &Path, folder: &Path, n: usize) -> anyhow::Result<Kept> {
        let target = folder.join("target");
        fs::create_dir_all(&target).context("cannot make a folder")?;
        let mut agent = Agent::new(program, folder, &[]);
        BenchSite { n, target: &target }.write(folder)?;
        agent.start()?;
        let kept = Kept { agent, target };
        let until = Instant::now() + REST;
        let (mut before, mut since) = (kept.usage()?, Instant::now());
        while machine_limit::verify(&kept.target, n).is_err() || since.elapsed() < STILL {
            if Instant::now() > until {
                bail!("the agent did not converge within {REST:?}");
            }
            thread::sleep(STILL / 10);
            let now = kept.usage()?;
            if now.wakes_since(&before) > 0 {
                (before, since) = (now, Instant::now());
            }
        }
        Ok(kept)
    }

    fn usage(&self) -> anyhow::Result<Usage> {
        Usage::of(self.agent.process()?.id())
    }
}

/// Damages one file after another; returns how long each repair took.
fn damage(target: &Path, n: usize, rounds: u32) -> anyhow::Result<Vec<Duration>> {
    let watch = Watcher::new(target)?;
    let mut times = Vec::new();
    for round in 0..rounds as usize {
        // Advance the file number by a large prime, so that consecutive rounds do not damage
        // neighbouring files.
        let (at, how) =
            ((round * 7919) % n, machine_limit::DAMAGES[round % machine_limit::DAMAGES.len()]);
        let (name, content) = (workload::name(at), workload::content(at));
        thread::sleep(GAP);
        watch.drain()?;
        let started = Instant::now();
        machine_limit::damage(how, target, &name)?;
        if !watch.wait(started + LOST, || is_right(&target.join(&name), &content))? {
            bail!("{name} was not restored within {LOST:?} (kind of damage: {how})");
        }
        times.push(started.elapsed());
    }
    Ok(times)
}

fn is_right(file: &Path, content: &str) -> bool {
    machine_limit::is_right(file, content.as_bytes())
}

/// Measures how soon the agent repairs a damaged file. A minimal program that only
/// repairs files serves as the baseline.
pub(super) fn repair(
    agent: &Path,
    folder: &Path,
    n: usize,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let floor = floor(&folder.join("floor"), n, rounds)?;
    let mut kept = Kept::start(agent, folder, n)?;
    let ours = damage(&kept.target, n, rounds)?;
    kept.agent.stop()?;

    let row = |scenario, percent| Row {
        scenario,
        n,
        unit: "ms",
        ours: rank(&ours, percent).map_or(0.0, ms),
        limit: rank(&floor, percent).map(ms),
        also: format!("{rounds} rounds, none lost"),
        ..Row::default()
    };
    Ok(vec![row("repair p50", 50), row("repair p99", 99)])
}

/// The memory of a converged agent that manages `n` files, in KiB.
fn resting(agent: &Path, folder: &Path, n: usize) -> anyhow::Result<f64> {
    fs::create_dir_all(folder).context("cannot make a folder")?;
    let mut kept = Kept::start(agent, folder, n)?;
    let memory = kept.usage()?.memory_kib as f64;
    kept.agent.stop()?;
    Ok(memory)
}

/// Measures the CPU time and memory that a converged, idle agent uses.
pub(super) fn idle(
    agent: &Path,
    folder: &Path,
    n: usize,
    over: Duration,
) -> anyhow::Result<Vec<Row>> {
    // To get the memory per file, compare two agents that manage different numbers of files. Fixed
    // costs such as the program's code are the same in both, and so cancel out.
    let fewer = n / 10;
    let less = resting(agent, &folder.join("fewer"), fewer)?;
    let mut kept = Kept::start(agent, folder, n)?;
    let before = kept.usage()?;
    thread::sleep(over);
    let after = kept.usage()?;
    kept.agent.stop()?;
    let more = after.memory_kib as f64 - less;
    let row = |scenario, unit, ours, also: String| Row {
        scenario,
        n,
        unit,
        ours,
        also,
        ..Row::default()
    };
    let wakes = after.wakes_since(&before) as f64;
    let used = (after.cpu - before.cpu).as_millis();
    let (mib, each) = (after.memory_kib as f64 / 1024.0, more / (n - fewer) as f64);
    Ok(vec![
        row("idle wake-ups", "count", wakes, format!("in {over:?}, CPU {used} ms")),
        row("idle memory", "MiB", mib, "the whole process".to_owned()),
        row("idle each", "KiB", each, format!("per file after the first {fewer}")),
    ])
}

/// Measures the fastest possible repair: a process wakes up, compares the content, writes a
/// temporary file and renames it.
fn floor(folder: &Path, n: usize, rounds: u32) -> anyhow::Result<Vec<Duration>> {
    fs::create_dir_all(folder).context("cannot make a folder")?;
    machine_limit::write(folder, n)?;
    let watch = Watcher::new(folder)?;
    let mut command = Command::new(paths::program()?);
    command.args(["bench", "engine", "--serve"]).arg(folder);
    let _server = Process::start(&mut command, &folder.with_extension("log"))?;
    if !watch.wait(Instant::now() + LOST, || is_right(&folder.join(READY), ""))? {
        bail!("the baseline program did not start within {LOST:?}");
    }
    damage(folder, n, rounds)
}

/// The file that [`serve`] creates to signal that it has started to watch its folder.
const READY: &str = "ready";

/// Runs the baseline program, which repairs files until the process is killed.
pub(in crate::bench) fn serve(folder: &Path) -> anyhow::Result<()> {
    let watch = Watcher::new(folder)?;
    machine_limit::put(folder, READY, b"")?;
    let day = Duration::from_secs(86_400);
    loop {
        for name in watch.next(Instant::now() + day)? {
            let Some(at) = name.strip_prefix('f').and_then(|at| at.parse().ok()) else { continue };
            let content = workload::content(at);
            if !machine_limit::is_right(&folder.join(&name), content.as_bytes()) {
                machine_limit::repair(folder, &name, content.as_bytes())?;
            }
        }
    }
}
