//! Decides which backends a host publishes, and when it may interrupt their services.
//!
//! A *backend* is an export with the setting `while`, which names a health check. Other hosts
//! collect it, for example into the list of a load balancer, for as long as that check is healthy.
//! Before an *interruption*, such as a restart or a reboot, the gate *drains* the backends. The
//! interruption passes through four [phases](Phase):
//!
//! 1. *Locking*: it waits for the cluster-wide locks that limit how many hosts restart at once.
//! 2. *Draining*: the exports are withdrawn, and the collecting hosts must drop them.
//! 3. *Lingering*: open requests get time to finish.
//! 4. *Cleared*: the interruption may go ahead.
//!
//! Each interruption has a [`Subject`], its cause: a resource, a reboot, maintenance or a shutdown.
//!
//! `turns`, which runs this host's part of a rolling restart, calls [`Gate::step`]. The agent then
//! publishes or withdraws the exports as [`Gate::offers`] says, and asks the collecting hosts
//! whether they have dropped the exports in [`Gate::round`].
//!
//! These invariants hold:
//! - Nothing is withdrawn for an interruption that still waits for a lock.
//! - A withdrawn export returns only after a check that began after the interruption.
//! - Only the wait for a lock has no time limit. An unhealthy service is not drained.
//! - An interruption goes ahead after a failed drain, unless a required collector still applies the
//!   export. Then the exports return, and the interruption starts over after a delay.
//! - Without a result of its check, an export stays as the store has it. So a restart of the
//!   agent neither withdraws nor revives an export.

mod interruption;
mod reasons;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::interruption::{DrainReport, Subject};
use self::interruption::{Interruption, Phase};
use super::view::{CheckHealth, HostSurroundings};
use quorate_base::ident::{HostName, ResourceId, listed};
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::backends::{Backend, Backends};
use quorate_exchange::exports::drains::collectors::Collectors;

/// The backends of one host, and the interruptions that are under way.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    backends: Backends,
    /// The backends that only earlier graphs declare. They may still need a drain, because the
    /// change that removes a backend may also stop its service.
    retired_backends: Backends,
    interruptions: BTreeMap<Subject, Interruption>,
    /// The decision of the last step for each backend.
    offers: BTreeMap<Address, Offer>,
    /// The time at which the offer of each export last changed.
    offered_since: BTreeMap<Address, Duration>,
    round: Round,
    /// The answers in this round. `None` until the store has confirmed the withdrawal.
    answers: Option<Collectors>,
    /// When the next step is due even without an event.
    next_due: Option<Duration>,
}

/// What the agent must do with an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    Publish,
    /// Leave the export as the store has it.
    Keep,
    Withdraw,
}

/// One question to the collecting hosts: have they dropped these exports? The exports stay
/// withdrawn for as long as the round lasts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// Increases whenever `exports` changes, so that late answers can be recognized.
    pub number: u64,
    pub exports: BTreeSet<Address>,
}

/// The backends that one interruption has to drain.
type BackendsInUse<'a> = BTreeMap<&'a Address, &'a Backend>;

// The decisions.
impl Gate {
    /// Advances all interruptions, and returns a report for each drain that has ended.
    /// `reason_to_wait_for_lock` returns `None` once a subject has all its locks.
    pub(super) fn step(
        &mut self,
        now: Duration,
        host: &dyn HostSurroundings,
        reason_to_wait_for_lock: impl Fn(&Subject) -> Option<String>,
    ) -> Vec<DrainReport> {
        let reports = self.advance_interruptions(now, host, reason_to_wait_for_lock);

        // Both of these follow from the new phases.
        self.update_round_and_timer(now, host);
        self.update_offers(now, host);
        reports
    }

    fn advance_interruptions(
        &mut self,
        now: Duration,
        host: &dyn HostSurroundings,
        reason_to_wait_for_lock: impl Fn(&Subject) -> Option<String>,
    ) -> Vec<DrainReport> {
        let mut reports = Vec::new();
        let mut interruptions = std::mem::take(&mut self.interruptions);
        for (subject, interruption) in &mut interruptions {
            interruption.first_step_at.get_or_insert(now);
            if interruption.phase == Phase::Cleared {
                continue;
            }

            // Each phase checks the lock, because an operator may take it away during the drain.
            if let Some(why) = reason_to_wait_for_lock(subject) {
                interruption.phase = Phase::Locking(why);
            } else if let Some(report) = self.advance_drain(subject, interruption, now, host) {
                reports.push(report);
            }
        }
        self.interruptions = interruptions;
        reports
    }

