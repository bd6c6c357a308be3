//! `quorate lock` lists and releases restart locks.

use clap::Subcommand;

use super::connection::Connection;
use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::request::{EXIT_CODES, document, read, request_change, table};
use quorate_base::ident::{shown, shown_up_to};
use quorate_exchange::deploys::progress::REASON_MAX;
use quorate_exchange::exports::requests::{Answer, Request};
use quorate_fleet::CommandError;

const EXAMPLES: &str = "\
Examples:
  quorate lock list          show who holds each lock, and who waits
  quorate lock release web2  let web2 restart although too few hosts are up

A service with a health check gets a rolling restart: its hosts restart it one at a time, and so \
do hosts with the same `lock`. A healthy host takes its turn only while `min_up` other hosts are \
healthy, its lists keep another healthy entry, and its drain succeeds. If a change fails on one \
host, its rollout is halted until that host is healthy with the change, even if you remove the \
host.";

const LIST_HELP: &str = "\
Examples:
  quorate lock list --json

A lock is listed only while a host holds it or waits for it. In the JSON output, each entry of \
`locks` has the keys `lock`, `holder`, `waiting`, `reason` and `why`. The list `waiting` starts \
with the host that is next. `reason` is `turn` while the holder takes its turn, `stopped` if a \
change has failed, and `min-up` if another test holds a host back. `why` explains why the holder \
keeps the lock or, if there is no holder, why the next host waits.";

const RELEASE_HELP: &str = "\
Examples:
  quorate status --on web2   first see why web2 keeps its lock, or why it waits
  quorate lock release web2

If HOST is waiting, because too few hosts are up, its drain fails, or its change has failed \
elsewhere, this command lets it take one turn anyway. That can interrupt the service, or end \
its quorum.

Otherwise, the command takes the lock away from HOST, and lets the other hosts try the changes \
that have failed there, as far as `min_up` allows. HOST may have been removed. If a deploy has \
broken the service, run `quorate deploy rollback` instead.

After `quorate cluster auth enable`, you can run this command only on a voter, on the host itself, \
or with a login that may deploy. Even with authentication, a compromised host can take any lock, \
and keeps the lock until you lock that host out with `quorate cluster expel`.";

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
    /// Release the locks of a host that does not recover, or let a waiting host restart
    #[command(after_help = format!("{RELEASE_HELP}\n\n{EXIT_CODES}"))]
    Release {
        /// The host that holds the locks, waits for them, or has halted a rollout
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
