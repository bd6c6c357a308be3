//! Every host of a service declares the exports of its primary, but only one publishes them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Programs, Scene, this_host};
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::graph::Program;
use quorate_exchange::desired;
use quorate_exchange::exports::drains::backends::{exporters, health_terms};
use quorate_exchange::exports::{Address, OperatorSettings};
use quorate_kinds::kind::{primary, restart_lock};

/// The exports that replicas declare without publishing them. The present primary is assumed to
/// keep its role. A service without one gets its first host.
pub(super) fn unpublished_exports<'s>(
    scene: &'s Scene,
    site: &OperatorSettings,
    program: impl Fn(&'s Programs) -> &'s Program,
) -> BTreeSet<Address> {
    let mut by_lock: BTreeMap<String, Vec<Address>> = BTreeMap::new();
    for (host, programs) in &scene.hosts {
        if site.is_decommissioned(host) || Some(host) == scene.removed_host.as_ref() {
            continue;
        }
        for (lock, address) in role_exports(program(programs), host, site) {
            by_lock.entry(lock).or_default().push(address);
        }
    }

    let mut unpublished = BTreeSet::new();
    for declared in by_lock.into_values() {
        let published = scene.exports.iter().map(|export| &export.address);
        let present = published.filter(|address| declared.contains(address));
        let mut primaries = BTreeSet::from_iter(present.map(|address| address.from.clone()));
        if primaries.is_empty() {
            primaries.insert(declared[0].from.clone());
        }
        unpublished.extend(declared.into_iter().filter(|own| !primaries.contains(&own.from)));
    }
    unpublished
}

/// The exports of a host that follow the role of a primary, each with the lock of its service.
fn role_exports(
    program: &Program,
    host: &HostName,
    site: &OperatorSettings,
) -> Vec<(String, Address)> {
    let mut locks: BTreeMap<ResourceId, String> = BTreeMap::new();
    for spec in &program.resources {
        let Some(probe) = primary::probe(spec.id.kind(), &spec.fields) else { continue };
        let named = restart_lock::of(spec.id.kind(), &spec.fields).map(str::to_owned);
        let lock = named.or_else(|| program.default_locks.get(&spec.id).cloned());
        locks.insert(probe, lock.unwrap_or_else(|| spec.id.to_string()));
    }

    let mut found = Vec::new();
    if locks.is_empty() {
        return found;
    }
    let me = this_host(site, host);
    let wanted = desired::exports(program, &me, &site.policy);
    for (spec, export) in exporters(program, &me).into_iter().zip(wanted) {
        if let Some(lock) = health_terms(spec).and_then(|terms| locks.get(&terms.check)) {
            found.push((lock.clone(), export.address(host)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::tests::{host, scene};
    use super::super::{Preview, problems};

    const SITE: &str = "
resources:
  svc: [{name: db, hosts: [w1, w2], primary: 'probe[role]'}]
  probe: [{name: role, hosts: [w1, w2], path: /primary, every: 1s}]
  value: [{name: primary, hosts: [w1, w2], any: x, export: {while: 'probe[role]'}}]
collect:
- {rule: primary, hosts: [lb], kind: value, expect: {min: 1, max: 1},
   gather: {kind: file, name: list, path: /srv/list, content: '{{ exports[0].host }}'}}
";

    #[test]
    fn plan_expects_one_primary() {
        let scene = scene(&["lb", "w1", "w2"].map(|name| (name, SITE, SITE)));
        assert_eq!(Preview::of(&scene).after.len(), 1);
        assert_eq!(problems(&scene)[&host("lb")].as_ref().unwrap().problems, [""; 0]);
    }
}
