//! `cargo xtask bench cluster`: measures how long clusters take to form and to recover. The
//! baseline is a minimal script that runs the same etcd without agents.
//!
//! Agents are plain processes on loopback. The exit code reports whether every round succeeded.

mod crowd;
mod deploy_memory;
mod forming;
mod host_cost;
mod losing;
mod stalling;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use super::Args;
use super::table::Spread;
use crate::processes::certificates::Certificates;
use crate::processes::hosts::{Host, Programs, form, script};

/// The default number of rounds. Each takes seconds.
const ROUNDS: u32 = 20;
/// Time limit for one step of a measurement.
const FAILED: Duration = Duration::from_secs(30);
/// Time limit for one write. It is short, so that the client soon tries another host.
const TRY: Duration = Duration::from_millis(200);

type Measure = fn(&Bench) -> anyhow::Result<()>;

/// For each row of the result table: its name, whether it is measured by default, and the function
/// that measures it.
const ROWS: [(&str, bool, Measure); 5] = [
    ("form", true, forming::at_once),
    ("leader-fails", true, losing::leader_gone),
    ("host-cost", false, host_cost::small_and_large),
    ("stall", false, stalling::during_deploys),
    ("deploy-memory", false, deploy_memory::measure),
];

struct Bench {
    programs: Programs,
    folder: PathBuf,
    rounds: u32,
    /// The number of hosts in a large cluster.
    agents: usize,
}

/// Runs the cluster measurements that `--rows` selects, and prints each result immediately.
pub(super) fn run(agent: &Path, args: &Args) -> anyhow::Result<()> {
    let chosen = super::chosen(&ROWS, &args.rows)?;
    let folder = super::folder()?;
    let certificates = Certificates::create(folder.path())?;
    let mut bench = Bench {
        programs: Programs { agent: agent.to_owned(), etcd: super::etcd()?, certificates: None },
        folder: folder.path().to_owned(),
        rounds: args.rounds.unwrap_or(ROUNDS),
        agents: usize::from(args.agents),
    };
    println!("{:36} {:>6}      min   median      p95      max  ms", "", "rounds");
    for (name, measure) in chosen {
        // Handshakes would blur the cost of a host, because all agents share the processors.
        bench.programs.certificates = (name != "host-cost").then(|| certificates.clone());
        if let Err(why) = measure(&bench) {
            let kept = folder.keep();
            return Err(why.context(format!("{name}: the logs and data are in {}", kept.display())));
        }
    }
    Ok(())
}

/// Prints a row; returns its median.
fn row(name: &str, figures: Vec<Duration>, bar: &str) -> Option<Duration> {
    let count = figures.len();
    let spread = Spread::of(&figures);
    let text = spread.map_or_else(|| "nothing".to_owned(), |it| it.to_string());
    let goal = if bar.is_empty() { "" } else { "goal: " };
    println!("{name:36} {count:6} {text}  {goal}{bar}");
    spread.map(|it| it.median)
}

/// Prints two rows of measured times, and the ratio of their medians. The parameter `agents` holds
/// the durations measured with quorate. The parameter `least` holds the durations measured with the
/// baseline script, which uses only etcd.
fn pair(name: &str, agents: Vec<Duration>, least: Vec<Duration>, bar: &str) {
    let ours = row(&format!("{name}, agents"), agents, bar);
    let least = row(&format!("{name}, script"), least, "");
    if let (Some(ours), Some(least)) = (ours, least) {
        println!(
            "{:36} {:.2} times as long as the baseline script",
            "",
            ours.as_secs_f64() / least.as_secs_f64()
        );
    }
}

impl Bench {
    fn fresh(&self) -> anyhow::Result<PathBuf> {
        Ok(tempfile::Builder::new().prefix("run-").tempdir_in(&self.folder)?.keep())
    }

    /// Alternates between two measurements, so that other load on the machine affects both equally.
    fn both<T>(
        &self,
        mut agents: impl FnMut() -> anyhow::Result<T>,
        mut least: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<(Vec<T>, Vec<T>)> {
        (0..self.rounds).map(|_| Ok((agents()?, least()?))).collect()
    }

    /// A new cluster in which all hosts are voters.
    fn formed(&self, size: usize) -> anyhow::Result<Vec<Host>> {
        let mut hosts = Host::set(size, &self.fresh()?)?;
        form(&self.programs, &mut hosts)?;
        Ok(hosts)
    }

    /// Starts a cluster of plain etcd processes without agents, as a baseline.
    fn scripted(&self, size: usize) -> anyhow::Result<Vec<Host>> {
        let mut hosts = Host::set(size, &self.fresh()?)?;
        script(&self.programs, &mut hosts)?;
        Ok(hosts)
    }
}

fn leader(hosts: &[Host]) -> anyhow::Result<usize> {
    hosts.iter().position(|host| host.member().leads()).context("the cluster has no leader")
}
