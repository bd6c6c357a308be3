//! `cargo xtask bench` and `cargo xtask chaos`. They are a program of their own, so that a reader
//! who runs an example does not wait for their compilation. The toolkit starts this program with
//! its own arguments.

#[macro_use]
extern crate lab;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use lab::{engine, paths};

mod bench;
mod chaos;
mod processes;

#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Test quorate with random faults, and check that it loses no data
    Chaos(chaos::Args),
    /// Run benchmarks
    Bench(Box<bench::Args>),
    /// Print a completion script, from which `cargo xtask book prose` learns the flags
    #[command(hide = true)]
    Completions,
    /// Supervise a node's main process when the node runs without a container
    #[command(hide = true)]
    RunNode { folder: PathBuf },
}

fn main() -> ExitCode {
    let result = match Cli::parse().verb {
        Verb::Chaos(args) => chaos::run(args),
        Verb::Bench(args) => bench::run(*args),
        Verb::Completions => {
            let mut output = std::io::stdout();
            clap_complete::generate(Shell::Bash, &mut Cli::command(), "xtask", &mut output);
            Ok(ExitCode::SUCCESS)
        }
        Verb::RunNode { folder } => engine::local::supervise(folder),
    };
    paths::exit_code(result)
}
