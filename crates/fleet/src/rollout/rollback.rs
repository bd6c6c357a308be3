//! Plans a rollback in steps, and keeps track of its progress.
//!
//! The first write marks the deploys as rolled back, and lists the hosts of the later steps in
//! their records. Each step takes its hosts off that list. So any command can finish the rollback,
//! and a host that is not listed, or that joins meanwhile, never gets the bad deploy.

use std::collections::{BTreeMap, BTreeSet};

use super::Expectation;
use super::steps::{Changes, Step, places_in, rank_in, stages};
use crate::plan::shifts::ServiceShifts;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::Deploys;
use quorate_exchange::deploys::progress::{HostState, KnownHost};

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

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::DeployRecord;
    use quorate_exchange::exports::convergence::ConvergenceRecord;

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
