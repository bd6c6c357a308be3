//! The direction of a rollback: chooses the deploys and the steps, and says what each step stores.
//! [`super::rollback`] explains the records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::collector_wait::{CollectorHistory, CollectorWait, FinishedStep};
use super::collectors::Forecasts;
use super::host_wait::HostWait;
use super::machine::RolloutContext;
use super::rollback::{self, RollbackSteps};
use super::steps::{Step, given_order};
use super::{
    CheckPurpose, CheckRequest, DeployResult, Expectation, RollbackRequest, RollbackResult,
    RolloutCluster, RolloutOutcome, RolloutPrediction, RolloutProgress, RolloutSettings,
    StepResult, StopCause, rules,
};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::confirmation::PreviewRecord;
use quorate_exchange::deploys::health::BrokenTarget;
use quorate_exchange::deploys::progress::HostState;
use quorate_exchange::deploys::{DeployRecord, Deploys, RolledBack};
use quorate_exchange::exports::acks::Absence;

pub(super) enum RollbackCause {
    Asked(RollbackRequest),
    /// Nobody is asked, because the deploy is known to be bad.
    FailedStep(Box<DeployResult>),
}

/// What follows a decision about the whole rollback.
pub(super) enum RollbackPreparation {
    Check(CheckRequest),
    Confirm,
    Begin,
    Finish(Box<RolloutOutcome>),
}

pub(super) struct BackwardRollout {
    cause: RollbackCause,
    /// The cluster at the time of the check.
    checked: RolloutCluster,
    /// The deploys to take back, the oldest first. Each rollback also finishes the interrupted
    /// ones, and with an empty list, it does only that.
    ids: Vec<u64>,
    /// The hosts that each step adds. Empty if all go back at once.
    steps: Vec<Vec<String>>,
    /// The index of the current step. `None` stands for the step of an interrupted command.
    at: Option<usize>,
    /// The hosts to wait for.
    hosts: BTreeSet<HostName>,
    /// What the operator has confirmed.
    seen: PreviewRecord,
    expected: Expectation,
    collectors: CollectorHistory,
    start: Duration,
    /// The deploys after the current step.
    after: Deploys,
    /// The same after the first step, once that is stored.
    marked: Option<Deploys>,
}

impl BackwardRollout {
    pub(super) fn new(cause: RollbackCause) -> Self {
        BackwardRollout {
            cause,
            checked: RolloutCluster::default(),
            ids: Vec::new(),
            steps: Vec::new(),
            at: Some(0),
            hosts: BTreeSet::new(),
            seen: PreviewRecord::default(),
            expected: Expectation::default(),
            collectors: CollectorHistory::default(),
            start: Duration::ZERO,
            after: Deploys::default(),
            marked: None,
        }
    }

    pub(super) fn collectors(&mut self) -> &mut CollectorHistory {
        &mut self.collectors
    }

    /// The deploy whose step has failed.
    pub(super) fn failed_deploy(&self) -> Option<u64> {
        match &self.cause {
            RollbackCause::Asked(_) => None,
            RollbackCause::FailedStep(deploy) => Some(deploy.id),
        }
    }

    /// The deploy with which another command can finish this rollback, once it has begun.
    pub(super) fn unfinished(&self) -> Option<u64> {
        self.marked.as_ref().and_then(|_| self.numbers().pop())
    }

    /// The deploy whose interrupted rollback this one only finishes.
    fn continued(&self) -> Option<u64> {
        let RolloutCluster { deploys, hosts, .. } = &self.checked;
        deploys.unfinished_rollback(hosts).filter(|_| self.ids.is_empty())
    }

    /// The deploys that the output names.
    fn numbers(&self) -> Vec<u64> {
        self.continued().map_or_else(|| self.ids.clone(), |id| vec![id])
    }

    fn records(&self) -> Vec<&DeployRecord> {
        self.numbers().into_iter().filter_map(|id| self.checked.deploys.get(id)).collect()
    }

    /// The deploys that the hosts have after the last step.
    fn remaining(&self) -> Deploys {
        self.checked.deploys.with_finished_rollbacks().without(&self.ids)
    }

