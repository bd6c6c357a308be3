//! Rules 3 to 6 of [`super::turns`]: which services take a turn together, and whether the standing
//! of the other hosts lets them queue for their locks.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::gate::{Gate, Subject};
use super::locker::LockWish;
use super::tracked::{Condition, TrackedService};
use super::view::{HostSurroundings, HostView};
use quorate_base::ident::{HostName, listed, shown};
use quorate_exchange::locks::{Names, ServiceChange, ServiceStanding, Table, Wait, offline_advice};

/// How long a healthy host lets an unhealthy one reach the queue first.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);

/// Why a host may not take its turn yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnWait {
    Lock(Wait),
    /// The host does not know yet whether its service works.
    FirstCheck,
    /// None of the `others` is healthy.
    LastBackend {
        lock: String,
        others: Vec<HostName>,
    },
    /// The change has failed on this other host.
    Stopped {
        host: HostName,
        was_healthy: bool,
    },
    /// This other host has taken the change, and it is not known that it works there.
    Unproven(HostName),
    UnhealthyHostFirst(HostName),
    /// The probes of this host fail, and a change may have broken that other one.
    BrokenHostFirst(HostName),
}

impl TurnWait {
    /// Whether `quorate lock release` lets the waiting host go on.
    pub(super) fn can_be_overridden(&self) -> bool {
        matches!(
            self,
            TurnWait::LastBackend { .. }
                | TurnWait::Stopped { .. }
                | TurnWait::Unproven(_)
                | TurnWait::BrokenHostFirst(_)
        )
    }

    pub(super) fn depends_on_other_hosts(&self) -> bool {
        self.can_be_overridden() || matches!(self, TurnWait::Lock(Wait::Held { .. }))
    }

    /// Continues the word "until".
    pub(super) fn end(&self) -> String {
        match self {
            TurnWait::Lock(_) => "the lock is free".to_owned(),
            TurnWait::FirstCheck => "that check ends".to_owned(),
            TurnWait::LastBackend { .. } => "another host is healthy".to_owned(),
            TurnWait::Stopped { host, was_healthy: true } | TurnWait::Unproven(host) => {
                format!("{host} passes with it, or you deploy a fix")
            }
            TurnWait::Stopped { .. } => "it passes somewhere, or you deploy a fix".to_owned(),
            TurnWait::UnhealthyHostFirst(host) => format!("{host} has had its turn"),
            TurnWait::BrokenHostFirst(host) => format!("{host} is healthy again"),
        }
    }

    /// What the operator of the waiting host `me` can do. Only a holder knows whether it restarts,
    /// is in maintenance or has a bad release, so a release is proposed only for an offline one.
    pub(super) fn advice(&self, me: &HostName, around: &dyn HostSurroundings) -> Option<String> {
        Some(match self {
            TurnWait::Lock(Wait::Held { holder, .. })
                if around.is_online(holder) == Some(false) =>
            {
                offline_advice(holder)
            }
            TurnWait::Lock(Wait::Held { holder, .. }) => {
                format!("`quorate status --on {holder}` shows why")
            }
            TurnWait::LastBackend { .. } => format!(
                "`quorate lock release {me}` lets it restart anyway, which interrupts the service"
            ),
            TurnWait::Stopped { host, was_healthy: true } | TurnWait::Unproven(host) => {
                format!("`quorate lock release {host}` lets the other hosts try the change anyway")
            }
            TurnWait::Stopped { .. } => {
                format!("`quorate lock release {me}` lets it try the change anyway")
            }
            TurnWait::BrokenHostFirst(host) => format!(
                "`quorate lock release {me}` lets it restart anyway, even if the service then \
                 lacks both {me} and {host}"
            ),
            _ => return None,
        })
    }
}

/// Continues a sentence such as "svc\[app\] is".
impl fmt::Display for TurnWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnWait::Lock(wait) => wait.fmt(f),
            TurnWait::FirstCheck => f.write_str("waiting for the first check of its probe"),
            TurnWait::LastBackend { lock, others } => write!(
                f,
                "waiting for {}, because no other host with the lock `{}` is healthy",
                listed(others),
                shown(lock)
            ),
            TurnWait::Stopped { host, was_healthy: true } => {
                write!(f, "waiting, because this change has failed on {host}")
            }
            TurnWait::Stopped { host, was_healthy: false } => {
                write!(f, "waiting, because this change has not cured {host}")
            }
            TurnWait::Unproven(host) => {
                write!(f, "waiting, because this change may have broken {host}")
            }
            TurnWait::UnhealthyHostFirst(host) => {
                write!(f, "waiting for {host}, which is unhealthy and goes first")
            }
            TurnWait::BrokenHostFirst(host) => {
                write!(f, "waiting for {host}, which a change may have broken")
            }
        }
    }
}

/// The next turn of a service.
pub(super) struct TurnPlan<'a> {
    pub(super) members: Vec<&'a TrackedService>,
    /// Without the change, the service restarts with the files that it has.
    pub(super) has_change: bool,
    /// What keeps the members from queueing for their locks.
    pub(super) obstacle: Option<TurnWait>,
}

