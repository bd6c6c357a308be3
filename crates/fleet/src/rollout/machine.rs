//! The loop of a rollout. After a check and the operator's consent, each step in either direction
//! is stored, waits for its hosts, and waits for the hosts that collect their exports.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::backward::{BackwardRollout, RollbackCause, RollbackPreparation};
use super::collector_wait::{CollectorHistory, CollectorWait};
use super::collectors::Outcome;
use super::forward::ForwardRollout;
use super::host_wait::HostWait;
use super::{
    RolloutCluster, RolloutEffect, RolloutError, RolloutEvent, RolloutGoal, RolloutOutcome,
    RolloutPrediction, RolloutProgress, RolloutSettings, StepResult, StopCause,
};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::confirmation::PreviewRecord;
use quorate_exchange::deploys::progress::{self, HostState, HostStates, KnownHost, KnownHosts};
use quorate_exchange::deploys::{DeployRecord, health};

/// One deploy or rollback, from the first look at the cluster to its outcome.
pub struct RolloutMachine {
    context: RolloutContext,
    direction: Direction,
    phase: Phase,
    /// What the current step has found so far.
    step: StepResult,
    /// Whether the driver may hold the deploy lock.
    is_locked: bool,
    /// The reports that have changed while the current step waited for its hosts.
    reports: KnownHosts,
}

/// What all parts of the machine share.
pub(super) struct RolloutContext {
    pub(super) settings: RolloutSettings,
    pub(super) now: Duration,
    /// The cluster before the current step.
    pub(super) cluster: RolloutCluster,
    pub(super) effects: Vec<RolloutEffect>,
}

impl RolloutContext {
    pub(super) fn report(&mut self, progress: RolloutProgress) {
        self.effects.push(RolloutEffect::Report(progress));
    }

    pub(super) fn note_outcomes(&mut self, records: BTreeMap<u64, DeployRecord>) {
        if !records.is_empty() {
            self.effects.push(RolloutEffect::NoteOutcomes(records));
        }
    }

    /// Notes how the deploys had fared before the current step replaced them.
    pub(super) fn note_earlier_outcomes(&mut self) {
        let RolloutCluster { deploys, hosts, digest, .. } = &self.cluster;
        let states = progress::states(hosts, deploys, Some(digest));
        let mut records = progress::outcomes(&states, deploys);
        records.extend(health::findings(&deploys.with(records.clone()), hosts, None));
        self.note_outcomes(records);
    }
}

enum Direction {
    Forward(Box<ForwardRollout>),
    Backward(Box<BackwardRollout>),
}

impl Direction {
    fn collectors(&mut self) -> &mut CollectorHistory {
        match self {
            Direction::Forward(forward) => forward.collectors(),
            Direction::Backward(backward) => backward.collectors(),
        }
    }
}

/// What the machine waits for, in the order in which the phases come.
enum Phase {
    Starting,
    Planning,
    Confirming,
    Surveying(Box<CollectorWait>),
    CheckingOrder,

    // Each step goes through these, as far as it needs them.
    ReadingCluster,
    CheckingStep,
    Locking,
    Storing,
    AwaitingHosts(Box<HostWait>),
    ReadingExports,
    AwaitingCollectors(Box<CollectorWait>),
    WatchingHealth,
    /// A host that is busy at the end of the watch may be repairing a service.
    AwaitingRepairs(Box<HostWait>),
    AskingErrors(StepPart),
    NotingFailures,

    Finished,
}

/// The parts of a step that can fail it.
#[derive(Clone, Copy)]
enum StepPart {
    Hosts,
    Collectors,
    Health,
}

type Transition = Result<Phase, StopCause>;