    /// Chooses the deploys to take back.
    ///
    /// This must come before the deploy lock. If two people roll back deploy 7 at the same time,
    /// both then choose 7, and the second one fails. Under the lock, the second one would find
    /// deploy 7 rolled back, and take back deploy 6 by mistake.
    pub(super) fn start(
        &mut self,
        context: &RolloutContext,
    ) -> Result<RollbackPreparation, StopCause> {
        self.checked = context.cluster.clone();
        match &self.cause {
            RollbackCause::FailedStep(deploy) => {
                if !rules::may_undo(deploy.id, &self.checked.deploys) {
                    return Err(StopCause::DeployOvertaken);
                }
                self.ids = vec![deploy.id];
                if let Some(target) = self.broken_target() {
                    return Err(StopCause::BrokenTarget(target));
                }
            }
            RollbackCause::Asked(request) => {
                self.ids = chosen_deploys(request, &self.checked)?;
                if let Some(from) = request.from
                    && self.ids.is_empty()
                    && !self.has_steps_left(from)
                {
                    let outcome = RolloutOutcome::AlreadyRolledBack(from);
                    return Ok(RollbackPreparation::Finish(Box::new(outcome)));
                }
            }
        }

        let purpose = if self.needs_order(context) {
            CheckPurpose::RollbackInSteps
        } else {
            CheckPurpose::Rollback
        };
        Ok(RollbackPreparation::Check(CheckRequest { purpose, after: self.remaining(), new: None }))
    }

    fn needs_order(&self, context: &RolloutContext) -> bool {
        !context.settings.steps.is_empty() || !self.order_to_reverse(context).is_empty()
    }

    /// The order that the operator gave the deploy, unless the rollback's own flags overrule it.
    fn order_to_reverse(&self, context: &RolloutContext) -> &[Vec<String>] {
        let RolloutSettings { steps, wait, .. } = &context.settings;
        let is_overruled =
            *steps == [Step::All] || !given_order(steps).is_empty() || wait.is_zero();
        if is_overruled && self.failed_deploy().is_none() {
            return &[];
        }
        let records = self.ids.iter().rev().filter_map(|id| self.checked.deploys.get(*id));
        records.map(|record| &record.order[..]).find(|order| !order.is_empty()).unwrap_or_default()
    }

    fn broken_target(&self) -> Option<BrokenTarget> {
        BrokenTarget::of(&self.ids, &self.checked.deploys, &self.checked.hosts)
    }

    fn has_steps_left(&self, id: u64) -> bool {
        let record = self.checked.deploys.get(id);
        self.continued().is_some() && record.is_some_and(|record| !record.later_steps().is_empty())
    }

    /// Takes the check, and chooses the hosts of each step.
    pub(super) fn plan_steps(
        &mut self,
        context: &mut RolloutContext,
        plan: RolloutPrediction,
    ) -> Result<RollbackPreparation, StopCause> {
        let remaining = self.remaining();
        if remaining.newest().is_none() {
            context.report(RolloutProgress::NoDeployLeft);
        }
        if self.needs_order(context) {
            self.steps = self.order(context, &plan, &remaining);
        } else if let Some(record) = self.continued().and_then(|id| self.checked.deploys.get(id)) {
            self.steps = record.later_steps().to_vec();
        }

        for (name, host) in &self.checked.hosts {
            if !self.steps.is_empty() && host.absence() == Some(Absence::Paused) {
                self.expected.not_awaited.insert(name.clone());
            }
        }
        self.expected.probe_timeouts = plan.probe_timeouts;
        self.seen.withdrawals = plan.withdrawals;
        self.hosts = plan.hosts.into_iter().collect();
        self.collectors = CollectorHistory::new(plan.collectors);

        let RollbackCause::Asked(request) = self.cause else {
            quorate_exchange::deploys::confirmation::remove_confirmed_drops(
                &mut self.seen.withdrawals,
            );
            context.report(RolloutProgress::TurningBack(plan.harms));
            self.leave_out_unreached_hosts();
            return Ok(RollbackPreparation::Begin);
        };
        self.must_be_exact(request.to, &plan.damaged)?;
        if let Some((target, from)) = self.broken_target().zip(self.ids.last()) {
            context.report(RolloutProgress::ReturnsToBroken(*from, target));
        }
        if request.is_dry_run {
            let outcome =
                RolloutOutcome::Planned { ids: self.numbers(), steps: self.steps.clone() };
            return Ok(RollbackPreparation::Finish(Box::new(outcome)));
        }
        if self.steps.len() > 1 && context.settings.wait.is_zero() {
            return Err(StopCause::StepsNeedWait);
        }
        // The record of an interrupted rollback already has the consent for all its steps.
        if self.ids.is_empty() {
            return Ok(RollbackPreparation::Begin);
        }
        Ok(RollbackPreparation::Confirm)
    }

    /// The failed deploy has not waited for the other hosts either.
    fn leave_out_unreached_hosts(&mut self) {
        let records = self.records();
        let waiting = self.checked.deploys.waiting_hosts(&self.checked.hosts);
        let is_reached = |host: &&HostName| {
            records.iter().any(|record| record.is_for(host)) || waiting.contains(host)
        };
        self.hosts = self.hosts.iter().filter(is_reached).cloned().collect();
    }

