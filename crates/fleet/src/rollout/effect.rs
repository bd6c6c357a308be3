//! What a rollout has its driver do, and what the driver tells it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::collectors::Forecasts;
use super::steps::Changes;
use super::{DeployResult, Expectation, OldFailures, RolloutError, RolloutOutcome, StepResult};
use crate::plan::shifts::ServiceShifts;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::confirmation::{PreviewRecord, Withdrawals};
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::deploys::health::BrokenTarget;
use quorate_exchange::deploys::progress::{HostStates, KnownHosts};
use quorate_exchange::deploys::{DeployRecord, Deploys};
use quorate_exchange::exports::Exports;
use quorate_exchange::exports::acks::Request;
use quorate_protocol::status::Pause;

/// The driver carries out the effects in their order. An effect with an answer is the last one of
/// its list, and the next event must be that answer or [`RolloutEvent::Failed`].
#[derive(Clone, Debug)]
pub enum RolloutEffect {
    /// Answer: [`RolloutEvent::Cluster`].
    ReadCluster,
    /// Answer: [`RolloutEvent::Deploys`], within this time.
    ReadDeploys(Duration),
    /// Answer: [`RolloutEvent::Digest`].
    ReadDigest,
    /// Compile a change for the cluster that was read last. Answer: [`RolloutEvent::Checked`].
    Check(CheckRequest),
    /// Show what the check has found, and obtain the consent for its harms. The operator has seen
    /// these commands before. Answer: [`RolloutEvent::Confirmed`].
    Confirm(PreviewRecord),

    /// Write without the deploy lock, if the deploys are still those that were read last. Answer:
    /// [`RolloutEvent::Stored`] or [`RolloutEvent::NeedsLock`].
    TryStore(Box<DeployUpload>),
    /// Take the deploy lock, and then read the cluster. Answer: [`RolloutEvent::Cluster`].
    Lock,
    /// Write under the lock. Answer: [`RolloutEvent::Stored`].
    Store(Box<DeployUpload>),
    /// Write these records in one transaction, under the lock. Answer: [`RolloutEvent::Stored`].
    StoreRecords(Vec<(u64, DeployRecord)>),
    /// Release the lock, if it is held.
    Unlock,
    /// Copy the failed and recovered hosts of these records to the store, and their health.
    NoteOutcomes(BTreeMap<u64, DeployRecord>),
    /// Remove the deploys that nobody needs any more.
    Clean,

    /// Begin to send [`RolloutEvent::Hosts`] and [`RolloutEvent::Deploys`]. The rollout has this
    /// state of the hosts so far. Answer: [`RolloutEvent::Watching`].
    Watch(KnownHosts),
    /// Keep this request in the store, and begin to send [`RolloutEvent::Hosts`]. Answer:
    /// [`RolloutEvent::Asked`].
    AskCollectors(Request, KnownHosts),
    /// End what `Watch` or `AskCollectors` has begun.
    Unwatch,
    /// Send [`RolloutEvent::Due`] at this time, unless another event comes first.
    WakeAt(Duration),
    /// Answer: [`RolloutEvent::Unhealthy`] at the first failure that `expected` does not excuse, or
    /// else [`RolloutEvent::Cluster`] after `time`, or as soon as a host has stopped the deploy.
    WatchHealth {
        hosts: BTreeSet<HostName>,
        expected: Box<Expectation>,
        time: Duration,
    },
    /// Ask these hosts why their resources have failed. Answer: [`RolloutEvent::Errors`].
    AskErrors(Vec<HostName>),

    Report(RolloutProgress),
    /// The last effect.
    Finish(Box<Result<RolloutOutcome, RolloutError>>),
}

#[derive(Clone, Debug)]
pub enum RolloutEvent {
    /// Also the first event.
    Cluster(RolloutCluster),
    Deploys(Deploys),
    /// The digest of the exports in the store.
    Digest(String),
    Checked(Box<RolloutPrediction>),
    /// All commands that the operator has seen now.
    Confirmed(PreviewRecord),
    Stored,
    NeedsLock,
    Watching,
    /// The revision that identifies the request. It comes again if the driver has had to repeat the
    /// request.
    Asked(i64),
    /// The hosts that have changed.
    Hosts(KnownHosts),
    Due,
    Unhealthy(HostStates),
    Errors(Vec<(HostName, String)>),
    /// An effect has failed. The text is for the operator.
    Failed(String),
}

