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
  quorate lock release web2  let the other hosts continue without web2

If a `svc` or `exec` resource has the same value in its key `lock` on several hosts, these hosts \
restart the service one at a time. Each host releases the lock when its service is healthy again. \
If the service stays broken or the host dies, the healthy hosts keep waiting. A change that has \
failed stays stopped for all other hosts, even if you remove the failed host, until that host is \
healthy with the change.";

const LIST_HELP: &str = "\
Examples:
  quorate lock list --json

A lock is listed only while a host holds it or waits for it. In the JSON output, each entry of \
`locks` has the keys `lock`, `holder`, `waiting`, `reason` and `why`. The list `waiting` starts \
with the host that is next. `reason` is `turn` while the holder takes its turn, `out` while it is \
in maintenance, offline or broken, and `stopped` if nobody holds the lock, but a change has \
failed. `why` explains why the holder keeps the lock or, if there is no holder, why the next host \
waits. `also_out` lists further holders that are out.";

const RELEASE_HELP: &str = "\
Examples:
  quorate status --on web2   first see why web2 keeps its lock, or why it waits
  quorate lock release web2

If HOST holds a lock, this command passes the lock to the next host, even if the service on HOST \
is still down. If a deploy has broken that service, run `quorate deploy rollback` instead. \
For a host in maintenance, the release lasts until that maintenance ends.

If a change has failed on HOST, the command lets the other hosts try it, except for the last \
healthy backend. HOST may have been removed.

A host may also be waiting because no other host currently provides the service, or because the \
same change has failed on another host. This command then lets the waiting host restart once \
anyway. For example, use the command if the service is broken on all hosts, and one restart has \
not fixed it. Also use the command if the only other backend is gone, or does not export the \
service.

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
        /// The host that holds the locks, waits for them, or has stopped a change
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
        for host in &row.also_out {
            reasons.push(format!(
                "{:8}  is out, and holds `{}` too\n",
                shown(host),
                shown(&row.lock)
            ));
        }
        let waiting = if row.waiting.is_empty() { "-".to_owned() } else { row.waiting.join(" ") };
        rows.push([shown(&row.lock), row.holder.unwrap_or_else(|| "-".to_owned()), waiting]);
    }
    reasons.sort();
    reasons.dedup();
    Ok(table(&rows) + &reasons.concat())
}
