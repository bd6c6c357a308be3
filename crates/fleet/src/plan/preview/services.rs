//! Finds what a deploy means for the services of the hosts: which of them move, how long their
//! probes may take, and which locks cannot do their job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Preview, Programs, this_host};
use crate::plan::shifts::{RuleLimit, ServiceShifts};
use crate::plan::turns::PlannedService;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_engine::graph::{self, Program, ResourceSpec};
use quorate_exchange::exports::collector::{Input, selection};
use quorate_exchange::exports::drains::backends;
use quorate_exchange::exports::{Address, Export};
use quorate_exchange::locks::turns::{Neighbours, min_up, service_locks};
use quorate_kinds::builtin::probe::probe_timeout;
use quorate_kinds::kind::{restart_lock, str_field};
use quorate_template::FullRule;

impl Preview<'_> {
    pub fn service_shifts(&self) -> ServiceShifts {
        let mut shifts = ServiceShifts::default();
        let [old_exports, new_exports] = [&self.before, &self.after].map(|all| by_host(all));
        let none = BTreeSet::new();
        for (host, Programs { before, after }) in &self.scene.hosts {
            let old = old_exports.get(host).unwrap_or(&none);
            let new = new_exports.get(host).unwrap_or(&none);
            let added = self.only_in(host, after, before);
            let removed = self.only_in(host, before, after);

            // Other hosts rely on a service with an export or a lock, so such a one decides.
            let mut gains = !new.is_subset(old) || added.iter().any(|spec| lock_of(spec).is_some());
            let mut loses =
                !old.is_subset(new) || removed.iter().any(|spec| lock_of(spec).is_some());
            if !gains && !loses {
                gains = added.iter().any(|spec| spec.id.kind() == "svc");
                loses = removed.iter().any(|spec| spec.id.kind() == "svc");
            }
            if gains && !loses {
                shifts.gaining.insert(host.clone());
            } else if loses && !gains {
                shifts.losing.insert(host.clone());
            }

            // Until its own step, a collecting host has its old rules.
            if old_exports != new_exports {
                shifts.limits.extend(self.limits(host, before));
                shifts.limits.extend(self.limits(host, after));
            }
        }
        shifts
    }

    /// The resources that `one` gives the host and `other` does not. A stopped service is none.
    fn only_in<'p>(
        &self,
        host: &HostName,
        one: &'p Program,
        other: &Program,
    ) -> Vec<&'p ResourceSpec> {
        let me = this_host(&self.scene.site, host);
        let counts = |spec: &&ResourceSpec| {
            restart_lock::KINDS.contains(&spec.id.kind())
                && spec.exists_on(&me)
                && str_field(&spec.fields, "state") != Some("stopped")
        };
        let others = BTreeSet::from_iter(other.resources.iter().filter(counts).map(|it| &it.id));
        one.resources.iter().filter(counts).filter(|spec| !others.contains(&spec.id)).collect()
    }

    fn limits(&self, host: &HostName, program: &Arc<Program>) -> Vec<RuleLimit> {
        let rules = self.rules_with(host, program, |rule| rule.expect.max.is_some());
        if rules.is_empty() {
            return Vec::new();
        }
        let old = self.selection(host, program, &self.before);
        let new = self.selection(host, program, &self.after);

        let mut limits = Vec::new();
        for rule in rules {
            let max = rule.expect.max.and_then(|max| isize::try_from(max).ok());
            let mut limit = RuleLimit { room: max.unwrap_or(isize::MAX), changes: BTreeMap::new() };
            for export in old.get(&rule.id).into_iter().flatten() {
                limit.room -= 1;
                *limit.changes.entry(export.from.clone()).or_default() -= 1;
            }
            for export in new.get(&rule.id).into_iter().flatten() {
                *limit.changes.entry(export.from.clone()).or_default() += 1;
            }
            limit.changes.retain(|_, change| *change != 0);
            if limit.changes.values().filter(|change| **change > 0).sum::<isize>() > limit.room {
                limits.push(limit);
            }
        }
        limits
    }

    fn rules_with(
        &self,
        host: &HostName,
        program: &Program,
        is_meant: fn(&FullRule) -> bool,
    ) -> Vec<FullRule> {
        if !program.full_rules().any(|rule| is_meant(rule)) {
            return Vec::new();
        }
        let here = program.on_host(&this_host(&self.scene.site, host));
        here.full_rules().filter(|rule| is_meant(rule)).map(|rule| FullRule::clone(rule)).collect()
    }

    pub(super) fn selection(
        &self,
        host: &HostName,
        program: &Arc<Program>,
        exports: &[Arc<Export>],
    ) -> BTreeMap<Arc<str>, Vec<Address>> {
        let me = this_host(&self.scene.site, host);
        selection::by_rule(Input::new(program, &me, &self.scene.site, exports))
    }

    /// The services whose hosts take turns after the deploy.
    pub fn planned_services(&self) -> Vec<PlannedService> {
        let may_take_turns = |spec: &ResourceSpec| {
            lock_of(spec).is_some()
                || spec.fields.contains_key("min_up")
                || (spec.id.kind() == "probe" && spec.fields.contains_key("every"))
                || backends::health_terms(spec).is_some()
        };
        let mut all: BTreeMap<String, PlannedService> = BTreeMap::new();
        for (host, Programs { after, .. }) in &self.scene.hosts {
            if !after.resources.iter().any(may_take_turns) {
                continue;
            }
            let me = this_host(&self.scene.site, host);
            let Ok(compiled) = graph::compile(&after.on_host(&me), &[]) else { continue };
            let graph = &compiled.graph;
            let (backends, _) = backends::declared(after, &me, graph);
            let neighbours = Neighbours::of(graph);
            for (id, lock) in service_locks(graph, &backends) {
                // A mere command, such as a migration, has no health that could count.
                let counts = id.kind() == "svc"
                    || lock.min_up.is_some()
                    || !neighbours.probes_after(&id, graph).is_empty()
                    || backends.values().any(|backend| backend.services.contains(&id));
                if counts && str_field(&graph.vertices[&id].fields, "state") != Some("stopped") {
                    let service = all.entry(lock.name.clone()).or_default();
                    service.lock = lock.name;
                    service.resources.insert(id.to_string());
                    service.hosts.insert(host.to_string());
                    service.declared_min_up = service.declared_min_up.max(lock.min_up);
                    service.min_up = min_up(service.declared_min_up, service.hosts.len());
                }
            }
        }
        all.into_values().collect()
    }

    /// The longest `timeout` among the probes of each host that has any after the deploy.
    pub fn probe_timeouts(&self) -> BTreeMap<HostName, Duration> {
        let mut all = BTreeMap::new();
        for (host, programs) in &self.scene.hosts {
            let me = this_host(&self.scene.site, host);
            let probes = programs.after.resources.iter().filter(|spec| spec.id.kind() == "probe");
            let here = probes.filter(|spec| spec.exists_on(&me));
            let longest = here.map(|spec| probe_timeout(Some(&spec.fields))).max();
            all.extend(longest.map(|timeout| (host.clone(), timeout)));
        }
        all
    }

    /// The warnings about locks that order nothing.
    pub fn turn_traps(&self) -> Vec<(HostName, Diagnostic)> {
        let mut locks: BTreeMap<&ResourceId, Vec<(&HostName, &ResourceSpec)>> = BTreeMap::new();
        for (host, programs) in &self.scene.hosts {
            let me = this_host(&self.scene.site, host);
            let resources = programs.after.resources.iter();
            for spec in resources.filter(|spec| lock_of(spec).is_some() && spec.exists_on(&me)) {
                locks.entry(&spec.id).or_default().push((host, spec));
            }
        }

        let mut warnings = Vec::new();
        for holders in locks.values().filter(|holders| holders.len() > 1) {
            let names = BTreeSet::from_iter(holders.iter().map(|(_, spec)| lock_of(spec)));
            if names.len() == holders.len() {
                let (host, spec) = holders[0];
                warnings.push((host.clone(), unshared_lock(spec, holders.len())));
            }
        }
        warnings
    }
}

fn lock_of(spec: &ResourceSpec) -> Option<&str> {
    restart_lock::of(spec.id.kind(), &spec.fields)
}

fn by_host(exports: &[Arc<Export>]) -> BTreeMap<&HostName, BTreeSet<&Address>> {
    let mut all: BTreeMap<&HostName, BTreeSet<&Address>> = BTreeMap::new();
    for export in exports {
        all.entry(&export.address.from).or_default().insert(&export.address);
    }
    all
}

fn unshared_lock(spec: &ResourceSpec, hosts: usize) -> Diagnostic {
    let message = format!(
        "{} has another `lock` on each of its {hosts} hosts, so a bad release reaches all at once",
        shown(&spec.id.to_string())
    );
    let help = "give the hosts the same lock, or deploy with --steps";
    Diagnostic::warning(spec.place(Some("lock")), message).with_help(help)
}
