//! Decides which exports with `while` a host publishes, and when it may interrupt their services.
//!
//! Each interruption passes these phases: it waits for its locks, withdraws its exports until the
//! collectors have dropped them, lingers for open requests, and goes ahead. The agent publishes
//! the offers, and asks the collectors in each round.
//!
//! These things always hold:
//! - Nothing is withdrawn for an interruption that still waits for a lock.
//! - A withdrawn export returns only after a check that began after the interruption.
//! - Only the wait for a lock has no time limit. An unhealthy service is not drained.
//! - A failed drain goes ahead, unless a collector on which the turn insists still applies the
//!   export. Then the exports return, and the interruption begins anew after a delay.
//! - Without a result of its check, an export stays as the store has it. So a restart of the
//!   agent neither withdraws nor revives an export.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::view::{CheckHealth, HostSurroundings};
use quorate_base::ident::{HostName, ResourceId, listed};
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::backends::{Backend, Backends};
use quorate_exchange::exports::drains::collectors::{Collectors, Standing};
use quorate_exchange::questions::DrainState;
use quorate_protocol::verdict::{WaitCause, WaitReason};

/// The delay after a failed drain doubles from the first to the second. Each attempt makes all
/// balancers reload twice.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(80);

/// What wants to interrupt a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Resource(ResourceId),
    /// `quorate host reboot`, or `quorate exec --drain`.
    Reboot,
    /// `quorate pause --drain`.
    Maintenance,
    /// The machine goes down anyway. This waits for nothing but the drain, and takes no lock.
    Shutdown,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Resource(id) => write!(f, "{id}"),
            Subject::Reboot => f.write_str("a job"),
            Subject::Maintenance => f.write_str("maintenance"),
            Subject::Shutdown => f.write_str("a shutdown"),
        }
    }
}

/// What to do with an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    Publish,
    /// Leave it as the store has it.
    Keep,
    Withdraw,
}

/// One question to the collectors. Its exports stay withdrawn for as long as it lasts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    pub number: u64,
    pub exports: BTreeSet<Address>,
}

/// How a drain has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainReport {
    pub subject: Subject,
    pub is_complete: bool,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Locking(String),
    Draining { since: Duration },
    Lingering { until: Duration },
    Open,
}

#[derive(Clone, Debug)]
struct Passage {
    /// `None` stands for all services of the host.
    service: Option<ResourceId>,
    /// A reload waits only for its locks.
    is_reload: bool,
    /// Whether the service still runs under its former name, so that it only seems to be stopped.
    is_rename: bool,
    phase: Phase,
    report: Option<DrainReport>,
    /// The time of its first step.
    since: Option<Duration>,
    /// The collectors without which the drain must not go ahead.
    reliant: BTreeSet<HostName>,
    failure: Option<DrainFailure>,
}

/// The last drain that has kept its interruption from going ahead.
#[derive(Clone, Debug)]
struct DrainFailure {
    details: String,
    delay: Duration,
    retry_at: Duration,
}

impl Passage {
    fn affects(&self, backend: &Backend) -> bool {
        !self.is_reload
            && !backend.follows_role
            && self.service.as_ref().is_none_or(|service| backend.services.contains(service))
    }

