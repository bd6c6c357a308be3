//! `cargo xtask bench engine`: runs the same workload with the agent, with CFEngine and with a
//! minimal baseline program. It compares the results with the goals.
//!
//! Each round works in a new folder, and nothing is deleted before the end. Deleting files would
//! make the next round up to ten times slower: ext4 checks all recently freed inodes whenever it
//! creates a file.

mod apply;
mod deploy;
mod instructions;
mod keep;
mod machine_limit;
mod site;
mod tools;
mod workload;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};

pub(super) use self::keep::serve;
use self::tools::Tool;
use super::table::{self, Row};
use super::{Args, ROUNDS, timed};

/// The options of `cargo xtask bench engine`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Options {
    /// For `bench engine`: use smaller graphs and fewer rounds, to finish sooner.
    ///
    /// For `bench growth`: measure only the first `apply`, and the one that changes everything
    #[arg(long)]
    pub(super) quick: bool,
    /// For `bench engine`: run only these rows, for example `apply,repair`
    ///
    /// Rows:
    ///   apply         first apply
    ///   replace       a run that replaces the content of all files
    ///   no-op         a run that has nothing to change
    ///   instructions  the instructions of such a run on 5,000 files (needs valgrind)
    ///   deploy        the processor time of a deploy that changes one of 5,000 files
    ///   repair        file repair
    ///   idle          idle agent
    #[arg(verbatim_doc_comment, long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// For `bench engine`: graph sizes to measure, as numbers of resources [default:
    /// 100,1000,10000]
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS")]
    sizes: Vec<usize>,
    /// For `bench engine`: skip the comparison with CFEngine
    #[arg(long)]
    no_peers: bool,
    /// Run as a minimal program that repairs files in this directory
    #[arg(long, hide = true, value_name = "FOLDER")]
    pub(super) serve: Option<PathBuf>,
}

/// The names that `--only` accepts.
const ROWS: [&str; 7] = ["apply", "replace", "no-op", "instructions", "deploy", "repair", "idle"];
/// How long a converged agent is observed.
const IDLE: Duration = Duration::from_secs(60);
/// How long a converged agent is observed if `--quick` is set.
const IDLE_QUICK: Duration = Duration::from_secs(5);

/// The settings of one run of the `engine` benchmark, and the results so far.
struct Plan {
    ours: Tool,
    peer: Option<Tool>,
    options: Options,
    sizes: Vec<usize>,
    /// The number of samples for each latency, such as the time to repair a damaged file.
    rounds: u32,
    /// The folder for all files of this run.
    folder: PathBuf,
    rows: Vec<Row>,
}

impl Plan {
    fn wants(&self, row: &str) -> bool {
        self.options.only.is_empty() || self.options.only.iter().any(|name| name == row)
    }

    /// Creates a folder whose unique name starts with `name`.
    fn fresh(&self, name: &str) -> anyhow::Result<PathBuf> {
        let made = tempfile::Builder::new().prefix(name).tempdir_in(&self.folder);
        Ok(made.context("cannot make a folder")?.keep())
    }

    /// How many times a workload of this size is repeated. The table shows the median.
    fn times(&self, n: usize) -> usize {
        match n {
            _ if self.options.quick => 1,
            0..=1000 => 3,
            1001..=10_000 => 2,
            _ => 1,
        }
    }

    fn add(&mut self, rows: Vec<Row>) {
        for row in rows {
            eprintln!("measured {} {}", row.scenario, row.n);
            self.rows.push(row);
        }
    }
}

/// Measures the chosen scenarios and prints the table.
pub(super) fn run(agent: &Path, args: &Args) -> anyhow::Result<()> {
    let options = &args.engine;
    super::check_names(&ROWS, &options.only)?;
    ensure!(!options.sizes.contains(&0), "nothing can be measured with 0 resources");
    let rounds = args.rounds.unwrap_or(ROUNDS);
    let folder = super::folder()?;
    let mut plan = Plan {
        ours: Tool::quorate(agent),
        peer: if options.no_peers { None } else { Tool::cfengine() },
        sizes: match (options.sizes.is_empty(), options.quick) {
            (false, _) => options.sizes.clone(),
            (true, true) => vec![100, 1000],
            (true, false) => vec![100, 1000, 10_000],
        },
        rounds: if options.quick { rounds.min(40) } else { rounds },
        options: options.clone(),
        folder: folder.path().to_owned(),
        rows: Vec::new(),
    };

    apply::measure(&mut plan)?;
    if plan.wants("instructions") {
        instructions::measure(&mut plan)?;
    }
    if plan.wants("deploy") {
        deploy::measure(&mut plan)?;
    }
    for n in plan.sizes.clone() {
        if plan.wants("repair") {
            let rows = keep::repair(agent, &plan.fresh("repair-")?, n, plan.rounds)?;
            plan.add(rows);
        }
        if plan.wants("idle") {
            let over = if options.quick { IDLE_QUICK } else { IDLE };
            let rows = keep::idle(agent, &plan.fresh("idle-")?, n, over)?;
            plan.add(rows);
        }
    }
    table::report(&plan.rows, args.json.as_deref())
}
