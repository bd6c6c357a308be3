//! `quorate man` writes the manual pages of all commands, so that packagers can ship them.

use std::path::PathBuf;

use super::outcome::{CommandResult, Completed};
use quorate_fleet::CommandError;

/// Arguments of `man`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The directory for the pages; it must exist
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Runs the command.
pub(super) fn run(args: &Args, program: clap::Command) -> CommandResult {
    clap_mangen::generate_to(program, &args.folder)
        .map_err(CommandError::of(format!("write manual pages to {}", args.folder.display())))?;
    Ok(Completed::default())
}
