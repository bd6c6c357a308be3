//! Waits after each step until the hosts that collect its exports have applied them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::collectors::{self, Forecasts, Outcome};
use super::host_wait::WaitClock;
use super::machine::RolloutContext;
use super::{
    CollectorOutcomes, Expectation, RolloutCluster, RolloutEffect, RolloutEvent, RolloutProgress,
};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::DeployRecord;
use quorate_exchange::deploys::progress::{HostStates, KnownHost, KnownHosts};
use quorate_exchange::exports::Exports;
use quorate_exchange::exports::acks::Request;
use quorate_exchange::exports::convergence::Ack;

/// How long a rollout waits to learn what already fails. A busy host answers too.
const SURVEY_LIMIT: Duration = Duration::from_secs(10);

/// What a rollout remembers about the collecting hosts from step to step, in one direction.
#[derive(Default)]
pub(super) struct CollectorHistory {
    /// The prediction for all steps together.
    plan: Forecasts,
    /// The failures and holds of each host that fail no step.
    tolerated: BTreeMap<HostName, Ack>,
    /// How many holds each host had at its last answer.
    held: BTreeMap<HostName, usize>,
    /// The last outcome on each host.
    pub(super) outcomes: CollectorOutcomes,
}

/// A step whose own hosts have finished.
pub(super) struct FinishedStep<'a> {
    /// The exports before the step. `None` if an earlier command has begun the step.
    pub(super) before: Option<&'a Exports>,
    pub(super) hosts: &'a HostStates,
    pub(super) expected: &'a Expectation,
    /// The prediction for this step alone.
    pub(super) forecasts: &'a Forecasts,
    /// Whether the first failure ends the wait.
    pub(super) ends_on_failure: bool,
}

impl CollectorHistory {
    /// Tolerates only the holds that `plan` predicts.
    pub(super) fn new(plan: Forecasts) -> Self {
        let mut tolerated = BTreeMap::new();
        for (host, forecast) in &plan {
            tolerated.insert(host.clone(), Ack { held: forecast.new_holds, ..Ack::default() });
        }
        CollectorHistory { plan, tolerated, ..CollectorHistory::default() }
    }

    /// Tolerates the failures in the last reports, and leaves the holds to the verdict.
    pub(super) fn from_reports(hosts: &KnownHosts) -> Self {
        let mut tolerated = BTreeMap::new();
        for (name, host) in hosts {
            let mut ack = Ack { held: usize::MAX, ..Ack::default() };
            if let Some(status) = host.status() {
                ack.failures = status.failures;
                ack.failed.clone_from(&status.failed);
            }
            tolerated.insert(name.clone(), ack);
        }
        CollectorHistory { tolerated, ..CollectorHistory::default() }
    }

    /// Also tolerates what the hosts have answered to a survey.
    pub(super) fn note_survey(&mut self, survey: &CollectorWait) {
        for (name, host) in &survey.hosts {
            let mut ack = host.ack(survey.request_id).cloned().unwrap_or_default();
            // An absent host may return during the rollout, with the failures of its last report.
            if let Some(status) = host.status()
                && !ack.done
                && status.failures > ack.failures
            {
                ack.failures = status.failures;
                ack.failed.clone_from(&status.failed);
            }
            self.held.insert(name.clone(), ack.held);
            ack.held += self.plan.get(name).map_or(0, |forecast| forecast.new_holds);
            self.tolerated.insert(name.clone(), ack);
        }
    }

    /// Prepares the wait for the hosts that collect what the step has changed.
    pub(super) fn after_step(
        &mut self,
        step: &FinishedStep<'_>,
        cluster: &RolloutCluster,
        limit: Duration,
    ) -> CollectorWait {
        let before = step.before.map_or(&[][..], |exports| exports);
        let mut changed = collectors::changed(before, &cluster.exports);
        changed.retain(|export| step.hosts.contains_key(&export.address.from));

        let mut hosts = cluster.hosts.clone();
        hosts.retain(|name, host| {
            // Nobody knows any more what an interrupted step has withdrawn.
            let may_have_lost =
                step.before.is_none() && self.plan.contains_key(name) && collects(host);
            // A host that has not reported yet is judged by the plan.
            let planned = self.plan.get(name).filter(|_| host.record.is_none());
            let forecast = step.forecasts.get(name).or(planned);
            may_have_lost || collectors::is_affected(host, forecast, &changed)
        });

        for (name, forecast) in step.forecasts {
            let held = self.held.entry(name.clone()).or_default();
            *held += forecast.new_holds;
            let tolerated = self.tolerated.entry(name.clone()).or_default();
            tolerated.held = tolerated.held.max(*held);
        }

        let mut topics = BTreeSet::new();
        let mut exporters = BTreeSet::new();
        if step.before.is_some() {
            topics.extend(changed.iter().map(|export| export.address.topic().to_string()));
            exporters.extend(changed.iter().map(|export| export.address.from.clone()));
        } else {
            topics = all_topics(&hosts);
        }
        let goal = if step.ends_on_failure { Goal::DoneOrFailure } else { Goal::Done };
        let timeouts = hosts.iter().map(|(name, host)| step.expected.probe_timeout(name, host));
        let probe_timeout = timeouts.max().unwrap_or_default();
        let wait = CollectorWait::new(goal, hosts, topics, cluster.published, limit);
        CollectorWait { exporters, probe_timeout, ..wait }
    }

