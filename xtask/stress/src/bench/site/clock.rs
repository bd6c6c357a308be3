//! Measures the processor time of one change, in an mcl program whose one file follows the clock.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::files::{self, Spelling};
use super::{Bench, Options};
use crate::bench::table::{Row, ms};
use crate::processes::usage::Usage;
use crate::processes::{Process, until};

/// The kernel counts processor time in steps of 10 ms, so one change would be too short.
const CHANGES: u32 = 20;
const PATIENCE: Duration = Duration::from_secs(120);

/// The output of `quorate status --json`.
#[derive(Deserialize)]
struct Status {
    converged: bool,
    resources: Vec<Resource>,
}

#[derive(Deserialize, PartialEq)]
struct Resource {
    since_ms: Option<u64>,
}

pub(super) fn among_few_and_many(bench: &mut Bench) -> anyhow::Result<()> {
    [300, bench.options.files].into_iter().try_for_each(|count| among(bench, count))
}

fn among(bench: &mut Bench, count: u32) -> anyhow::Result<()> {
    let folder = bench.fresh()?;
    let program =
        files::prepare(Spelling::Mcl, &Options { files: count, ..bench.options.clone() }, &folder)?;
    let clock = folder.join("target/clock");
    let follower = format!("file {clock:?} {{ content => convert.int_to_str(datetime.now()) }}");
    fs::write(&program, fs::read_to_string(&program)? + "import \"datetime\"\n" + &follower)?;
    let command = |verb| {
        let mut command = Command::new(&bench.agent);
        command.args([verb, "--prefix"]).arg(folder.join("state"));
        command
    };
    let mut agent = Process::start(command("run").arg("lang").arg(&program), &folder.join("log"))?;
    let status = || {
        serde_json::from_slice::<Status>(&command("status").arg("--json").output().ok()?.stdout)
            .ok()
    };
    let next_change = || {
        let old = fs::read(&clock).ok();
        until("the next second", Instant::now(), PATIENCE, || fs::read(&clock).ok() != old)
            .map(drop)
    };
    until("convergence", Instant::now(), PATIENCE, || status().is_some_and(|it| it.converged))?;
    let first = status().context("the agent has no status")?;
    next_change()?;
    let before = Usage::of(agent.id())?.cpu;
    (0..CHANGES).try_for_each(|_| next_change())?;
    let ours = ms((Usage::of(agent.id())?.cpu - before) / CHANGES);
    let last = status().context("the agent has no status")?;
    agent.stop()?;
    let ran = first.resources.iter().zip(&last.resources).filter(|(old, new)| old != new).count();
    ensure!(ran == 1, "{ran} resources have run, not one");
    let also = "processor time; one resource runs".to_owned();
    bench.add(Row {
        scenario: "mcl change",
        n: count as usize,
        unit: "ms",
        ours,
        also,
        ..Row::default()
    });
    Ok(())
}
