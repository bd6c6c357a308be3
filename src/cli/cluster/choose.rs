//! `quorate cluster use` chooses among the clusters that this machine remembers.

use super::{CommandError, EXIT_CODES, print, print_json};
use crate::fleet::connection::{choose, parse_name};

const HELP: &str = "\
Examples:
  quorate cluster use staging  send later commands to this cluster

--cluster and an agent on this machine still come first.";

/// Arguments of `cluster use`.
#[derive(clap::Args)]
#[command(after_help = format!("{HELP}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// The name from `quorate login`
    #[arg(value_parser = parse_name)]
    name: String,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(Args { name, json }: &Args) -> Result<u8, CommandError> {
    choose(name)?;
    if *json {
        print_json(&serde_json::json!({"v": 1, "cluster": name}))
    } else {
        print(&format!("commands now go to {name}\n"))
    }
}
