//! Waits until the hosts of a step have applied it.
//!
//! A store that stops answering is no error here. The step is stored already, and an error would
//! make the operator think that it is not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::machine::RolloutContext;
use super::{
    Expectation, RolloutEffect, RolloutEvent, RolloutProgress, RolloutSettings, TimeLimit, rules,
    verdict,
};
use quorate_base::ident::HostName;
use quorate_exchange::deploys::Deploys;
use quorate_exchange::deploys::progress::{self, HostState, HostStates, KnownHost, KnownHosts};
use quorate_exchange::exports::acks::Absence;
use quorate_exchange::locks::turns::TurnReport;

/// How often a wait looks at its clock, and reports the hosts that have not finished.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, these reports give a reason.
const LONG_WAIT: Duration = Duration::from_secs(15);
/// How long to wait for the first report of an agent. An agent with `--noop` never reports.
const SILENCE_LIMIT: Duration = Duration::from_secs(5);

/// How long the hosts get after the first failure, so that the command can name all that have it.
const FAILURE_REPORT_LIMIT: Duration = Duration::from_secs(3);
/// How long all remaining hosts must be blocked. Their reports do not arrive at the same moment.
const BLOCKAGE_DELAY: Duration = Duration::from_secs(2);

/// How often the turns of one host can start the time limit again. A host that restarts all the
/// time must not keep the command waiting.
const TURNS_PER_HOST_MAX: u32 = 8;

/// The clock of one wait.
pub(super) struct WaitClock {
    start: Duration,
    next_tick: Duration,
    limit: TimeLimit,
    limit_start: Duration,
}

impl WaitClock {
    pub(super) fn new(now: Duration, limit: Duration) -> Self {
        WaitClock {
            start: now,
            next_tick: now + TICK_INTERVAL,
            limit: TimeLimit::new(limit),
            limit_start: now,
        }
    }

    fn restart_limit(&mut self, now: Duration, limit: Duration) {
        self.limit = TimeLimit::new(limit);
        self.limit_start = now;
    }

    /// Unless the operator has set the limit, it leaves this time for a probe besides the work.
    pub(super) fn allow_probe(&mut self, settings: &RolloutSettings, timeout: Duration) {
        if settings.waits_for_probes {
            self.limit.allow(settings.wait + timeout);
        }
    }

    pub(super) fn elapsed(&self, now: Duration) -> Duration {
        now.saturating_sub(self.start)
    }

    /// See [`TimeLimit::left`].
    pub(super) fn left(&mut self, now: Duration, rule_wait: Option<Duration>) -> Option<Duration> {
        self.limit.left(now.saturating_sub(self.limit_start), rule_wait)
    }

    pub(super) fn tick(&mut self) {
        self.next_tick += TICK_INTERVAL;
    }

    pub(super) fn wake_up(&self) -> RolloutEffect {
        RolloutEffect::WakeAt(self.next_tick)
    }
}

/// What a wait has asked the store.
#[derive(Clone, Copy)]
enum Doubt {
    /// All hosts seem done, but only the store knows what a host without a digest has published.
    UnseenExports,
    /// The time is over. The digest shows which hosts lag behind, so that no others are blamed.
    LaggingHosts,
    /// A host runs an unknown deploy, which may be so new that the watch has not reported it yet.
    UnknownDeploy,
}

pub(super) struct HostWait {
    awaited: BTreeSet<HostName>,
    /// The hosts before the step.
    before: KnownHosts,
    hosts: KnownHosts,
    /// All hosts of the cluster, and those of them that were online before the step.
    cluster: KnownHosts,
    were_online: BTreeSet<HostName>,
    deploys: Deploys,
    clock: WaitClock,
    /// How many turns each host has finished, and how many of them have started the limit again.
    turns: BTreeMap<HostName, (u64, u32)>,
    doubt: Option<Doubt>,
    /// When a host has first reported that the deploy's change is stopped.
    stopped_at: Option<Duration>,
    /// When the deploy has first caused a failure.
    failed_at: Option<Duration>,
    /// Since when only blocked hosts are left.
    blocked_since: Option<Duration>,
    /// The hosts that have not finished.
    pending: Vec<String>,
    last_report: Option<(Vec<String>, Option<String>)>,
    pub(super) expected: Expectation,
    pub(super) states: HostStates,
}

