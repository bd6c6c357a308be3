//! `cargo xtask bench`: measures the built agent. The same run also measures a baseline, which is
//! the best possible result on this machine.
//!
//! The exit code reports only whether all work was done. Slow results do not make the command fail.

mod aliases;
mod archive;
mod cluster;
mod code;
mod collect;
mod engine;
mod file_events;
mod heal;
mod server;
mod site;
mod table;
mod timed;
mod timing;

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
    /// How many rounds to measure [default: 20 for `cluster`, 3 for `server`, 6 for `site`,
    /// otherwise 100]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    #[command(flatten)]
    cluster: cluster::Options,
    /// The options of `cargo xtask bench engine`
    #[command(flatten)]
    engine: engine::Options,
    #[command(flatten)]
    collect: collect::Options,
    #[command(flatten)]
    site: site::Options,
    /// For `bench archive`: the number of paths in the release
    #[arg(long, value_name = "NUMBER", default_value_t = archive::PATHS)]
    paths: usize,
    /// Measure this quorate binary instead of building a new one
    #[arg(long, value_name = "PATH", env = "QUORATE_AGENT", hide_env_values = true)]
    agent: Option<PathBuf>,
}

/// A benchmark.
struct Row {
    name: &'static str,
    about: &'static str,
    run: fn(agent: &Path, args: &Args) -> anyhow::Result<ExitCode>,
}

/// The default number of rounds.
const ROUNDS: u32 = 100;
/// The default number of rounds for `cargo xtask bench cluster`, where each round takes seconds.
const CLUSTER_ROUNDS: u32 = 20;
/// The default number of rounds for `cargo xtask bench server`, where each round starts two nodes.
const SERVER_ROUNDS: u32 = 3;
/// The default number of rounds for `cargo xtask bench site`. Each of its three graph files then
/// runs first twice.
const SITE_ROUNDS: u32 = 6;

const ROWS: [Row; 9] = [
    Row {
        name: "heal",
        about: "time to restore a deleted or edited file",
        run: |agent, args| heal::run(agent, args.rounds.unwrap_or(ROUNDS)),
    },
    Row {
        name: "timing",
        about: "scheduling overhead, measured with graphs of `sleep` commands",
        run: |agent, args| timing::run(agent, args.rounds.unwrap_or(ROUNDS)),
    },
    Row {
        name: "engine",
        about: "time to create, check and repair many files, compared with other tools",
        run: |agent, args| engine::run(agent, &args.engine, args.rounds.unwrap_or(ROUNDS)),
    },
    Row {
        name: "cluster",
        about: "time to form, recover and restart a cluster, compared with plain etcd",
        run: |agent, args| {
            cluster::run(agent, &args.cluster, args.rounds.unwrap_or(CLUSTER_ROUNDS))
        },
    },
    Row {
        name: "collect",
        about: "time until exports reach other hosts, compared with a plain etcd watch",
        run: |agent, args| {
            let json = args.engine.json.as_deref();
            let rounds = args.rounds.unwrap_or(ROUNDS);
            collect::run(agent, &args.cluster.rows, &args.collect, json, rounds)
        },
    },
    Row {
        name: "server",
        about: "time to set up, check and repair a web server, compared with a shell script",
        run: |agent, args| {
            server::run(agent, args.rounds.unwrap_or(SERVER_ROUNDS), args.engine.json.as_deref())
        },
    },
    Row {
        name: "site",
        about: "the cost of a site on one host, and of a plan for many hosts",
        run: |agent, args| {
            let json = args.engine.json.as_deref();
            let rounds = args.rounds.unwrap_or(SITE_ROUNDS);
            site::run(agent, &args.cluster.rows, &args.site, json, rounds)
        },
    },
    Row {
        name: "archive",
        about: "the cost of unpacking, watching and removing a large release, compared with tar",
        run: |agent, args| archive::run(agent, args.paths, args.engine.json.as_deref()),
    },
    Row {
        name: "code",
        about: "size of the debug agent's machine code, which decides the time of a build",
        run: |agent, args| code::run(agent, args.engine.json.as_deref()),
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
        false => is_named(name, named),
    });
    Ok(wanted.map(|(name, _, measure)| (*name, *measure)).collect())
}

/// Whether `named` contains the name of `row` or its alias.
fn is_named(row: &str, named: &[String]) -> bool {
    named.iter().any(|name| aliases::resolve(name) == row)
}

/// Fails if a name in `named` selects none of the `known` rows.
fn check_names(known: &[&str], named: &[String]) -> anyhow::Result<()> {
    if let Some(unknown) = named.iter().find(|name| !known.contains(&aliases::resolve(name))) {
        bail!("there is no row `{unknown}`; rows are {}", known.join(", "));
    }
    Ok(())
}

/// Runs a benchmark, or lists all benchmarks.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(folder) = &args.engine.serve {
        return engine::serve(folder);
    }
    if let Some(folder) = &args.site.write_sites {
        return site::write_sites(&args.site, folder);
    }
    if let (Some(name), false) = (&args.name, args.list) {
        let row = ROWS.iter().find(|row| row.name == *name).ok_or_else(|| {
            let message = format!("there is no benchmark `{name}`; see --list");
            Exit::error(Exit::ABSENT, message)
        })?;
        let agent = match &args.agent {
            Some(agent) => agent.clone(),
            None if row.name == "code" => code::debug_agent()?,
            None => image::dist_agent()?,
        };
        return (row.run)(&agent, &args);
    }
    for Row { name, about, .. } in ROWS {
        println!("{name:8} {about}");
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: [(&str, bool, ()); 2] = [("leader-fails", true, ()), ("soak", false, ())];

    #[test]
    fn row_is_selected_by_name_or_alias() {
        for name in ["soak", "A26"] {
            assert_eq!(chosen(&ROWS, &[name.to_owned()]).unwrap(), [("soak", ())]);
        }
    }

    #[test]
    fn alias_of_another_benchmark_is_rejected() {
        let error = chosen(&ROWS, &["S7".to_owned()]).unwrap_err();
        assert_eq!(error.to_string(), "there is no row `S7`; rows are leader-fails, soak");
    }
}
