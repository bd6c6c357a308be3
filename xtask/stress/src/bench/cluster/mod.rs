//! `cargo xtask bench cluster`: measures how long clusters take to form, change and recover. The
//! baseline is a minimal script that runs the same etcd without agents.
//!
//! Agents are plain processes on loopback. The exit code reports whether every round succeeded.

mod ageing;
mod crowd;
mod deploying;
mod disk;
mod disturbing;
mod forming;
mod host_cost;
mod losing;
mod many_agents;
mod resizing;
mod soak;
mod stalling;
mod write_gaps;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;

use super::table::Spread;
use crate::processes::certificates::Certificates;
use crate::processes::gateway::Gateway;
use crate::processes::hosts::{Host, Programs, form, script};

/// The options of `cargo xtask bench cluster`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// With `cluster`, `collect` or `site`: run only these rows, for example `form,stop`
    ///
    /// Optional rows run only if you name them.
    ///
    /// Rows of `bench cluster`:
    ///   form             a cluster forms
    ///   form-crowd       twenty agents form a cluster
    ///   form-random      hosts start in random order (optional)
    ///   second-agent     two agents use one state directory
    ///   joiner-hangs     a joining host hangs
    ///   leader-fails     the leader fails
    ///   disk-stalls      the leader's disk stalls (needs root, optional)
    ///   resize           the number of voters changes
    ///   stop             agents stop
    ///   rolling-restart  agents restart one at a time
    ///   cold-restart     all hosts are killed, and the cluster restarts
    ///   agent-killed     an agent is killed
    ///   many-agents      many agents join (optional)
    ///   host-cost        what one host costs, among 50 and among many (optional)
    ///   stall            many agents lose their leader, and their store stalls (optional)
    ///   ageing           an agent's memory after 2,000 deploys with undos and jobs (optional)
    ///   soak             soak test (optional)
    ///   deploy           a deploy reaches all hosts (optional)
    ///   deploy-memory    memory use after many deploys (optional)
    ///   status-all       `quorate status --on all` for 100 agents (optional)
    ///   exec-all         `quorate exec --serial all` for 100 agents (optional)
    ///   short-timeouts   a cluster with short etcd timeouts forms, grows and loses its leader
    ///
    /// Rows of `bench collect`:
    ///   export           an export reaches other hosts
    ///   many-exports     one host has many exports
    ///   one-change       a single change among ten thousand exports
    ///   large-graph      the cost of a changed export among 5,000 resources
    ///   discovery        lists follow a backend that changes, fails and dies, beside Consul
    ///   calm-probes      the writes of many hosts whose health checks pass
    ///   containers       an export reaches another container (optional)
    ///   service-crash    lists drop a crashed service, on Debian nodes (optional)
    ///
    /// Rows of `bench site`:
    ///   files            many files, written out and from a loop
    ///   plan             `quorate deploy plan` for many hosts
    ///   plan-collect     the same with an export and a collect rule
    ///   plan-mcl         `plan` with a role in mcl
    ///   clock            one file of a program in mcl follows the clock
    #[arg(verbatim_doc_comment, long, value_delimiter = ',', value_name = "ROWS")]
    pub(super) rows: Vec<String>,
    /// For `bench cluster`: measure without TLS
    #[arg(long)]
    plain: bool,
    /// For `bench cluster`: the random seed of the first round. The seed increases by 1 in each
    /// round
    #[arg(long, default_value = "1", value_name = "N")]
    seed: u64,
    /// The agents in the rows `many-agents`, `host-cost` and `stall`, including the voters
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(4..=1_000))]
    agents: u16,
    /// Duration of the soak test, which you select with `--rows soak`
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    #[arg(value_parser = lab::duration::parse)]
    over: Duration,
    /// For the soak test (`--rows soak`): the time between two injected faults
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = lab::duration::parse)]
    every: Duration,
}

/// Time limit for one step of a measurement.
const FAILED: Duration = Duration::from_secs(30);
/// The cluster sizes for which the benchmark measures how fast a cluster forms.
const SIZES: [usize; 4] = [1, 3, 5, 7];
/// etcd's heartbeat interval and election timeout for a low-latency network, in milliseconds.
const SHORT: (u32, u32) = (20, 200);

type Measure = fn(&Bench) -> anyhow::Result<()>;

