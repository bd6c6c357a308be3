//! Asks the agent for this host's turn, before a reboot, a command with `--drain` or a shutdown.
//!
//! These run in processes of their own. The agent keeps the turn only for as long as they keep
//! asking, so a killed process leaves no host drained.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::JobFolder;
use crate::api::socket;
use crate::shutdown::hook::is_shutting_down;
use quorate_base::ident::listed;
use quorate_base::task;
use quorate_exchange::jobs::{End, Outcome};
use quorate_exchange::questions::{DrainQuery, DrainState, Query, ServiceGap};

/// How long a job waits for its turn. Much later, it would surprise the operator.
const LOCK_WAIT_LIMIT: Duration = Duration::from_secs(600);
/// The pause between two questions whose answers come at once.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
/// The time for publishing an export, after its check has passed at the last moment.
const PUBLISH_LIMIT: Duration = Duration::from_secs(2);

async fn ask<T: DeserializeOwned>(state_dir: &Path, query: Query) -> Option<T> {
    let state_dir = state_dir.to_owned();
    let reply = task::spawn_blocking(move || socket::ask_query(&state_dir, query));
    let Ok(Ok(Ok(answer))) = reply.await else { return None };
    serde_json::from_value(answer).ok()
}

pub(super) async fn ask_drain(state_dir: &Path, query: DrainQuery) -> Option<DrainState> {
    ask(state_dir, Query::Drain(query)).await
}

/// How a host has got its turn.
pub(super) struct TakenTurn {
    pub(super) has_waited: bool,
    pub(super) failed_drain: Option<String>,
}

/// Waits until the agent holds its locks, and has drained its exports. Unless `needs_agent`, the
/// job goes on if the agent never answers.
pub(super) async fn take(state_dir: &Path, needs_agent: bool) -> Result<TakenTurn, String> {
    let deadline = Instant::now() + LOCK_WAIT_LIMIT;
    let mut has_waited = false;
    loop {
        let is_late = Instant::now() >= deadline;
        match ask_drain(state_dir, DrainQuery::BeforeReboot).await {
            Some(DrainState::Locked(why)) if is_late => return Err(format!("gave up {why}")),
            Some(DrainState::Locked(_) | DrainState::Draining(_)) => has_waited = true,
            None if is_late => return Err("the agent has stopped before the drain".to_owned()),
            None if has_waited || needs_agent => sleep(ASK_INTERVAL).await,
            Some(DrainState::GivenUp(why)) => {
                return Ok(TakenTurn { has_waited, failed_drain: Some(why) });
            }
            Some(DrainState::Drained(_)) | None => {
                return Ok(TakenTurn { has_waited, failed_drain: None });
            }
        }
    }
}

/// Runs a command in the host's turn, and waits until the host is healthy. `cancelled` ends the
/// wait for the turn.
pub(super) async fn run_command(
    folder: &JobFolder,
    is_forced: bool,
    command: impl Future<Output = io::Result<Outcome>>,
    cancelled: impl Future<Output = io::Result<String>>,
) -> io::Result<Outcome> {
    let state_dir = &folder.state_dir;
    let _only_job = wait_for_other_jobs(state_dir).await?;
    // A forced command also runs during maintenance, when the host is meant to stay out.
    let excused = if is_forced { gaps(state_dir, false).await } else { None };
    let turn = tokio::select! {
        turn = take(state_dir, true) => turn.map_err(End::Failed),
        Ok(by) = cancelled => Err(End::cancelled(&by)),
    };
    let turn = match turn {
        Ok(turn) => turn,
        Err(end) => {
            ask_drain(state_dir, DrainQuery::NoReboot).await;
            return Ok(end.into());
        }
    };

    let outcome = keeping_turn(state_dir, command).await;
    gaps(state_dir, true).await;
    ask_drain(state_dir, DrainQuery::NoReboot).await;

    let mut outcome = Outcome { failed_drain: turn.failed_drain, ..outcome? };
    if outcome.end.is_success()
        && let Err(why) = await_service(state_dir, &excused.unwrap_or_default()).await
    {
        outcome.end = End::Failed(format!("the command has exited with 0, but {why}"));
    }
    Ok(outcome)
}

/// The agent knows only one turn, so the end of one command would end the drain of another.
async fn wait_for_other_jobs(state_dir: &Path) -> io::Result<Option<File>> {
    // On a full disk, the directory may not exist.
    let Ok(jobs) = File::open(state_dir.join(super::folder::JOBS)) else { return Ok(None) };
    let locked = task::spawn_blocking(move || jobs.lock().map(|()| Some(jobs)));
    locked.await.map_err(io::Error::other)?
}

async fn keeping_turn<T>(state_dir: &Path, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        // No question may be under way when the work ends, or it would begin a new turn.
        tokio::select! {
            result = &mut work => return result,
            () = sleep(ASK_INTERVAL) => drop(ask_drain(state_dir, DrainQuery::BeforeReboot).await),
        }
    }
}

async fn gaps(state_dir: &Path, recheck: bool) -> Option<Vec<ServiceGap>> {
    ask(state_dir, Query::ServiceGaps { recheck }).await
}

async fn await_service(state_dir: &Path, excused: &[ServiceGap]) -> Result<(), String> {
    let start = Instant::now();
    loop {
        match gaps(state_dir, false).await {
            Some(mut open) => {
                open.retain(|gap| !excused.iter().any(|old| old.subject == gap.subject));
                let Some(limit) = open.iter().map(|gap| gap.limit_seconds).max() else {
                    return Ok(());
                };
                if start.elapsed() >= Duration::from_secs(limit) + PUBLISH_LIMIT {
                    let names = listed(open.iter().map(|gap| &gap.subject));
                    return Err(format!(
                        "{names} did not recover within {limit} s; see `quorate status` there"
                    ));
                }
            }
            None if start.elapsed() >= LOCK_WAIT_LIMIT => {
                return Err("the agent does not answer".to_owned());
            }
            None => {}
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// The stop command of [`crate::shutdown::hook`]. It also runs when the agent replaces that
/// unit, and then does nothing.
pub async fn drain_for_shutdown(state_dir: &Path) -> Option<DrainState> {
    if !is_shutting_down().await {
        return None;
    }
    loop {
        let state = ask_drain(state_dir, DrainQuery::Shutdown).await?;
        if !state.is_waiting() {
            return Some(state);
        }
    }
}
