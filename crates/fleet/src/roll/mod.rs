//! Runs a job on one batch of hosts after another, for `exec`, `host reboot` and `host upgrade`.
//!
//! A *job* is a command, a reboot or an upgrade, and a *roll* is one pass of a job over the
//! selected hosts. The command line builds a [`Roll`], calls [`Roll::run`], and reports a [`Row`]
//! for each host. Unless the job is ungated, a *gate* chooses each batch so that the cluster keeps
//! its quorum.
//!
//! The only state of a roll is its [`RollState`], which says how far each host has progressed.
//!
//! | File | Step |
//! |---|---|
//! | `turn` | keeps other commands from taking hosts down at the same time |
//! | `admission` | checks that the cluster and each host can take the job |
//! | `resume`, `seen` | collect the results of an earlier command, for `--resume` |
//! | `batch`, `gate`, `wait` | wait for a healthy cluster, choose a batch, and start the job |
//! | `follow` | waits until the hosts have finished the job and have converged |
//!
//! `link` reaches the hosts, and `revive` upgrades a host whose agent is down. `restart` is the
//! rolling restart of the agents, which shares `turn` and `wait` with jobs.

mod admission;
mod batch;
mod follow;
pub mod gate;
pub mod link;
pub mod restart;
mod resume;
mod revive;
mod seen;
#[cfg(test)]
mod simulation;
mod state;
pub(crate) mod turn;
mod wait;

use std::collections::BTreeMap;
use std::time::Duration;

use self::gate::Gate;
use self::link::Link;
pub use self::revive::revive;
pub use self::state::{RollState, Row, Stage, has_begun};
use self::turn::Turn;
use super::known::silent;
use super::progress::say;
use super::{CommandError, ask};
use quorate_base::ident::{HostName, counted};
use quorate_base::seal::PublicKey;
use quorate_cluster::report::Report;
use quorate_cluster::requests::StoreAccess;
use quorate_cluster::runtime::store_access;
use quorate_exchange::jobs::{Job, Task};

/// How long the store may take to record which failures the user has seen.
const SEEN_FAILURES_TIMEOUT: Duration = Duration::from_secs(5);

/// The public key of each host that gets the job through the store, and not over ssh.
type HostKeys = BTreeMap<HostName, PublicKey>;

/// A job on its way over the hosts.
pub struct Roll<'a> {
    /// How to reach the voters, for reports on the health of the cluster.
    pub access: StoreAccess,
    pub link: &'a Link,
    pub job: Job,
    /// The package of an upgrade, if it travels through the store. Otherwise empty.
    pub package: &'a [u8],
    /// Without a gate, the roll takes no lock, and runs even in an unhealthy cluster.
    pub gate: Option<Gate>,
    /// The largest number of hosts in one batch.
    pub serial: usize,
    /// The time limit for each wait: for the lock, for the gate (plus its pause), and for a batch
    /// (plus the timeout of a command).
    pub wait: Duration,
    pub start: RollStart,
    pub on_failure: OnFailure,
    pub on_unavailable: OnUnavailable,
    /// The progress of the selected hosts. It stays valid after an error or Ctrl-C.
    pub state: RollState,
    /// Receives the final row of each host as soon as it is known.
    pub print: &'a dyn Fn(&HostName, &Row),
}

/// Whether an earlier command has begun the job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RollStart {
    Fresh,
    /// `--resume`: the hosts that have already started the job only report their results.
    Resume,
}

/// What a roll does after the job has failed on a host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    /// Start no further batch.
    Halt,
    KeepGoing,
}

/// What a roll does if a host cannot take the job, for example because it is offline or paused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnUnavailable {
    /// Start the job on no host.
    Refuse,
    /// `--skip-unavailable`: leave the host out.
    Skip,
}

