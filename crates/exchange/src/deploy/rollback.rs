//! Plans a rollback in steps, and keeps track of its progress.
//!
//! The first write marks the deploys as rolled back, and lists the hosts of the later steps in
//! their records. Each step takes its hosts off that list. So any command can finish the rollback,
//! and a host that is not listed, or that joins meanwhile, never gets the bad deploy.

use std::collections::{BTreeMap, BTreeSet};

use super::progress::{HostState, KnownHost};
use super::rollout::Expectation;
use super::shifts::ServiceShifts;
use super::steps::{places_in, rank_in};
use super::{Changes, DeployRecord, Deploys, Step, stages};
use quorate_base::ident::HostName;

/// Whether a host should go back without delay.
pub fn is_broken(name: &HostName, host: &KnownHost, deploys: &Deploys, old: &Expectation) -> bool {
    match HostState::of(name, host, deploys) {
        HostState::Converged(..) => false,
        // A host names a reason only if it has been busy for a while.
        HostState::Busy(why) => {
            let is_stuck = why.is_some() && host.rule_wait().is_none();
            is_stuck || host.runs() != deploys.of_host(name).map(|(id, _)| id)
        }
        state => !old.excuses(name, &state),
    }
}

/// What decides the order of the healthy hosts.
pub struct RollbackSteps<'a> {
    pub steps: &'a [Step],
    pub shifts: &'a ServiceShifts,
    /// See [`DeployRecord::order`]. Its hosts go back last, and `steps` counts only the others.
    pub reversed: &'a [Vec<String>],
}

/// Orders the `returning` hosts: first all that are `broken`, and then the others as in a deploy.
/// A rollback must reach every host, so without `all`, the size of the last step repeats.
/// Returns the hosts that each step adds. Offline and paused hosts are in no step.
pub fn order(
    wanted: &RollbackSteps<'_>,
    returning: BTreeMap<HostName, Changes>,
    broken: &BTreeSet<HostName>,
    hosts: &BTreeMap<HostName, KnownHost>,
) -> Vec<Vec<String>> {
    let mut first = Vec::new();
    let mut healthy = BTreeMap::new();
    for (name, changes) in returning {
        if hosts[&name].absence().is_some() {
            continue;
        }
        if broken.contains(&name) {
            first.push(name.to_string());
        } else {
            healthy.insert(name, changes);
        }
    }
    let mut order = vec![first];

    let mut named = vec![Vec::new(); wanted.reversed.len()];
    healthy.retain(|name, _| {
        let rank = rank_in(wanted.reversed, name);
        rank.map(|rank| named[rank].push(name.to_string())).is_none()
    });
    // A named host may be broken or offline, and must not stop the others.
    let mut steps = wanted.steps.to_vec();
    steps.retain(|step| match step {
        Step::Hosts { patterns, .. } => {
            healthy.keys().any(|name| rank_in(std::slice::from_ref(patterns), name).is_some())
        }
        _ => true,
    });
    let has_only_names = wanted.steps.iter().all(|step| matches!(step, Step::Hosts { .. }));
    let waves = wanted.shifts.waves(healthy.keys().cloned().collect());

    let mut size = usize::MAX;
    for stage in stages(&steps, &healthy, None, &waves).unwrap_or_default() {
        let is_in =
            |name: &HostName| stage.as_ref().is_none_or(|it| it.contains(&name.to_string()));
        let added = healthy.extract_if(.., |name, _| is_in(name));
        let added = Vec::from_iter(added.map(|(name, _)| name.to_string()));
        if !has_only_names {
            size = added.len().max(1);
        }
        order.push(added);
    }
    let changed = healthy.extract_if(.., |_, changes| !changes.is_empty());
    let mut changed = Vec::from_iter(changed.map(|(name, _)| name));
    let places = places_in(&waves);
    changed.sort_by_key(|name| places[name]);
    for wave in changed.chunk_by(|one, other| places[one].0 == places[other].0) {
        let names = Vec::from_iter(wave.iter().map(ToString::to_string));
        order.extend(names.chunks(size).map(<[String]>::to_vec));
    }
    order.push(healthy.keys().map(ToString::to_string).collect());
    order.extend(named.into_iter().rev());
    order.retain(|step| !step.is_empty());
    order
}

impl DeployRecord {
    /// The hosts of each step of its rollback that has not begun.
    pub fn later_steps(&self) -> &[Vec<String>] {
        self.rolled_back.as_ref().map_or(&[], |back| &back.later)
    }

    /// Whether the deploy was rolled back, and `host` does not wait for a later step.
    pub fn is_rolled_back_for(&self, host: &HostName) -> bool {
        self.rolled_back.is_some()
            && !self.later_steps().iter().flatten().any(|name| name == host.as_str())
    }
}

