//! `quorate cluster roll` restarts all agents one at a time, without interrupting writes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::{CommandError, EXIT_CODES, ask_in, plain, print, print_json, tell_line};
use crate::agent::EXIT_TIME;
use crate::cli::agents::Which;
use crate::cli::connection::{Connection, block_on};
use crate::cluster::report::Report;
use crate::cluster::requests::roll::NextRestart;
use crate::cluster::requests::{Answer, Request, roll};
use crate::cluster::shell::store_access;
use crate::fleet::lock;
use crate::fleet::progress::interruptible;
use crate::fleet::roll::link::Link;
use crate::fleet::roll::turn::Turn;

const EXAMPLES: &str = "\
Examples:
  quorate cluster roll            restart agents, for example after an upgrade
  quorate cluster roll --dry-run  only print the order of the restarts

First, the command restarts every agent whose etcd is not working. The other agents follow one at \
a time, and the leader's agent comes last. Before it restarts a healthy agent, the command waits \
until all members are up and in sync. The members must stay that way for the number of seconds in \
--pause. The command also waits until the cluster can lose one voter and still keep its quorum. \
Each agent restarts in place, so it keeps its process ID and its arguments.";

/// How often to poll the cluster. Polling is needed because there is no event that signals when the
/// members are healthy and in sync with the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The timing and safety options of a rolling restart.
#[derive(clap::Args, Clone, Copy)]
pub(super) struct Pace {
    /// Before each restart, wait until all hosts have been healthy for this many seconds
    #[arg(long, value_name = "SECONDS", default_value = "5",
        value_parser = clap::value_parser!(u64).range(0..=3600))]
    pause: u64,
    /// How long to wait for each agent to restart, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "120",
        value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Restart even if this interrupts writes
    #[arg(long)]
    allow_gap: bool,
}

impl Pace {
    /// How long to wait for one host.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}

/// Arguments of `cluster roll`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(flatten)]
    pace: Pace,
    /// Only print the order of the restarts
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    which: Which,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> Result<u8, CommandError> {
    let folder = args.which.folder().map_err(CommandError::failed)?;
    may_begin(&folder, &args.pace)?;
    if args.dry_run {
        return print_hosts(args, &roll::order_of(&request_report(&folder)?), "would restart");
    }
    let Args { pace, json, .. } = *args;
    let which = args.which.clone();
    let done = on_thread(move || restart_all(&which, &folder, &pace, json))?;
    print_hosts(args, &done, "restarted")
}

/// Runs work that calls [`restart_all`]. Meanwhile, this thread renews the lock and handles Ctrl-C.
pub(super) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let work =
        async { spawn_blocking(work).await.map_err(CommandError::of("restart the agents"))? };
    block_on(async {
        let done = interruptible("see `quorate cluster status`", work).await;
        lock::release().await;
        done
    })
}

/// Returns an error if a restart would cost the cluster its quorum.
pub(super) fn may_begin(folder: &Path, pace: &Pace) -> Result<(), CommandError> {
    roll::may_begin(&request_report(folder)?, pace.allow_gap).map_err(CommandError::refused)
}

/// Restarts all agents. Returns the host names in the order of the restarts.
pub(super) fn restart_all(
    which: &Which,
    folder: &Path,
    pace: &Pace,
    quiet: bool,
) -> Result<Vec<String>, CommandError> {
    let runtime = Handle::current();
    let connected = runtime.block_on(Connection::here(which.clone()).open())?;
    let store = store_access::connect(runtime.block_on(connected.with_all_voters())?);
    let link = Link { store, ssh: BTreeMap::new() };
    let turn = runtime.block_on(Turn::take(&link, &connected.by, pace.timeout()))?;
    let first = request_report(folder)?;
    roll::may_begin(&first, pace.allow_gap).map_err(CommandError::refused)?;
    let done = restart_each(&turn, pace, quiet, folder, &roll::before(&first));
    runtime.block_on(lock::release());
    done
}

fn restart_each(
    turn: &Turn<'_>,
    pace: &Pace,
    quiet: bool,
    folder: &Path,
    before: &BTreeMap<String, u64>,
) -> Result<Vec<String>, CommandError> {
    let mut done: Vec<String> = Vec::new();
    let mut well_since: Option<Instant> = None;
    let mut since = Instant::now();
    let mut printed = String::new();
    loop {
        // The report comes from this host's agent, which cannot answer during its own restart. So
        // keep waiting if the request fails.
        let next = match request_report(folder) {
            Err(_) => NextRestart::Wait("the agent of this host has not restarted yet".into()),
            Ok(report) => {
                match roll::well(&report, pace.allow_gap) {
                    Ok(()) => drop(well_since.get_or_insert_with(Instant::now)),
                    Err(_) => well_since = None,
                }
                let calm = well_since.is_some_and(|at| at.elapsed().as_secs() >= pace.pause);
                roll::next(&report, before, calm, pace.allow_gap)
            }
        };
        let why = match next {
            NextRestart::Done => return Ok(done),
            NextRestart::Restart(host) if done.last() != Some(&host) => {
                Handle::current().block_on(turn.confirm())?;
                if !quiet {
                    tell_line(&format!("restarting {host}"));
                }
                ask_in(folder, &Request::Restart { host: host.clone() })?;
                done.push(host);
                (since, well_since) = (Instant::now(), None);
                continue;
            }
            // The host has received the restart request and has not stopped yet.
            NextRestart::Restart(host) => format!("{host} has not stopped yet"),
            NextRestart::Wait(why) => why,
        };
        if since.elapsed().as_secs() >= pace.timeout {
            let seconds = pace.timeout;
            let sentence = format!("no progress for {seconds} s: {why}; restarted so far: ");
            return Err(CommandError { code: EXIT_TIME, sentence: sentence + &done.join(", ") });
        }
        if !quiet && why != printed {
            tell_line(&why);
            printed = why;
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

fn request_report(folder: &Path) -> Result<Report, CommandError> {
    match ask_in(folder, &Request::Status)? {
        Answer::Status(report) => Ok(*report),
        _ => Err(super::unexpected()),
    }
}

fn print_hosts(args: &Args, hosts: &[String], what: &str) -> Result<u8, CommandError> {
    match args.json {
        true => print_json(&serde_json::json!({"v": 1, "hosts": hosts})),
        false => print(&format!("{what}: {}\n", plain(&hosts.join(", ")))),
    }
}
