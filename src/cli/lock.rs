//! `quorate lock` lists and releases restart locks.

use clap::Subcommand;

use super::connection::Connection;
use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::request::{CommandError, EXIT_CODES, document, read, request_change, table};
use quorate_base::ident::{shown, shown_up_to};
use quorate_exchange::deploy::progress::REASON_MAX;
use quorate_exchange::exchange::requests::{Answer, Request};

const EXAMPLES: &str = "\
Examples:
  quorate lock list          show who holds each lock, and who waits
  quorate lock release web2  let the other hosts go on without web2

Hosts whose `svc` or `exec` has the same `lock` restart one at a time. A host releases its lock \
when its service is healthy again. If it stays broken or dies, the others wait.";

const LIST_HELP: &str = "\
Examples:
  quorate lock list --json

A lock is listed only while a host holds it or waits for it. In the JSON output, each entry of \
`locks` has the keys `lock`, `holder` and `waiting`, and `why` with the reason of the holder, or \
else of the next host. The next host comes first in `waiting`.";

const RELEASE_HELP: &str = "\
Examples:
  quorate status --on web2   first see why web2 keeps its lock, or why it waits
  quorate lock release web2

If the host holds a lock, the next host gets it, even if the holder is still down. If a deploy has \
broken the holder, run `quorate deploy rollback` instead. If the host waits because no other host \
serves, or because its change has failed elsewhere, it takes one turn anyway. After `quorate \
cluster auth enable`, only a voter, \
a deployer and the holder itself can release the locks.";

/// Arguments of `lock`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show which host holds each lock, and which hosts wait
    #[command(after_help = format!("{LIST_HELP}\n\n{EXIT_CODES}"))]
    List {
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Release the locks of a host that does not recover, or let a waiting host go on
    #[command(after_help = format!("{RELEASE_HELP}\n\n{EXIT_CODES}"))]
    Release {
        /// The host that holds the locks, or waits
        host: String,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let text = match &args.verb {
        Verb::List { json, connection } => list(connection, *json),
        Verb::Release { host, json, connection } => {
            request_change(connection, &Request::ReleaseLocks { host: host.clone() }, *json)
        }
    };
    text.map(Completed::text)
}

fn list(connection: &Connection, json: bool) -> Result<String, CommandError> {
    let Answer::Locks(locks) = read(connection, &Request::Locks)? else {
        return Err(CommandError::unexpected());
    };
    if json {
        return document(&serde_json::json!({"v": 1, "locks": locks}));
    }
    if locks.is_empty() {
        return Ok("no host holds a lock or waits for one\n".to_owned());
    }

    let mut rows = vec![["LOCK", "HOLDER", "WAITING"].map(str::to_owned)];
    let mut reasons = Vec::new();
    for row in locks {
        if let (Some(host), Some(why)) = (row.holder.as_ref().or(row.waiting.first()), &row.why) {
            reasons.push(format!("{:8}  {}\n", shown(host), shown_up_to(why, REASON_MAX)));
        }
        let waiting = if row.waiting.is_empty() { "-".to_owned() } else { row.waiting.join(" ") };
        rows.push([shown(&row.lock), row.holder.unwrap_or_else(|| "-".to_owned()), waiting]);
    }
    reasons.sort();
    reasons.dedup();
    Ok(table(&rows) + &reasons.concat())
}
