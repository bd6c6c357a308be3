//! `cargo xtask cluster` in a new clone. This program lets the first cluster start before the rest
//! of the toolkit is compiled. `xtask/launcher/` runs it only as long as the whole toolkit is
//! missing.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use lab::{cluster, engine, paths};

#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Start and manage test clusters in containers
    Cluster(Box<cluster::Args>),
    /// Prepare as much of the image for a `cluster` command as is possible without the agent
    #[command(hide = true)]
    Prefetch(Box<cluster::Args>),
    /// Supervise a node's main process when the node runs without a container
    #[command(hide = true)]
    RunNode { folder: PathBuf },
}

fn main() -> ExitCode {
    let result = match Cli::parse().verb {
        Verb::Cluster(args) => cluster::run(*args, |_| hand_over(), async |_| hand_over()),
        Verb::Prefetch(args) => cluster::prefetch(*args),
        Verb::RunNode { folder } => engine::local::supervise(folder),
    };
    paths::exit_code(result)
}

/// Builds the whole toolkit, and lets it run the command. Only it can read examples and serve the
/// view. Returns only after a failure.
fn hand_over<T>() -> anyhow::Result<T> {
    lab::cargo::hand_over("xtask")
}
