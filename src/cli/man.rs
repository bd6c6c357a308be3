//! `quorate man` writes the manual pages of all commands, so that packagers can ship them.

use std::path::PathBuf;
use std::process::ExitCode;

/// Arguments of `man`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The directory for the pages; it must exist
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Runs the command.
pub(super) fn run(args: &Args, program: clap::Command) -> ExitCode {
    match clap_mangen::generate_to(program, &args.folder) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            let folder = args.folder.display();
            super::print_error(format!("cannot write manual pages to {folder}: {why}"));
            ExitCode::from(super::EXIT_FAILED)
        }
    }
}