impl<'a> Roll<'a> {
    /// Runs the job. A host on which it fails gets a failed row, and causes no error. The caller
    /// releases the lock afterwards.
    pub async fn run(&mut self) -> Result<(), CommandError> {
        // This comes first, because a later error leaves open whether a host was asked.
        ask::check_right(&*self.link.store).await?;
        let turn = self.take_turn().await?;
        let keys = self.admit_hosts().await?;

        let hosts = counted(self.state.hosts_in(Stage::NotStarted).len(), "host");
        say("job", &format!("{} on {hosts}, {} at a time", self.job.id, self.serial));

        let accepted_failures = match self.start {
            RollStart::Fresh => Vec::new(),
            RollStart::Resume => self.collect_earlier_results().await?,
        };
        if let Some(turn) = &turn {
            self.upload_package(turn).await?;
        }

        while self.should_start_batch(&accepted_failures) {
            if let Err(error) = self.advance_by_one_batch(turn.as_ref(), &keys).await {
                // Once a host may have started the job, any error means an unfinished roll.
                let has_begun = self.state.has_begun();
                return Err(if has_begun { CommandError::late(error.sentence) } else { error });
            }
        }
        Ok(())
    }

    /// Returns the batches for a dry run, and starts nothing.
    pub async fn plan(&mut self) -> Result<Vec<Vec<HostName>>, CommandError> {
        self.admit_hosts().await?;

        let hosts = self.state.hosts_in(Stage::NotStarted);
        let Some(gate) = &self.gate else {
            return Ok(hosts.chunks(self.serial).map(<[_]>::to_vec).collect());
        };
        let report = self.check_cluster(gate).await?;
        Ok(gate.batches(&report, &hosts, self.serial))
    }

    /// Records that the user has seen the failures, so call this after printing the rows.
    pub async fn note_shown_failures(&self) {
        let note = seen::note(&*self.link.store, &self.job.id, &self.state);
        // An error does no harm: without the note, `--resume` only halts once more.
        drop(tokio::time::timeout(SEEN_FAILURES_TIMEOUT, note).await);
    }

    /// Takes the right to take hosts down, and checks the cluster. `None` without a gate.
    async fn take_turn(&self) -> Result<Option<Turn<'a>>, CommandError> {
        let Some(gate) = &self.gate else { return Ok(None) };
        let turn = Turn::take(self.link, &self.job.by, self.wait).await?;
        self.check_cluster(gate).await?;
        Ok(Some(turn))
    }

    /// Stores the package, if there is one. It shares the lease of the lock, and expires with it.
    async fn upload_package(&self, turn: &Turn<'_>) -> Result<(), CommandError> {
        if self.package.is_empty() {
            return Ok(());
        }
        say("storing", "the package");
        let id = self.job.id.to_string();
        ask::upload(&*self.link.store, &id, self.package, turn.lock.lease).await.map_err(silent)?;
        Ok(())
    }

    /// Whether hosts are left, and no failure halts the roll.
    fn should_start_batch(&self, accepted_failures: &[HostName]) -> bool {
        if self.state.hosts_in(Stage::NotStarted).is_empty() {
            return false;
        }
        match self.on_failure {
            OnFailure::KeepGoing => true,
            OnFailure::Halt => {
                let failed = self.state.hosts_in(Stage::Failed);
                failed.iter().all(|host| accepted_failures.contains(host))
            }
        }
    }

    async fn advance_by_one_batch(
        &mut self,
        turn: Option<&Turn<'_>>,
        keys: &HostKeys,
    ) -> Result<(), CommandError> {
        self.run_batch(turn, keys).await?;

        // A host may have become unavailable during the batch. The gate would stay closed for as
        // long as one of the remaining hosts is offline.
        if turn.is_some() && self.on_unavailable == OnUnavailable::Skip {
            self.admit_hosts().await?;
        }
        Ok(())
    }

    /// Prints the final row of a host, and records it.
    fn finish_host(&mut self, host: HostName, row: Row) {
        (self.print)(&host, &row);
        self.state.finish(host, row);
    }

    async fn read_cluster_report(&self) -> Result<Report, CommandError> {
        let report = store_access::report(self.access.clone()).await;
        report
            .ok_or_else(|| CommandError::failed("no member answers; see `quorate cluster status`"))
    }

    /// How long a host may take to run the job and to converge.
    fn host_time_limit(&self) -> Duration {
        match self.job.task {
            Task::Command { timeout_seconds, .. } => {
                self.wait + Duration::from_secs(timeout_seconds)
            }
            _ => self.wait,
        }
    }
}
