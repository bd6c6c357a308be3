//! Rule 4 of [`super::turns`] for the lists that have selected the exports of a service. `min_up`
//! alone cannot protect them, because the hosts of one service may serve several lists.

use std::collections::BTreeSet;

use super::peers::PeerState;
use super::tracked::TrackedService;
use super::turn_wait::TurnWait;
use super::view::HostView;
use quorate_base::ident::HostName;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::lists::SharedList;
use quorate_exchange::locks::Wait;

impl TrackedService {
    /// Why the other hosts cannot stand in for this one yet. The `silent` ones count as down.
    pub(super) fn wait_for_others(
        &self,
        silent: &BTreeSet<&HostName>,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        self.wait_for_min_up(silent, host).or_else(|| self.wait_for_other_entry(silent, host))
    }

    fn serves_lists(&self, host: HostView<'_>) -> bool {
        self.service.min_up != Some(0) && !self.is_down_by_itself(host)
    }

    /// `None` until they are read.
    fn lists<'a>(&self, host: HostView<'a>) -> Option<Vec<&'a SharedList>> {
        let mut lists = Vec::new();
        for export in self.exports() {
            lists.extend(host.around.lists_with(&export)?);
        }
        Some(lists)
    }

    /// The lists that must drop the exports before the next turn. `None` if no drain can stop it.
    pub(super) fn lists_to_drain<'a>(&self, host: HostView<'a>) -> Option<Vec<&'a SharedList>> {
        // A broken balancer must not keep a host on a bad release.
        let goes_back = host.around.is_rollback() && (self.is_outdated() || self.is_leaving);
        if !self.serves_lists(host) || goes_back || self.only_reloads(host) {
            return None;
        }
        self.lists(host)
    }

    fn wait_for_other_entry(
        &self,
        silent: &BTreeSet<&HostName>,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        if !self.serves_lists(host) {
            return None;
        }
        let (Some(lists), Some(states)) = (self.lists(host), self.answered_states(silent, host))
        else {
            return Some(TurnWait::Lock(Wait::Asking));
        };

        // An export that follows the role of the primary goes down with the service too.
        let own = Vec::from_iter(self.in_effect().exports.iter().map(|own| own.address(host.name)));
        let is_healthy = |entry: &Address| match states.get(&entry.from) {
            Some(state) => *state == PeerState::Healthy,
            None if entry.from == *host.name => !own.contains(entry),
            None => host.around.is_online(&entry.from) == Some(true),
        };
        for list in lists {
            let Some(entries) = &list.entries else { continue };
            if entries.iter().any(is_healthy) {
                continue;
            }

            let mut others = BTreeSet::from_iter(entries.iter().map(|entry| &entry.from));
            others.extend(&list.absent);
            // A paused collector still reports a host that has been removed.
            others.retain(|name| *name != host.name && !host.around.is_decommissioned(name));
            if !others.is_empty() {
                let peers = self.peers(host)?;
                return Some(TurnWait::LastEntry {
                    collector: list.collector.clone(),
                    rule: list.rule.clone(),
                    down: others.into_iter().map(|name| peers.describe_down(name)).collect(),
                });
            }
        }
        None
    }
}
