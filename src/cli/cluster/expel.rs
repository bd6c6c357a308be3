//! `quorate cluster expel` locks a host out of the cluster.

use super::EXIT_CODES;
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request;
use quorate_exchange::exports::requests::Request;

const EXAMPLES: &str = "\
Examples:
  quorate cluster expel h3             lock out h3 after it was lost or stolen
  quorate host decommission h3 --undo  allow the name h3 to be used again

Run this command on a voter, or on a machine that is logged in. All members then reject the host's \
certificates, and every token that the host has used or created becomes invalid. The host loses \
its vote and its etcd user. Other hosts stop collecting its exports, whatever their rules \
expect, and a site undoes the collected resources.";

/// Arguments of `cluster expel`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// The host to lock out
    host: String,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    Ok(Completed::text(request::request_change(
        &args.connection,
        &Request::Expel { host: args.host.clone() },
        args.json,
    )?))
}
