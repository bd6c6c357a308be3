//! Adapts the steps of a deploy to the turns of its hosts.

use std::collections::{BTreeMap, BTreeSet};

use super::{KnownHosts, StepResult};
use crate::deploy::Changes;
use crate::deploy::progress::HostState;
use crate::deploy::steps::Precedence;
use crate::turns::TurnReport;
use quorate_base::ident::HostName;

/// The order in which a deploy in steps reaches the hosts that it changes.
#[derive(Default)]
pub(super) struct TurnOrder {
    first: Option<HostName>,
    /// The hosts that were sick before the first step, unless a further host has made up for them.
    sick: BTreeSet<HostName>,
    hosts: Vec<HostName>,
}

impl TurnOrder {
    /// Begins with a host whose turn has failed, or else with a sick one.
    pub(super) fn new(online: &BTreeMap<HostName, Changes>, known: &KnownHosts) -> Self {
        let changed =
            || online.iter().filter(|(_, changes)| !changes.is_empty()).map(|(name, _)| name);
        let with = |is_meant: fn(&TurnReport) -> bool| {
            changed().filter(move |name| known[*name].turns().is_some_and(is_meant))
        };
        let mut order = TurnOrder {
            first: with(TurnReport::has_failed_turn)
                .chain(with(TurnReport::is_sick))
                .next()
                .cloned(),
            sick: with(TurnReport::is_sick).cloned().collect(),
            hosts: Vec::new(),
        };

        let mut hosts: Vec<HostName> = changed().cloned().collect();
        hosts.sort_by_key(|name| order.precedence(name));
        order.hosts = hosts;
        order
    }

    pub(super) fn precedence(&self, host: &HostName) -> Precedence {
        if self.first.as_ref() == Some(host) {
            Precedence::First
        } else if self.sick.contains(host) {
            Precedence::Last
        } else {
            Precedence::Usual
        }
    }

    /// The hosts that a step with these `testers` leaves for later, in their order.
    pub(super) fn later_hosts(&self, testers: &[String]) -> Vec<HostName> {
        let is_later = |name: &&HostName| !testers.iter().any(|tester| tester == name.as_str());
        self.hosts.iter().filter(is_later).cloned().collect()
    }

    /// A host that stays sick has not tried the deploy. Returns the one that does so in its place.
    pub(super) fn substitute(&mut self, step: &StepResult) -> Option<HostName> {
        let stays_sick =
            |name: &&HostName| matches!(step.states.get(*name), Some(HostState::Failed { .. }));
        let sick = self.sick.iter().find(stays_sick)?.clone();
        self.sick.remove(&sick);
        step.expected.later_hosts.first().cloned()
    }
}