    /// Judges and remembers the answers after a step.
    pub(super) fn note_step(&mut self, wait: &CollectorWait) -> CollectorOutcomes {
        let mut outcomes = CollectorOutcomes::new();
        for (name, host) in &wait.hosts {
            outcomes.insert(name.clone(), self.judge(name, host, wait.request_id));
            self.held.extend(host.ack(wait.request_id).map(|ack| (name.clone(), ack.held)));
        }
        self.outcomes.extend(outcomes.clone());
        outcomes
    }

    fn judge(&self, name: &HostName, host: &KnownHost, request_id: i64) -> Outcome {
        Outcome::of(host, request_id, self.tolerated.get(name).unwrap_or(&Ack::default()))
    }
}

/// What ends a wait before its time limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// All hosts have answered, whether or not they are done.
    Answers,
    /// All hosts are done.
    Done,
    /// The same, or one host fails the step.
    DoneOrFailure,
}

/// One request to the collecting hosts.
pub(super) struct CollectorWait {
    goal: Goal,
    hosts: KnownHosts,
    request: Request,
    /// 0 until the request is in the store.
    request_id: i64,
    limit: Duration,
    /// Starts with the request.
    clock: Option<WaitClock>,
    last_report: Option<(Vec<String>, bool)>,
    /// The hosts whose exports the step has changed.
    pub(super) exporters: BTreeSet<HostName>,
    /// The longest `timeout` among the probes of the collecting hosts.
    probe_timeout: Duration,
}

impl CollectorWait {
    fn new(
        goal: Goal,
        hosts: KnownHosts,
        topics: BTreeSet<String>,
        revision: i64,
        limit: Duration,
    ) -> Self {
        let names = hosts.keys().map(ToString::to_string).collect();
        CollectorWait {
            goal,
            hosts,
            request: Request::new(names, topics, revision),
            request_id: 0,
            limit,
            clock: None,
            last_report: None,
            exporters: BTreeSet::new(),
            probe_timeout: Duration::ZERO,
        }
    }

    /// Prepares to ask what fails before the first step. `begun` is the record of an interrupted
    /// rollout of the same files.
    pub(super) fn survey(hosts: &KnownHosts, begun: Option<&DeployRecord>) -> Self {
        let mut hosts = hosts.clone();
        hosts.retain(|_, host| collects(host));
        if let Some(begun) = begun {
            hosts.retain(|name, _| begun.troubled_collectors.contains(name.as_str()));
        }
        let topics = all_topics(&hosts);
        CollectorWait::new(Goal::Answers, hosts, topics, 0, SURVEY_LIMIT)
    }

    /// Sends the request. Returns false if no host could answer it.
    pub(super) fn ask(&self, context: &mut RolloutContext) -> bool {
        if self.hosts.values().all(|host| host.absence().is_some()) {
            return false;
        }
        context
            .effects
            .push(RolloutEffect::AskCollectors(self.request.clone(), self.hosts.clone()));
        true
    }

    /// Returns whether the wait is over.
    pub(super) fn handle(
        &mut self,
        context: &mut RolloutContext,
        history: &CollectorHistory,
        event: RolloutEvent,
    ) -> bool {
        let is_tick = matches!(event, RolloutEvent::Due);
        match event {
            RolloutEvent::Asked(id) => self.request_id = id,
            RolloutEvent::Hosts(mut changed) => {
                changed.retain(|name, _| self.hosts.contains_key(name));
                self.hosts.extend(changed);
            }
            _ => {}
        }

        let mut open = Vec::new();
        let mut rule_wait = None;
        for (name, host) in &self.hosts {
            let outcome = history.judge(name, host, self.request_id);
            if !matches!(outcome, Outcome::Late(_)) {
                if self.goal == Goal::DoneOrFailure && outcome.fails_step() {
                    return true;
                }
            } else if self.goal != Goal::Answers || host.ack(self.request_id).is_none() {
                open.push(name.to_string());
                rule_wait = rule_wait.max(host.rule_wait());
            }
        }
        if open.is_empty() {
            return true;
        }

        let clock = self.clock.get_or_insert_with(|| WaitClock::new(context.now, self.limit));
        if self.goal != Goal::Answers {
            clock.allow_probe(&context.settings, self.probe_timeout);
        }
        if is_tick {
            clock.tick();
            let is_delayed_by_rule = rule_wait.is_some();
            let report = Some((open.clone(), is_delayed_by_rule));
            let is_quiet = clock.elapsed(context.now) < context.settings.quiet_time;
            if !is_quiet && self.last_report != report {
                self.last_report = report;
                let hosts = open;
                context.report(RolloutProgress::WaitingForCollectors { hosts, is_delayed_by_rule });
            }
        }
        if clock.left(context.now, rule_wait).is_none() {
            return true;
        }
        context.effects.push(clock.wake_up());
        false
    }
}

fn collects(host: &KnownHost) -> bool {
    host.topics().is_some_and(|topics| !topics.is_empty())
}

fn all_topics(hosts: &KnownHosts) -> BTreeSet<String> {
    hosts.values().filter_map(KnownHost::topics).flatten().cloned().collect()
}