impl RolloutMachine {
    /// The first event must be [`RolloutEvent::Cluster`]. If that shows an interrupted rollout with
    /// the same goal, the machine continues it.
    pub fn new(goal: RolloutGoal, settings: RolloutSettings) -> Self {
        let direction = match goal {
            RolloutGoal::Deploy(request) => {
                Direction::Forward(Box::new(ForwardRollout::new(*request)))
            }
            RolloutGoal::Rollback(request) => {
                Direction::Backward(Box::new(BackwardRollout::new(RollbackCause::Asked(request))))
            }
        };
        let context = RolloutContext {
            settings,
            now: Duration::ZERO,
            cluster: RolloutCluster::default(),
            effects: Vec::new(),
        };
        let step = StepResult::default();
        RolloutMachine {
            context,
            direction,
            phase: Phase::Starting,
            step,
            is_locked: false,
            reports: KnownHosts::new(),
        }
    }

    /// `now` is the time since 1970. It must not jump.
    pub fn step(&mut self, now: Duration, event: RolloutEvent) -> Vec<RolloutEffect> {
        self.context.now = now;
        if let RolloutEvent::Hosts(changed) = &event {
            self.note_reports(changed);
        }
        self.note_stops(&event);
        let phase = mem::replace(&mut self.phase, Phase::Finished);
        self.phase = self.handle(phase, event).unwrap_or_else(|cause| self.stop(cause));
        mem::take(&mut self.context.effects)
    }

    fn handle(&mut self, phase: Phase, event: RolloutEvent) -> Transition {
        use RolloutEvent as Event;
        match (phase, event) {
            (Phase::Starting, Event::Cluster(cluster)) => self.start(cluster),
            (Phase::Planning, Event::Checked(plan)) => self.plan(*plan),
            (Phase::Confirming, Event::Confirmed(seen)) => self.begin(seen),
            (Phase::Surveying(_), Event::Failed(why)) => {
                self.emit(RolloutEffect::Unwatch);
                Err(StopCause::Failed(why))
            }
            (Phase::Surveying(mut wait), event) => {
                if !wait.handle(&mut self.context, self.direction.collectors(), event) {
                    return Ok(Phase::Surveying(wait));
                }
                self.emit(RolloutEffect::Unwatch);
                self.end_survey(&wait)
            }
            (Phase::CheckingOrder, Event::Checked(_)) => self.check_order(),

            (Phase::ReadingCluster | Phase::Locking, Event::Cluster(cluster))
                if self.is_stopped() =>
            {
                self.unlock();
                self.fail_for_stop(&cluster)
            }
            (Phase::ReadingCluster | Phase::Locking, Event::Cluster(cluster)) => {
                self.prepare_step(cluster)
            }
            (Phase::CheckingStep, Event::Checked(prediction)) => self.accept_step(*prediction),
            (Phase::Storing, Event::NeedsLock) => Ok(self.lock()),
            (Phase::Storing, Event::Stored) => Ok(self.await_hosts()),

            (Phase::AwaitingHosts(mut wait), event) => {
                if !wait.handle(&mut self.context, event) {
                    return Ok(Phase::AwaitingHosts(wait));
                }
                self.end_host_wait(*wait);
                self.note_hosts()
            }

            (Phase::ReadingExports, Event::Cluster(cluster)) if self.is_stopped() => {
                self.fail_for_stop(&cluster)
            }
            (Phase::ReadingExports, Event::Cluster(cluster)) => self.await_collectors(&cluster),
            (Phase::ReadingExports, Event::Failed(why)) => self.miss_collectors(why),
            (Phase::AwaitingCollectors(_), Event::Failed(why)) => {
                self.emit(RolloutEffect::Unwatch);
                self.miss_collectors(why)
            }
            (Phase::AwaitingCollectors(_), _) if self.is_stopped() => {
                self.emit(RolloutEffect::Unwatch);
                Ok(self.ask(RolloutEffect::ReadCluster, Phase::ReadingExports))
            }
            (Phase::AwaitingCollectors(mut wait), event) => {
                if !wait.handle(&mut self.context, self.direction.collectors(), event) {
                    return Ok(Phase::AwaitingCollectors(wait));
                }
                self.emit(RolloutEffect::Unwatch);
                self.note_collectors(*wait)
            }

            (Phase::WatchingHealth, Event::Unhealthy(states)) => {
                self.step.states = states;
                self.note_health()
            }
            (Phase::WatchingHealth, Event::Cluster(cluster)) => Ok(self.await_repairs(cluster)),
            (Phase::AwaitingRepairs(mut wait), event) => {
                if !wait.handle(&mut self.context, event) {
                    return Ok(Phase::AwaitingRepairs(wait));
                }
                self.end_host_wait(*wait);
                self.note_health()
            }

            (Phase::AskingErrors(part), Event::Errors(errors)) => {
                self.step.errors.extend(errors);
                self.go_on_after(part)
            }
            (Phase::AskingErrors(part), Event::Failed(_)) => self.go_on_after(part),
            (Phase::NotingFailures, Event::Deploys(deploys)) => {
                self.context.note_outcomes(progress::outcomes(&self.step.states, &deploys));
                self.end_step()
            }
            (Phase::NotingFailures, Event::Failed(_)) => self.end_step(),

            (Phase::Finished, _) => Ok(Phase::Finished),
            (_, Event::Failed(why)) => Err(StopCause::Failed(why)),
            (phase, _) => Ok(phase),
        }
    }