/// For each row of the result table: its name, whether it is measured by default, and the function
/// that measures it.
const ROWS: [(&str, bool, Measure); 22] = [
    ("form", true, forming::at_once),
    ("form-crowd", true, forming::crowd),
    ("second-agent", true, disturbing::second_agent),
    ("joiner-hangs", true, disturbing::hanging_joiner),
    ("leader-fails", true, losing::leader_gone),
    ("resize", true, resizing::sizes),
    ("stop", true, resizing::stopping),
    ("rolling-restart", true, resizing::rolling),
    ("cold-restart", true, losing::cold_restart),
    ("agent-killed", true, disturbing::orphans),
    ("short-timeouts", true, losing::short_timers),
    ("form-random", false, forming::in_any_order),
    ("disk-stalls", false, losing::disk_stalls),
    ("many-agents", false, many_agents::many),
    ("host-cost", false, host_cost::small_and_large),
    ("stall", false, stalling::during_deploys),
    ("ageing", false, ageing::many_deploys),
    ("soak", false, soak::under_faults),
    ("deploy", false, deploying::to_all),
    ("deploy-memory", false, deploying::memory),
    ("status-all", false, deploying::status_of_all),
    ("exec-all", false, deploying::exec_on_all),
];

struct Bench {
    programs: Programs,
    folder: PathBuf,
    rounds: u32,
    options: Options,
}

/// Runs the cluster measurements that `--rows` selects, and prints each result immediately.
pub(super) fn run(agent: &Path, options: &Options, rounds: u32) -> anyhow::Result<ExitCode> {
    let chosen = super::chosen(&ROWS, &options.rows)?;
    let (etcd, folder) = (super::etcd()?, super::folder()?);
    let agent = std::fs::canonicalize(agent).context("cannot find the agent binary")?;
    let certificates = match options.plain {
        true => None,
        false => Some(Certificates::create(folder.path())?),
    };
    let programs = Programs { agent, etcd, certificates, timers: None };
    let mut bench =
        Bench { programs, folder: folder.path().to_owned(), rounds, options: options.clone() };
    println!("{:36} {:>6}      min   median      p95      max  ms", "", "rounds");
    for (name, measure) in chosen {
        bench.programs.timers = (name == "short-timeouts").then_some(SHORT);
        // Handshakes would blur these rows, because all agents share the processors.
        let is_plain =
            ["many-agents", "host-cost", "deploy", "status-all", "exec-all"].contains(&name);
        let unused = bench.programs.certificates.take_if(|_| is_plain);
        if let Err(why) = measure(&bench) {
            let kept = folder.keep();
            return Err(why.context(format!("{name}: the logs and data are in {}", kept.display())));
        }
        bench.programs.certificates = unused.or(bench.programs.certificates);
    }
    Ok(ExitCode::SUCCESS)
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

    /// Calls the given closure once per round, and returns the results of all rounds.
    fn times<T>(&self, mut once: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
        (0..self.rounds).map(|_| once()).collect()
    }

    /// Alternates between two measurements, so that other load on the machine affects both equally.
    fn both<T>(
        &self,
        mut agents: impl FnMut() -> anyhow::Result<T>,
        mut least: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<(Vec<T>, Vec<T>)> {
        let pairs = self.times(|| Ok((agents()?, least()?)))?;
        Ok(pairs.into_iter().unzip())
    }

    /// A new cluster in which all hosts are voters.
    fn formed(&self, size: usize) -> anyhow::Result<Vec<Host>> {
        let mut hosts = Host::set(size, &self.fresh()?)?;
        form(&self.programs, &mut hosts, size)?;
        Ok(hosts)
    }

    /// Starts a cluster of plain etcd processes without agents, as a baseline.
    fn scripted(&self, size: usize) -> anyhow::Result<Vec<Host>> {
        let mut hosts = Host::set(size, &self.fresh()?)?;
        script(&self.programs, &mut hosts, size)?;
        Ok(hosts)
    }
}

fn leader(hosts: &[Host]) -> anyhow::Result<usize> {
    hosts.iter().position(|host| host.gateway().leads()).context("the cluster has no leader")
}

fn gateways<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Vec<Gateway> {
    hosts.into_iter().map(Host::gateway).collect()
}