impl HostWait {
    /// `before` is the state of the hosts before the step. `deploys` includes the step.
    pub(super) fn begin(
        context: &mut RolloutContext,
        awaited: BTreeSet<HostName>,
        mut before: KnownHosts,
        deploys: Deploys,
        expected: Expectation,
    ) -> Self {
        let mut turns = BTreeMap::new();
        for (name, host) in &before {
            turns.extend(host.turns().map(|report| (name.clone(), (report.finished, 0))));
        }
        let cluster = before.clone();
        let online = before.iter().filter(|(_, host)| host.online);
        let were_online = online.map(|(name, _)| name.clone()).collect();
        before.retain(|name, _| awaited.contains(name));
        context.effects.push(RolloutEffect::Watch(before.clone()));
        HostWait {
            awaited,
            hosts: before.clone(),
            before,
            cluster,
            were_online,
            deploys,
            clock: WaitClock::new(context.now, context.settings.wait),
            turns,
            doubt: None,
            stopped_at: None,
            failed_at: None,
            blocked_since: None,
            pending: Vec::new(),
            last_report: None,
            expected,
            states: HostStates::new(),
        }
    }

    /// Returns whether the wait is over.
    pub(super) fn handle(&mut self, context: &mut RolloutContext, event: RolloutEvent) -> bool {
        if let Some(doubt) = self.doubt.take() {
            return self.resolve(context, doubt, event);
        }
        match event {
            // The effects before the watch take none of the hosts' time.
            RolloutEvent::Watching => {
                self.clock = WaitClock::new(context.now, context.settings.wait);
            }
            RolloutEvent::Hosts(mut changed) => {
                self.note_turns(context, &changed);
                self.cluster.extend(changed.clone());
                changed.retain(|name, _| self.awaited.contains(name));
                self.hosts.extend(changed);
            }
            RolloutEvent::Deploys(deploys) => self.deploys = deploys,
            RolloutEvent::Due => {
                self.clock.tick();
                self.report_pending(context);
            }
            _ => {}
        }
        self.review(context)
    }

    /// Hosts take their turns one after another, so the limit is for one turn, of any host.
    fn note_turns(&mut self, context: &RolloutContext, changed: &KnownHosts) {
        for (name, host) in changed {
            let Some(report) = host.turns() else { continue };
            let (finished, restarts) = self.turns.entry(name.clone()).or_default();
            if std::mem::replace(finished, report.finished) < report.finished
                && *restarts < TURNS_PER_HOST_MAX
            {
                *restarts += 1;
                self.clock.restart_limit(context.now, context.settings.wait);
            }
        }
    }

    /// The hosts that have their deploy, and wait for other hosts before they change a service.
    pub(super) fn waiting_hosts(&self) -> BTreeSet<HostName> {
        let mut waiting = BTreeSet::new();
        for (name, state) in &self.states {
            let host = &self.hosts[name];
            let has_deploy = host.runs() == self.deploys.of_host(name).map(|(id, _)| id);
            let waits = host.turns().is_some_and(|report| report.is_waiting);
            if matches!(state, HostState::Busy(_)) && has_deploy && waits {
                waiting.insert(name.clone());
            }
        }
        waiting
    }

    /// The hosts that cannot go on until a person acts.
    fn blocked_hosts(&self) -> BTreeSet<HostName> {
        let mut blocked = verdict::blocked_hosts(&self.states, &self.cluster);
        blocked.retain(|name| {
            let host = &self.cluster[name];
            // An earlier report says nothing about this deploy, but a paused host takes none.
            let has_deploy = host.runs() == self.deploys.of_host(name).map(|(id, _)| id);
            let is_current = has_deploy
                || host.absence() == Some(Absence::Paused)
                || host.status() != self.before.get(name).and_then(KnownHost::status);

            // An agent that has gone offline meanwhile may only be restarting.
            let has_left = |other: &&HostName| !self.cluster[*other].online;
            let mut absent = self.were_online.iter().filter(has_left);
            let is_awaited = |other: &HostName| {
                host.turns().is_some_and(|turns| turns.awaits.contains(other.as_str()))
            };
            is_current && !absent.any(is_awaited)
        });
        blocked
    }