impl Deploys {
    /// The hosts that still run a rolled-back deploy because their step has not begun.
    pub fn waiting_hosts<'h>(&self, hosts: &'h BTreeMap<HostName, KnownHost>) -> Vec<&'h HostName> {
        let followers = hosts.iter().filter(|(_, host)| host.follows()).map(|(name, _)| name);
        let waits = |name| self.of_host(name).is_some_and(|(_, it)| it.rolled_back.is_some());
        followers.filter(|name| waits(name)).collect()
    }

    /// The newest deploy whose rollback has not reached all of `hosts`.
    pub fn unfinished_rollback(&self, hosts: &BTreeMap<HostName, KnownHost>) -> Option<u64> {
        self.waiting_hosts(hosts).into_iter().filter_map(|it| Some(self.of_host(it)?.0)).max()
    }

    /// Returns a copy in which all steps of all rollbacks have begun.
    #[must_use]
    pub fn with_finished_rollbacks(&self) -> Self {
        self.with(self.keep_waiting(&[]))
    }

    /// The records to write so that only the hosts of `later` still wait, in these steps. A host
    /// that has gone back never waits again.
    pub fn keep_waiting(&self, later: &[Vec<String>]) -> Vec<(u64, DeployRecord)> {
        let mut records = Vec::new();
        for (id, record) in self.iter().filter(|(_, it)| !it.later_steps().is_empty()) {
            let waiting = BTreeSet::from_iter(record.later_steps().iter().flatten());
            let mut later = later.to_vec();
            later.iter_mut().for_each(|step| step.retain(|host| waiting.contains(host)));
            later.retain(|step| !step.is_empty());

            let mut record = record.clone();
            if let Some(back) = &mut record.rolled_back {
                back.later = later;
            }
            records.push((id, record));
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::convergence::ConvergenceRecord;

    fn name(text: &str) -> HostName {
        HostName::parse(text).unwrap()
    }

    /// After a host's letter, `!` means broken, `-` offline, and `=` unchanged.
    fn shown(steps: &str, words: &str) -> String {
        let steps = Vec::from_iter(steps.split(',').map(|step| step.parse().unwrap()));
        let mut hosts = BTreeMap::new();
        let mut returning = BTreeMap::new();
        let mut broken = BTreeSet::new();
        for word in words.split(' ') {
            let (host, mark) = word.split_at(1);
            let record = ConvergenceRecord::new(1, "", true);
            hosts.insert(name(host), KnownHost { online: mark != "-", record: Some(record) });
            returning.insert(name(host), Changes::from_iter((mark != "=").then(String::new)));
            broken.extend((mark == "!").then(|| name(host)));
        }
        let wanted = RollbackSteps { steps: &steps, shifts: &Default::default(), reversed: &[] };
        let steps = order(&wanted, returning, &broken, &hosts);
        Vec::from_iter(steps.iter().map(|step| step.concat())).join(" ")
    }

    #[test]
    fn broken_hosts_go_first_and_healthy_ones_in_steps() {
        for (steps, hosts, wanted) in [
            ("1,all", "a b c", "a bc"),
            ("1,2,all", "a b! c d! e f", "bd a c ef"),
            ("1,all", "a! b!", "ab"),
            ("1,all", "a- b= c d", "c bd"),
            ("1", "a b= c d", "a c d b"),
            ("1,50%", "a b c d e f", "a bc de f"),
            ("1,all", "a-", ""),
            ("d,e,b", "a b c d e!", "e d b ac"),
        ] {
            assert_eq!(shown(steps, hosts), wanted, "{steps} for {hosts}");
        }
    }

    #[test]
    fn stored_rollback_reaches_each_host_once_in_its_step() {
        let stored = include_bytes!("../../../../tests/compat/deploy-1-later.json");
        let record = DeployRecord::decode(stored).unwrap();
        assert_eq!(record.encode(), stored.trim_ascii());
        let later = record.later_steps().to_vec();
        let first =
            Deploys::default().with([(1, DeployRecord::new("a", 0, 0, "", 0)), (2, record)]);
        let runs = |all: &Deploys| ["h1", "h2", "h3"].map(|it| all.of_host(&name(it)).unwrap().0);
        assert_eq!(runs(&first), [1, 2, 2]);

        let second = first.with(first.keep_waiting(&later[1..]));
        assert_eq!(runs(&second), [1, 1, 2]);
        assert_eq!(runs(&second.with(second.keep_waiting(&later))), [1, 1, 2]);
        assert_eq!(runs(&second.with_finished_rollbacks()), [1, 1, 1]);
    }
}