/// What the store had at one moment.
#[derive(Clone, Debug, Default)]
pub struct RolloutCluster {
    pub deploys: Deploys,
    pub hosts: KnownHosts,
    pub exports: Exports,
    /// Hosts that have received all of `exports` report this digest.
    pub digest: String,
    /// The revision of the newest publisher record.
    pub published: i64,
}

#[derive(Clone, Debug)]
pub struct CheckRequest {
    pub purpose: CheckPurpose,
    /// The deploys after the change.
    pub after: Deploys,
    /// The number of the new deploy among them. `None` for a rollback.
    pub new: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckPurpose {
    Deploy,
    /// `begun` is an unfinished rollout of the same files.
    DeployInSteps {
        begun: Option<u64>,
    },
    OneStep,
    Rollback,
    RollbackInSteps,
}

/// The results of a check that a rollout depends on.
#[derive(Clone, Debug, Default)]
pub struct RolloutPrediction {
    /// The hosts that the change is meant for.
    pub hosts: Vec<HostName>,
    /// What each host tries by taking the change.
    pub tries: BTreeMap<HostName, Changes>,
    pub shifts: ServiceShifts,
    /// The longest `timeout` among the probes of each host.
    pub probe_timeouts: BTreeMap<HostName, Duration>,
    pub old_failures: BTreeMap<HostName, OldFailures>,
    pub collectors: Forecasts,
    /// The deploys whose files are damaged.
    pub damaged: BTreeSet<u64>,
    /// The largest number of resources that one host may undo.
    pub most_undone: usize,
    pub withdrawals: Withdrawals,
    pub moves: Vec<ExportMove>,
    pub harms: DestructiveChanges,
}

#[derive(Clone, Debug)]
pub struct DeployUpload {
    pub id: u64,
    pub record: DeployRecord,
    /// False if the store has the files already.
    pub has_files: bool,
}

/// What the operator is told while a rollout runs.
#[derive(Clone, Debug)]
pub enum RolloutProgress {
    /// What will cause no rollback, by host.
    Excused(Vec<(HostName, RolloutExcuse)>),
    /// These absent hosts have changes that no step can try.
    Untried(Vec<HostName>),
    /// A failed step will not be rolled back, because the deploy before this one is broken.
    NoWayBack(BrokenTarget),
    /// The deploy goes to these hosts or patterns. `None` means all hosts.
    StepForward {
        number: u32,
        count: u32,
        on: Option<Vec<String>>,
    },
    Stored {
        id: u64,
        is_new: bool,
    },
    WatchingHealth(Duration),
    /// Another step follows this one, in either direction.
    StepEnded(Box<DeployResult>),
    /// The host has interrupted a service although its drain failed, as this text says.
    FailedDrain(HostName, String),

    NoDeployLeft,
    /// The rollback of the deploy with this number returns to a broken one.
    ReturnsToBroken(u64, BrokenTarget),
    /// The rollback of a failed step begins, and asks for no consent to these changes.
    TurningBack(DestructiveChanges),
    MarkedRolledBack(Vec<u64>),
    /// The step with the index `at` has begun.
    StepBack {
        steps: Vec<Vec<String>>,
        at: usize,
    },
    WentBack(HostStates),
    CollectorsWentBack(Box<StepResult>),
    CollectorsNotAsked(String),

    /// The reason is that of the first host that gives one.
    WaitingForHosts {
        hosts: Vec<String>,
        reason: Option<String>,
    },
    WaitingForCollectors {
        hosts: Vec<String>,
        is_delayed_by_rule: bool,
    },
    /// A long wait has reached this limit, and some hosts are still busy.
    WaitEnded(Duration),
}

#[derive(Clone, Debug)]
pub enum RolloutExcuse {
    Paused(Pause),
    /// This resource fails without the deploy too.
    OldFailure(String),
    /// A service with a lock does not work.
    Unhealthy,
}