    fn withdraws(&self, backend: &Backend) -> bool {
        self.affects(backend) && !matches!(self.phase, Phase::Locking(_))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Gate {
    backends: Backends,
    /// The backends of earlier graphs. The change that removes one may also stop its service.
    retired: Backends,
    passages: BTreeMap<Subject, Passage>,
    offers: BTreeMap<Address, Offer>,
    /// Since when each export has had its offer.
    offered_since: BTreeMap<Address, Duration>,
    round: Round,
    /// The answers in this round. `None` until the store has confirmed the withdrawal.
    collectors: Option<Collectors>,
    next_due: Option<Duration>,
}

impl Gate {
    /// Switches to another graph. `others` has its exports without `while`.
    pub(super) fn declare(&mut self, backends: Backends, others: &BTreeSet<Address>) {
        self.retired.append(&mut self.backends);
        self.retired.retain(|export, _| !backends.contains_key(export) && !others.contains(export));
        self.backends = backends;
    }

    /// Notes that the host has finished its change of the graph.
    pub(super) fn forget_retired(&mut self) {
        self.retired.clear();
    }

    /// Begins an interruption, unless it is under way.
    pub(super) fn ask(&mut self, subject: Subject, service: Option<ResourceId>) {
        let phase = Phase::Locking(String::new());
        self.passages.entry(subject).or_insert(Passage {
            service,
            is_reload: false,
            is_rename: false,
            phase,
            report: None,
            since: None,
            reliant: BTreeSet::new(),
            failure: None,
        });
    }

    /// The same for the turn of a service. A reload that becomes a restart begins anew.
    pub(super) fn ask_for_turn(&mut self, service: &ResourceId, is_reload: bool) {
        let subject = Subject::Resource(service.clone());
        self.ask(subject.clone(), Some(service.clone()));
        if let Some(passage) = self.passages.get_mut(&subject)
            && std::mem::replace(&mut passage.is_reload, is_reload) != is_reload
        {
            passage.phase = Phase::Locking(String::new());
        }
    }

    pub(super) fn note_rename(&mut self, subject: &Subject, is_rename: bool) {
        if let Some(passage) = self.passages.get_mut(subject) {
            passage.is_rename = is_rename;
        }
    }

    /// Names the collectors that must drop the exports. With `None`, a failed drain goes ahead.
    pub(super) fn insist_on(&mut self, subject: &Subject, collectors: Option<BTreeSet<HostName>>) {
        let Some(passage) = self.passages.get_mut(subject) else { return };
        match collectors {
            None => {
                passage.reliant.clear();
                passage.failure = None;
            }
            // Once the exports are withdrawn, no list reports them any more.
            Some(collectors) if matches!(passage.phase, Phase::Locking(_)) => {
                passage.reliant = collectors;
            }
            Some(_) => {}
        }
    }

    /// What has gone wrong in the last drain, until the next one is due.
    pub(super) fn recent_failure(&self, subject: &Subject, now: Duration) -> Option<&str> {
        let failure = self.passages.get(subject)?.failure.as_ref()?;
        (now < failure.retry_at).then_some(&failure.details)
    }

    /// Whether a drain has failed for the subject, and none has succeeded since.
    pub(super) fn has_failed(&self, subject: &Subject) -> bool {
        self.passages.get(subject).is_some_and(|passage| passage.failure.is_some())
    }

    /// Whether nothing is withdrawn for the subject yet.
    pub(super) fn is_locking(&self, subject: &Subject) -> bool {
        self.passages.get(subject).is_some_and(|own| matches!(own.phase, Phase::Locking(_)))
    }

    /// Ends an interruption, or gives it up. Returns the checks whose results are now too old.
    pub(super) fn end(&mut self, subject: &Subject) -> BTreeSet<ResourceId> {
        let Some(passage) = self.passages.remove(subject).filter(|it| it.phase == Phase::Open)
        else {
            return BTreeSet::new();
        };
        let affected = self.backends.values().filter(|backend| passage.affects(backend));
        affected.map(|backend| backend.terms.check.clone()).collect()
    }

    /// Takes the answers of the collectors. Those of an earlier round do not count.
    pub(super) fn hear(&mut self, round: u64, collectors: Collectors) {
        if round == self.round.number {
            self.collectors = Some(collectors);
        }
    }

    /// Advances all interruptions, and returns the drains that have ended. `lock_wait` says why a
    /// subject must still wait for a lock.
    pub(super) fn step(
        &mut self,
        now: Duration,
        host: &dyn HostSurroundings,
        lock_wait: impl Fn(&Subject) -> Option<String>,
    ) -> Vec<DrainReport> {
        let mut reports = Vec::new();
        let mut draining = BTreeSet::new();
        let mut timers = Vec::new();
        for (subject, mut passage) in std::mem::take(&mut self.passages) {
            passage.since.get_or_insert(now);
            if passage.phase != Phase::Open {
                // An operator may take the lock away during the drain.
                match lock_wait(&subject) {
                    Some(why) => passage.phase = Phase::Locking(why),
                    None => reports.extend(self.advance(&subject, &mut passage, now, host)),
                }
            }
            match passage.phase {
                Phase::Draining { since } => {
                    let in_use = self.in_use(&passage, host);
                    timers.push(since + longest(&in_use, |it| it.terms.drain_limit));
                    draining.extend(in_use.into_keys().cloned());
                }
                Phase::Lingering { until } => timers.push(until),
                Phase::Locking(_) => {
                    let retry = passage.failure.as_ref().map(|failure| failure.retry_at);
                    timers.extend(retry.filter(|at| *at > now));
                }
                Phase::Open => {}
            }
            self.passages.insert(subject, passage);
        }

        self.next_due = timers.into_iter().min();
        if draining != self.round.exports {
            self.round = Round { number: self.round.number + 1, exports: draining };
            self.collectors = None;
        }
        let offers = self.backends.iter().map(|(at, it)| (at.clone(), self.offer(at, it, host)));
        let offers: BTreeMap<Address, Offer> = offers.collect();
        if offers != self.offers {
            self.offered_since.retain(|export, _| self.offers.get(export) == offers.get(export));
            for export in offers.keys() {
                self.offered_since.entry(export.clone()).or_insert(now);
            }
            self.offers = offers;
        }
        reports
    }

    fn advance(
        &self,
        subject: &Subject,
        passage: &mut Passage,
        now: Duration,
        host: &dyn HostSurroundings,
    ) -> Option<DrainReport> {
        let in_use = self.in_use(passage, host);
        let since = match passage.phase {
            Phase::Lingering { until } if now < until => return None,
            Phase::Locking(_) if !in_use.is_empty() => now,
            Phase::Draining { since } if !in_use.is_empty() => since,
            _ => {
                passage.phase = Phase::Open;
                return None;
            }
        };

        let is_asked = in_use.keys().all(|export| self.round.exports.contains(export));
        let collectors = self.collectors.as_ref().filter(|_| is_asked);
        let is_late = now >= since + longest(&in_use, |it| it.terms.drain_limit);
        if !is_late && !collectors.is_some_and(Collectors::have_answered) {
            passage.phase = Phase::Draining { since };
            return None;
        }

        let is_complete = collectors.is_some_and(Collectors::have_dropped);
        let names = listed(in_use.keys().map(|export| export.id()));
        let silent = || "no answer from the store within the time limit".to_owned();
        let details = collectors.map_or_else(silent, Collectors::text);
        let verb = if is_complete { "drained" } else { "could not drain" };
        let text = format!("{verb} {names} for {subject}: {details}");
        let report = DrainReport { subject: subject.clone(), is_complete, text };

        let reliant = &passage.reliant;
        if !reliant.is_empty() && collectors.is_none_or(|all| all.is_applied_by(reliant)) {
            let earlier = passage.failure.as_ref().map(|failure| failure.delay);
            let delay = earlier.map_or(RETRY_DELAY_MIN, |delay| RETRY_DELAY_MAX.min(delay * 2));
            passage.failure = Some(DrainFailure { details, delay, retry_at: now + delay });
            passage.phase = Phase::Locking(String::new());
            return Some(report);
        }

        let linger = longest(&in_use, |it| it.terms.linger);
        passage.phase =
            if linger.is_zero() { Phase::Open } else { Phase::Lingering { until: now + linger } };
        passage.failure = None;
        passage.report = Some(report.clone());
        Some(report)
    }

    /// The backends that would lose requests through an interruption, as far as a drain can help.
    fn in_use(
        &self,
        passage: &Passage,
        host: &dyn HostSurroundings,
    ) -> BTreeMap<&Address, &Backend> {
        let is_stopped = |service| is_unhealthy(host, service) && !passage.is_rename;
        if passage.service.as_ref().is_some_and(|it| host.is_cut_off() || is_stopped(it)) {
            return BTreeMap::new();
        }
        let all = self.backends.iter().chain(&self.retired);
        // A guard may still keep an unhealthy backend, which the drain of a host must report.
        let matters = |check: &ResourceId| passage.service.is_none() || !is_unhealthy(host, check);
        all.filter(|(_, it)| passage.affects(it) && matters(&it.terms.check)).collect()
    }

    fn offer(&self, export: &Address, backend: &Backend, host: &dyn HostSurroundings) -> Offer {
        let check = &backend.terms.check;
        if is_unhealthy(host, check) || self.passages.values().any(|it| it.withdraws(backend)) {
            return Offer::Withdraw;
        }
        if host.health(check) == CheckHealth::Confirmed && backend.content.is_some() {
            return Offer::Publish;
        }
        match self.offers.get(export) {
            Some(Offer::Withdraw) => Offer::Withdraw,
            _ => Offer::Keep,
        }
    }

    pub fn has_asked(&self, subject: &Subject) -> bool {
        self.passages.contains_key(subject)
    }

    pub(super) fn may_interrupt(&self, subject: &Subject) -> bool {
        self.is_open(subject) && !self.passages[subject].is_reload
    }

    /// Whether the subject waits for nothing any more.
    pub(super) fn is_open(&self, subject: &Subject) -> bool {
        self.passages.get(subject).is_some_and(|passage| passage.phase == Phase::Open)
    }

    /// Whether the whole host is out of service, or is leaving it.
    pub(super) fn is_host_away(&self) -> bool {
        let mut passages = self.passages.values();
        passages.any(|it| it.service.is_none() && !matches!(it.phase, Phase::Locking(_)))
    }

    pub(super) fn has_interruptions(&self) -> bool {
        !self.passages.is_empty()
    }

    /// Whether an export that the site declares with `while` is withdrawn.
    pub fn is_drained(&self) -> bool {
        self.offers_by_health().any(|offer| offer == Offer::Withdraw)
    }

    /// It is no fault that a replica lacks the exports of the primary.
    fn offers_by_health(&self) -> impl Iterator<Item = Offer> {
        let backends = self.backends.iter().filter(|(_, backend)| !backend.follows_role);
        backends.filter_map(|(export, _)| self.offers.get(export).copied())
    }

    /// Whether a step has nothing to decide.
    pub fn is_unused(&self) -> bool {
        self.backends.is_empty()
            && self.retired.is_empty()
            && self.passages.is_empty()
            && self.offers.is_empty()
    }

    pub fn backends(&self) -> &Backends {
        &self.backends
    }

    /// The services that must ask before they restart.
    pub(super) fn services(&self) -> impl Iterator<Item = &ResourceId> {
        let backends = self.backends.values().chain(self.retired.values());
        backends.flat_map(|it| &it.services)
    }

    pub fn offers(&self) -> &BTreeMap<Address, Offer> {
        &self.offers
    }

    /// Without exports, nobody needs to be asked.
    pub fn round(&self) -> &Round {
        &self.round
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.next_due
    }

    /// `None` unless the subject has asked, and has not ended.
    pub(super) fn state(&self, subject: &Subject) -> Option<DrainState> {
        let passage = self.passages.get(subject)?;
        let names = listed(self.round.exports.iter().map(Address::id));
        let why = match (&passage.phase, &self.collectors) {
            (Phase::Locking(why), _) => return Some(DrainState::Locked(why.clone())),
            (Phase::Draining { .. }, None) => format!("waiting for the store to withdraw {names}"),
            (Phase::Draining { .. }, Some(collectors)) => {
                format!("waiting for {} to drop {names}", listed(collectors.with(Standing::Busy)))
            }
            (Phase::Lingering { .. }, _) => "waiting for open requests to end".to_owned(),
            (Phase::Open, _) => {
                return Some(match &passage.report {
                    Some(report) if report.is_complete => DrainState::Drained(report.text.clone()),
                    Some(report) => DrainState::GivenUp(report.text.clone()),
                    None => DrainState::Drained("no export has `while`".to_owned()),
                });
            }
        };
        Some(DrainState::Draining(why))
    }

    /// Why the subject may not interrupt its service yet. Times count from the start of the agent.
    pub(super) fn wait_reason(&self, subject: &Subject) -> Option<WaitReason> {
        let passage = self.passages.get(subject)?;
        let why = format!("is {}", self.state(subject)?.text());
        let reason = |cause, end| {
            WaitReason::new(cause, subject, why, passage.since.unwrap_or_default(), end)
        };
        match passage.phase {
            Phase::Locking(_) => Some(reason(WaitCause::Lock, "the lock is free")),
            Phase::Draining { since } => {
                let affected = self.backends.values().filter(|backend| passage.affects(backend));
                let limit = affected.map(|backend| since + backend.terms.drain_limit).max();
                let end = "the collecting hosts have answered, or its `drain` ends";
                Some(reason(WaitCause::Drain, end).ending_at(limit))
            }
            Phase::Lingering { until } => {
                Some(reason(WaitCause::Drain, "its `linger` ends").ending_at(Some(until)))
            }
            Phase::Open => None,
        }
    }

    /// Whether [`Gate::export_reasons`] has any.
    pub fn withholds_exports(&self) -> bool {
        self.offers_by_health().any(|offer| offer != Offer::Publish)
    }

    /// Says why exports are not published as the site declares them.
    pub(super) fn export_reasons(&self, host: &dyn HostSurroundings) -> Vec<WaitReason> {
        let mut all = Vec::new();
        for (export, backend) in self.backends.iter().filter(|(_, own)| !own.follows_role) {
            let check = &backend.terms.check;
            let services = listed(&backend.services);
            let cause = self.passages.iter().find(|(_, passage)| passage.withdraws(backend));
            let (why, end) = match (self.offers.get(export), cause) {
                (None | Some(Offer::Publish), _) => continue,
                (_, Some((Subject::Maintenance, _))) => {
                    ("is withdrawn for maintenance".to_owned(), "the pause ends".to_owned())
                }
                (_, Some((subject, _))) => {
                    (format!("is withdrawn for {subject}"), format!("{check} passes afterwards"))
                }
                _ if is_unhealthy(host, check) => {
                    (format!("is withdrawn: {check} is unhealthy"), "it is healthy".to_owned())
                }
                _ if backend.content.is_some() => {
                    (format!("waits for a result of {check}"), "it passes".to_owned())
                }
                (Some(Offer::Withdraw), _) => {
                    (format!("waits for {services}"), "that has run".to_owned())
                }
                (Some(Offer::Keep), _) => (
                    format!("stays as it is in the store, because {services} may restart"),
                    "that has run".to_owned(),
                ),
            };
            let since = self.offered_since.get(export).copied().unwrap_or_default();
            all.push(WaitReason::new(WaitCause::Export, export.id(), why, since, end));
        }
        all
    }
}

fn is_unhealthy(host: &dyn HostSurroundings, check: &ResourceId) -> bool {
    host.health(check) == CheckHealth::Unhealthy
}

fn longest(backends: &BTreeMap<&Address, &Backend>, time: fn(&Backend) -> Duration) -> Duration {
    backends.values().map(|backend| time(backend)).max().unwrap_or_default()
}
