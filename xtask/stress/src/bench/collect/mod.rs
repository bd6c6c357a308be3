//! `cargo xtask bench collect`: measures how soon exports reach other hosts, beside a plain watch
//! on the same etcd and beside Consul.
//!
//! Three etcd members and the agents run as plain processes on loopback. The command fails if a
//! file does not arrive.

mod baseline;
mod consul;
mod discovery;
mod members;
mod to_other_hosts;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use self::members::Members;
use super::table::{self, Row, ms, number};
use super::{Args, ROUNDS};
use crate::processes::agent::Agent;

type Measure = fn(&mut Bench) -> anyhow::Result<()>;

/// For each row of the result table: its name, whether it is measured by default, and the function
/// that measures it.
const ROWS: [(&str, bool, Measure); 2] = [
    ("export", true, to_other_hosts::to_other_hosts),
    ("discovery", true, discovery::beside_consul),
];

struct Bench {
    agent: PathBuf,
    etcd: PathBuf,
    folder: PathBuf,
    /// The numbers of collecting hosts to measure with.
    collectors: Vec<u16>,
    rounds: u32,
    rows: Vec<Row>,
}

/// Runs the measurements that `--rows` selects and prints a table of results, even if a measurement
/// fails.
pub(super) fn run(agent: &Path, args: &Args) -> anyhow::Result<()> {
    let chosen = super::chosen(&ROWS, &args.rows)?;
    let folder = super::folder()?;
    let mut bench = Bench {
        agent: agent.to_owned(),
        etcd: super::etcd()?,
        folder: folder.path().to_owned(),
        collectors: args.collectors.clone(),
        rounds: args.rounds.unwrap_or(ROUNDS),
        rows: Vec::new(),
    };
    let mut outcome = Ok(());
    for (name, measure) in chosen {
        if let Err(why) = measure(&mut bench) {
            let kept = folder.keep();
            outcome =
                Err(why.context(format!("{name}: the logs and data are in {}", kept.display())));
            break;
        }
    }
    table::report(&bench.rows, args.json.as_deref())?;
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
        n: usize,
        (ours, limit): (&HostTimes, &HostTimes),
        also: String,
    ) -> anyhow::Result<()> {
        let each = [(50, also), (99, percentiles(&ours.each())?)];
        for ((percent, also), scenario) in each.into_iter().zip(["export p50", "export p99"]) {
            let limit = Some(rank(&limit.each(), percent)?);
            let ours = rank(&ours.each(), percent)?;
            self.add(Row { scenario, n, unit: "ms", ours, limit, also, ..Row::default() });
        }
        if n > 1 {
            let (scenario, also) = ("export last p50", percentiles(&ours.last())?);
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