    /// Remembers the reports of the awaited hosts, and tells the operator of each failed drain.
    fn note_reports(&mut self, changed: &KnownHosts) {
        if !matches!(self.phase, Phase::AwaitingHosts(_)) {
            return;
        }
        let failed_drain = |host: &KnownHost| host.record.as_ref()?.failed_drain.clone();
        for (name, host) in changed.iter().filter(|(_, host)| host.record.is_some()) {
            let earlier = self.reports.get(name).or(self.context.cluster.hosts.get(name));
            if let Some(drain) = failed_drain(host)
                && earlier.and_then(failed_drain).as_ref() != Some(&drain)
            {
                self.context.report(RolloutProgress::FailedDrain(name.clone(), drain.text));
            }
            self.reports.insert(name.clone(), host.clone());
        }
    }

    /// A change can be stopped at any time, also by a host of an earlier step.
    fn note_stops(&mut self, event: &RolloutEvent) {
        let Direction::Forward(forward) = &self.direction else { return };
        if let RolloutEvent::Hosts(hosts) | RolloutEvent::Cluster(RolloutCluster { hosts, .. }) =
            event
        {
            self.step.stopping.extend(forward.stopping(hosts));
        }
    }

    fn is_stopped(&self) -> bool {
        !self.step.stopping.is_empty()
    }

    /// Fails the step while it is not waiting for its own hosts.
    fn fail_for_stop(&mut self, now: &RolloutCluster) -> Transition {
        let mut states = progress::states(&now.hosts, &now.deploys, None);
        states.retain(|host, _| self.step.stopping.contains(host));
        self.step.states.extend(states);
        self.note_health()
    }

    fn emit(&mut self, effect: RolloutEffect) {
        self.context.effects.push(effect);
    }

    /// Emits an effect whose answer comes in `phase`.
    fn ask(&mut self, effect: RolloutEffect, phase: Phase) -> Phase {
        self.emit(effect);
        phase
    }

    fn start(&mut self, cluster: RolloutCluster) -> Transition {
        self.context.cluster = cluster;
        match &mut self.direction {
            Direction::Forward(forward) => match forward.start(&self.context)? {
                Some(check) => Ok(self.ask(RolloutEffect::Check(check), Phase::Planning)),
                None => self.begin_step(),
            },
            Direction::Backward(backward) => {
                let next = backward.start(&self.context)?;
                self.prepare_rollback(next)
            }
        }
    }

