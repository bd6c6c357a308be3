//! Starts the jobs that operators send through the store, and records them as events.
//!
//! `folder` ensures that a job starts at most once, and `process` starts the work of its kind.

mod command;
mod folder;
mod memory;
pub mod process;
mod reboot;
mod removal;
#[cfg(test)]
mod tests;
pub mod turn;
mod upgrade;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::watch;

pub use self::folder::JobFolder;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::{HostName, shown};
use quorate_base::store::{Store, StoreError};
use quorate_base::{secrets, task};
use quorate_cluster::is_disk_full;
use quorate_cluster::tls::token::digest;
use quorate_exchange::exports::convergence::Pause;
use quorate_exchange::jobs::{
    COMMAND_BYTES_MAX, Cancellation, End, Job, JobId, JobState, PACKAGE_BYTES_MAX, SealedJob, Task,
};
use quorate_exchange::questions;

/// A command that ends within this time needs no second question for its result.
const QUICK: Duration = Duration::from_secs(1);
/// How long a cancelled command may take to end.
const CANCEL_LIMIT: Duration = Duration::from_secs(8);
/// How often a host asks again for a piece of a package. The upload may have left etcd busy.
const RETRIES: usize = 5;

/// Why a host does not do what an operator asks.
#[derive(Debug, Error)]
pub(super) enum Refusal {
    #[error("it runs its own graph file, so deployers have no power over it")]
    OwnFile,
    #[error("its agent runs with --dry-run")]
    Noop,
    #[error("it is {0}; only `quorate exec --force` runs there")]
    Paused(Pause),
    #[error("its disk is full; only `quorate exec --force` runs there")]
    DiskFull,
    #[error("cannot cancel the job: {0}")]
    NotCancelled(io::Error),
    #[error("the job is too new, too long, or not sealed for the key of this host")]
    Unreadable,
    #[error("the package has not arrived whole")]
    Damaged,
    #[error("the caller has stopped waiting")]
    Withdrawn,
    #[error("cannot start the job: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The jobs of this host.
pub(super) struct Jobs {
    pub(super) store: Arc<dyn Store>,
    pub(super) host: HostName,
    pub(super) state_dir: Arc<Path>,
    /// Whether the host receives deploys.
    pub(super) follows: bool,
    pub(super) noop: bool,
    pub(super) pause: watch::Receiver<Option<Pause>>,
}

impl Jobs {
    /// Fails unless a deployer is root on this host anyway.
    pub(super) fn obeys_deployers(&self) -> Result<(), Refusal> {
        match self {
            Jobs { follows: false, .. } => Err(Refusal::OwnFile),
            Jobs { noop: true, .. } => Err(Refusal::Noop),
            _ => Ok(()),
        }
    }

    /// Records the ends of the jobs that an earlier agent has started.
    pub(super) fn adopt(&self) {
        JobFolder::sweep(&self.state_dir).into_iter().for_each(record_end);
    }

    /// Starts the job of the question with this ID, unless it has started before.
    pub(super) async fn start(
        &self,
        question: &str,
        sealed: &SealedJob,
    ) -> Result<JobState, Refusal> {
        let key = super::exchange::saved_key(&self.state_dir);
        let job = key.and_then(|key| sealed.open(self.host.as_str(), &key));
        let job = job.filter(|job| job.task.to_string().len() <= COMMAND_BYTES_MAX);
        let job = job.ok_or(Refusal::Unreadable)?;
        if let Err(why) = self.launch(question, &job).await {
            record(&job, Action::Refused, &format!("refused ({why})"));
            return Err(why);
        }
        let limit = if matches!(job.task, Task::Command { .. }) { QUICK } else { Duration::ZERO };
        Ok(self.wait(&job.id, limit).await)
    }

