//! Measures one-shot runs: the first apply, a run without changes, graphs with dependencies, and
//! start-up. A run with a wrong result is an error.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::timed::Figure;
use super::tools::Tool;
use super::workload::Shape;
use super::{Plan, machine_limit, timed, tools};
use crate::bench::file_events::Watcher;
use crate::bench::table::{Row, exponent, ms};

/// The number of files in a small and in a large workload. The benchmark counts the agent's system
/// calls in each workload with `strace`. The difference between the two counts shows how many calls
/// one file needs.
const CALLS: [usize; 2] = [500, 2500];
/// How long a tool may take to write its files in the start-up scenario.
const FIRST: Duration = Duration::from_secs(60);

/// Measures how fast files are applied. The flag `--only` selects among these scenarios:
///
/// - `apply`: the first run, which creates the files.
/// - `replace`: a run that gives all files new content.
/// - `no-op`: a second run, which has nothing to change.
/// - `chain`, `fan` and `random`: files that depend on each other.
/// - `start`: the time from start-up until the files exist.
pub(super) fn measure(plan: &mut Plan) -> anyhow::Result<()> {
    if plan.wants("apply") || plan.wants("no-op") {
        let mut cpu = Vec::new();
        for n in plan.sizes.clone() {
            let peers = plan.peers(n);
            let [apply, again] = flat(plan, n, &peers)?;
            cpu.push((n, [apply.1, again.1]));
            let peak = |scenario, ours| Row { scenario, n, unit: "MiB", ours, ..Row::default() };
            let peaks = [peak("apply peak", apply.2), peak("no-op peak", again.2)];
            plan.add([apply.0, again.0].into_iter().chain(peaks).collect());
            let row = durable(plan, n)?;
            plan.add(vec![row]);
        }
        for pair in cpu.windows(2) {
            let ((small, before), (large, after)) = (pair[0], pair[1]);
            let grows = |at: usize| exponent((small, before[at]), (large, after[at]));
            plan.notes.push(format!(
                "CPU grows with exponent {:.2} (apply), {:.2} (no-op) from {small} to {large}",
                grows(0),
                grows(1)
            ));
        }
        calls(plan)?;
    }
    if plan.wants("replace") {
        for n in plan.sizes.clone() {
            let row = replace(plan, n)?;
            plan.add(vec![row]);
        }
    }
    for (scenario, shape, names) in [
        ("chain", Shape::Chain, ["chain", "chain again", "chain/flat"]),
        ("fan", Shape::Wide, ["fan", "fan again", "fan/flat"]),
        ("random", Shape::Random, ["random", "random again", "random/flat"]),
    ] {
        for n in plan.sizes.clone() {
            if plan.wants(scenario) && (1000..=10_000).contains(&n) {
                ordered(plan, n, shape, names)?;
            }
        }
    }
    if plan.wants("start") {
        for n in [1, 1000] {
            start(plan, n)?;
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
fn both(plan: &Plan, tool: &Tool, shape: Shape, n: usize) -> anyhow::Result<[Figure; 2]> {
    let folder = plan.fresh(tool.name)?;
    let target = folder.join("target");
    fs::create_dir(&target)?;
    let command = tool.prepare(shape, n, &folder, &target)?;
    let mut figures = [Figure::default(); 2];
    for (at, figure) in figures.iter_mut().enumerate() {
        settle();
        *figure = timed::timed(&command, &folder.join(format!("log{at}")))?;
        machine_limit::verify(&target, n)
            .with_context(|| format!("{} did not apply all files", tool.name))?;
    }
    Ok(figures)
}

/// The benchmark results of all tools and of the baseline (`limit`). Each result is the median of
/// several rounds. Each two-element array is `[first run, run without changes]`.
struct Rounds {
    /// The results of two runs for each tool. The first run applies the resources. The second run
    /// finds nothing to change. Quorate is the first tool in the list.
    tools: Vec<[Figure; 2]>,
    limit: [Duration; 2],
}

fn rounds(plan: &Plan, tools: &[Tool], shape: Shape, n: usize) -> anyhow::Result<Rounds> {
    let mut found: Vec<[Vec<Figure>; 2]> = vec![Default::default(); tools.len()];
    let (mut writes, mut checks) = (Vec::new(), Vec::new());
    for _ in 0..plan.times(n) {
        let folder = plan.fresh("limit")?;
        settle();
        writes.push(machine_limit::write(&folder, n)?);
        settle();
        checks.push(machine_limit::check(&folder, n)?);
        for (tool, found) in tools.iter().zip(&mut found) {
            let [apply, again] = both(plan, tool, shape, n)?;
            found[0].push(apply);
            found[1].push(again);
        }
    }
    let median = |all: &Vec<Figure>| timed::median(all).context("there were no rounds");
    let medians = found.iter().map(|[apply, again]| Ok([median(apply)?, median(again)?]));
    let middle = |all: Vec<Duration>| timed::middle(all).context("there were no rounds");
    let tools = medians.collect::<anyhow::Result<_>>()?;
    Ok(Rounds { tools, limit: [middle(writes)?, middle(checks)?] })
}

/// A table row, the agent's CPU time in milliseconds, and its peak memory in MiB.
type Applied = (Row, f64, f64);

/// Measures the first apply and a run without changes.
fn flat(plan: &Plan, n: usize, peers: &[Tool]) -> anyhow::Result<[Applied; 2]> {
    let tools: Vec<Tool> = [&plan.ours].into_iter().chain(peers).cloned().collect();
    let rounds = rounds(plan, &tools, Shape::Flat, n)?;
    let row = |scenario, at: usize| {
        let ours = rounds.tools[0][at];
        let others = peers.iter().zip(&rounds.tools[1..]);
        let peers = others.map(|(tool, figures)| (tool.name, ms(figures[at].wall))).collect();
        let limit = Some(ms(rounds.limit[at]));
        let row = Row { peers, limit, ..Row::of(scenario, n, &ours) };
        (row, ms(ours.cpu), ours.peak_kib as f64 / 1024.0)
    };
    Ok([row("apply", 0), row("no-op", 1)])
}

/// Measures how long the agent takes to create `n` files with `--durable`. The baseline writes the
/// same files and syncs the disk once.
fn durable(plan: &Plan, n: usize) -> anyhow::Result<Row> {
    let (mut figures, mut limits) = (Vec::new(), Vec::new());
    for _ in 0..plan.times(n) {
        settle();
        limits.push(machine_limit::write_durably(&plan.fresh("limit")?, n)?);
        let folder = plan.fresh("durable")?;
        let target = folder.join("target");
        fs::create_dir(&target)?;
        let mut command = plan.ours.prepare(Shape::Flat, n, &folder, &target)?;
        command.push("--durable".into());
        settle();
        figures.push(timed::timed(&command, &folder.join("log"))?);
        machine_limit::verify(&target, n)?;
    }
    let ours = timed::median(&figures).context("there were no rounds")?;
    let limit = timed::middle(limits).map(ms);
    Ok(Row { limit, ..Row::of("apply durable", n, &ours) })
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
        let command = plan.ours.prepare(Shape::Flat, n, &folder, &target)?;
        machine_limit::outdate(&target, n)?;
        settle();
        figures.push(timed::timed(&command, &folder.join("log"))?);
        machine_limit::verify(&target, n)?;
    }
    let ours = timed::median(&figures).context("there were no rounds")?;
    Ok(Row { limit: timed::middle(limits).map(ms), ..Row::of("replace", n, &ours) })
}

/// Measures what dependencies cost. First applies `n` files whose dependencies
/// form the given shape, such as a chain. Then applies `n` independent files for comparison.
fn ordered(
    plan: &mut Plan,
    n: usize,
    shape: Shape,
    names: [&'static str; 3],
) -> anyhow::Result<()> {
    let peers = if shape == Shape::Chain { plan.peers(n) } else { Vec::new() };
    let tools: Vec<Tool> = [&plan.ours].into_iter().chain(&peers).cloned().collect();
    let with = rounds(plan, &tools, shape, n)?;
    let without = rounds(plan, &tools[..1], Shape::Flat, n)?;
    let row = |at: usize| {
        let others = peers.iter().zip(&with.tools[1..]);
        let peers = others.map(|(tool, figures)| (tool.name, ms(figures[at].wall))).collect();
        let limit = Some(ms(with.limit[at]));
        Row { peers, limit, ..Row::of(names[at], n, &with.tools[0][at]) }
    };
    let (ordered, flat) = (ms(with.tools[0][0].wall), ms(without.tools[0][0].wall));
    let also = format!("{ordered:.0} ms with dependencies, {flat:.0} ms without");
    let ours = ordered / flat;
    let times = Row { scenario: names[2], n, unit: "times", ours, also, ..Row::default() };
    let rows = vec![row(0), row(1), times];
    plan.add(rows);
    Ok(())
}

/// Counts the system calls that the agent makes per file, excluding fixed costs such as start-up.
fn calls(plan: &mut Plan) -> anyhow::Result<()> {
    let Some(strace) = tools::on_path("strace") else {
        plan.notes.push("cannot count system calls: `strace` is not installed".to_owned());
        return Ok(());
    };
    let mut counted = [[0_u64; 2]; 2];
    for (at, n) in CALLS.into_iter().enumerate() {
        let folder = plan.fresh("calls")?;
        let target = folder.join("target");
        fs::create_dir(&target)?;
        let command = plan.ours.prepare(Shape::Flat, n, &folder, &target)?;
        for (phase, count) in ["apply", "again"].into_iter().zip(&mut counted[at]) {
            let summary = folder.join(phase);
            let mut traced: Vec<OsString> = vec![strace.clone().into()];
            traced.extend(["-f", "-c", "-q", "-o"].map(OsString::from));
            traced.push(summary.clone().into());
            traced.extend(command.iter().cloned());
            timed::timed(&traced, &folder.join("log"))?;
            machine_limit::verify(&target, n)?;
            *count = total_calls(&fs::read_to_string(summary)?).context("strace gave no total")?;
        }
    }
    let each = |phase: usize| {
        (counted[1][phase] as f64 - counted[0][phase] as f64) / (CALLS[1] - CALLS[0]) as f64
    };
    let row = |scenario, ours: f64, limit| Row {
        scenario,
        n: CALLS[1],
        unit: "calls",
        ours,
        limit: Some(limit),
        also: format!("per additional file, from {} to {} files", CALLS[0], CALLS[1]),
        ..Row::default()
    };
    let rows = vec![row("apply calls", each(0), 4.0), row("no-op calls", each(1), 4.0)];
    plan.add(rows);
    Ok(())
}

/// Reads the total number of calls from the last line of strace's summary. The number is in the
/// fourth column.
fn total_calls(summary: &str) -> Option<u64> {
    let total = summary.lines().rev().find(|line| line.trim_end().ends_with(" total"))?;
    total.split_whitespace().nth(3)?.parse().ok()
}

/// Starts each tool, and measures when it writes its first file, when it writes its
/// last file, and when it exits.
fn start(plan: &mut Plan, n: usize) -> anyhow::Result<()> {
    let peers = plan.peers(n);
    let tools: Vec<Tool> = [&plan.ours].into_iter().chain(&peers).cloned().collect();
    let mut found: Vec<[Vec<Duration>; 3]> = vec![Default::default(); tools.len()];
    let mut bare = Vec::new();
    for _ in 0..(plan.times(n) * 2 - 1) {
        bare.push(machine_limit::spawn()?);
        for (tool, found) in tools.iter().zip(&mut found) {
            for (part, one) in found.iter_mut().zip(touches(plan, tool, n)?) {
                part.push(one);
            }
        }
    }
    let bare = timed::middle(bare).map(ms);
    let at = |tool: usize, part: usize| timed::middle(found[tool][part].clone()).map_or(0.0, ms);
    let names = ["start first", "start last", "start exit"];
    let rows = names.into_iter().enumerate().map(|(part, scenario)| Row {
        scenario,
        n,
        unit: "ms",
        ours: at(0, part),
        peers: peers.iter().enumerate().map(|(i, tool)| (tool.name, at(i + 1, part))).collect(),
        limit: bare.filter(|_| part == 0),
        also: if part == 0 {
            "the limit is the run time of /bin/true".into()
        } else {
            String::new()
        },
    });
    let rows = rows.collect();
    plan.add(rows);
    Ok(())
}

/// Runs a tool once and returns three durations: until the first file appeared, until the last file
/// appeared, and until the process exited.
fn touches(plan: &Plan, tool: &Tool, n: usize) -> anyhow::Result<[Duration; 3]> {
    let folder = plan.fresh(tool.name)?;
    let target = folder.join("target");
    fs::create_dir(&target)?;
    let command = tool.prepare(Shape::Flat, n, &folder, &target)?;
    let watch = Watcher::new(&target)?;
    let log = File::create(folder.join("log"))?;
    let (program, arguments) = command.split_first().context("the command is empty")?;
    let mut run = Command::new(program);
    run.args(arguments)
        .env_clear()
        .env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin")
        .env("HOME", "/root");
    run.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let started = Instant::now();
    let mut child = run.spawn().with_context(|| format!("cannot start {}", tool.name))?;
    let (mut names, mut first) = (BTreeSet::new(), None);
    while names.len() < n {
        let now = watch.next(started + FIRST)?;
        if now.is_empty() {
            // Kill the tool: it has stalled and might never exit.
            child.kill().ok();
            child.wait()?;
            bail!("{} wrote {} of {n} files within {FIRST:?}", tool.name, names.len());
        }
        names.extend(now.into_iter().filter(|name| is_final(name)));
        if first.is_none() && !names.is_empty() {
            first = Some(started.elapsed());
        }
    }
    let last = started.elapsed();
    let status = child.wait()?;
    let exit = started.elapsed();
    if !status.success() {
        bail!("{} ended with {status}; its log is in {}", tool.name, folder.display());
    }
    machine_limit::verify(&target, n)?;
    Ok([first.unwrap_or(last), last, exit])
}

/// Whether this is the name of a managed file, as opposed to a temporary file.
fn is_final(name: &str) -> bool {
    name.len() == 7 && name.starts_with('f') && name[1..].bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_calls_are_read_from_the_last_line() {
        let summary = "% time     seconds  usecs/call     calls    errors syscall\n\
            ------ ----------- ----------- --------- --------- ----------------\n \
            60.00    0.001000          10       100           read\n\
            100.00    0.012345           7      1234        56 total\n";
        assert_eq!(total_calls(summary), Some(1234));
        assert_eq!(total_calls(""), None);
    }

    #[test]
    fn temporary_files_are_not_counted() {
        assert!(is_final("f000012"));
        assert!(!is_final(".f000012.tmp") && !is_final("f00001x") && !is_final("f1"));
    }
}
