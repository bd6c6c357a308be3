//! Predicts from the reports of the hosts whom `min_up` will hold back.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use quorate_base::ident::{HostName, listed, shown};
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::locks::turns::{ServiceReport, min_up};

type KnownHosts = BTreeMap<HostName, KnownHost>;

/// The hosts that share a lock after a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PlannedService {
    pub lock: String,
    /// Each as `kind[name]`.
    pub resources: BTreeSet<String>,
    pub hosts: BTreeSet<String>,
    /// With all of these hosts.
    pub min_up: usize,
    #[serde(skip)]
    pub declared_min_up: Option<usize>,
}

/// The hosts of a service, each with whether it is up.
struct Members<'h>(BTreeMap<&'h HostName, bool>);

impl<'h> Members<'h> {
    fn of(hosts: &'h KnownHosts, is_meant: impl Fn(&HostName, &ServiceReport) -> bool) -> Self {
        let mut members = BTreeMap::new();
        for (name, host) in hosts {
            for service in services_of(host) {
                if (service.is_member || service.serves) && is_meant(name, service) {
                    let is_up = service.serves && host.absence().is_none();
                    *members.entry(name).or_insert(true) &= is_up;
                }
            }
        }
        Members(members)
    }

    fn up_beside(&self, host: &HostName) -> usize {
        self.0.iter().filter(|(name, is_up)| **name != host && **is_up).count()
    }
}

fn services_of(host: &KnownHost) -> impl Iterator<Item = &ServiceReport> {
    host.turns().into_iter().flat_map(|report| &report.services)
}

/// Says for whom the restarts would have to wait, in one sentence for each service. `restarts` gets
/// a host and a lock.
pub(super) fn expected_waits(
    hosts: &KnownHosts,
    services: &[PlannedService],
    restarts: impl Fn(&HostName, &str) -> bool,
) -> Vec<String> {
    let mut sentences = Vec::new();
    for planned in services {
        // The deploy may rename the lock.
        let is_meant = |name: &HostName, service: &ServiceReport| {
            planned.hosts.contains(name.as_str())
                && (service.lock == planned.lock || planned.resources.contains(&service.resource))
        };
        let members = Members::of(hosts, is_meant);
        let needed = min_up(planned.declared_min_up, members.0.len());
        let mut waiting = Vec::new();
        for (&name, &is_up) in &members.0 {
            if is_up && restarts(name, &planned.lock) && members.up_beside(name) < needed {
                waiting.push(name);
            }
        }
        if waiting.is_empty() {
            continue;
        }

        let down = members.0.iter().filter(|(_, is_up)| !**is_up).map(|(name, _)| *name);
        let down = Vec::from_iter(down);
        let awaited = if down.is_empty() { "more hosts".to_owned() } else { listed(down) };
        sentences.push(format!(
            "a restart on {} would wait for {awaited}, because {} has `min_up` {needed}",
            listed(waiting),
            listed(planned.resources.iter().map(|resource| shown(resource)))
        ));
    }
    sentences
}

/// The services that `host` would restart once `removed` has left, although the present `min_up`
/// forbids that. `is_refreshed` says whether the removal itself refreshes a resource.
pub(super) fn restarts_after_removal(
    hosts: &KnownHosts,
    host: &HostName,
    removed: &HostName,
    is_refreshed: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut restarts = Vec::new();
    for service in hosts.get(host).into_iter().flat_map(services_of) {
        let mut members = Members::of(hosts, |_, other| other.lock == service.lock);
        let before = min_up(service.min_up, members.0.len());
        members.0.remove(removed);
        let after = min_up(service.min_up, members.0.len());

        if service.is_member
            && !service.is_down
            && (after..before).contains(&members.up_beside(host))
            && (service.awaits_min_up || (!service.reloads && is_refreshed(&service.resource)))
        {
            restarts.push(service.resource.clone());
        }
    }
    restarts
}
