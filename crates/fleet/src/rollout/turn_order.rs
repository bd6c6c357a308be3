//! Adapts the steps of a deploy to the turns of its hosts.

use std::collections::{BTreeMap, BTreeSet};

use super::StepResult;
use super::steps::{Changes, HostWave, rank_in};
use crate::plan::shifts::ServiceShifts;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::progress::{HostState, KnownHosts};
use quorate_exchange::locks::turns::TurnReport;

/// The order in which a deploy in steps reaches the hosts that it changes.
#[derive(Default)]
pub(super) struct TurnOrder {
    pub(super) waves: Vec<HostWave>,
    /// The hosts that were unhealthy before the first step, unless a further host has made up for
    /// them.
    unhealthy: BTreeSet<HostName>,
    hosts: Vec<HostName>,
    /// See [`quorate_exchange::deploys::DeployRecord::order`].
    given: Vec<Vec<String>>,
}

impl TurnOrder {
    /// Begins with a host whose turn has failed, or else with an unhealthy one: it has the least to
    /// lose, and the others wait for it. A primary comes last.
    pub(super) fn new(
        online: &BTreeMap<HostName, Changes>,
        known: &KnownHosts,
        shifts: &ServiceShifts,
        given: Vec<Vec<String>>,
    ) -> Self {
        let changed = online.iter().filter(|(_, changes)| !changes.is_empty());
        let mut hosts = Vec::from_iter(changed.map(|(name, _)| name.clone()));
        let with = |is_meant: fn(&TurnReport) -> bool| {
            hosts.iter().filter(move |name| known[*name].turns().is_some_and(is_meant)).cloned()
        };
        let primaries: BTreeSet<HostName> = with(TurnReport::has_primary).collect();
        let unhealthy: BTreeSet<HostName> = with(TurnReport::is_unhealthy).collect();
        let first = with(TurnReport::has_failed_turn).next().or(unhealthy.first().cloned());

        // A further unhealthy host would prove nothing.
        hosts.retain(|name| Some(name) != first.as_ref());
        hosts.sort_by_key(|name| unhealthy.contains(name));
        let mut waves = Vec::new();
        for mut wave in shifts.waves(hosts) {
            let last = Vec::from_iter(wave.hosts.extract_if(.., |name| primaries.contains(name)));
            if wave.hosts.is_empty() {
                waves.push(HostWave { hosts: last, ..wave });
            } else {
                waves.push(wave);
                waves.extend(
                    (!last.is_empty()).then_some(HostWave { hosts: last, starts_step: false }),
                );
            }
        }
        if let Some(first) = first {
            waves.insert(0, HostWave { hosts: vec![first], starts_step: false });
        }

        let mut hosts = Vec::from_iter(waves.iter().flat_map(|wave| &wave.hosts).cloned());
        hosts.sort_by_cached_key(|name| rank(&given, name));
        TurnOrder { waves, unhealthy, hosts, given }
    }

    /// The hosts that a step with these `testers` leaves for later, in their order.
    pub(super) fn later_hosts(&self, testers: &[String]) -> Vec<HostName> {
        let is_later = |name: &&HostName| !testers.iter().any(|tester| tester == name.as_str());
        self.hosts.iter().filter(is_later).cloned().collect()
    }

    /// Whether the operator's order lets `host` change before `other` has.
    pub(super) fn may_overtake(&self, host: &HostName, other: &HostName) -> bool {
        rank(&self.given, host) <= rank(&self.given, other)
    }

    /// A host that stays unhealthy has not tried the deploy. Returns the one that does so in its
    /// place.
    pub(super) fn substitute(&mut self, step: &StepResult) -> Option<HostName> {
        let stays_unhealthy =
            |name: &&HostName| matches!(step.states.get(*name), Some(HostState::Failed { .. }));
        let unhealthy = self.unhealthy.iter().find(stays_unhealthy)?.clone();
        self.unhealthy.remove(&unhealthy);
        step.expected.later_hosts.first().cloned()
    }
}

/// The hosts that the operator has not named come after the others.
fn rank(given: &[Vec<String>], host: &HostName) -> usize {
    rank_in(given, host).unwrap_or(given.len())
}