    /// The states at the end of the wait.
    pub(super) fn final_states(&self) -> HostStates {
        let mut states = self.states.clone();
        verdict::mark_blocked(&mut states, &self.blocked_hosts(), &self.cluster);
        states
    }

    /// A host of a later step, without which a waiting host cannot get its turn.
    pub(super) fn needed_host(&self) -> Option<HostName> {
        let waiting = self.waiting_hosts();
        let reports = || waiting.iter().filter_map(|name| self.hosts[name].turns());
        let is_needed = |name: &&HostName| reports().any(|own| own.needs.contains(name.as_str()));
        self.expected.later_hosts.iter().find(is_needed).cloned()
    }

    /// The host on which the change that a waiting host wants has failed.
    pub(super) fn stopped_by(&self) -> Option<String> {
        self.waiting_hosts().iter().find_map(|name| self.hosts[name].turns()?.stopped_by.clone())
    }

    fn resolve(
        &mut self,
        context: &mut RolloutContext,
        doubt: Doubt,
        answer: RolloutEvent,
    ) -> bool {
        if let RolloutEvent::Digest(digest) = &answer {
            self.update_states(Some(digest));
        }
        match (doubt, answer) {
            (Doubt::UnseenExports, _) => self.decide(context),
            (Doubt::UnknownDeploy, RolloutEvent::Deploys(newer)) if newer != self.deploys => {
                self.deploys = newer;
                self.review(context)
            }
            (Doubt::UnknownDeploy | Doubt::LaggingHosts, _) => true,
        }
    }

    fn update_states(&mut self, digest: Option<&str>) {
        self.states = progress::states_since(&self.before, &self.hosts, &self.deploys, digest);
    }

    fn pending(&self, context: &RolloutContext) -> Vec<String> {
        let is_early = self.clock.elapsed(context.now) < SILENCE_LIMIT;
        let mut hosts = rules::awaited(&self.states, &self.expected, is_early);

        // A host that has reported a failure early may have more to say.
        for (name, state) in &self.states {
            let is_running = self.hosts[name].record.as_ref().is_some_and(|it| !it.converged);
            if matches!(state, HostState::Failed { .. }) && is_running {
                hosts.push(name.as_str());
            }
        }

        // The outcome is known, whatever the other hosts still do.
        if self.failed_at.is_some_and(|since| since + FAILURE_REPORT_LIMIT <= context.now) {
            hosts.clear();
        }

        // Time does not help those who wait for a failed host, or for one of a later step.
        let waiting = self.waiting_hosts();
        let keeps_lock = |(name, state): (&HostName, &HostState)| {
            state.has_failed() && self.hosts[name].turns().is_some_and(TurnReport::has_failed_turn)
        };
        if !waiting.is_empty()
            && (self.states.iter().any(keeps_lock)
                || self.stopped_at.is_some()
                || self.stopped_by().is_some()
                || self.needed_host().is_some())
        {
            hosts.retain(|name| !waiting.iter().any(|host| host.as_str() == *name));
        }
        hosts.into_iter().map(str::to_owned).collect()
    }

    fn review(&mut self, context: &mut RolloutContext) -> bool {
        self.expected.excuse_blocked(&self.hosts, &self.deploys);
        self.update_states(None);
        if self.hosts.values().any(|host| self.expected.is_stopped_by(host)) {
            self.stopped_at.get_or_insert(context.now);
        }
        let has_failed = self.stopped_at.is_some() || self.has_new_failure();
        self.failed_at = has_failed.then(|| self.failed_at.unwrap_or(context.now));
        if self.hosts.values().any(KnownHost::lacks_digest) && self.pending(context).is_empty() {
            self.doubt = Some(Doubt::UnseenExports);
            context.effects.push(RolloutEffect::ReadDigest);
            return false;
        }
        self.decide(context)
    }

    /// Whether a host has a failure that it lacked before the step. A rollback waits despite one.
    fn has_new_failure(&self) -> bool {
        let is_new = |(name, state): (&HostName, &HostState)| match state {
            HostState::Failed { names, .. } if !self.expected.excuses(name, state) => {
                let old = self.before.get(name).and_then(KnownHost::status);
                names.iter().any(|failed| old.is_none_or(|old| !old.failed.contains(failed)))
            }
            HostState::Rejected { .. } => true,
            _ => false,
        };
        self.expected.deploy.is_some() && self.states.iter().any(is_new)
    }

