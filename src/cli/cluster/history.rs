//! `quorate cluster history` lists the latest changes of the membership.

use super::{EXIT_CODES, ask, unexpected};
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_cluster::records::keys::HistoryRecord;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::time;

const EXAMPLES: &str = "\
Examples:
  quorate cluster history              list the last 20 changes, oldest first
  quorate cluster history --limit 200  list the last 200 changes";

/// Arguments of `cluster history`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// Number of changes to show
    #[arg(long, value_name = "N", default_value = "20")]
    limit: usize,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let Answer::History(all) = ask(&args.connection, &Request::History)?.1 else {
        return Err(unexpected());
    };
    let kept = &all[all.len().saturating_sub(args.limit)..];
    if args.json {
        return Completed::json(&serde_json::json!({"v": 1, "changes": kept}));
    }
    if kept.is_empty() {
        return Ok(Completed::text("no membership change has finished yet\n"));
    }
    Ok(Completed::text(kept.iter().map(line).collect::<String>()))
}

fn line(one: &HistoryRecord) -> String {
    let change = &one.change;
    let took = time::ago(change.started, one.ended);
    let line = format!(
        "{}  {} {}: {} (by {}; {}, {took})",
        time::date(change.started),
        change.kind.describe_action(),
        change.host,
        change.why,
        change.by,
        one.outcome
    );
    // Replace control characters, so that text from other hosts cannot control the terminal or add
    // lines.
    super::plain(&line) + "\n"
}