    async fn launch(&self, question: &str, job: &Job) -> Result<(), Refusal> {
        self.obeys_deployers()?;
        let folder = JobFolder::new(&self.state_dir, &job.id);
        if folder.state() != JobState::Absent {
            return Ok(());
        }
        if let Some(pause) = self.pause.borrow().clone().filter(|pause| !job.passes(pause)) {
            return Err(Refusal::Paused(pause));
        }
        let package = self.package(job).await?;
        let claim = {
            let folder = folder.clone();
            let job = job.clone();
            move || {
                JobFolder::sweep(&folder.state_dir);
                folder.claim(&job, &package)
            }
        };
        let claimed = match task::spawn_blocking(claim).await.map_err(io::Error::other)? {
            Err(error) if is_disk_full(&error) && !job.force => return Err(Refusal::DiskFull),
            claimed => claimed?,
        };
        let Some(lock) = claimed else { return Ok(()) };
        // The claim comes first. So a job that is absent after its question has gone never starts.
        let started = match self.store.keys(&(questions::prefix() + question)).await {
            Ok(found) if found.entries.is_empty() => Err(Refusal::Withdrawn),
            Ok(_) => process::spawn(&folder, lock).map_err(Refusal::from),
            Err(error) => Err(error.into()),
        };
        started.inspect_err(|_| folder.withdraw())?;
        record(job, Action::Started, if job.force { "started with --force" } else { "started" });
        record_end(folder);
        Ok(())
    }

    async fn package(&self, job: &Job) -> Result<Vec<u8>, Refusal> {
        let mut bytes = Vec::new();
        let Some(sha256) = job.task.package() else { return Ok(bytes) };
        let mut number = 0;
        let mut failures = 0;
        while bytes.len() <= PACKAGE_BYTES_MAX {
            match self.store.range(&questions::data_key(&job.id.to_string(), number)).await {
                Err(StoreError::Unavailable(_)) if failures < RETRIES => failures += 1,
                found => {
                    let Some(piece) = found?.entries.pop() else { break };
                    bytes.extend_from_slice(&piece.value);
                    number += 1;
                }
            }
        }
        (digest(&bytes) == sha256).then_some(bytes).ok_or(Refusal::Damaged)
    }

    /// Kills the command of a job. A job that has not started here never will.
    pub(super) async fn cancel(&self, id: &JobId, by: &str) -> Result<Cancellation, Refusal> {
        self.obeys_deployers()?;
        let by = shown(by);
        let folder = JobFolder::new(&self.state_dir, id);
        let prevent = {
            let folder = folder.clone();
            let outcome = End::cancelled(&by).into();
            move || folder.prevent(&outcome)
        };
        let prevented = task::spawn_blocking(prevent).await.map_err(io::Error::other).flatten();
        if prevented.map_err(Refusal::NotCancelled)? {
            let text = format!("{id} was cancelled by {by}, and will not start here");
            journal::record(Event::new(Kind::Job, Action::Refused, id, text));
            return Ok(Cancellation::Prevented);
        }
        if folder.state() != JobState::Running {
            return Ok(Cancellation::Ended);
        }

        let _pipe = match process::cancel(&folder, &by).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Cancellation::Running);
            }
            opened => opened.map_err(Refusal::NotCancelled)?,
        };
        match self.wait(id, CANCEL_LIMIT).await {
            JobState::Running => Err(Refusal::NotCancelled(io::ErrorKind::TimedOut.into())),
            _ => Ok(Cancellation::Stopped),
        }
    }

    /// Waits at most `limit` for the end of a job.
    pub(super) async fn wait(&self, id: &JobId, limit: Duration) -> JobState {
        let folder = JobFolder::new(&self.state_dir, id);
        let mut news = journal::subscribe();
        let ended =
            async { while folder.state() == JobState::Running && news.changed().await.is_ok() {} };
        tokio::time::timeout(limit, ended).await.ok();
        let mut state = folder.state();
        if let JobState::Ended(outcome) = &mut state {
            secrets::hide_in(&mut outcome.stdout);
            secrets::hide_in(&mut outcome.stderr);
        }
        state
    }
}

/// The log gets no arguments, because more people can read it.
fn record(job: &Job, action: Action, what: &str) {
    let by = shown(&job.by);
    tracing::info!(id = %job.id, by, "job {}", quorate_base::events::word(&action));
    let text = format!("{} of {by} {what}: {}", job.id, job.task);
    journal::record(Event { text, ..Event::new(Kind::Job, action, &job.id, String::new()) });
}

/// Waits on a thread of its own. A restart of the agent would wait for a thread of the runtime.
fn record_end(folder: JobFolder) {
    drop(std::thread::Builder::new().spawn(move || {
        folder.wait();
        if let (JobState::Ended(outcome), Some(job)) = (folder.state(), folder.job()) {
            record(&job, Action::Ended, &format!("ended ({})", shown(&outcome.end.to_string())));
            folder.note_recorded();
        }
    }));
}