    fn order(
        &self,
        context: &mut RolloutContext,
        plan: &RolloutPrediction,
        remaining: &Deploys,
    ) -> Vec<Vec<String>> {
        let mut broken = BTreeSet::new();
        if let RollbackCause::FailedStep(deploy) = &self.cause {
            let step = &deploy.last_step;
            // A collecting host recovers only when the exports that it cannot use are gone.
            broken = &step.exporters | &step.stopping;
            for (host, state) in &step.states {
                if state.has_failed() && !step.expected.excuses(host, state) {
                    broken.insert(host.clone());
                }
            }
        }

        let RolloutCluster { deploys, hosts, .. } = &self.checked;
        let old = Expectation { old_failures: plan.old_failures.clone(), ..Expectation::default() };
        let mut returning = BTreeMap::new();
        for name in &plan.hosts {
            if assigned(deploys, name) != assigned(remaining, name) {
                returning.insert(name.clone(), plan.tries.get(name).cloned().unwrap_or_default());
            }
            if rollback::is_broken(name, &hosts[name], deploys, &old) {
                broken.insert(name.clone());
            }
        }

        let wanted = RollbackSteps {
            steps: &context.settings.steps,
            shifts: &plan.shifts,
            reversed: self.order_to_reverse(context),
        };
        rollback::order(&wanted, returning, &broken, hosts)
    }

    /// Fails unless each host gets the deploy that it had. The operator wants to return to `to`.
    fn must_be_exact(&self, to: Option<u64>, damaged: &BTreeSet<u64>) -> Result<(), StopCause> {
        let RolloutCluster { deploys, hosts, .. } = &self.checked;
        let followers = || hosts.iter().filter(|(_, host)| host.follows());
        let names = followers().map(|(name, _)| name);
        let finished = deploys.with_finished_rollbacks();
        finished.check_return(&self.ids, to, names).map_err(StopCause::RollbackRefused)?;

        let remaining = self.remaining();
        for (name, host) in followers() {
            let Some(id) = assigned(&remaining, name) else { continue };
            let changes = assigned(deploys, name).is_some_and(|current| current != id);
            if damaged.contains(&id) && changes && host.runs() != Some(id) {
                return Err(StopCause::DamagedTarget { host: name.clone(), id });
            }
        }
        Ok(())
    }

    /// Call this before the first step.
    pub(super) fn begin(&mut self, context: &RolloutContext, seen: &PreviewRecord) {
        self.seen.merge(seen);
        self.start = context.now;
        // The hosts of an interrupted step may still be restarting their services.
        if self.continued().is_some() {
            self.at = None;
        }
    }

    /// Whether an earlier command has stored the current step.
    pub(super) fn is_step_stored(&self) -> bool {
        self.at.is_none()
    }

    fn is_last_step(&self) -> bool {
        self.at.is_some_and(|at| at + 1 >= self.steps.len())
    }

    /// The records that the current step must write. Call this with the deploy lock.
    pub(super) fn step_records(
        &mut self,
        context: &RolloutContext,
    ) -> Result<Vec<(u64, DeployRecord)>, StopCause> {
        let deploys = &context.cluster.deploys;
        let next = self.at.map_or(0, |at| at + 1);
        let later = self.steps.get(next..).unwrap_or_default();
        let mut records = deploys.keep_waiting(later);
        match &self.marked {
            // Somebody else may have begun another rollback meanwhile.
            Some(marked) => records.retain(|(id, _)| {
                marked.get(*id).is_some_and(|record| record.rolled_back.is_some())
            }),
            None => records.extend(self.marks(context, later)?),
        }
        self.after = deploys.with(records.clone());
        Ok(records)
    }

    /// The records that mark the deploys as rolled back. The hosts of `later` keep them for now.
    fn marks(
        &self,
        context: &RolloutContext,
        later: &[Vec<String>],
    ) -> Result<Vec<(u64, DeployRecord)>, StopCause> {
        let deploys = &context.cluster.deploys;
        let targets = |all: &Deploys| -> Vec<_> {
            all.active().map(|(id, record)| (id, record.on.clone())).collect()
        };
        if targets(deploys) != targets(&self.checked.deploys) {
            let newest = deploys.newest().map(|(id, record)| (id, record.by.clone()));
            return Err(StopCause::RollbackOvertaken(newest));
        }

        let mut seen = self.seen.clone();
        let mut records = Vec::new();
        for (id, record) in deploys.iter().filter(|(id, _)| self.ids.contains(id)) {
            let back = RolledBack {
                by: context.settings.by.clone(),
                at: context.now.as_secs(),
                highest: deploys.iter().next_back().map(|(id, _)| id),
                automatic: self.failed_deploy().is_some(),
                // Only the oldest deploy has the preview.
                undocmds: Some(std::mem::take(&mut seen)),
                later: later.to_vec(),
            };
            records.push((id, DeployRecord { rolled_back: Some(back), ..record.clone() }));
        }
        Ok(records)
    }