    /// Advances an interruption that has its locks. Returns a report if its drain has just ended.
    fn advance_drain(
        &self,
        subject: &Subject,
        interruption: &mut Interruption,
        now: Duration,
        host: &dyn HostSurroundings,
    ) -> Option<DrainReport> {
        let in_use = self.backends_in_use(interruption, host);
        let since = match interruption.phase {
            Phase::Lingering { until } if now < until => return None,
            Phase::Locking(_) if !in_use.is_empty() => now,
            Phase::Draining { since } if !in_use.is_empty() => since,
            // The time to linger is over, or there is nothing to drain.
            _ => {
                interruption.phase = Phase::Cleared;
                return None;
            }
        };

        let answers = self.answers_about(&in_use);
        let has_timed_out = now >= since + longest_drain_limit(&in_use);
        if !has_timed_out && !answers.is_some_and(Collectors::have_answered) {
            interruption.phase = Phase::Draining { since };
            return None;
        }
        Some(conclude_drain(subject, interruption, &in_use, answers, now))
    }

    /// The backends that must be drained before an interruption, because they may get requests.
    fn backends_in_use(
        &self,
        interruption: &Interruption,
        host: &dyn HostSurroundings,
    ) -> BackendsInUse<'_> {
        // No drain helps if the service is already down, or if this host cannot reach the store. A
        // renamed service only seems to be down, because it still runs under its former name.
        if let Some(service) = &interruption.service {
            let is_stopped = is_unhealthy(host, service) && !interruption.is_rename;
            if host.is_cut_off() || is_stopped {
                return BackendsInUse::new();
            }
        }

        // An unhealthy backend is withdrawn already. But a collecting host may still use it, if its
        // rule requires a minimum number of exports. The drain of a whole host must report that.
        let is_whole_host = interruption.service.is_none();
        let may_get_requests =
            |backend: &Backend| is_whole_host || !is_unhealthy(host, &backend.terms.check);
        self.backends
            .iter()
            .chain(&self.retired_backends)
            .filter(|(_, backend)| interruption.affects(backend) && may_get_requests(backend))
            .collect()
    }

    /// The answers of the collecting hosts, if the round has asked about all these backends.
    fn answers_about(&self, backends: &BackendsInUse<'_>) -> Option<&Collectors> {
        let has_asked_about_all = backends.keys().all(|export| self.round.exports.contains(export));
        if has_asked_about_all { self.answers.as_ref() } else { None }
    }

    /// Starts a new round if the set of draining exports has changed, and schedules the next step.
    fn update_round_and_timer(&mut self, now: Duration, host: &dyn HostSurroundings) {
        let mut draining = BTreeSet::new();
        let mut deadlines = Vec::new();
        for interruption in self.interruptions.values() {
            match interruption.phase {
                Phase::Locking(_) => {
                    if let Some(failure) = &interruption.failure
                        && failure.retry_at > now
                    {
                        deadlines.push(failure.retry_at);
                    }
                }
                Phase::Draining { since } => {
                    let in_use = self.backends_in_use(interruption, host);
                    deadlines.push(since + longest_drain_limit(&in_use));
                    draining.extend(in_use.into_keys().cloned());
                }
                Phase::Lingering { until } => deadlines.push(until),
                Phase::Cleared => {}
            }
        }

        self.next_due = deadlines.into_iter().min();
        if draining != self.round.exports {
            self.round = Round { number: self.round.number + 1, exports: draining };
            self.answers = None;
        }
    }

    fn update_offers(&mut self, now: Duration, host: &dyn HostSurroundings) {
        let offers: BTreeMap<Address, Offer> = self
            .backends
            .iter()
            .map(|(export, backend)| (export.clone(), self.choose_offer(export, backend, host)))
            .collect();
        if offers == self.offers {
            return;
        }

        // An export keeps its time for as long as its offer stays the same.
        self.offered_since.retain(|export, _| self.offers.get(export) == offers.get(export));
        for export in offers.keys() {
            self.offered_since.entry(export.clone()).or_insert(now);
        }
        self.offers = offers;
    }

    fn choose_offer(
        &self,
        export: &Address,
        backend: &Backend,
        host: &dyn HostSurroundings,
    ) -> Offer {
        let check = &backend.terms.check;
        let is_interrupted =
            self.interruptions.values().any(|interruption| interruption.withdraws(backend));
        if is_unhealthy(host, check) || is_interrupted {
            return Offer::Withdraw;
        }
        if host.health(check) == CheckHealth::Confirmed && backend.content.is_some() {
            return Offer::Publish;
        }

        // Nothing changes without a confirmed check and content to publish.
        match self.offers.get(export) {
            Some(Offer::Withdraw) => Offer::Withdraw,
            _ => Offer::Keep,
        }
    }
}