    fn plan(&mut self, plan: RolloutPrediction) -> Transition {
        match &mut self.direction {
            Direction::Forward(forward) => {
                let seen = forward.set_plan(&self.context, plan);
                Ok(self.ask(RolloutEffect::Confirm(seen), Phase::Confirming))
            }
            Direction::Backward(backward) => {
                let next = backward.plan_steps(&mut self.context, plan)?;
                self.prepare_rollback(next)
            }
        }
    }

    fn prepare_rollback(&mut self, next: RollbackPreparation) -> Transition {
        let nothing = PreviewRecord::default();
        match next {
            RollbackPreparation::Check(check) => {
                Ok(self.ask(RolloutEffect::Check(check), Phase::Planning))
            }
            RollbackPreparation::Confirm => {
                Ok(self.ask(RolloutEffect::Confirm(nothing), Phase::Confirming))
            }
            RollbackPreparation::Begin => self.begin(nothing),
            RollbackPreparation::Finish(outcome) => Ok(self.finish(Ok(*outcome))),
        }
    }

    /// `seen` has the commands that the operator has agreed to.
    fn begin(&mut self, seen: PreviewRecord) -> Transition {
        match &mut self.direction {
            Direction::Forward(forward) => {
                if let Some(survey) = forward.plan_steps(&mut self.context, seen)? {
                    if survey.ask(&mut self.context) {
                        return Ok(Phase::Surveying(Box::new(survey)));
                    }
                    return self.end_survey(&survey);
                }
            }
            Direction::Backward(backward) => backward.begin(&self.context, &seen),
        }
        self.begin_step()
    }

    fn end_survey(&mut self, survey: &CollectorWait) -> Transition {
        self.direction.collectors().note_survey(survey);
        self.check_order()
    }

    fn check_order(&mut self) -> Transition {
        if let Direction::Forward(forward) = &mut self.direction
            && let Some(check) = forward.next_order_check(&self.context)
        {
            return Ok(self.ask(RolloutEffect::Check(check), Phase::CheckingOrder));
        }
        self.begin_step()
    }

    fn begin_step(&mut self) -> Transition {
        match &mut self.direction {
            Direction::Forward(forward) if forward.has_steps() => {
                forward.begin_step(&mut self.context);
                Ok(self.ask(RolloutEffect::ReadCluster, Phase::ReadingCluster))
            }
            Direction::Forward(_) => self.store(),
            Direction::Backward(backward) if backward.is_step_stored() => Ok(self.await_hosts()),
            Direction::Backward(_) => Ok(self.lock()),
        }
    }

    fn lock(&mut self) -> Phase {
        self.is_locked = true;
        self.ask(RolloutEffect::Lock, Phase::Locking)
    }

    fn unlock(&mut self) {
        if mem::take(&mut self.is_locked) {
            self.emit(RolloutEffect::Unlock);
        }
    }

    /// Takes the cluster on which the current step builds.
    fn prepare_step(&mut self, cluster: RolloutCluster) -> Transition {
        let Direction::Forward(forward) = &self.direction else {
            self.context.cluster = cluster;
            return self.store();
        };
        // The check from before the lock holds, unless another command has deployed meanwhile.
        if self.is_locked && cluster.deploys == self.context.cluster.deploys {
            return self.store();
        }

        self.context.cluster = cluster;
        if !self.is_locked {
            forward.must_be_online(&self.context)?;
        }
        let check = forward.recheck(&self.context);
        Ok(self.ask(RolloutEffect::Check(check), Phase::CheckingStep))
    }

    fn accept_step(&mut self, prediction: RolloutPrediction) -> Transition {
        if let Direction::Forward(forward) = &mut self.direction {
            forward.must_be_seen(&prediction)?;
            if !self.is_locked {
                forward.set_forecasts(&self.context, prediction.collectors);
            }
        }
        self.store()
    }