    /// Call this once the current step is in the store.
    pub(super) fn await_hosts(&mut self, context: &mut RolloutContext) -> HostWait {
        let mut hosts = self.hosts.clone();
        let expected = self.expected.clone();
        let Some(at) = self.at else {
            let RolloutCluster { deploys, hosts: before, .. } = &self.checked;
            let waiting = deploys.waiting_hosts(before);
            hosts.retain(|host| !waiting.contains(&host));
            return HostWait::begin(context, hosts, before.clone(), deploys.clone(), expected);
        };

        if self.marked.is_none() {
            self.marked = Some(self.after.clone());
            context.report(RolloutProgress::MarkedRolledBack(self.numbers()));
            context.note_earlier_outcomes();
        }
        if self.steps.len() > 1 {
            context.report(RolloutProgress::StepBack { steps: self.steps.clone(), at });
        }

        // The last step answers for the whole rollback, also for a host that was lost on the way.
        let before = if self.is_last_step() {
            self.checked.hosts.clone()
        } else {
            hosts.retain(|host| self.steps[at].contains(&host.to_string()));
            context.cluster.hosts.clone()
        };
        HostWait::begin(context, hosts, before, self.after.clone(), expected)
    }

    pub(super) fn note_hosts(&mut self, context: &mut RolloutContext, step: &StepResult) {
        // A host that is not ready in time delays no later step.
        for (host, state) in &step.states {
            if matches!(state, HostState::Busy(_) | HostState::Blocked(_)) {
                self.expected.not_awaited.insert(host.clone());
            }
        }
        if self.at.is_some() && !self.is_last_step() {
            context.report(RolloutProgress::WentBack(step.states.clone()));
        }
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.steps.is_empty() || self.is_step_stored()
    }

    pub(super) fn await_collectors(
        &mut self,
        context: &RolloutContext,
        step: &StepResult,
        now: &RolloutCluster,
    ) -> CollectorWait {
        let finished = FinishedStep {
            before: (!self.is_step_stored()).then_some(&context.cluster.exports),
            hosts: &step.states,
            expected: &self.expected,
            forecasts: &Forecasts::new(),
            ends_on_failure: false,
        };
        self.collectors.after_step(&finished, now, context.settings.wait)
    }

    /// Moves on to the next step, if there is one.
    pub(super) fn advance(&mut self) -> bool {
        if self.is_last_step() {
            return false;
        }
        self.at = Some(self.at.map_or(0, |at| at + 1));
        true
    }

    pub(super) fn outcome(
        &self,
        context: &RolloutContext,
        last_step: StepResult,
    ) -> RolloutOutcome {
        let has_waited = !context.settings.wait.is_zero();
        let result = RollbackResult {
            ids: self.numbers(),
            newest: self.marked.as_ref().and_then(Deploys::newest).map(|(id, _)| id),
            states: last_step.states,
            collectors: self.collectors.outcomes.clone(),
            undoing: if has_waited { self.hosts.clone() } else { BTreeSet::new() },
            duration: context.now.saturating_sub(self.start),
        };
        match &self.cause {
            RollbackCause::Asked(_) => RolloutOutcome::RolledBack(result),
            RollbackCause::FailedStep(deploy) => {
                RolloutOutcome::TurnedBack(DeployResult::clone(deploy), result)
            }
        }
    }
}

fn chosen_deploys(
    request: &RollbackRequest,
    cluster: &RolloutCluster,
) -> Result<Vec<u64>, StopCause> {
    let deploys = &cluster.deploys;
    let newest = deploys.newest().map(|(id, _)| id);
    let is_interrupted = deploys.unfinished_rollback(&cluster.hosts) > newest;
    let ids = match request.from {
        Some(from) => deploys.roll_back_from(from, request.to),
        // Repeating an interrupted command must not take back a further deploy.
        None if is_interrupted && (request.to.is_none() || request.to == newest) => Ok(Vec::new()),
        None => deploys.roll_back(request.to),
    };
    ids.map_err(StopCause::RollbackRefused)
}

fn assigned(deploys: &Deploys, host: &HostName) -> Option<u64> {
    deploys.of_host(host).map(|(id, _)| id)
}