/// Ends a drain that has all its answers or has timed out. The interruption then either goes ahead
/// or starts over.
fn conclude_drain(
    subject: &Subject,
    interruption: &mut Interruption,
    in_use: &BackendsInUse<'_>,
    answers: Option<&Collectors>,
    now: Duration,
) -> DrainReport {
    let is_complete = answers.is_some_and(Collectors::have_dropped);
    let verb = if is_complete { "drained" } else { "could not drain" };
    let names = listed(in_use.keys().map(|export| export.id()));
    let details = match answers {
        Some(answers) => answers.text(),
        None => "no answer from the store within the time limit".to_owned(),
    };
    let text = format!("{verb} {names} for {subject}: {details}");
    let report = DrainReport { subject: subject.clone(), is_complete, text };

    // Without answers, any required collector may still apply the exports.
    let required = &interruption.required_collectors;
    if !required.is_empty() && answers.is_none_or(|answers| answers.is_applied_by(required)) {
        interruption.retry_later(details, now);
    } else {
        let linger = in_use.values().map(|backend| backend.terms.linger).max().unwrap_or_default();
        interruption.finish_drain(report.clone(), linger, now);
    }
    report
}

fn longest_drain_limit(backends: &BackendsInUse<'_>) -> Duration {
    backends.values().map(|backend| backend.terms.drain_limit).max().unwrap_or_default()
}

fn is_unhealthy(host: &dyn HostSurroundings, check: &ResourceId) -> bool {
    host.health(check) == CheckHealth::Unhealthy
}

// The events, on which the next step acts.
impl Gate {
    /// Switches to the backends of a new graph. `plain_exports` are its exports without `while`.
    pub(super) fn declare_backends(
        &mut self,
        backends: Backends,
        plain_exports: &BTreeSet<Address>,
    ) {
        self.retired_backends.append(&mut self.backends);
        self.retired_backends
            .retain(|export, _| !backends.contains_key(export) && !plain_exports.contains(export));
        self.backends = backends;
    }

    /// Forgets the backends of earlier graphs, once the host has applied the new graph.
    pub(super) fn forget_retired_backends(&mut self) {
        self.retired_backends.clear();
    }

    /// Begins an interruption of one service or of the whole host, unless it is under way.
    pub(super) fn request_interruption(&mut self, subject: Subject, service: Option<ResourceId>) {
        self.interruptions.entry(subject).or_insert_with(|| Interruption::new(service));
    }

    /// Begins the interruption of a service for this host's turn in a rolling restart, unless it is
    /// under way. A reload needs the locks, but no drain.
    pub(super) fn request_turn(&mut self, service: &ResourceId, is_reload: bool) {
        let interruption = self
            .interruptions
            .entry(Subject::Resource(service.clone()))
            .or_insert_with(|| Interruption::new(Some(service.clone())));

        // A reload that becomes a restart has not drained yet.
        if interruption.is_reload != is_reload {
            interruption.is_reload = is_reload;
            interruption.start_over();
        }
    }

    /// Notes whether the subject's service still runs under its former name.
    pub(super) fn note_rename(&mut self, subject: &Subject, is_rename: bool) {
        if let Some(interruption) = self.interruptions.get_mut(subject) {
            interruption.is_rename = is_rename;
        }
    }

    /// Names the collecting hosts that must drop the exports. With `None`, the interruption goes
    /// ahead even after a failed drain.
    pub(super) fn require_collectors(
        &mut self,
        subject: &Subject,
        collectors: Option<BTreeSet<HostName>>,
    ) {
        let Some(interruption) = self.interruptions.get_mut(subject) else { return };
        match collectors {
            None => {
                interruption.required_collectors.clear();
                interruption.failure = None;
            }
            Some(collectors) if interruption.is_locking() => {
                interruption.required_collectors = collectors;
            }
            // The names come from the hosts that report collecting the exports. They stop doing so
            // once the exports are withdrawn, so the earlier names must stay.
            Some(_) => {}
        }
    }