    fn store(&mut self) -> Transition {
        let write = match &mut self.direction {
            Direction::Forward(forward) => match forward.upload(&self.context)? {
                None => return Ok(self.await_hosts()),
                Some(upload) if self.is_locked => RolloutEffect::Store(upload),
                Some(upload) => RolloutEffect::TryStore(upload),
            },
            Direction::Backward(backward) => {
                RolloutEffect::StoreRecords(backward.step_records(&self.context)?)
            }
        };
        Ok(self.ask(write, Phase::Storing))
    }

    fn await_hosts(&mut self) -> Phase {
        self.unlock();
        let wait = match &mut self.direction {
            Direction::Forward(forward) => forward.await_hosts(&mut self.context),
            Direction::Backward(backward) => backward.await_hosts(&mut self.context),
        };
        Phase::AwaitingHosts(Box::new(wait))
    }

    fn end_host_wait(&mut self, wait: HostWait) {
        self.emit(RolloutEffect::Unwatch);
        self.step.waiting = wait.waiting_hosts();
        self.step.needed = wait.needed_host();
        self.step.stopped_by = wait.stopped_by();
        self.step.states = wait.final_states();
        for (host, state) in &self.step.states {
            if matches!(state, HostState::Blocked(_)) && !wait.expected.excuses(host, state) {
                self.step.waiting.insert(host.clone());
            }
        }
        self.step.expected = wait.expected;
    }

    fn note_hosts(&mut self) -> Transition {
        let reports = mem::take(&mut self.reports);
        match &mut self.direction {
            Direction::Forward(forward) => {
                forward.note_hosts(&mut self.context, &self.step, reports);
            }
            Direction::Backward(backward) => backward.note_hosts(&mut self.context, &self.step),
        }
        self.ask_errors(failed_hosts(&self.step.states), StepPart::Hosts)
    }

    fn await_collectors(&mut self, now: &RolloutCluster) -> Transition {
        let wait = match &mut self.direction {
            Direction::Forward(forward) => forward.await_collectors(&self.context, &self.step, now),
            Direction::Backward(backward) => {
                backward.await_collectors(&self.context, &self.step, now)
            }
        };
        if wait.ask(&mut self.context) {
            return Ok(Phase::AwaitingCollectors(Box::new(wait)));
        }
        self.note_collectors(wait)
    }

    /// A deploy must not take a further step without the collecting hosts, but a rollback must.
    fn miss_collectors(&mut self, why: String) -> Transition {
        if matches!(&self.direction, Direction::Forward(forward) if forward.has_steps()) {
            return Err(StopCause::Failed(why));
        }
        self.context.report(RolloutProgress::CollectorsNotAsked(why));
        self.end_step()
    }

    fn note_collectors(&mut self, wait: CollectorWait) -> Transition {
        self.step.collectors = self.direction.collectors().note_step(&wait);
        self.step.exporters = wait.exporters;
        if let Direction::Backward(_) = self.direction {
            self.context.report(RolloutProgress::CollectorsWentBack(Box::new(self.step.clone())));
        }

        let mut failed = Vec::new();
        for (host, outcome) in &self.step.collectors {
            if matches!(outcome, Outcome::Failed(_)) {
                failed.push(host.clone());
            }
        }
        self.ask_errors(failed, StepPart::Collectors)
    }

    fn watch_health(&mut self, time: Duration) -> Phase {
        self.context.report(RolloutProgress::WatchingHealth(time));
        let hosts = self.step.states.keys().cloned().collect();
        let expected = Box::new(self.step.expected.clone());
        self.ask(RolloutEffect::WatchHealth { hosts, expected, time }, Phase::WatchingHealth)
    }

    fn await_repairs(&mut self, now: RolloutCluster) -> Phase {
        let hosts = self.step.states.keys().cloned().collect();
        let expected = self.step.expected.clone();
        let wait = HostWait::begin(&mut self.context, hosts, now.hosts, now.deploys, expected);
        Phase::AwaitingRepairs(Box::new(wait))
    }

    fn note_health(&mut self) -> Transition {
        if !self.has_step_failed() {
            return self.end_step();
        }
        self.step.errors.clear();
        self.ask_errors(failed_hosts(&self.step.states), StepPart::Health)
    }