impl TurnPlan<'_> {
    pub(super) fn wish(&self, host: HostView<'_>) -> LockWish {
        let mut wish = LockWish { is_turn: true, ..LockWish::default() };
        for member in &self.members {
            let Some(lock) = &member.service.lock else { continue };
            wish.locks.insert(lock.clone());
            wish.is_fix |= member.needs_fix(host);
            let change = member.next_trial(host).filter(|_| self.has_change);
            wish.changes.extend(change.map(|change| (lock.clone(), change)));
        }
        wish
    }
}

pub(super) struct TurnRules<'a> {
    /// The services of this host that want a turn.
    pub(super) wanting: Vec<&'a TrackedService>,
    /// The locks under which an operator has allowed one turn despite rules 4 and 5.
    pub(super) overrides: &'a Names,
    pub(super) now: Duration,
    pub(super) gate: &'a Gate,
    pub(super) host: HostView<'a>,
}

impl<'a> TurnRules<'a> {
    pub(super) fn plan(&self, tracked: &'a TrackedService) -> TurnPlan<'a> {
        let mut members = self.group_of(tracked);
        let mut obstacle = members.iter().find_map(|member| self.stop(member));
        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.last_backend(own)));

        // Rule 6: a restart that is due anyway does not wait with the change.
        let has_change = obstacle.is_none() || !tracked.can_restart_without_change(self.host);
        if !has_change {
            members = vec![tracked];
            obstacle = self.last_backend(tracked);
        }

        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.broken_host_first(own)));

        let is_unchecked = |own: &&TrackedService| {
            own.service.lock.is_some()
                && !own.record.has_worked
                && own.condition(self.host) == Condition::Unchecked
        };
        if members.iter().any(is_unchecked) {
            obstacle = Some(TurnWait::FirstCheck);
        }
        if obstacle.is_none() && members.iter().all(|member| member.is_healthy(self.host)) {
            obstacle = members.iter().find_map(|member| self.unhealthy_host_first(member));
        }
        TurnPlan { members, has_change, obstacle }
    }

    /// Rule 3: the services and commands that one change concerns.
    fn group_of(&self, first: &'a TrackedService) -> Vec<&'a TrackedService> {
        let mut group = vec![first];
        let mut next = 0;
        while let Some(&member) = group.get(next) {
            for &other in &self.wanting {
                let is_linked = || {
                    member.waiting_parts(self.host).any(|part| other.needs_turn_for(part))
                        || member.brings_along(other, self.host)
                        || other.brings_along(member, self.host)
                };
                if !group.iter().any(|known| known.id == other.id) && is_linked() {
                    group.push(other);
                }
            }
            next += 1;
        }
        group
    }

    /// The other hosts of a service's lock, unless rules 4 and 5 do not apply to it.
    fn peers(&self, tracked: &'a TrackedService) -> Option<LockPeers<'a>> {
        let lock = tracked.service.lock.as_ref()?;
        let has_worked = tracked.record.has_worked || tracked.service.is_command;
        let applies = has_worked && !self.overrides.contains(lock) && self.host.needs_locks();
        LockPeers::of(lock, self.host).filter(|_| applies)
    }

    fn stop(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        peers.stop_of(&tracked.next_trial(self.host)?.change, tracked)
    }

    pub(super) fn last_backend(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let is_listed = tracked.may_be_listed()
            && tracked.may_be_healthy(self.host)
            && !self.gate.is_open(&Subject::Maintenance);
        self.peers(tracked).filter(|_| is_listed)?.last_backend()
    }

    /// A restart of a bystander could cost the quorum while another member is down.
    fn broken_host_first(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        let has_turn = tracked.is_in_turn() && self.host.locker?.holds(peers.lock);
        if has_turn || !tracked.is_bystander(self.host) {
            return None;
        }
        peers.suspect().cloned().map(TurnWait::BrokenHostFirst)
    }

    fn unhealthy_host_first(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        if self.host.has_lock(peers.lock) {
            return None;
        }
        let is_early = tracked.wants_since.is_some_and(|since| self.now < since + HEAD_START);
        peers.unhealthy_host_first(is_early && tracked.is_outdated())
    }
}

/// The other hosts of one lock.
pub(super) struct LockPeers<'a> {
    lock: &'a str,
    table: &'a Table,
    host: HostView<'a>,
}

impl<'a> LockPeers<'a> {
    /// `None` until the store has been read.
    pub(super) fn of(lock: &'a str, host: HostView<'a>) -> Option<Self> {
        Some(LockPeers { lock, table: host.locker?.table()?, host })
    }

    /// Includes the hosts that were removed, or have lost the service.
    fn records(&self) -> impl Iterator<Item = (&'a HostName, &'a ServiceStanding)> {
        let hosts = self.table.standings.iter().filter(|(name, _)| *name != self.host.name);
        let all =
            hosts.flat_map(|(name, stored)| stored.services.iter().map(move |own| (name, own)));
        all.filter(|(_, service)| service.lock == self.lock)
    }

