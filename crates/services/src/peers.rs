//! What the store says about the other hosts of a lock: how many are up, and which changes they
//! have stopped.

use std::collections::{BTreeMap, BTreeSet};

use super::tracked::TrackedService;
use super::turn_wait::{DownCause, DownHost, TurnWait};
use super::view::HostView;
use quorate_base::ident::HostName;
use quorate_exchange::locks::{ServiceChange, ServiceStanding, Table};

/// How a host of a service is, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerState {
    Offline,
    /// It is paused, or its service is stopped, starting or in a turn.
    Away,
    /// It fails its probe, and a change may be the cause.
    Broken,
    /// It fails its probe, but no change has broken it.
    Running,
    Healthy,
}

pub(super) type PeerStates<'a> = BTreeMap<&'a HostName, PeerState>;

pub(super) struct LockPeers<'a> {
    pub(super) lock: &'a str,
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
        hosts.flat_map(|(name, stored)| stored.services_with(self.lock).map(move |own| (name, own)))
    }

    fn current(&self) -> impl Iterator<Item = (&'a HostName, &'a ServiceStanding)> {
        let around = self.host.around;
        self.records().filter(|(name, own)| !own.is_lost && !around.is_decommissioned(name))
    }

    fn is_offline(&self, name: &HostName) -> bool {
        self.host.around.is_online(name) == Some(false)
    }

    /// The other hosts of the service. `None` while it is unknown which of them are online.
    pub(super) fn states(&self, tracked: &TrackedService) -> Option<PeerStates<'a>> {
        let around = self.host.around;
        let mut states = PeerStates::new();
        for (name, own) in self.current() {
            if own.is_command != tracked.service.is_command || !own.counts() {
                continue;
            }
            let state = if !around.is_online(name)? {
                PeerState::Offline
            } else if self.table.standings[name].revision < around.online_since(name) {
                // It has just returned, and its service may not have.
                PeerState::Away
            } else if own.is_healthy {
                PeerState::Healthy
            } else if own.only_fails_probe {
                PeerState::Running
            } else if own.is_broken {
                PeerState::Broken
            } else {
                PeerState::Away
            };
            states.entry(name).and_modify(|worst| *worst = state.min(*worst)).or_insert(state);
        }
        Some(states)
    }

    /// The other hosts that have not answered since this one took the lock.
    pub(super) fn silent_hosts(&self) -> BTreeSet<&'a HostName> {
        let Some(claim) = self.table.held.get(self.host.name) else { return BTreeSet::new() };
        let expected = self.current().filter(|(_, own)| own.answers_roll_calls && own.counts());
        let names = expected.map(|(name, _)| name);
        names.filter(|name| self.table.standings[*name].revision < claim.revision).collect()
    }

    /// Why a host of the service, or of its list, is down.
    pub(super) fn describe_down(&self, name: &HostName) -> DownHost {
        let cause = if self.is_offline(name) {
            DownCause::Offline
        } else if self.current().any(|(other, own)| other == name && own.is_paused) {
            DownCause::Paused
        } else {
            DownCause::Unhealthy
        };
        DownHost { cause, name: name.clone() }
    }

    /// The hosts of the service that are not known to be online and healthy.
    pub(super) fn absent(&self) -> impl Iterator<Item = &'a HostName> {
        let around = self.host.around;
        let members = self.current().filter(|(_, own)| !own.is_command && own.counts());
        let absent =
            members.filter(|(name, own)| !own.is_healthy || around.is_online(name) != Some(true));
        absent.map(|(name, _)| name)
    }

    /// Whether the store says that this host has been healthy, perhaps under an earlier agent.
    pub(super) fn include_this_host(&self) -> bool {
        let stored = self.table.standings.get(self.host.name);
        stored.is_some_and(|own| own.services_with(self.lock).any(ServiceStanding::counts))
    }

    /// The change with which each host has last worked.
    pub(super) fn passed(&self) -> impl Iterator<Item = &'a ServiceChange> {
        self.current().filter_map(|(_, service)| service.passed.as_ref())
    }

    /// Whether none of them wants a change any more, because a later deploy has replaced it.
    pub(super) fn have_left_behind(&self, change: &ServiceChange) -> bool {
        self.passed().all(|passed| passed.is_newer_than(change))
    }

    pub(super) fn have_primary(&self) -> bool {
        self.current().any(|(_, service)| service.is_primary)
    }

    /// The hosts that are about to take this deploy, and need a turn for it. The primary of any
    /// service is none of them, because two such hosts would wait for each other.
    pub(super) fn replicas_without(&self, deploy: u64) -> Vec<HostName> {
        let around = self.host.around;
        let mut replicas = Vec::new();
        for (name, own) in self.current().filter(|(_, own)| own.counts() && !own.is_command) {
            let has_primary = self.table.standings[name].services.iter().any(|any| any.is_primary);
            let is_present = !own.is_paused && !self.is_offline(name);
            if is_present
                && !has_primary
                && around.deploy_for(name) == Some(deploy)
                && own.finished_deploy != Some(deploy)
            {
                replicas.push(name.clone());
            }
        }
        replicas
    }

    /// Whether a rule keeps one of them from its turn.
    pub(super) fn is_any_blocked(&self) -> bool {
        self.current().any(|(_, service)| service.is_blocked)
    }

    /// Whether that host takes a turn that will end by itself.
    pub(super) fn is_turn_of(&self, name: &HostName) -> bool {
        let holds = self.table.held.get(name).is_some_and(|claim| claim.locks.contains(self.lock));
        holds && name != self.host.name && !self.is_offline(name)
    }

    pub(super) fn is_turn_running(&self) -> bool {
        self.table.held.keys().any(|holder| self.is_turn_of(holder))
    }

    /// Rule 5: why `tracked` may not take this change.
    pub(super) fn stop_of(
        &self,
        change: &ServiceChange,
        tracked: &TrackedService,
    ) -> Option<TurnWait> {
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
                    return Some(TurnWait::Stopped {
                        host: name.clone(),
                        was_healthy: failure.was_healthy,
                        is_removed: self.host.around.is_decommissioned(name),
                    });
                }
            }

            // A host that is unhealthy after its turn waits for this one to return, and says more
            // only then. While a third host is healthy, no probe fails for the whole cluster.
            let awaits_this_host = || {
                tracked.has_failed_turn()
                    && is_corrected
                    && tracked.is_broken(self.host)
                    && self.current().all(|(_, other)| other.is_command || !other.is_healthy)
            };
            if let Some(trial) = &service.trying
                && trial.change.is_same(change)
                && (trial.was_healthy || !may_try())
                && !is_over(&trial.change)
                // The hosts behind a running turn stay in the queue.
                && !self.is_turn_of(name)
                && !awaits_this_host()
            {
                return Some(TurnWait::Unproven(name.clone()));
            }
        }
        None
    }

    /// A healthy host lets the unhealthy ones in the queue go first. With `is_early`, it also gives
    /// them time to get there, because a deploy does not reach all hosts at the same moment.
    pub(super) fn unhealthy_host_first(&self, is_early: bool) -> Option<TurnWait> {
        let is_queued = |name: &HostName| {
            self.table.waiting.get(name).is_some_and(|place| place.locks.contains(self.lock))
        };
        let may_queue = |name: &HostName| is_early && !self.is_offline(name);
        let unhealthy = self.current().filter(|(_, own)| !own.is_command && !own.is_healthy);
        let first = unhealthy.map(|(name, _)| name).find(|name| is_queued(name) || may_queue(name));
        first.cloned().map(TurnWait::UnhealthyHostFirst)
    }
}