    /// A deploy asks for the errors now, because the hosts lose them in a rollback.
    fn ask_errors(&mut self, hosts: Vec<HostName>, part: StepPart) -> Transition {
        if hosts.is_empty() || matches!(self.direction, Direction::Backward(_)) {
            return self.go_on_after(part);
        }
        Ok(self.ask(RolloutEffect::AskErrors(hosts), Phase::AskingErrors(part)))
    }

    /// A step back never fails.
    fn has_step_failed(&self) -> bool {
        match &self.direction {
            Direction::Forward(forward) => forward.has_failed(&self.step),
            Direction::Backward(_) => false,
        }
    }

    /// Begins the next part that the current step needs.
    fn go_on_after(&mut self, part: StepPart) -> Transition {
        let (awaits_collectors, healthy_for) = match &self.direction {
            Direction::Forward(forward) => {
                (forward.awaits_collectors(&self.context), forward.healthy_for())
            }
            Direction::Backward(backward) => (backward.has_steps(), None),
        };
        match (part, healthy_for) {
            (StepPart::Health, _) => {
                let read = RolloutEffect::ReadDeploys(self.context.settings.wait);
                Ok(self.ask(read, Phase::NotingFailures))
            }
            _ if self.has_step_failed() => self.end_step(),
            (StepPart::Hosts, _) if awaits_collectors => {
                Ok(self.ask(RolloutEffect::ReadCluster, Phase::ReadingExports))
            }
            (_, Some(time)) => Ok(self.watch_health(time)),
            (_, None) => self.end_step(),
        }
    }

    /// Takes the next step, turns back, or finishes.
    fn end_step(&mut self) -> Transition {
        let step = mem::take(&mut self.step);
        let outcome = match &mut self.direction {
            Direction::Forward(forward) => {
                let result = Box::new(forward.result(&self.context, step));
                let step = &result.last_step;
                if forward.has_steps() && step.only_waits(result.id) {
                    if let Err(cause) = forward.end_wait_for_turn(step) {
                        self.context.report(RolloutProgress::StepEnded(result));
                        return Err(cause);
                    }
                } else if !result.has_failed() {
                    forward.make_up_for_unhealthy_host(&self.context, step);
                } else if forward.has_steps() {
                    self.context.report(RolloutProgress::StepEnded(result.clone()));
                    let backward = BackwardRollout::new(RollbackCause::FailedStep(result));
                    self.direction = Direction::Backward(Box::new(backward));
                    return Ok(self.ask(RolloutEffect::ReadCluster, Phase::Starting));
                }
                if forward.advance() {
                    self.context.report(RolloutProgress::StepEnded(result));
                    return self.begin_step();
                }
                RolloutOutcome::Deployed(*result)
            }
            Direction::Backward(backward) => {
                if backward.advance() {
                    return self.begin_step();
                }
                backward.outcome(&self.context, step)
            }
        };
        Ok(self.finish(Ok(outcome)))
    }

    fn stop(&mut self, cause: StopCause) -> Phase {
        let (unfinished_deploy, unfinished_rollback) = match &self.direction {
            Direction::Forward(forward) => (forward.stored, None),
            Direction::Backward(backward) => (backward.failed_deploy(), backward.unfinished()),
        };
        self.finish(Err(RolloutError { cause, unfinished_deploy, unfinished_rollback }))
    }

    fn finish(&mut self, result: Result<RolloutOutcome, RolloutError>) -> Phase {
        self.unlock();
        self.emit(RolloutEffect::Finish(Box::new(result)));
        Phase::Finished
    }
}

fn failed_hosts(states: &HostStates) -> Vec<HostName> {
    let failed = states.iter().filter(|(_, state)| matches!(state, HostState::Failed { .. }));
    failed.map(|(host, _)| host.clone()).collect()
}
