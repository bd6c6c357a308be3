//! Measures one-shot runs: the first apply, a run without changes, and a run that replaces every
//! file. A run with a wrong result is an error.

use std::fs;

use anyhow::Context;

use super::timed::Figure;
use super::tools::Tool;
use super::{Plan, machine_limit, timed};
use crate::bench::table::{Row, ms};

pub(super) fn measure(plan: &mut Plan) -> anyhow::Result<()> {
    for n in plan.sizes.clone() {
        if plan.wants("apply") || plan.wants("no-op") {
            let rows = apply_twice(plan, n)?;
            plan.add(rows);
        }
        if plan.wants("replace") {
            let row = replace(plan, n)?;
            plan.add(vec![row]);
        }
    }
    Ok(())
}

/// Waits until all written data is on disk, so that writes from one run do not slow down the next
/// run.
fn settle() {
    nix::unistd::sync();
}

/// Measures a tool's first run in a new folder, and a second run with nothing to do.
fn both(plan: &Plan, tool: &Tool, n: usize) -> anyhow::Result<[Figure; 2]> {
    let folder = plan.fresh(tool.name)?;
    let target = folder.join("target");
    fs::create_dir(&target)?;
    let command = tool.prepare(n, &folder, &target)?;
    let mut figures = [Figure::default(); 2];
    for (at, figure) in figures.iter_mut().enumerate() {
        settle();
        *figure = timed::timed(&command, &folder.join(format!("log{at}")))?;
        machine_limit::verify(&target, n)
            .with_context(|| format!("{} did not apply all files", tool.name))?;
    }
    Ok(figures)
}

/// Measures the first apply and a run without changes. In each round, the baseline, the agent and
/// its peer take turns, so that other load on the machine affects them equally.
fn apply_twice(plan: &Plan, n: usize) -> anyhow::Result<Vec<Row>> {
    let (mut limits, mut ours, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..plan.times(n) {
        let folder = plan.fresh("limit")?;
        settle();
        let written = machine_limit::write(&folder, n)?;
        settle();
        limits.push([written, machine_limit::check(&folder, n)?]);
        ours.push(both(plan, &plan.ours, n)?);
        if let Some(peer) = &plan.peer {
            theirs.push(both(plan, peer, n)?);
        }
    }

    let mut rows = Vec::new();
    for (run, [name, peak_name]) in
        [["apply", "apply peak"], ["no-op", "no-op peak"]].into_iter().enumerate()
    {
        let median = |rounds: &[[Figure; 2]]| {
            timed::median(&Vec::from_iter(rounds.iter().map(|round| round[run])))
        };
        let figure = median(&ours).context("there were no rounds")?;
        let mut row = Row::of(name, n, &figure);
        row.limit = timed::middle(limits.iter().map(|round| round[run]).collect()).map(ms);
        if let (Some(peer), Some(their_figure)) = (&plan.peer, median(&theirs)) {
            row.peer = Some((peer.name, ms(their_figure.wall)));
        }
        rows.push(row);

        let peak_mib = figure.peak_kib as f64 / 1024.0;
        rows.push(Row { scenario: peak_name, n, unit: "MiB", ours: peak_mib, ..Row::default() });
    }
    Ok(rows)
}

/// Measures how long the agent takes to replace `n` files, beside a program that is equally safe.
fn replace(plan: &Plan, n: usize) -> anyhow::Result<Row> {
    let (mut figures, mut limits) = (Vec::new(), Vec::new());
    for _ in 0..plan.times(n) {
        let folder = plan.fresh("limit")?;
        machine_limit::outdate(&folder, n)?;
        settle();
        limits.push(machine_limit::replace(&folder, n)?);

        let folder = plan.fresh("replace")?;
        let target = folder.join("target");
        fs::create_dir(&target)?;
        let command = plan.ours.prepare(n, &folder, &target)?;
        machine_limit::outdate(&target, n)?;
        settle();
        figures.push(timed::timed(&command, &folder.join("log"))?);
        machine_limit::verify(&target, n)?;
    }
    let ours = timed::median(&figures).context("there were no rounds")?;
    Ok(Row { limit: timed::middle(limits).map(ms), ..Row::of("replace", n, &ours) })
}
