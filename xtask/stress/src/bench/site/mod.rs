//! `cargo xtask bench site`: measures what a site costs on one host (`files`, `clock`), and how
//! long `quorate deploy plan` takes for many hosts (`plan`). `fleet` generates their site.

mod clock;
mod files;
mod fleet;
mod plan;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use serde_json::json;

use self::fleet::Variant;
use super::table::{self, Row, number};

/// The options of `cargo xtask bench site`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// For `bench site`: the number of files in the row `files`
    #[arg(long, default_value_t = 10_000, value_name = "NUMBER")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    files: u32,
    /// For `bench site`: the numbers of hosts in the row `plan`; `plan-collect` uses the largest
    #[arg(long, value_delimiter = ',', default_values_t = [250, 500, 1_000])]
    #[arg(value_name = "NUMBERS", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    hosts: Vec<u16>,
    /// For `bench site`: the `language` of the sites; in 3, their templates use bare names
    #[arg(long, default_value_t = 3, value_name = "NUMBER")]
    #[arg(value_parser = clap::value_parser!(u32).range(2..=3))]
    language: u32,
    /// For `bench site`: measure nothing; write the sites and the hosts to this new directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) write_sites: Option<PathBuf>,
}

type Measure = fn(&mut Bench) -> anyhow::Result<()>;

const ROWS: [(&str, bool, Measure); 5] = [
    ("files", true, files::in_each_spelling),
    ("plan", true, plan::without_rules),
    ("plan-collect", true, plan::with_a_rule),
    ("plan-mcl", true, plan::in_mcl),
    ("clock", true, clock::among_few_and_many),
];

struct Bench {
    agent: PathBuf,
    folder: PathBuf,
    options: Options,
    rounds: u32,
    rows: Vec<Row>,
}

impl Options {
    fn most_hosts(&self) -> usize {
        self.hosts.iter().copied().max().unwrap_or(1).into()
    }
}

impl Bench {
    fn fresh(&self) -> anyhow::Result<PathBuf> {
        Ok(tempfile::Builder::new().prefix("run-").tempdir_in(&self.folder)?.keep())
    }

    fn add(&mut self, row: Row) {
        eprintln!("measured {} {}: {} {}", row.scenario, row.n, number(row.ours), row.unit);
        self.rows.push(row);
    }
}

/// Runs the measurements named in `rows`. Prints the table even if one of them fails.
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
        agent: fs::canonicalize(agent).context("cannot find the agent binary")?,
        folder: folder.path().to_owned(),
        options: options.clone(),
        rounds,
        rows: Vec::new(),
    };
    let measure = |(name, measure): (_, Measure)| measure(&mut bench).context(name);
    let outcome = chosen.into_iter().try_for_each(measure);
    table::lines(&bench.rows, &[]).iter().for_each(|line| println!("{line}"));
    if let Some(path) = json {
        table::append_json(&bench.rows, path)?;
    }
    match outcome {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(why) => Err(why.context(format!("the logs are in {}", folder.keep().display()))),
    }
}

/// Writes the inputs of all measurements, for use with a profiler.
pub(super) fn write_sites(options: &Options, folder: &Path) -> anyhow::Result<ExitCode> {
    fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let folder = fs::canonicalize(folder)?;
    for (name, spelling) in files::SPELLINGS {
        files::prepare(spelling, options, &folder.join(name))?;
    }
    for (name, variant) in [
        ("fleet", Variant::Plain),
        ("fleet-collect", Variant::Collects),
        ("fleet-mcl", Variant::Mcl),
    ] {
        fleet::write(&folder.join(name), variant, fleet::TIMEOUT, options.language)?;
    }
    let hosts: Vec<_> = (0..options.most_hosts()).map(fleet::host).collect();
    fs::write(folder.join("hosts.json"), json!({"v": 1, "hosts": hosts}).to_string())?;
    println!(
        "in {}, try:\n  quorate check --hosts hosts.json fleet\n  \
         quorate run --tmp-prefix --no-watch --converged-timeout 0 yaml loop/site.yaml",
        folder.display()
    );
    Ok(ExitCode::SUCCESS)
}
