//! `quorate schema` prints the JSON Schema of graph files, for editors.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  quorate schema --output quorate.json

Save the schema next to your graph files. To use it in an editor, put this comment on the first \
line of each graph file:
  # yaml-language-server: $schema=quorate.json

Text editors use the schema for autocompletion, and to check names and types. `quorate check` \
finds more mistakes: duplicate names, edges to missing resources, cycles, and invalid \
values of fields.";

/// Arguments of `schema`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> ExitCode {
    let text = format!("{:#}\n", crate::yaml::schema());
    let Some(path) = &args.output else {
        return super::exit_after(std::io::stdout().write_all(text.as_bytes()));
    };
    match std::fs::write(path, text) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            super::print_error(format!("cannot write {}: {why}", path.display()));
            ExitCode::from(super::EXIT_FAILED)
        }
    }
}