    /// Whether all pending hosts have been blocked for long enough.
    fn is_blocked(&mut self, now: Duration) -> bool {
        let blocked = self.blocked_hosts();
        let blocked = BTreeSet::from_iter(blocked.iter().map(HostName::as_str));
        let are_all_blocked = self.pending.iter().all(|name| blocked.contains(name.as_str()));
        self.blocked_since = are_all_blocked.then(|| self.blocked_since.unwrap_or(now));
        self.blocked_since.is_some_and(|since| since + BLOCKAGE_DELAY <= now)
    }

    fn decide(&mut self, context: &mut RolloutContext) -> bool {
        // Nobody can tell how long a download takes, so the limit begins when it has ended.
        if !context.settings.wait.is_zero() && self.is_any_installing() {
            self.clock.restart_limit(context.now, context.settings.wait);
        }
        self.clock.allow_probe(&context.settings, self.probe_timeout());
        let rule_wait = self.rule_wait();
        let Some(left) = self.clock.left(context.now, rule_wait) else {
            return self.give_up(context);
        };

        self.pending = self.pending(context);
        if !self.pending.is_empty() && !self.is_blocked(context.now) {
            context.effects.push(self.clock.wake_up());
            return false;
        }
        if self.states.values().any(|state| matches!(state, HostState::Kept(_))) {
            self.doubt = Some(Doubt::UnknownDeploy);
            context.effects.push(RolloutEffect::ReadDeploys(left));
            return false;
        }
        true
    }

    fn give_up(&mut self, context: &mut RolloutContext) -> bool {
        let limit = self.clock.limit.limit();
        let is_busy = self.final_states().values().any(|state| matches!(state, HostState::Busy(_)));
        if is_busy && limit >= LONG_WAIT {
            context.report(RolloutProgress::WaitEnded(limit));
        }

        let is_vague = self.states.values().any(|state| *state == HostState::Busy(None));
        if is_vague && !limit.is_zero() {
            self.doubt = Some(Doubt::LaggingHosts);
            context.effects.push(RolloutEffect::ReadDigest);
            return false;
        }
        true
    }

    fn is_any_installing(&self) -> bool {
        self.states.iter().any(|(name, state)| {
            matches!(state, HostState::Busy(_))
                && self.hosts[name].record.as_ref().is_some_and(|record| record.is_installing)
        })
    }

    /// The longest time for which a busy host may be waiting for a probe.
    fn probe_timeout(&self) -> Duration {
        let waiting = self.waiting_hosts();
        let mut longest = Duration::ZERO;
        for (name, state) in &self.states {
            let host = &self.hosts[name];
            let is_idle = waiting.contains(name) || host.absence() == Some(Absence::Paused);
            if matches!(state, HostState::Busy(_)) && !is_idle {
                longest = longest.max(self.expected.probe_timeout(name, host));
            }
        }
        longest
    }

    /// The longest `wait` of a rule that delays a busy host. `None` once the step has failed.
    fn rule_wait(&self) -> Option<Duration> {
        let mut longest = None;
        for (name, state) in &self.states {
            if self.expected.excuses(name, state) {
                continue;
            }
            if state.has_failed() {
                return None;
            }
            if matches!(state, HostState::Busy(_)) {
                longest = longest.max(self.hosts[name].rule_wait());
            }
        }
        longest
    }

    fn report_pending(&mut self, context: &mut RolloutContext) {
        let elapsed = self.clock.elapsed(context.now);
        if elapsed < context.settings.quiet_time {
            return;
        }
        let reason = if elapsed >= LONG_WAIT { first_reason(&self.states) } else { None };
        let report = Some((self.pending.clone(), reason.clone()));
        if self.last_report != report {
            self.last_report = report;
            context
                .report(RolloutProgress::WaitingForHosts { hosts: self.pending.clone(), reason });
        }
    }
}

fn first_reason(states: &HostStates) -> Option<String> {
    states.values().find_map(|state| match state {
        HostState::Busy(reason) => reason.clone(),
        _ => None,
    })
}
