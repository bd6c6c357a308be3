//! The direction of a deploy: plans its steps, and says what each one stores and expects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::collector_wait::{CollectorHistory, CollectorWait, FinishedStep};
use super::collectors::Forecasts;
use super::host_wait::HostWait;
use super::machine::RolloutContext;
use super::steps::{given_order, stages};
use super::turn_order::TurnOrder;
use super::{
    CheckPurpose, CheckRequest, DeployRequest, DeployResult, DeployUpload, Expectation,
    OldFailures, RolloutCluster, RolloutEffect, RolloutExcuse, RolloutPrediction, RolloutProgress,
    StepResult, StopCause, rules,
};
use quorate_base::ident::HostName;
use quorate_engine::undo;
use quorate_exchange::deploys::confirmation::PreviewRecord;
use quorate_exchange::deploys::health::BrokenTarget;
use quorate_exchange::deploys::progress::KnownHosts;
use quorate_exchange::deploys::{DeployRecord, Deploys, Submission, health, progress};
use quorate_exchange::exports::acks::Absence;

pub(super) struct ForwardRollout {
    request: DeployRequest,
    /// The first check. The operator has seen its harms.
    plan: RolloutPrediction,
    /// What the operator has confirmed.
    seen: PreviewRecord,
    /// See [`stages`]. Empty if all hosts get the deploy at once.
    stages: Vec<Option<Vec<String>>>,
    order: TurnOrder,
    /// The index of the current stage.
    at: usize,
    /// The stages that are still to be checked before the first one is stored.
    unchecked: Vec<Vec<String>>,
    expected: Expectation,
    /// The prediction for the current step alone.
    forecasts: Forecasts,
    collectors: CollectorHistory,
    /// The number under which the current step has the deploy.
    id: u64,
    /// The deploys after the current step.
    after: Deploys,
    /// The deploy that an earlier or the current step has given to some hosts.
    pub(super) stored: Option<u64>,
}

impl ForwardRollout {
    pub(super) fn new(request: DeployRequest) -> Self {
        ForwardRollout {
            request,
            plan: RolloutPrediction::default(),
            seen: PreviewRecord::default(),
            stages: Vec::new(),
            order: TurnOrder::default(),
            at: 0,
            unchecked: Vec::new(),
            expected: Expectation::default(),
            forecasts: Forecasts::new(),
            collectors: CollectorHistory::default(),
            id: 0,
            after: Deploys::default(),
            stored: None,
        }
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.stages.is_empty()
    }

    /// Without steps, the hosts of a deploy for all have the same exports when they have converged.
    /// Only the withdrawal of a moved export comes later.
    pub(super) fn awaits_collectors(&self, context: &RolloutContext) -> bool {
        let has_later_effects = self.request.record.on.is_some() || !self.plan.moves.is_empty();
        self.has_steps() || (has_later_effects && !context.settings.wait.is_zero())
    }

    pub(super) fn healthy_for(&self) -> Option<Duration> {
        self.request.healthy_for
    }

    pub(super) fn collectors(&mut self) -> &mut CollectorHistory {
        &mut self.collectors
    }

    /// The number of the current step, and of all steps.
    fn position(&self) -> Option<(u32, u32)> {
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        self.has_steps().then(|| (number(self.at + 1), number(self.stages.len())))
    }

    /// The hosts that the current step names. The step `all` names none.
    fn testers(&self) -> Option<Vec<String>> {
        self.stages.get(self.at).cloned().flatten()
    }

    fn targets(&self) -> Option<Vec<String>> {
        self.testers().or_else(|| self.request.record.on.clone())
    }

    /// The deploy that the current step would store if the store did not have its files.
    fn as_new_deploy(&self, context: &RolloutContext) -> (u64, DeployRecord) {
        let at = context.now.as_secs();
        let record = DeployRecord { on: self.targets(), at, ..self.request.record.clone() };
        rules::next_deploy(record, &context.cluster.deploys, &context.cluster.hosts)
    }

    fn submission(&self, context: &RolloutContext) -> Result<Submission, StopCause> {
        let RolloutCluster { deploys, hosts, .. } = &context.cluster;
        let record = DeployRecord { on: self.targets(), ..self.request.record.clone() };
        let terms = (self.request.again, self.request.after);
        rules::submission(&record, terms, deploys, hosts).map_err(StopCause::Refused)
    }

