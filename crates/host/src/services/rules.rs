//! Decides from the standing of the other hosts whether this host may queue for a lock.

use std::collections::BTreeSet;
use std::fmt;

use super::view::{HostSurroundings, HostView};
use quorate_base::ident::{HostName, listed, shown};
use quorate_exchange::exchange::Address;
use quorate_exchange::locks::{ServiceChange, ServiceStanding, Table, Wait, offline_advice};

/// Why a host may not take its turn yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnWait {
    Lock(Wait),
    /// The host does not know yet whether its service works.
    FirstCheck,
    /// None of the `others` serves.
    LastBackend {
        lock: String,
        others: Vec<HostName>,
    },
    /// The change has failed on this other host.
    FailedElsewhere {
        host: HostName,
        was_serving: bool,
    },
    SickHostFirst(HostName),
}

impl TurnWait {
    /// Whether `quorate lock release` lets the host go on.
    pub(super) fn can_be_overridden(&self) -> bool {
        matches!(self, TurnWait::LastBackend { .. } | TurnWait::FailedElsewhere { .. })
    }

    /// Continues the word "until".
    pub(super) fn end(&self) -> String {
        match self {
            TurnWait::Lock(_) => "the lock is free".to_owned(),
            TurnWait::FirstCheck => "that check ends".to_owned(),
            TurnWait::LastBackend { .. } => "another host serves".to_owned(),
            TurnWait::FailedElsewhere { host, was_serving: true } => {
                format!("{host} passes with it, or you deploy a fix")
            }
            TurnWait::FailedElsewhere { .. } => {
                "it passes somewhere, or you deploy a fix".to_owned()
            }
            TurnWait::SickHostFirst(host) => format!("{host} has had its turn"),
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
            TurnWait::FailedElsewhere { .. } => {
                format!("`quorate lock release {me}` lets it try the change anyway")
            }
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
                "waiting for {}, because no other host with the lock `{}` serves",
                listed(others),
                shown(lock)
            ),
            TurnWait::FailedElsewhere { host, was_serving: true } => {
                write!(f, "waiting, because this change has failed on {host}")
            }
            TurnWait::FailedElsewhere { host, was_serving: false } => {
                write!(f, "waiting, because this change has not cured {host}")
            }
            TurnWait::SickHostFirst(host) => {
                write!(f, "waiting for {host}, which does not serve and goes first")
            }
        }
    }
}

/// The other hosts of one lock.
pub(super) struct LockPeers<'a> {
    pub(super) me: &'a HostName,
    pub(super) lock: &'a str,
    pub(super) table: &'a Table,
    pub(super) host: HostView<'a>,
}

impl LockPeers<'_> {
    fn services(&self) -> impl Iterator<Item = (&HostName, &ServiceStanding)> {
        let counts = |name: &HostName| name != self.me && !self.host.around.is_decommissioned(name);
        let hosts = self.table.standings.iter().filter(move |(name, _)| counts(name));
        let all =
            hosts.flat_map(|(name, stored)| stored.services.iter().map(move |own| (name, own)));
        all.filter(|(_, service)| service.lock == self.lock)
    }

    /// The hosts that have the service, but say that they do not serve.
    fn sick(&self) -> BTreeSet<&HostName> {
        self.services().filter(|(_, service)| !service.serves).map(|(name, _)| name).collect()
    }

    /// A host with these published exports restarts only while another host serves.
    pub(super) fn last_backend(&self, exports: &[Address]) -> Option<TurnWait> {
        let others: BTreeSet<&HostName> = self.services().map(|(name, _)| name).collect();
        let sick = self.sick();
        for other in others.difference(&sick) {
            match self.host.around.is_online(other) {
                Some(true) => return None,
                Some(false) => {}
                None => return Some(TurnWait::Lock(Wait::Asking)),
            }
        }
        if others.is_empty() {
            return None;
        }

        // An older agent has no standing. It serves if its export is in the store.
        let Some(stored) = self.host.around.stored_exports() else {
            return Some(TurnWait::Lock(Wait::Asking));
        };
        let is_older = |other: &&Address| {
            other.from != *self.me
                && !self.table.standings.contains_key(&other.from)
                && !self.host.around.is_decommissioned(&other.from)
        };
        if stored.iter().filter(is_older).any(|other| exports.iter().any(|own| is_twin(own, other)))
        {
            return None;
        }
        let others = others.into_iter().cloned().collect();
        Some(TurnWait::LastBackend { lock: self.lock.to_owned(), others })
    }

    /// A change that has failed on a serving host goes no further. One that has not passed anywhere
    /// is tried on one sick host at most.
    pub(super) fn failed_elsewhere(
        &self,
        change: &ServiceChange,
        serves: bool,
    ) -> Option<TurnWait> {
        let has_passed = |service: &ServiceStanding| {
            service.passed.as_ref().is_some_and(|passed| passed.is_same(change))
        };
        let is_proven = self.services().any(|(_, service)| has_passed(service));

        for (name, service) in self.services().filter(|(name, _)| !self.table.is_forgiven(name)) {
            for failure in &service.failures {
                // A later deploy may have corrected what only that host got from the shared one.
                let is_same = failure.change.digest == change.digest
                    || (failure.change.is_same(change) && !has_passed(service));
                if is_same && (failure.was_serving || !(serves || is_proven)) {
                    let was_serving = failure.was_serving;
                    return Some(TurnWait::FailedElsewhere { host: name.clone(), was_serving });
                }
            }
        }
        None
    }

    /// A serving host lets the sick ones in the queue go first. With `is_early`, it also gives them
    /// time to get there, because a deploy does not reach all hosts at the same moment.
    pub(super) fn sick_host_first(&self, is_early: bool) -> Option<TurnWait> {
        let is_queued = |name: &HostName| {
            self.table.waiting.get(name).is_some_and(|place| place.locks.contains(self.lock))
        };
        let may_queue =
            |name: &HostName| is_early && self.host.around.is_online(name) != Some(false);
        let first = self.sick().into_iter().find(|name| is_queued(name) || may_queue(name))?;
        Some(TurnWait::SickHostFirst(first.clone()))
    }
}

/// Whether another host's export comes from the same declaration. Its name may have the host in it.
fn is_twin(own: &Address, other: &Address) -> bool {
    let neutral = |export: &Address| export.name.replace(export.from.as_str(), "");
    own.slot() == other.slot() && (own.name == other.name || neutral(own) == neutral(other))
}
