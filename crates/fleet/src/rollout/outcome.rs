//! How a step and a whole rollout end.

use std::collections::BTreeSet;
use std::time::Duration;

use super::collectors::Outcome;
use super::steps::StepError;
use super::verdict::DeployVerdict;
use super::{CollectorOutcomes, Expectation, rules};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::health::BrokenTarget;
use quorate_exchange::deploys::progress::{HostState, HostStates, KnownHosts};
use quorate_exchange::deploys::{Deploys, Refused, RollbackRefused};

#[derive(Clone, Debug)]
pub enum RolloutOutcome {
    /// The deploy stays active. Without steps, it may have failed.
    Deployed(DeployResult),
    /// A step has failed, and the deploy was rolled back.
    TurnedBack(DeployResult, RollbackResult),
    RolledBack(RollbackResult),
    /// An earlier command has rolled this deploy back, and no step is left.
    AlreadyRolledBack(u64),
    /// What a rollback would do, after a dry run.
    Planned {
        ids: Vec<u64>,
        steps: Vec<Vec<String>>,
    },
}

/// What one step has found.
#[derive(Clone, Debug, Default)]
pub struct StepResult {
    pub states: HostStates,
    pub expected: Expectation,
    /// The hosts that only wait for their turn or for a person.
    pub waiting: BTreeSet<HostName>,
    /// A host of a later step that they wait for.
    pub needed: Option<HostName>,
    /// The host on which an earlier change has failed, if the waiting hosts want that change.
    pub stopped_by: Option<String>,
    /// The hosts on which this deploy's change has failed, so that no other host takes it.
    pub stopping: BTreeSet<HostName>,
    pub collectors: CollectorOutcomes,
    /// The hosts whose exports the step has changed.
    pub exporters: BTreeSet<HostName>,
    /// The errors of the failed resources, each with its host.
    pub errors: Vec<(HostName, String)>,
}

impl StepResult {
    /// Whether the step is unfinished only because of the waiting hosts. That says nothing against
    /// the deploy.
    pub(super) fn only_waits(&self, id: u64) -> bool {
        let mut others = self.clone();
        others.states.retain(|host, _| !self.waiting.contains(host));
        !self.waiting.is_empty() && !others.fails_deploy(id)
    }

    pub(super) fn fails_deploy(&self, id: u64) -> bool {
        !self.stopping.is_empty()
            || rules::has_failed(id, &self.states, &self.expected)
            || self.collectors.values().any(Outcome::fails_step)
    }
}

#[derive(Clone, Debug)]
pub struct DeployResult {
    pub id: u64,
    /// Whether the last step has written the deploy's record.
    pub is_new: bool,
    pub last_step: StepResult,
    /// The last outcome on each collecting host, in any step.
    pub collectors: CollectorOutcomes,
}

impl DeployResult {
    pub fn has_failed(&self) -> bool {
        self.last_step.fails_deploy(self.id)
    }

    /// `deploys` and `hosts` are those after the last step.
    pub fn verdict(&self, deploys: &Deploys, hosts: &KnownHosts) -> DeployVerdict {
        let step = &self.last_step;
        let is_overtaken = |state: &HostState| match state {
            HostState::Converged(runs, _) => *runs < Some(self.id),
            _ => false,
        };
        if !step.stopping.is_empty() || step.states.values().any(is_overtaken) {
            return DeployVerdict::Failed;
        }

        let mut states = step.states.clone();
        states.retain(|host, state| !(state.has_failed() && step.expected.excuses(host, state)));
        let mut verdict = match deploys.get(self.id) {
            Some(record) => DeployVerdict::of(record, states.values(), hosts),
            None => states.values().map(DeployVerdict::of_host).fold(DeployVerdict::Done, Ord::max),
        };
        for outcome in step.collectors.values() {
            if matches!(outcome, Outcome::Late(_)) {
                verdict = verdict.max(DeployVerdict::Unfinished);
            } else if outcome.fails_step() {
                verdict = DeployVerdict::Failed;
            }
        }
        verdict
    }
}

#[derive(Clone, Debug)]
pub struct RollbackResult {
    pub ids: Vec<u64>,
    /// The newest remaining deploy.
    pub newest: Option<u64>,
    pub states: HostStates,
    /// The last outcome on each collecting host, in any step.
    pub collectors: CollectorOutcomes,
    /// The hosts that may have undone something by now.
    pub undoing: BTreeSet<HostName>,
    pub duration: Duration,
}

/// A rollout that has stopped early, and what it has left in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutError {
    pub cause: StopCause,
    /// The deploy that some hosts have got already.
    pub unfinished_deploy: Option<u64>,
    /// The deploy whose rollback has steps left.
    pub unfinished_rollback: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// An effect has failed, with this text.
    Failed(String),
    Refused(Refused),
    RollbackRefused(RollbackRefused),
    NoSteps(StepError),
    /// There are steps, but no time to wait for them.
    StepsNeedWait,
    /// These hosts are blocked, or have not got their turn in time. Nothing has failed.
    NoTurn(Vec<HostName>),
    /// The same, because they wait for a host that the operator's order puts after them.
    WrongOrder {
        waiting: Vec<HostName>,
        needed: HostName,
    },
    /// The same, because the change that they want has failed on this host before.
    StoppedChange {
        waiting: Vec<HostName>,
        failed_on: String,
    },
    /// The operator has demanded that these hosts are online.
    Offline(Vec<HostName>),
    /// This host got the deploy from an earlier command, and is offline now.
    LostHost(HostName),
    /// The cluster has changed, and the host would run an `undocmd` that the operator has not seen.
    UnseenCommand {
        host: HostName,
        resource: String,
    },
    /// The same for another change that needs consent.
    UnseenHarm {
        host: HostName,
        subject: String,
    },
    /// A rollback would give the host a deploy whose files are damaged.
    DamagedTarget {
        host: HostName,
        id: u64,
    },
    /// The deploy of a failed step is not rolled back, because the one before it is broken.
    BrokenTarget(BrokenTarget),
    /// The deploy of a failed step is no longer the newest one.
    DeployOvertaken,
    /// The deploys have changed since the check of a rollback. With the newest one and its author.
    RollbackOvertaken(Option<(u64, String)>),
}