    /// Records the answers of the collecting hosts, unless they belong to an earlier round.
    pub(super) fn record_answers(&mut self, round: u64, answers: Collectors) {
        if round == self.round.number {
            self.answers = Some(answers);
        }
    }

    /// Ends or cancels an interruption. Returns the health checks that must run again, because
    /// their last results date from before the interruption.
    pub(super) fn end_interruption(&mut self, subject: &Subject) -> BTreeSet<ResourceId> {
        match self.interruptions.remove(subject) {
            Some(interruption) if interruption.phase == Phase::Cleared => self
                .affected_backends(&interruption)
                .map(|backend| backend.terms.check.clone())
                .collect(),
            // The service was never interrupted, so the results still count.
            _ => BTreeSet::new(),
        }
    }

    fn affected_backends(&self, interruption: &Interruption) -> impl Iterator<Item = &Backend> {
        self.backends.values().filter(|backend| interruption.affects(backend))
    }
}

// The state of the interruptions.
impl Gate {
    /// Whether an interruption for the subject is under way, in any phase.
    pub fn has_interruption(&self, subject: &Subject) -> bool {
        self.interruptions.contains_key(subject)
    }

    pub(super) fn has_interruptions(&self) -> bool {
        !self.interruptions.is_empty()
    }

    /// Whether the subject still waits for its locks, so that nothing is withdrawn for it yet.
    pub(super) fn is_locking(&self, subject: &Subject) -> bool {
        self.interruptions.get(subject).is_some_and(Interruption::is_locking)
    }

    /// Whether the subject's interruption has passed all phases, and may go ahead.
    pub(super) fn is_cleared(&self, subject: &Subject) -> bool {
        self.interruptions
            .get(subject)
            .is_some_and(|interruption| interruption.phase == Phase::Cleared)
    }

    /// Whether the subject may stop its service. A reload may not, because it has not drained.
    pub(super) fn may_interrupt(&self, subject: &Subject) -> bool {
        self.is_cleared(subject) && !self.interruptions[subject].is_reload
    }

    /// Whether the whole host is out of service, or is draining for that.
    pub(super) fn is_host_out_of_service(&self) -> bool {
        self.interruptions
            .values()
            .any(|interruption| interruption.service.is_none() && !interruption.is_locking())
    }

    /// Whether a drain has failed for the subject, and none has succeeded since.
    pub(super) fn has_failed(&self, subject: &Subject) -> bool {
        self.interruptions.get(subject).is_some_and(|interruption| interruption.failure.is_some())
    }

    /// Why the subject's last drain has failed. `None` once the next attempt is due.
    pub(super) fn recent_failure(&self, subject: &Subject, now: Duration) -> Option<&str> {
        let failure = self.interruptions.get(subject)?.failure.as_ref()?;
        (now < failure.retry_at).then_some(&failure.details)
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.next_due
    }

    /// Whether this host has no backends and no interruptions, so that a step has nothing to do.
    pub fn is_unused(&self) -> bool {
        let has_exports = !self.backends.is_empty() || !self.offers.is_empty();
        let has_work = !self.retired_backends.is_empty() || self.has_interruptions();
        !has_exports && !has_work
    }
}

// The state of the exports.
impl Gate {
    pub fn backends(&self) -> &Backends {
        &self.backends
    }

    pub fn offers(&self) -> &BTreeMap<Address, Offer> {
        &self.offers
    }

    /// The current question to the collecting hosts. Without exports, nobody needs to be asked.
    pub fn round(&self) -> &Round {
        &self.round
    }

    /// The services that must pass the gate before they restart.
    pub(super) fn services(&self) -> impl Iterator<Item = &ResourceId> {
        self.backends
            .values()
            .chain(self.retired_backends.values())
            .flat_map(|backend| &backend.services)
    }

    /// Whether any backend that depends on health is withdrawn.
    pub fn is_drained(&self) -> bool {
        self.health_offers().any(|offer| offer == Offer::Withdraw)
    }

    /// Whether any such backend is withdrawn, or only kept as the store has it.
    pub fn withholds_exports(&self) -> bool {
        self.health_offers().any(|offer| offer != Offer::Publish)
    }

    /// The offers that depend on health. A backend that `follows_role` is published only by the
    /// primary of a replicated service. Its absence on a replica is normal, so it is left out.
    fn health_offers(&self) -> impl Iterator<Item = Offer> {
        let backends = self.backends.iter().filter(|(_, backend)| !backend.follows_role);
        backends.filter_map(|(export, _)| self.offers.get(export).copied())
    }
}
