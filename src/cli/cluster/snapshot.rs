//! `quorate cluster snapshot` saves, fetches, lists, verifies and restores snapshots.

use std::path::PathBuf;

use clap::Subcommand;

use super::recover::{self, Patience};
use super::{CommandError, EXIT_CODES, ask_in, unexpected, verify};
use crate::cli::agents::Which;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::text;
use quorate_cluster::etcd::snapshot::{ASKED, Snapshot};
use quorate_cluster::recovery::Recovery;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::etcd::snapshots;
use quorate_cluster::time;
use quorate_fleet::backup;
use quorate_fleet::connection::block_on;
use quorate_fleet::progress::interruptible;
use quorate_fleet::ssh::Destination;

const EXAMPLES: &str = "\
Examples:
  quorate cluster snapshot save  save the whole store to a file
  quorate cluster snapshot fetch ssh://admin@h1 backup.db
                                 save a snapshot on h1, and copy it here
  quorate cluster snapshot list  check and list the snapshots of this host
  quorate cluster snapshot verify FILE
                                 test that FILE can be restored
  quorate cluster snapshot restore FILE
                                 create a new cluster on this host alone

To restore a cluster on several servers, use `quorate cluster restore`.

Snapshots are stored in snapshots/ in the state directory. The agent keeps the five newest manual \
snapshots and the five newest automatic ones, or fewer automatic ones if the disk is almost full.

Each voter except the leader saves an automatic snapshot every six hours. In a cluster with only \
one voter, that voter saves the automatic snapshots. The agent also tries to save a snapshot \
before `quorate cluster remove` and before the cluster shrinks. If that snapshot fails, the agent \
reports the failure, but still makes the change.";

const FETCH_HELP: &str = "\
Examples:
  quorate cluster snapshot fetch ssh://admin@h1 backup.db

The ssh user must be root, or have sudo without a password. The command makes the new file \
readable only by you.

Exit codes:
  0    the file is a complete snapshot
  1    no file was written
  2    invalid command line
  130  interrupted";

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
    #[command(after_help = format!(
        "Examples:\n  quorate cluster snapshot save\n\n{EXIT_CODES}"
    ))]
    Save(Common),
    /// Save a snapshot on a voter, and copy it to this machine over ssh
    #[command(after_help = FETCH_HELP)]
    Fetch(Fetch),
    /// List the snapshots of this host
    #[command(after_help = format!(
        "Examples:\n  quorate cluster snapshot list\n\n{EXIT_CODES}"
    ))]
    List(Common),
    /// Test that a snapshot can be restored
    #[command(visible_alias = "rehearse")]
    Verify(verify::Args),
    /// Restore a snapshot on this host alone; for several hosts, use `cluster restore`
    #[command(after_help = format!(
        "Examples:\n  quorate cluster snapshot restore backup.db\n\n{EXIT_CODES}"
    ))]
    Restore(Restore),
}

#[derive(clap::Args)]
struct Common {
    #[command(flatten)]
    which: Which,
    #[arg(shared = Flag::Json)]
    json: bool,
}

#[derive(clap::Args)]
struct Fetch {
    /// A voter on which you can become root
    #[arg(value_name = "ssh://[USER@]HOST")]
    server: Destination,
    /// The file to write. An existing file is replaced only when the new one is complete
    file: PathBuf,
    #[arg(shared = Flag::Json)]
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
        Verb::Fetch(args) => {
            let work = backup::fetch(&args.server, &args.file);
            show(&block_on(interruptible("no file was written", work))?, args.json)
        }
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
    show(&saved, args.json)
}

fn show(saved: &Snapshot, json: bool) -> CommandResult {
    match json {
        true => Completed::json(saved),
        false => Ok(Completed::text(format!("{} ({})\n", saved.file, text::size(saved.bytes)))),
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
    let (at, size) = (time::date(one.at), text::size(one.bytes));
    format!("{at}  {size:>8}  {state}  {why}  {}\n", one.file)
}
