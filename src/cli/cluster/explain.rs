//! `quorate cluster explain` shows the latest decision about the cluster's membership, with the
//! reasons. Given a file with saved `--json` output, the command recomputes the decision.

use std::path::{Path, PathBuf};

use super::{CommandError, EXIT_CODES, ask, unexpected};
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_cluster::leader::explanation::{self, Explanation};
use quorate_cluster::requests::{Answer, Request};

const EXAMPLES: &str = "\
Examples:
  quorate cluster explain            show the last membership decision
  quorate cluster explain --json > seen.json
                                     save the decision and its input to a file
  quorate cluster explain seen.json  show the decision for the saved state

The agent that runs on the same host as etcd's leader decides all membership changes. To see what \
that agent would decide in another situation, save the output of --json to a file, edit the file, \
and pass it to this command.";

/// Arguments of `cluster explain`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// File with saved output of `explain --json` [default: ask the running agent]
    file: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let explanation = match &args.file {
        Some(file) => read(file)?,
        None => match ask(&args.connection, &Request::Explain)?.1 {
            Answer::Explain(explanation) => *explanation,
            _ => return Err(unexpected()),
        },
    };
    if args.json {
        Completed::json(&explanation)
    } else {
        Ok(Completed::text(explanation::render(&explanation)))
    }
}

/// Reads the saved output of `explain --json`, and recomputes the membership decision from the
/// cluster state in that file.
fn read(file: &Path) -> Result<Explanation, CommandError> {
    let text = quorate_agent::graph_file::read::read(file).map_err(CommandError::failed)?;
    let explanation: Explanation = serde_json::from_str(&text).map_err(|why| {
        let name = file.display();
        CommandError::failed(format!("{name} is not the output of `explain --json`: {why}"))
    })?;
    Ok(explanation.again())
}
