//! `quorate cluster use` chooses among the clusters that this machine remembers.

use super::EXIT_CODES;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_fleet::connection::{choose, parse_name};

const HELP: &str = "\
Examples:
  quorate cluster use staging  send later commands to this cluster

A command ignores this choice if you pass --cluster, or if an agent runs on this machine.";

/// Arguments of `cluster use`.
#[derive(clap::Args)]
#[command(after_help = format!("{HELP}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// The name that you gave the cluster with `quorate login --cluster`
    #[arg(value_parser = parse_name)]
    name: String,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(Args { name, json }: &Args) -> CommandResult {
    choose(name)?;
    if *json {
        Completed::json(&serde_json::json!({"v": 1, "cluster": name}))
    } else {
        Ok(Completed::text(format!("commands now go to {name}\n")))
    }
}
