//! `cargo xtask bench collect`: measures how soon exported files appear on other hosts. It also
//! measures the cost of many exports and the cost of a single change. The baseline is a plain watch
//! on the same etcd.
//!
//! The benchmark runs three etcd members and real agents. The members and agents run either as
//! plain processes on loopback, or in containers. The command fails if a file does not arrive, or
//! if a host makes unnecessary reads from etcd.

mod baseline;
mod consul;
mod containers;
mod discovery;
mod health;
mod large_graph;
mod many_exports;
mod members;
mod one_change;
mod simulated_hosts;
mod to_other_hosts;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;

use self::members::Members;
use super::table::{self, Row, ms, number};
use crate::processes::agent::Agent;

/// The options of `cargo xtask bench collect`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// For `bench collect`: the numbers of collecting hosts to test, such as `1,10`
    ///
    /// The row `export` runs once for each number in the list. It measures how fast an export
    /// reaches that many hosts. `one-change` and `calm-probes` use only the largest number.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3, 10, 30, 100])]
    #[arg(value_name = "NUMBERS", value_parser = clap::value_parser!(u16).range(1..=200))]
    collectors: Vec<u16>,
    /// For `bench collect`: the numbers of exports per host to test, such as `10,100`
    ///
    /// The row `many-exports` runs once for each number in the list. Other rows ignore this option.
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 1_000, 10_000])]
    #[arg(value_name = "NUMBERS")]
    exports: Vec<usize>,
}

type Measure = fn(&mut Bench) -> anyhow::Result<()>;

/// For each row of the result table: its name, whether it is measured by default, and the function
/// that measures it. Rows that need a container engine must be selected with `--rows`.
const ROWS: [(&str, bool, Measure); 8] = [
    ("export", true, to_other_hosts::to_other_hosts),
    ("many-exports", true, many_exports::of_one_host),
    ("one-change", true, one_change::among_many),
    ("large-graph", true, large_graph::cost_of_a_change),
    ("discovery", true, discovery::beside_consul),
    ("calm-probes", true, health::writes_of_calm_probes),
    ("containers", false, containers::from_one_to_another),
    ("service-crash", false, health::crash_of_a_service),
];

struct Bench {
    agent: PathBuf,
    etcd: PathBuf,
    folder: PathBuf,
    options: Options,
    rounds: u32,
    rows: Vec<Row>,
}

/// Runs the measurements named in `rows` and prints a table of results, even if a measurement
/// fails.
pub(super) fn run(
    agent: &Path,
    rows: &[String],
    options: &Options,
    json: Option<&Path>,
    rounds: u32,
) -> anyhow::Result<ExitCode> {
    let chosen = super::chosen(&ROWS, rows)?;
    let folder = super::folder()?;
    let mut bench = Bench {
        agent: std::fs::canonicalize(agent).context("cannot find the agent binary")?,
        etcd: super::etcd()?,
        folder: folder.path().to_owned(),
        options: options.clone(),
        rounds,
        rows: Vec::new(),
    };
    let mut outcome = Ok(ExitCode::SUCCESS);
    for (name, measure) in chosen {
        if let Err(why) = measure(&mut bench) {
            let kept = folder.keep();
            outcome =
                Err(why.context(format!("{name}: the logs and data are in {}", kept.display())));
            break;
        }
    }
    let has_peer = bench.rows.iter().any(|row| !row.peers.is_empty());
    let tools: &[&str] = if has_peer { &[consul::PROGRAM] } else { &[] };
    table::lines(&bench.rows, tools).iter().for_each(|line| println!("{line}"));
    if let Some(path) = json {
        table::append_json(&bench.rows, path)?;
    }
    outcome
}

/// How long each host took to receive a change. There is one list of times per round.
#[derive(Default)]
struct HostTimes(Vec<Vec<Duration>>);

impl HostTimes {
    fn each(&self) -> Vec<Duration> {
        self.0.concat()
    }

    /// For each round, the time until the slowest host had received the change.
    fn last(&self) -> Vec<Duration> {
        self.0.iter().filter_map(|round| round.iter().max().copied()).collect()
    }
}

/// Returns the given percentile of the durations in `all`, in milliseconds.
fn rank(all: &[Duration], percent: usize) -> anyhow::Result<f64> {
    table::rank(all, percent).map(ms).context("nothing was measured")
}

/// Formats several percentiles of these durations as one line of text.
fn percentiles(all: &[Duration]) -> anyhow::Result<String> {
    let ranks = [0, 10, 25, 50, 75, 90, 99, 100];
    let all_of: anyhow::Result<Vec<String>> =
        ranks.iter().map(|percent| rank(all, *percent).map(number)).collect();
    Ok(format!(
        "{} samples; min, p10, p25, p50, p75, p90, p99, max: {}",
        all.len(),
        all_of?.join(" ")
    ))
}

impl Bench {
    /// Starts new etcd members, and creates a folder for the agents that use them.
    fn members(&self) -> anyhow::Result<(Members, PathBuf)> {
        let folder = tempfile::Builder::new().prefix("run-").tempdir_in(&self.folder)?.keep();
        Ok((Members::start(&self.etcd, &folder)?, folder))
    }

    /// Prepares an agent that runs no etcd of its own. The agent connects to the URLs in `seeds`.
    fn agent(&self, seeds: &str, folder: &Path, name: &str) -> Agent {
        let flags = ["--hostname", name, "--no-server", "--seeds", seeds];
        Agent::new(&self.agent, &folder.join(name), &flags)
    }

    fn add(&mut self, row: Row) {
        eprintln!("measured {} {}: {} {}", row.scenario, row.n, number(row.ours), row.unit);
        self.rows.push(row);
    }

    /// Adds latency rows to the table. The first two rows are p50 and p99 over all hosts and
    /// rounds. If there are several hosts (`n` > 1), there is a third row. That row uses only the
    /// slowest host of each round, and shows the median time.
    ///
    /// `ours` holds the times of the agents, and `limit` holds the times of the baseline. In the
    /// baseline, each agent is replaced by an etcd client that only watches a key and writes each
    /// change to a file.
    fn add_times(
        &mut self,
        names: [&'static str; 3],
        n: usize,
        (ours, limit): (&HostTimes, &HostTimes),
        also: String,
    ) -> anyhow::Result<()> {
        let each = [(50, also), (99, percentiles(&ours.each())?)];
        for ((percent, also), scenario) in each.into_iter().zip(names) {
            let limit = Some(rank(&limit.each(), percent)?);
            let ours = rank(&ours.each(), percent)?;
            self.add(Row { scenario, n, unit: "ms", ours, limit, also, ..Row::default() });
        }
        if n > 1 {
            let (scenario, also) = (names[2], percentiles(&ours.last())?);
            let (ours, limit) = (rank(&ours.last(), 50)?, Some(rank(&limit.last(), 50)?));
            self.add(Row { scenario, n, unit: "ms", ours, limit, also, ..Row::default() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_hosts_are_measured_values() {
        let ms = |all: &[u64]| all.iter().map(|n| Duration::from_millis(*n)).collect::<Vec<_>>();
        let times = HostTimes(vec![ms(&[3, 1]), ms(&[2, 9])]);
        assert_eq!(times.last(), ms(&[3, 9]));
        assert_eq!(rank(&times.each(), 50).unwrap(), 2.0);
        assert_eq!(rank(&times.each(), 99).unwrap(), 9.0);
        assert!(rank(&[], 50).is_err());
    }
}
