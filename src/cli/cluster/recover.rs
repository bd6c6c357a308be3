//! `quorate cluster recover` restores a cluster through the local agent. If the agent is stopped,
//! the command works directly on the state directory.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{CommandError, EXIT_CODES, ask_in};
use crate::cli::agents::Which;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_agent::api::EXIT_TIME;
use quorate_agent::api::socket::{self, Topic};
use quorate_agent::installation::{self, controls_systemd};
use quorate_cluster::recovery::{Outcome, Recovery};
use quorate_cluster::requests::Request;
use quorate_cluster::runtime::etcd::process::Found;
use quorate_cluster::runtime::recovery;
use quorate_cluster::runtime::state_folder::reset;
use quorate_fleet::connection::block_on;
use quorate_fleet::progress::say;
use quorate_fleet::recipient::of_cluster;
use quorate_protocol::status::Status;

const EXAMPLES: &str = "\
Examples:
  quorate cluster recover --lost-quorum  recover from a permanent loss of quorum
  quorate cluster recover --lost-quorum --from h1
                                         on h1: use h1's data, even if another
                                         host has newer data
  quorate cluster recover --addresses-changed
                                         recover after all hosts changed address
  quorate cluster recover --snapshot FILE
                                         create a new cluster from a snapshot

Run this command on one host only, and only if you cannot start the lost hosts again. The command \
fails if this host can still reach enough voters for a quorum. Otherwise, it first copies this \
host's etcd data to archive/ in the state directory, and restarts the agent if it is running.

If a lost host comes back later, it normally rejoins by itself. Lost hosts cannot rejoin by \
themselves if you recover from a snapshot, or if you run this command on a learner (a new etcd \
member that has no vote yet). In these cases, the output explains how to make the other hosts \
rejoin.

With --snapshot, the command tests the restore on a temporary copy before it stops the agent. To \
restore a snapshot on several servers, use `quorate cluster restore` instead.";

/// How often to check whether the agent has restarted. The command has to poll, because no event
/// reports a restart.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `cluster recover`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(flatten)]
    wanted: Wanted,
    /// Use the data of HOST even if another host has newer data. You must run the command on HOST
    #[arg(long, value_name = "HOST", requires = "lost_quorum")]
    from: Option<String>,
    /// New URLs at which other etcd members reach this host. You can omit this option if you have
    /// already restarted the agent with the new URLs
    #[arg(
        long,
        visible_alias = "peer-urls",
        value_name = "URL",
        value_delimiter = ',',
        requires = "addresses_changed"
    )]
    server_urls: Vec<String>,
    #[command(flatten)]
    patience: Patience,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Wanted {
    /// Recover after too many voters were lost. The cluster is rebuilt from this host's copy of the
    /// data
    #[arg(long)]
    lost_quorum: bool,
    /// Recover after all hosts got new addresses and cannot find each other. The cluster is rebuilt
    /// from this host's copy of the data
    #[arg(long)]
    addresses_changed: bool,
    /// Create a new cluster from a snapshot
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
}

/// The options that all recoveries share.
#[derive(clap::Args)]
pub(super) struct Patience {
    /// How long to wait for the agent to restart
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    wait: Duration,
    /// Skip the test that first restores the snapshot to a temporary copy
    #[arg(long)]
    no_rehearsal: bool,
    #[command(flatten)]
    which: Which,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let recovery = match &args.wanted.snapshot {
        Some(file) => Recovery::Snapshot { file: absolute(file)? },
        None => Recovery::LostQuorum {
            from: args.from.clone(),
            peer: args.server_urls.clone(),
            addresses_changed: args.wanted.addresses_changed,
        },
    };
    carry_out(recovery, &args.patience)
}

pub(super) fn absolute(file: &Path) -> Result<PathBuf, CommandError> {
    file.canonicalize().map_err(|why| CommandError::failed(format!("{}: {why}", file.display())))
}

/// Asks the agent to run a recovery. If the agent does not answer, works directly on the state
/// directory.
pub(super) fn carry_out(recovery: Recovery, patience: &Patience) -> CommandResult {
    let folder = patience.which.state_folder().map_err(CommandError::failed)?;
    let report = match socket::ask(&folder, Topic::Status) {
        Ok(_) => recover_through_agent(&folder, recovery, patience)?,
        Err(_) => recover_offline(&folder, &recovery)?,
    };
    match patience.json {
        true => Completed::json(&serde_json::json!({"v": 1, "done": report})),
        false => Ok(Completed::text(format!("{report}\n"))),
    }
}

fn recover_offline(folder: &Path, recovery: &Recovery) -> Result<String, CommandError> {
    let host = reset::owner(folder).map_err(CommandError::refused)?;
    let is_service = folder == installation::state_dir(&host);
    let etcd = if is_service { etcd_of_service() } else { None };
    let report = recovery::offline(folder, &host, recovery, etcd.as_deref())?;
    Ok(format!("{}; now start the agent of {host}", report.trim_end_matches('.')))
}

/// The etcd that `quorate.service` runs, unless the user has named another one.
pub(super) fn etcd_of_service() -> Option<PathBuf> {
    if !controls_systemd() || std::env::var_os("QUORATE_ETCD").is_some() {
        return None;
    }
    match block_on(async { Ok(installation::etcd::of_service().await?) }) {
        Ok(Found::Program(program)) => Some(program.path),
        _ => None,
    }
}

/// A stopped agent needs no rehearsal, because the restore itself works on a copy.
fn rehearse_in_agent(folder: &Path, file: &Path) -> Result<(), CommandError> {
    say("snapshot", "rehearsing the restore on a copy");
    let answer = socket::ask_cluster(folder, &Request::Rehearse { file: file.to_owned() });
    of_cluster(answer.map_err(CommandError::of("ask the agent for a rehearsal"))?)?;
    say("snapshot", "the rehearsal has succeeded; stopping the agent");
    Ok(())
}

fn recover_through_agent(
    folder: &Path,
    recovery: Recovery,
    patience: &Patience,
) -> Result<String, CommandError> {
    let began = Instant::now();
    if let Recovery::Snapshot { file } = &recovery
        && !patience.no_rehearsal
    {
        rehearse_in_agent(folder, file)?;
    }
    // A large restore is no late restart. It repeats the rehearsal, and also reads the old data.
    let seconds = patience.wait.as_secs() + 3 * began.elapsed().as_secs();

    let request = uuid::Uuid::new_v4().to_string();
    ask_in(folder, &Request::Recover { request: request.clone(), recovery })?;
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let outcome: Outcome = loop {
        if let Some(outcome) = recovery::outcome(folder, &request) {
            break outcome;
        }
        wait(deadline, seconds)?;
    };
    // The agent restarts even if the recovery failed, so always wait for it. If the recovery
    // succeeded, also wait for a quorum.
    while !socket::ask(folder, Topic::Status)
        .is_ok_and(|text| !outcome.done || Status::parse(&text).is_ok_and(|now| now.has_quorum()))
    {
        wait(deadline, seconds)?;
    }
    match outcome.done {
        true => Ok(outcome.said),
        false => Err(CommandError::refused(outcome.said)),
    }
}

fn wait(deadline: Instant, seconds: u64) -> Result<(), CommandError> {
    if Instant::now() >= deadline {
        let sentence = format!("the agent has not restarted within {seconds} s; see its log");
        return Err(CommandError { code: EXIT_TIME, sentence });
    }
    std::thread::sleep(CHECK_INTERVAL);
    Ok(())
}