    fn current(&self) -> impl Iterator<Item = (&'a HostName, &'a ServiceStanding)> {
        let around = self.host.around;
        self.records().filter(|(name, own)| !own.is_lost && !around.is_decommissioned(name))
    }

    fn services(&self) -> impl Iterator<Item = (&'a HostName, &'a ServiceStanding)> {
        self.current().filter(|(_, service)| !service.is_command)
    }

    fn unhealthy(&self) -> BTreeSet<&'a HostName> {
        self.services().filter(|(_, service)| !service.is_healthy).map(|(name, _)| name).collect()
    }

    /// An unhealthy host that a turn may have broken.
    fn suspect(&self) -> Option<&'a HostName> {
        let suspects = self.services().filter(|(_, own)| own.is_suspect && !own.is_healthy);
        suspects.map(|(name, _)| name).find(|name| !self.table.is_forgiven(name))
    }

    /// The change with which each host has last worked.
    pub(super) fn passed(&self) -> impl Iterator<Item = &'a ServiceChange> {
        self.current().filter_map(|(_, service)| service.passed.as_ref())
    }

    /// Whether none of them wants a change any more, because a later deploy has replaced it.
    pub(super) fn have_left_behind(&self, change: &ServiceChange) -> bool {
        self.passed().all(|passed| passed.is_newer_than(change))
    }

    /// Whether a rule keeps one of them from its turn.
    pub(super) fn is_any_blocked(&self) -> bool {
        self.current().any(|(_, service)| service.is_blocked)
    }

    /// Whether another host takes its turn, or is out.
    pub(super) fn is_lock_taken(&self) -> bool {
        let mut others = self.table.held.iter().filter(|(name, _)| *name != self.host.name);
        others.any(|(_, claim)| claim.locks.contains(self.lock))
    }

    /// Rule 4: a host with published exports restarts only while another host is healthy.
    fn last_backend(&self) -> Option<TurnWait> {
        let around = self.host.around;
        let others: BTreeSet<&HostName> = self.services().map(|(name, _)| name).collect();
        for other in others.difference(&self.unhealthy()) {
            match around.is_online(other) {
                Some(true) => return None,
                Some(false) => {}
                None => return Some(TurnWait::Lock(Wait::Asking)),
            }
        }
        if others.is_empty() {
            return None;
        }
        let others = others.into_iter().cloned().collect();
        Some(TurnWait::LastBackend { lock: self.lock.to_owned(), others })
    }

    /// Rule 5: why `tracked` may not take this change.
    fn stop_of(&self, change: &ServiceChange, tracked: &TrackedService) -> Option<TurnWait> {
        let may_try = || {
            tracked.may_be_healthy(self.host) || self.passed().any(|passed| passed.is_same(change))
        };
        let is_over = |failed: &ServiceChange| {
            let own = tracked.record.passed.as_ref();
            let is_rolled_back_to = |deploy| failed.deploys.contains(&deploy);
            own.is_some_and(|own| own.is_newer_than(failed))
                && self.have_left_behind(failed)
                && !self.host.around.deploy().is_some_and(is_rolled_back_to)
        };

        for (name, service) in self.records().filter(|(name, _)| !self.table.is_forgiven(name)) {
            // A later deploy may have corrected what only that host got from the shared one.
            let is_corrected = service.passed.as_ref().is_some_and(|own| own.is_same(change));
            for failure in &service.failures {
                let is_same = failure.change.has_same_definitions(change)
                    || (failure.change.is_same(change) && !is_corrected);
                if is_same && (failure.was_healthy || !may_try()) && !is_over(&failure.change) {
                    let was_healthy = failure.was_healthy;
                    return Some(TurnWait::Stopped { host: name.clone(), was_healthy });
                }
            }

            // The hosts behind a running turn stay in the queue.
            let is_running = || self.host.runs_turn(name, self.lock);
            // A host that is unhealthy after its turn waits for this one to return, and says more
            // only then. While a third host is healthy, no probe fails for the whole cluster.
            let awaits_this_host = || {
                self.host.has_lock(self.lock)
                    && is_corrected
                    && tracked.needs_fix(self.host)
                    && self.services().all(|(_, other)| !other.is_healthy)
            };
            if let Some(trial) = &service.trying
                && trial.change.is_same(change)
                && (trial.was_healthy || !may_try())
                && !is_over(&trial.change)
                && !is_running()
                && !awaits_this_host()
            {
                return Some(TurnWait::Unproven(name.clone()));
            }
        }
        None
    }

    /// A healthy host lets the unhealthy ones in the queue go first. With `is_early`, it also gives
    /// them time to get there, because a deploy does not reach all hosts at the same moment.
    fn unhealthy_host_first(&self, is_early: bool) -> Option<TurnWait> {
        let is_queued = |name: &HostName| {
            self.table.waiting.get(name).is_some_and(|place| place.locks.contains(self.lock))
        };
        let may_queue =
            |name: &HostName| is_early && self.host.around.is_online(name) != Some(false);
        let first = self.unhealthy().into_iter().find(|name| is_queued(name) || may_queue(name))?;
        Some(TurnWait::UnhealthyHostFirst(first.clone()))
    }
}
