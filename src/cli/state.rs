//! `quorate state reset` resets the state directory of a stopped agent.

use clap::Subcommand;

use super::agents::Which;
use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use quorate_cluster::StartError;
pub(super) use quorate_cluster::runtime::state_folder::reset;
use quorate_cluster::runtime::state_folder::reset::Keep;
use quorate_fleet::CommandError;

const EXAMPLES: &str = "\
Examples:
  quorate state reset --hostname h2  make the host h2 forget its cluster
  quorate state reset --new-identity --prefix /var/lib/quorate/h2
                                     reset a copied state directory, for example
                                     on a cloned machine

The command deletes nothing. It moves the cluster's data and certificates to archive/ in the state \
directory, and leaves the snapshots in place. With --new-identity, it also moves the host's \
private keys and generated passwords. Afterwards, the host needs a new token from `quorate cluster \
token` to join a cluster that uses TLS. To keep the host's certificates, use `quorate cluster \
rejoin` instead.

Exit codes:
  0  success
  1  an error occurred
  2  invalid command line
  3  the agent is running, or the directory is not a state directory";

/// Arguments of `state`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Make this host forget its cluster and its certificates
    Reset(Reset),
}

/// Arguments of `state reset`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
struct Reset {
    /// Also create a new host identity; use this if the state directory was copied from another
    /// host
    #[arg(long)]
    new_identity: bool,
    #[command(flatten)]
    which: Which,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let Verb::Reset(args) = &args.verb;
    let keep = Keep { identity: !args.new_identity, others: false };
    let done = reset(&args.which, "reset", keep)?;
    let archive = done.archive.display().to_string();
    let text = match args.json {
        true => {
            let (instance, cluster) = (&done.instance, &done.cluster);
            serde_json::json!({"v": 1, "archive": archive, "instance": instance,
                "cluster": cluster})
            .to_string()
        }
        false => format!("the old state was moved to {archive}"),
    };
    Ok(Completed::text(text + "\n"))
}

/// Resets the selected state directory.
pub(super) fn reset(which: &Which, why: &str, keep: Keep) -> Result<reset::Reset, CommandError> {
    let folder = which.state_folder().map_err(CommandError::failed)?;
    let host = reset::owner(&folder).map_err(CommandError::refused)?;
    reset::forget(&folder, &host, why, keep).map_err(|error| {
        let message = match &error {
            StartError::FolderInUse { folder, holder } => format!(
                "state directory {} is in use by {holder}; stop that agent first",
                folder.display()
            ),
            other => other.to_string(),
        };
        CommandError { code: error.exit_code(), sentence: message }
    })
}