    /// The deploy of the same files that an earlier command has begun.
    fn begun<'c>(&self, cluster: &'c RolloutCluster) -> Option<(u64, &'c DeployRecord)> {
        let (id, record) = cluster.deploys.newest()?;
        let is_last_change = cluster.deploys.unfinished_rollback(&cluster.hosts) < Some(id);
        (record.sha256 == self.request.record.sha256 && is_last_change).then_some((id, record))
    }

    /// With `--require-online`, fails if a target of the current step is offline.
    pub(super) fn must_be_online(&self, context: &RolloutContext) -> Result<(), StopCause> {
        if !self.request.require_online {
            return Ok(());
        }
        let record = DeployRecord { on: self.targets(), ..self.request.record.clone() };
        let mut offline = Vec::new();
        for (name, host) in &context.cluster.hosts {
            if host.follows() && !host.online && record.is_for(name) {
                offline.push(name.clone());
            }
        }
        if offline.is_empty() { Ok(()) } else { Err(StopCause::Offline(offline)) }
    }

    fn check(&self, context: &RolloutContext, purpose: CheckPurpose) -> CheckRequest {
        let (id, record) = self.as_new_deploy(context);
        CheckRequest { purpose, after: context.cluster.deploys.with([(id, record)]), new: Some(id) }
    }

    /// The first check. `None` if the hosts have these files already, and need only a wait.
    pub(super) fn start(
        &self,
        context: &RolloutContext,
    ) -> Result<Option<CheckRequest>, StopCause> {
        self.must_be_online(context)?;
        if let Submission::Nothing(_) = self.submission(context)? {
            return Ok(None);
        }
        let purpose = if context.settings.steps.is_empty() {
            CheckPurpose::Deploy
        } else {
            CheckPurpose::DeployInSteps { begun: self.begun(&context.cluster).map(|(id, _)| id) }
        };
        Ok(Some(self.check(context, purpose)))
    }

    /// Takes the first check. Returns the commands that an earlier command has shown.
    pub(super) fn set_plan(
        &mut self,
        context: &RolloutContext,
        plan: RolloutPrediction,
    ) -> PreviewRecord {
        // Without consent for so many undos, the rollout ends before it stores anything.
        if plan.most_undone > undo::LIMIT {
            self.request.allow_undo = self.request.allow_undo.max(Some(plan.most_undone));
        }
        self.plan = plan;
        self.expected.probe_timeouts = std::mem::take(&mut self.plan.probe_timeouts);
        let begun = self.begun(&context.cluster);
        begun.and_then(|(_, record)| record.undocmds.clone()).unwrap_or_default()
    }

    /// Chooses the hosts of each step. Returns the survey that comes before the first one.
    pub(super) fn plan_steps(
        &mut self,
        context: &mut RolloutContext,
        seen: PreviewRecord,
    ) -> Result<Option<CollectorWait>, StopCause> {
        self.seen = seen;
        self.seen.withdrawals.append(&mut self.plan.withdrawals);
        if context.settings.steps.is_empty() {
            self.collectors = CollectorHistory::from_reports(&context.cluster.hosts);
            return Ok(None);
        }
        let begun = self.begun(&context.cluster).map(|(_, record)| record.clone());
        if let Some(begun) = &begun
            && let Some(host) = rules::lost_host(begun, &context.cluster.hosts)
        {
            return Err(StopCause::LostHost(host.clone()));
        }
        self.excuse_hosts(context);

        let mut online = BTreeMap::new();
        let mut absent = BTreeMap::new();
        for host in &self.plan.hosts {
            let Some(changes) = self.plan.tries.remove(host) else { continue };
            let is_paused = self.expected.not_awaited.contains(host);
            if context.cluster.hosts[host].is_reporting() && !is_paused {
                online.insert(host.clone(), changes);
            } else {
                absent.insert(host.clone(), changes);
            }
        }
        let given = given_order(&context.settings.steps);
        let is_given = !given.is_empty();
        self.order = TurnOrder::new(&online, &context.cluster.hosts, &self.plan.shifts, given);
        self.stages = stages(&context.settings.steps, &online, begun.as_ref(), &self.order.waves)
            .map_err(StopCause::NoSteps)?;
        if is_given {
            self.unchecked = self.stages.iter().skip(1).flatten().cloned().collect();
        }
        if let Some(target) = self.broken_target(context) {
            context.report(RolloutProgress::NoWayBack(target));
        }
        let untried = rules::untried(&online, &absent);
        if self.stages.last() == Some(&None) && !untried.is_empty() {
            context.report(RolloutProgress::Untried(untried));
        }

        self.collectors = CollectorHistory::new(std::mem::take(&mut self.plan.collectors));
        Ok(Some(CollectorWait::survey(&context.cluster.hosts, begun.as_ref())))
    }

    /// The broken deploy to which a failed step would have to return.
    fn broken_target(&self, context: &RolloutContext) -> Option<BrokenTarget> {
        let RolloutCluster { deploys, hosts, .. } = &context.cluster;
        if let Some((id, _)) = self.begun(&context.cluster) {
            return BrokenTarget::of(&[id], deploys, hosts);
        }
        let (id, record) = self.as_new_deploy(context);
        let record = DeployRecord { on: self.request.record.on.clone(), ..record };
        BrokenTarget::of(&[id], &deploys.with([(id, record)]), hosts)
    }

    /// The check of a later step in the operator's order, whose errors must not show only halfway.
    pub(super) fn next_order_check(&mut self, context: &RolloutContext) -> Option<CheckRequest> {
        let on = Some(self.unchecked.pop()?);
        let (id, record) = self.as_new_deploy(context);
        let after = context.cluster.deploys.with([(id, DeployRecord { on, ..record })]);
        Some(CheckRequest { purpose: CheckPurpose::OneStep, after, new: Some(id) })
    }

    /// Notes the pauses and failures from before the first step. They cause no rollback.
    fn excuse_hosts(&mut self, context: &mut RolloutContext) {
        self.expected.old_failures = std::mem::take(&mut self.plan.old_failures);
        let begun = self.begun(&context.cluster).map(|(id, _)| id);
        let mut excuses = Vec::new();
        for name in &self.plan.hosts {
            let host = &context.cluster.hosts[name];
            if !host.online {
                continue;
            }
            if let Some(pause) = host.status().and_then(|status| status.paused.clone()) {
                self.expected.not_awaited.insert(name.clone());
                excuses.push((name.clone(), RolloutExcuse::Paused(pause)));
            }
            for resource in self.expected.old_failures.get(name).iter().flat_map(|old| &old.names) {
                excuses.push((name.clone(), RolloutExcuse::OldFailure(resource.clone())));
            }
            // An interrupted command may have broken the host with this very deploy.
            let has_begun = begun.is_some() && host.runs() == begun;
            if let Some(turns) = host.turns()
                && turns.is_unhealthy()
                && !(has_begun && turns.has_failed_turn())
            {
                let none = OldFailures { names: Vec::new(), count: 0 };
                let old = self.expected.old_failures.entry(name.clone()).or_insert(none);
                old.names.extend(turns.symptoms().cloned());
                excuses.push((name.clone(), RolloutExcuse::Unhealthy));
            }
        }
        if !excuses.is_empty() {
            context.report(RolloutProgress::Excused(excuses));
        }
    }

    pub(super) fn begin_step(&mut self, context: &mut RolloutContext) {
        self.expected.testers = self.testers().unwrap_or_default();
        let later = self.testers().map(|testers| self.order.later_hosts(&testers));
        self.expected.later_hosts = later.unwrap_or_default();
        if let Some((number, count)) = self.position() {
            context.report(RolloutProgress::StepForward { number, count, on: self.targets() });
        }
    }

    /// The check for a cluster that may have changed since the first one.
    ///
    /// Each step needs that too. The first check has assumed that all hosts get the deploy at once,
    /// but the hosts of later steps still publish their old exports, which can cause errors.
    pub(super) fn recheck(&self, context: &RolloutContext) -> CheckRequest {
        let purpose = if self.has_steps() { CheckPurpose::OneStep } else { CheckPurpose::Deploy };
        self.check(context, purpose)
    }

    /// Fails if a later check has found a harm that the operator has not seen.
    pub(super) fn must_be_seen(&self, prediction: &RolloutPrediction) -> Result<(), StopCause> {
        for command in &prediction.harms.commands {
            if !self.seen.allows(command) {
                let resource = command.resource.to_string();
                return Err(StopCause::UnseenCommand { host: command.host.clone(), resource });
            }
        }
        for change in prediction.harms.demanding() {
            if !self.plan.harms.changes.contains(change) {
                let subject = change.subject.clone();
                return Err(StopCause::UnseenHarm { host: change.host.clone(), subject });
            }
        }
        Ok(())
    }

    /// Takes what the check of the current step predicts for the collecting hosts.
    pub(super) fn set_forecasts(&mut self, context: &RolloutContext, forecasts: Forecasts) {
        self.expected.may_block.clear();
        for (host, forecast) in &forecasts {
            if forecast.is_blocked {
                self.expected.may_block.insert(host.clone());
            }
            let is_tester = self.expected.testers.contains(&host.to_string());
            if context.cluster.hosts[host].absence() == Some(Absence::Paused) && !is_tester {
                self.expected.not_awaited.insert(host.clone());
            }
        }
        self.forecasts = forecasts;
    }

    /// What the current step must write. `None` if the store has all of it.
    pub(super) fn upload(
        &mut self,
        context: &RolloutContext,
    ) -> Result<Option<Box<DeployUpload>>, StopCause> {
        let deploys = &context.cluster.deploys;
        let mut upload = match self.submission(context)? {
            Submission::Nothing(id) => {
                // A last step that adds no host must still mark the rollout as finished.
                let is_last = self.at + 1 >= self.stages.len();
                let unfinished =
                    deploys.get(id).filter(|record| record.unfinished_step().is_some());
                let Some(record) = unfinished.filter(|_| is_last) else {
                    self.id = id;
                    self.after = deploys.clone();
                    return Ok(None);
                };
                DeployUpload { id, record: record.clone(), has_files: false }
            }
            Submission::Extend(id, record) => {
                DeployUpload { id, record: *record, has_files: false }
            }
            Submission::Store => {
                let (id, mut record) = self.as_new_deploy(context);
                record.message.clone_from(&self.request.message);
                record.git.clone_from(&self.request.git);
                DeployUpload { id, record, has_files: true }
            }
        };

        let record = &mut upload.record;
        record.allow_undo = self.request.allow_undo.max(record.allow_undo);
        record.undocmds.get_or_insert_default().merge(&self.seen);
        if !self.plan.moves.is_empty() {
            record.moves.clone_from(&self.plan.moves);
        }
        record.return_after = self.request.return_after_seconds.or(record.return_after);
        (record.step, record.steps) = self.position().unzip();
        let order = given_order(&context.settings.steps);
        if !order.is_empty() {
            record.order = order;
        }

        self.id = upload.id;
        self.after = deploys.with([(upload.id, upload.record.clone())]);
        Ok(Some(Box::new(upload)))
    }

    /// Whether the current step has changed the store.
    fn is_new(&self, context: &RolloutContext) -> bool {
        self.after != context.cluster.deploys
    }

    /// Call this once the current step is in the store.
    pub(super) fn await_hosts(&mut self, context: &mut RolloutContext) -> HostWait {
        self.stored = Some(self.id);
        self.expected.deploy = self.stored;
        context.report(RolloutProgress::Stored { id: self.id, is_new: self.is_new(context) });

        let before = context.cluster.hosts.clone();
        let record = self.after.get(self.id);
        let is_target = |host: &&HostName| record.is_some_and(|record| record.is_for(host));
        let hosts: BTreeSet<HostName> = before.keys().filter(is_target).cloned().collect();
        HostWait::begin(context, hosts, before, self.after.clone(), self.expected.clone())
    }

    /// Keeps the list of deploys up to date. This comes after the wait, so it delays no host.
    pub(super) fn note_hosts(
        &self,
        context: &mut RolloutContext,
        step: &StepResult,
        mut reports: KnownHosts,
    ) {
        if self.is_new(context) {
            context.note_earlier_outcomes();
            // The failure of a host that had the deploy before this step may have any cause.
            let before = &context.cluster.hosts;
            reports
                .retain(|name, _| before.get(name).is_none_or(|old| old.runs() != Some(self.id)));
            let mut records = progress::outcomes(&step.states, &self.after);
            let noted = self.after.with(records.clone());
            let mut found = health::findings(&noted, &reports, Some(self.id));
            records.extend(found.remove_entry(&self.id));
            context.note_outcomes(records);
            context.effects.push(RolloutEffect::Clean);
        }
    }

    /// The hosts on which the change of the stored deploy has failed, and is stopped.
    pub(super) fn stopping(&self, hosts: &KnownHosts) -> Vec<HostName> {
        let stopping = hosts.iter().filter(|(_, host)| self.expected.is_stopped_by(host));
        stopping.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn has_failed(&self, step: &StepResult) -> bool {
        step.fails_deploy(self.id)
    }

    pub(super) fn await_collectors(
        &mut self,
        context: &RolloutContext,
        step: &StepResult,
        now: &RolloutCluster,
    ) -> CollectorWait {
        let earlier = context.cluster.deploys.get(self.id);
        let had_deploy = |host| earlier.is_some_and(|record| record.is_for(host));
        let is_repeated = self.has_steps() && self.at == 0 && step.states.keys().any(had_deploy);
        let finished = FinishedStep {
            before: (!is_repeated).then_some(&context.cluster.exports),
            hosts: &step.states,
            expected: &self.expected,
            forecasts: &self.forecasts,
            ends_on_failure: true,
        };
        self.collectors.after_step(&finished, now, context.settings.wait)
    }

    pub(super) fn result(&self, context: &RolloutContext, last_step: StepResult) -> DeployResult {
        let collectors = self.collectors.outcomes.clone();
        DeployResult { id: self.id, is_new: self.is_new(context), last_step, collectors }
    }

    /// Gives the deploy to the host that the step's hosts wait for, or says why that cannot help.
    pub(super) fn end_wait_for_turn(&mut self, step: &StepResult) -> Result<(), StopCause> {
        let waiting = Vec::from_iter(step.waiting.iter().cloned());
        match (step.needed.clone(), step.stopped_by.clone()) {
            (Some(needed), _) if waiting.iter().all(|it| self.order.may_overtake(&needed, it)) => {
                self.insert_step(&needed);
                Ok(())
            }
            (Some(needed), _) => Err(StopCause::WrongOrder { waiting, needed }),
            (None, Some(failed_on)) => Err(StopCause::StoppedChange { waiting, failed_on }),
            (None, None) => Err(StopCause::NoTurn(waiting)),
        }
    }

    /// Lets the next step add only this host.
    fn insert_step(&mut self, host: &HostName) {
        let Some(mut hosts) = self.testers() else { return };
        hosts.push(host.to_string());

        let later = self.stages.split_off(self.at + 1);
        self.stages.push(Some(hosts.clone()));
        for mut stage in later {
            if let Some(names) = &mut stage
                && !names.contains(&host.to_string())
            {
                names.push(host.to_string());
            }
            if stage.as_ref().is_none_or(|names| names.len() > hosts.len()) {
                self.stages.push(stage);
            }
        }
    }

    /// A host that was unhealthy and stays so does not complete its step.
    pub(super) fn make_up_for_unhealthy_host(
        &mut self,
        context: &RolloutContext,
        step: &StepResult,
    ) {
        // Named steps reach no further than their names.
        let is_last = self.at + 1 >= self.stages.len();
        if is_last && !given_order(&context.settings.steps).is_empty() {
            return;
        }
        if let Some(host) = self.order.substitute(step) {
            self.insert_step(&host);
        }
    }

    /// Moves on to the next step, if there is one.
    pub(super) fn advance(&mut self) -> bool {
        if self.at + 1 >= self.stages.len() {
            return false;
        }
        self.at += 1;
        // If somebody else deploys or rolls back in the meantime, the next step must fail instead
        // of overriding that change.
        self.request.after = Some(self.id);
        self.request.again = false;
        true
    }
}
