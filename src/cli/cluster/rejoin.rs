//! `quorate cluster rejoin` makes this host forget its cluster, so that it can join another one.

use super::EXIT_CODES;
use crate::cli::agents::Which;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::state::reset;
use quorate_cluster::runtime::state_folder::reset::Keep;

const EXAMPLES: &str = "\
Examples:
  quorate cluster rejoin --hostname h2
  quorate run --hostname h2 --seeds http://h1:2379 empty

Use this command if the cluster was restored from a snapshot, or if the host joined the wrong \
cluster. Stop the agent first. The command deletes nothing, but moves the etcd data to archive/ in \
the state directory. If the agent then starts without --seeds, it creates a new cluster.";

/// `rejoin` keeps the certificates. The host may be rejoining a cluster that was restored from a
/// snapshot. In that cluster, the certificates are still valid.
const KEEP: Keep = Keep { identity: true, others: true };

/// Arguments of `cluster rejoin`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(flatten)]
    which: Which,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let done = reset(&args.which, "rejoin", KEEP)?;
    let archive = done.archive.display().to_string();
    if args.json {
        let cluster = done.cluster;
        return Completed::json(
            &serde_json::json!({"v": 1, "archive": archive, "cluster": cluster}),
        );
    }
    let from = done.cluster.map_or("no cluster".to_owned(), |uuid| format!("cluster {uuid}"));
    Ok(Completed::text(format!(
        "this host is not in a cluster now (previously: {from}); the old data is in {archive}; \
         start the agent with --seeds\n"
    )))
}
