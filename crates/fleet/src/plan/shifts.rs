//! Orders the hosts of a rollout so that a service never has fewer hosts than it must: those that
//! gain a service come first, and those that lose one come last.

use std::collections::{BTreeMap, BTreeSet};

use crate::rollout::steps::HostWave;
use quorate_base::ident::HostName;

/// How a deploy or a rollback moves services between hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceShifts {
    pub gaining: BTreeSet<HostName>,
    pub losing: BTreeSet<HostName>,
    /// The rules whose `max` has no room for the old exports together with the new ones.
    pub limits: BTreeSet<RuleLimit>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleLimit {
    /// How many more exports the rule accepts before the first step.
    pub room: isize,
    /// By how much each host changes the number of the rule's exports.
    pub changes: BTreeMap<HostName, isize>,
}

impl RuleLimit {
    fn change(&self, host: &HostName) -> isize {
        self.changes.get(host).copied().unwrap_or_default()
    }

    fn forbids(&self, host: &HostName) -> bool {
        self.change(host) > self.room.max(0)
    }
}

impl ServiceShifts {
    /// Divides `hosts` into waves. Within a wave, they keep their order.
    pub fn waves(&self, mut hosts: Vec<HostName>) -> Vec<HostWave> {
        let mut limits = Vec::from_iter(self.limits.iter().cloned());
        let mut waves: Vec<HostWave> = Vec::new();
        let gains = |host: &HostName| {
            self.gaining.contains(host) || self.limits.iter().any(|limit| limit.change(host) > 0)
        };

        let mut has_made_room = false;
        loop {
            let fitting = take(&mut hosts, &mut limits, |host, limits| {
                gains(host) && !limits.iter().any(|limit| limit.forbids(host))
            });
            waves.push(HostWave { hosts: fitting, starts_step: has_made_room });

            // No more hosts give up their exports than the next wave needs.
            let waiting = Vec::from_iter(hosts.iter().filter(|host| gains(host)).cloned());
            let is_full = |limit: &RuleLimit| waiting.iter().any(|host| limit.forbids(host));
            let leaving = take(&mut hosts, &mut limits, |host, limits| {
                limits.iter().any(|limit| limit.change(host) < 0 && is_full(limit))
            });
            if leaving.is_empty() {
                break;
            }
            waves.push(HostWave { hosts: leaving, starts_step: true });
            has_made_room = true;
        }

        // The hosts that could make room for these are offline, or the site exceeds the `max`.
        let unfitting = hosts.extract_if(.., |host| gains(host)).collect();
        waves.push(HostWave { hosts: unfitting, starts_step: false });
        let losing = hosts.extract_if(.., |host| self.losing.contains(host)).collect();
        waves.push(HostWave { hosts, starts_step: false });
        waves.push(HostWave { hosts: losing, starts_step: true });

        waves.retain(|wave| !wave.hosts.is_empty());
        waves
    }
}

/// Takes the chosen hosts one by one, and counts the exports of each against the limits.
fn take(
    hosts: &mut Vec<HostName>,
    limits: &mut [RuleLimit],
    is_chosen: impl Fn(&HostName, &[RuleLimit]) -> bool,
) -> Vec<HostName> {
    let mut taken = Vec::new();
    for host in std::mem::take(hosts) {
        if !is_chosen(&host, limits) {
            hosts.push(host);
            continue;
        }
        for limit in &mut *limits {
            limit.room -= limit.change(&host);
        }
        taken.push(host);
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a host's letter, `+` means that it gains the service, and `-` that it loses it.
    /// `room` is what a rule's `max` leaves. In the result, `|` stands before a new step.
    fn shown(words: &str, room: Option<isize>) -> String {
        let mut shifts = ServiceShifts::default();
        let mut hosts = Vec::new();
        let mut changes = BTreeMap::new();
        for word in words.split(' ') {
            let host = HostName::parse(&word[..1]).unwrap();
            if word.ends_with('+') {
                shifts.gaining.insert(host.clone());
                changes.insert(host.clone(), 1);
            } else if word.ends_with('-') {
                shifts.losing.insert(host.clone());
                changes.insert(host.clone(), -1);
            }
            hosts.push(host);
        }
        shifts.limits.extend(room.map(|room| RuleLimit { room, changes }));

        let mut text = String::new();
        for wave in shifts.waves(hosts) {
            text.push(if wave.starts_step { '|' } else { ' ' });
            text.extend(wave.hosts.iter().map(HostName::as_str));
        }
        text[1..].to_owned()
    }

    #[test]
    fn hosts_gain_first_and_lose_last_as_far_as_max_allows() {
        for (hosts, room, wanted) in [
            ("a b", None, "ab"),
            ("a- b c+ d+ e-", None, "cd b|ae"),
            ("a b+ c-", Some(0), "c|b a"),
            ("a- b- c+ d+", Some(0), "a|c|b|d"),
            ("a- b- c+ d+", Some(1), "c|a|d|b"),
            ("a b+", Some(0), "b a"),
        ] {
            assert_eq!(shown(hosts, room), wanted, "{hosts} with {room:?}");
        }
    }
}
