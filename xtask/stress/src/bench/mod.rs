//! `cargo xtask bench`: measures the built agent. The same run also measures a baseline, which is
//! the best possible result on this machine.
//!
//! The exit code reports only whether all work was done. Slow results do not make the command fail,
//! except in `growth`.

mod cluster;
mod collect;
mod engine;
mod file_events;
mod growth;
mod table;
mod timed;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use tempfile::TempDir;

use lab::image;
use lab::paths::{self, Exit};
use lab::ui::Ui;

/// The arguments of `cargo xtask bench`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The benchmark to run; `--list` shows the names
    #[arg(value_name = "NAME", required_unless_present = "list")]
    name: Option<String>,
    /// List the benchmarks
    #[arg(long)]
    list: bool,
    /// How many rounds to measure [default: 20 for `cluster`, otherwise 100]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    /// With `cluster`, `collect` or `growth`: run only these rows, for example `form,leader-fails`
    ///
    /// Optional rows run only if you name them.
    ///
    /// Rows of `bench cluster`:
    ///   form           a cluster forms
    ///   leader-fails   the leader is killed
    ///   host-cost      what one host costs, among 50 and among many (optional)
    ///   stall          many agents lose their leader, and their store stalls (optional)
    ///   deploy-memory  memory use after many deploys (optional)
    ///
    /// Rows of `bench collect`:
    ///   export         an export reaches other hosts
    ///   discovery      lists follow a backend that changes, fails and dies, beside Consul
    ///
    /// Rows of `bench growth`:
    ///   files, lines, regexp, settings, keys, outputs, roles, variables, exports, groupby, rules
    ///                  commands that add, change and remove a few of these, and ten times as many
    ///   services       a release of 5 services with probes on one host, and of 50
    ///   explain-memory an agent's memory during `collect explain`
    ///   export-memory  an agent's memory with up to 128 MB of exports
    ///   cfengine       1,000 lines in one file, beside CFEngine
    #[arg(verbatim_doc_comment, long, value_delimiter = ',', value_name = "ROWS")]
    rows: Vec<String>,
    /// The agents in the rows `host-cost` and `stall`, including the voters
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(4..=1_000))]
    agents: u16,
    /// The row `export` runs once for each of these numbers of collecting hosts
    #[arg(long, value_delimiter = ',', default_values_t = [3, 30])]
    #[arg(value_name = "NUMBERS", value_parser = clap::value_parser!(u16).range(1..=200))]
    collectors: Vec<u16>,
    #[command(flatten)]
    engine: engine::Options,
    /// With `engine` or `collect`: append each result to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Measure this quorate binary instead of building a new one
    #[arg(long, value_name = "PATH", env = "QUORATE_AGENT", hide_env_values = true)]
    agent: Option<PathBuf>,
}

struct Benchmark {
    name: &'static str,
    about: &'static str,
    run: fn(agent: &Path, args: &Args) -> anyhow::Result<()>,
}

/// The default number of rounds.
const ROUNDS: u32 = 100;

const BENCHMARKS: [Benchmark; 4] = [
    Benchmark {
        name: "engine",
        about: "time to create, check and repair many files, compared with CFEngine",
        run: engine::run,
    },
    Benchmark {
        name: "cluster",
        about: "time to form a cluster and to replace its leader, compared with plain etcd",
        run: cluster::run,
    },
    Benchmark {
        name: "collect",
        about: "time until exports reach other hosts, compared with plain etcd and with Consul",
        run: collect::run,
    },
    Benchmark {
        name: "growth",
        about: "cost of each command for ten times the input; fails if it is over 12 times as much",
        run: growth::run,
    },
];

/// Creates a folder for one benchmark. The folder is outside `/tmp`, because other programs change
/// files in `/tmp`, and those changes would wake the agents.
fn folder() -> anyhow::Result<TempDir> {
    fs::create_dir_all(paths::target())?;
    Ok(tempfile::Builder::new().prefix("bench-").tempdir_in(paths::target())?)
}

/// The path of the etcd binary that agents run.
fn etcd() -> anyhow::Result<PathBuf> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let etcd = runtime.block_on(image::etcd(&Ui::new(false, true)))?;
    fs::canonicalize(etcd).context("cannot find the etcd binary")
}

/// The measurements that a benchmark offers, one per row of its result table. Each tuple holds a
/// name, a flag and the function to call. The flag is true if the measurement runs by default.
type Rows<T> = [(&'static str, bool, T)];

/// Selects the measurements whose names are in `named`, or the default ones if `named` is empty.
fn chosen<T: Copy>(rows: &Rows<T>, named: &[String]) -> anyhow::Result<Vec<(&'static str, T)>> {
    let known: Vec<&str> = rows.iter().map(|(name, ..)| *name).collect();
    check_names(&known, named)?;
    let wanted = rows.iter().filter(|(name, usual, _)| match named.is_empty() {
        true => *usual,
        false => named.iter().any(|wanted| wanted == name),
    });
    Ok(wanted.map(|(name, _, measure)| (*name, *measure)).collect())
}

/// Fails if a name in `named` selects none of the `known` rows.
fn check_names(known: &[&str], named: &[String]) -> anyhow::Result<()> {
    if let Some(unknown) = named.iter().find(|name| !known.contains(&name.as_str())) {
        bail!("there is no row `{unknown}`; rows are {}", known.join(", "));
    }
    Ok(())
}

/// Runs a benchmark, or lists all benchmarks.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(folder) = &args.engine.serve {
        engine::serve(folder)?;
    } else if let (Some(name), false) = (&args.name, args.list) {
        let Some(benchmark) = BENCHMARKS.iter().find(|benchmark| benchmark.name == name) else {
            let message = format!("there is no benchmark `{name}`; see --list");
            return Err(Exit::error(Exit::ABSENT, message));
        };
        let agent = match &args.agent {
            Some(agent) => agent.clone(),
            None => image::dist_agent()?,
        };
        let agent = fs::canonicalize(agent).context("cannot find the agent binary")?;
        (benchmark.run)(&agent, &args)?;
    } else {
        for Benchmark { name, about, .. } in BENCHMARKS {
            println!("{name:8} {about}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: [(&str, bool, ()); 2] = [("form", true, ()), ("stall", false, ())];

    #[test]
    fn optional_row_runs_only_if_it_is_named() {
        assert_eq!(chosen(&ROWS, &[]).unwrap(), [("form", ())]);
        assert_eq!(chosen(&ROWS, &["stall".to_owned()]).unwrap(), [("stall", ())]);
    }

    #[test]
    fn row_of_another_benchmark_is_rejected() {
        let error = chosen(&ROWS, &["repair".to_owned()]).unwrap_err();
        assert_eq!(error.to_string(), "there is no row `repair`; rows are form, stall");
    }
}
