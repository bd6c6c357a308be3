//! `quorate cluster roll` restarts all agents one at a time, without interrupting writes.

use std::time::Duration;

use tokio::runtime::Handle;

use super::{CommandError, EXIT_CODES, plain, tell_line};
use crate::cli::connection::Connection;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::task;
use quorate_cluster::requests::roll;
use quorate_fleet::connection::block_on;
use quorate_fleet::lock;
use quorate_fleet::progress::interruptible;
use quorate_fleet::recipient::Recipient;
use quorate_fleet::roll::restart::Restart;

const EXAMPLES: &str = "\
Examples:
  quorate cluster roll            restart agents, for example after an upgrade
  quorate cluster roll --dry-run  only print the order of the restarts

The command first restarts every agent whose etcd is not working. The other agents follow one at a \
time, and the leader's agent comes last. Before each of these restarts, all members must have been \
up and in sync for the time given by --pause. The cluster must also be able to lose one voter \
without losing its quorum. Each agent restarts in place, so it keeps its process ID and its \
arguments.";

/// The timing and safety options of a rolling restart.
#[derive(clap::Args, Clone, Copy)]
pub(super) struct Pace {
    /// Before each restart, wait until all hosts have been healthy for this long
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = flags::seconds(0..=3600))]
    pause: Duration,
    /// How long to wait for each agent to restart
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    #[arg(value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    wait: Duration,
    /// Restart even if the cluster briefly loses its quorum, as it does with one or two voters
    #[arg(long)]
    allow_gap: bool,
}

impl Pace {
    /// How long to wait for one host.
    pub(super) fn timeout(&self) -> Duration {
        self.wait
    }

    fn restart<'a>(&self, recipient: &'a Recipient, quiet: bool) -> Restart<'a> {
        Restart {
            recipient,
            tell: if quiet { &|_| () } else { &tell_line },
            pause: self.pause,
            timeout: self.timeout(),
            allow_gap: self.allow_gap,
        }
    }
}

/// Arguments of `cluster roll`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(flatten)]
    pace: Pace,
    /// Only print the order of the restarts
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let recipient = args.connection.recipient(args.connection.cluster_target()?)?;
    may_begin(&recipient, &args.pace)?;
    if args.dry_run {
        let restart = args.pace.restart(&recipient, args.json);
        let order = block_on(async { restart.order(&args.connection.open().await?).await })?;
        return print_hosts(args, &order, "would restart");
    }
    let Args { pace, json, .. } = *args;
    let connection = args.connection.clone();
    let done = on_thread(move || restart_all(&connection, &recipient, &pace, json))?;
    print_hosts(args, &done, "restarted")
}

/// Runs work that calls [`restart_all`]. Meanwhile, this thread renews the lock and handles Ctrl-C.
pub(super) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let work =
        async { task::spawn_blocking(work).await.map_err(CommandError::of("restart the agents"))? };
    block_on(async {
        let done = interruptible("see `quorate cluster status`", work).await;
        lock::release().await;
        done
    })
}

/// Returns an error if a restart would cost the cluster its quorum.
pub(super) fn may_begin(recipient: &Recipient, pace: &Pace) -> Result<(), CommandError> {
    roll::may_begin(&block_on(recipient.report())?, pace.allow_gap).map_err(CommandError::refused)
}

/// Restarts all agents. Returns the host names in the order of the restarts.
pub(super) fn restart_all(
    connection: &Connection,
    recipient: &Recipient,
    pace: &Pace,
    quiet: bool,
) -> Result<Vec<String>, CommandError> {
    let restart = pace.restart(recipient, quiet);
    Handle::current().block_on(async {
        let connected = connection.open().await?;
        restart.run(&connected).await
    })
}

fn print_hosts(args: &Args, hosts: &[String], what: &str) -> CommandResult {
    match args.json {
        true => Completed::json(&serde_json::json!({"v": 1, "hosts": hosts})),
        false => Ok(Completed::text(format!("{what}: {}\n", plain(&hosts.join(", "))))),
    }
}
