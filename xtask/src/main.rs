//! `cargo xtask` is the development toolkit. It starts clusters in containers and verifies the
//! examples and the book. It also runs checks, tests and benchmarks.
//!
//! The toolkit runs the built agent and never links its library. The examples and the book
//! therefore test the same program that users run. `ARCHITECTURE.md` is the map.

#[macro_use]
extern crate lab;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use lab::{cluster, doctor, engine, image, paths};
use viewer::{dev, tour, view};

mod book;
mod examples;
mod package;
#[cfg(test)]
mod reference;
mod stress;
mod test;
mod tidy;

/// Start test clusters of quorate, run its tests and build its book
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Start and manage test clusters in containers
    Cluster(cluster::Args),
    /// Read the book in a browser, and run its commands on your own nodes
    Tour(tour::OwnArgs),
    /// Run your own site in containers, and deploy it each time you save
    Dev(dev::OwnArgs),
    /// Build the container image that the nodes run
    Image(image::Args),
    /// Check whether this machine can run clusters, the examples and the book's commands
    Doctor(doctor::Args),
    /// Run the examples on test clusters, and check their output
    Examples(examples::Args),
    /// Build the book, and check or record the output of its commands
    Book(book::Args),
    /// Check the code style, the dependencies between modules, and the links in documents
    Tidy(tidy::Args),
    /// Run the tests
    Test(test::Args),
    /// Build Debian packages and tarballs
    Package(package::Args),
    /// Test quorate with random faults, and check that it loses no data
    Chaos,
    /// Run benchmarks
    Bench,
    /// Supervise a node's main process when the node runs without a container
    #[command(hide = true)]
    RunNode {
        /// The node's folder
        folder: PathBuf,
    },
}

fn main() -> ExitCode {
    // This program knows neither the flags nor the help of these commands.
    if stress::is_meant(&Vec::from_iter(std::env::args_os().skip(1))) {
        return paths::exit_code(stress::hand_over());
    }

    let result = match Cli::parse().verb {
        Verb::Cluster(args) => cluster::run(args, examples::described, view::run),
        Verb::Tour(args) => tour::run_own(args),
        Verb::Dev(args) => dev::run_own(&args),
        Verb::Image(args) => image::run(args),
        Verb::Doctor(args) => doctor::run(args),
        Verb::Examples(args) => examples::run(args),
        Verb::Book(args) => book::run(args, &Cli::command()),
        Verb::Tidy(args) => tidy::run(args),
        Verb::Test(args) => test::run(args),
        Verb::Package(args) => package::run(args),
        Verb::Chaos | Verb::Bench => stress::hand_over(),
        Verb::RunNode { folder } => engine::local::supervise(folder),
    };
    paths::exit_code(result)
}
