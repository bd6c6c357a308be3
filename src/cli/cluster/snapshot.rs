//! `quorate cluster snapshot` saves, lists, verifies and restores snapshots.

use std::path::PathBuf;

use clap::Subcommand;

use super::recover::{self, Patience};
use super::{CommandError, EXIT_CODES, ask_in, unexpected, verify};
use crate::cli::agents::Which;
use crate::cli::outcome::{CommandResult, Completed};
use quorate_cluster::etcd::snapshot::{ASKED, Snapshot};
use quorate_cluster::recovery::Recovery;
use quorate_cluster::report::text::bytes;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::etcd::snapshots;
use quorate_cluster::time;

const EXAMPLES: &str = "\
Examples:
  quorate cluster snapshot save  save the whole store to a file
  quorate cluster snapshot list  check and list the snapshots of this host
  quorate cluster snapshot verify FILE
                                 rehearse a restore on a copy
  quorate cluster snapshot restore FILE
                                 create a new cluster on this host alone

To restore a cluster on several servers, use `quorate cluster restore`.

Snapshots are stored in snapshots/ in the state directory. The agent keeps the five newest manual \
snapshots and the five newest automatic snapshots. It keeps fewer automatic snapshots if the disk \
is almost full. Each voter except the leader saves an automatic snapshot every six hours. In a \
cluster with only one voter, that voter saves the snapshots. The agent also tries to save a \
snapshot before `quorate cluster remove` and before the cluster size is reduced. If this snapshot \
fails, the agent reports the failure and continues with the change.";

/// Arguments of `cluster snapshot`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Save a snapshot
    Save(Common),
    /// List the snapshots of this host
    List(Common),
    /// Prove that a snapshot can be restored, by a rehearsal on a copy
    #[command(visible_alias = "rehearse")]
    Verify(verify::Args),
    /// Create a new cluster from a snapshot (same as `recover --snapshot`)
    Restore(Restore),
}

#[derive(clap::Args)]
struct Common {
    #[command(flatten)]
    which: Which,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
struct Restore {
    /// Snapshot file
    file: PathBuf,
    #[command(flatten)]
    patience: Patience,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    match &args.verb {
        Verb::Save(args) => save(args),
        Verb::List(args) => list(args),
        Verb::Verify(args) => verify::run(args),
        Verb::Restore(args) => {
            let file = recover::absolute(&args.file)?;
            recover::carry_out(Recovery::Snapshot { file }, &args.patience)
        }
    }
}

fn save(args: &Common) -> CommandResult {
    let folder = args.which.folder().map_err(CommandError::failed)?;
    let Answer::Saved(saved) = ask_in(&folder, &Request::SnapshotSave)? else {
        return Err(unexpected());
    };
    match args.json {
        true => Completed::json(&saved),
        false => Ok(Completed::text(format!("{} ({})\n", saved.file, bytes(saved.bytes)))),
    }
}

fn list(args: &Common) -> CommandResult {
    let folder = args.which.state_folder().map_err(CommandError::failed)?;
    let found = snapshots::list(&folder)
        .map_err(|why| CommandError::failed(format!("{}: {why}", folder.display())))?;
    if args.json {
        return Completed::json(&serde_json::json!({"v": 1, "snapshots": found}));
    }
    if found.is_empty() {
        return Ok(Completed::text("this host has no snapshots yet\n"));
    }
    Ok(Completed::text(found.iter().map(line).collect::<String>()))
}

fn line(one: &Snapshot) -> String {
    let state = if one.whole { "complete" } else { "DAMAGED" };
    let why = if one.why == ASKED { "manual" } else { one.why.as_str() };
    let (at, size) = (time::date(one.at), bytes(one.bytes));
    format!("{at}  {size:>8}  {state}  {why}  {}\n", one.file)
}
