//! Finds the services of a host that can matter to each other's turns.
//!
//! A review follows each event, so it must not compare every service with every other one. These
//! relations depend only on the graph, and leave a review the few pairs that are worth a look.

use std::collections::BTreeMap;
use std::sync::Arc;

use petgraph::unionfind::UnionFind;

use super::tracked::{TrackedService, TrackedServices};
use quorate_base::ident::ResourceId;

/// How one service stands to the others.
#[derive(Default)]
pub(super) struct Relations {
    /// The services before this one in the graph.
    pub(super) earlier: Vec<ResourceId>,
    /// The services that a shared resource or an order links with this one, directly or through
    /// others. They include the service itself, and are sorted.
    family: Arc<[ResourceId]>,
}

impl TrackedService {
    /// The only services that can take a turn together with this one, or hold one of its parts.
    pub(super) fn family<'a>(
        &'a self,
        all: &'a TrackedServices,
    ) -> impl Iterator<Item = &'a TrackedService> {
        self.relations.family.iter().filter_map(|id| all.get(id))
    }

    pub(super) fn is_related_to(&self, other: &TrackedService) -> bool {
        Arc::ptr_eq(&self.relations.family, &other.relations.family)
    }
}

/// Gives each service its relations. They stay valid if a service is removed afterwards.
pub(super) fn relate(services: &mut TrackedServices) {
    let ids = Vec::from_iter(services.keys().cloned());
    let position_by_name: BTreeMap<String, usize> =
        ids.iter().map(ResourceId::text).zip(0..).collect();

    let mut links = UnionFind::<usize>::new(ids.len());
    let mut first_users: BTreeMap<ResourceId, usize> = ids.iter().cloned().zip(0..).collect();
    for (position, tracked) in services.values_mut().enumerate() {
        let service = &tracked.service;
        for resource in service.parts.keys().chain(&service.notifiers) {
            links.union(position, *first_users.entry(resource.clone()).or_insert(position));
        }

        tracked.relations.earlier.clear();
        let needs = service.definitions.needs.iter();
        for &earlier in needs.filter_map(|name| position_by_name.get(name)) {
            links.union(position, earlier);
            tracked.relations.earlier.push(ids[earlier].clone());
        }
    }

    let labels = links.into_labeling();
    let mut members = vec![Vec::new(); ids.len()];
    for (id, label) in ids.into_iter().zip(&labels) {
        members[*label].push(id);
    }
    let families: Vec<Arc<[ResourceId]>> = members.into_iter().map(Arc::from).collect();
    for (tracked, label) in services.values_mut().zip(labels) {
        tracked.relations.family = families[label].clone();
    }
}

/// The services under each lock, sorted.
pub(super) fn services_by_lock(services: &TrackedServices) -> BTreeMap<String, Vec<ResourceId>> {
    let mut by_lock: BTreeMap<String, Vec<ResourceId>> = BTreeMap::new();
    for tracked in services.values() {
        if let Some(lock) = &tracked.service.lock {
            by_lock.entry(lock.clone()).or_default().push(tracked.id.clone());
        }
    }
    by_lock
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared::PartRole;
    use crate::record::{ServiceRecord, resource_id};

    fn service(name: &str, part: &str, needs: &[&str]) -> (ResourceId, TrackedService) {
        let mut tracked = TrackedService::new(resource_id(name), ServiceRecord::default());
        tracked.service.parts.insert(resource_id(part), PartRole::default());
        tracked.service.definitions.needs = needs.iter().map(ToString::to_string).collect();
        (tracked.id.clone(), tracked)
    }

    #[test]
    fn only_a_shared_part_or_an_order_makes_a_family() {
        let mut services = TrackedServices::from([
            service("svc[a]", "file[shared]", &[]),
            service("svc[b]", "file[shared]", &[]),
            service("svc[c]", "file[c]", &["svc[b]", "pkg[common]"]),
            service("svc[d]", "file[d]", &["pkg[common]"]),
        ]);
        relate(&mut services);

        let names = |tracked: &TrackedService| -> String {
            tracked.family(&services).map(|member| member.id.name()).collect()
        };
        assert_eq!(Vec::from_iter(services.values().map(names)), ["abc", "abc", "abc", "d"]);
        assert_eq!(services[&resource_id("svc[c]")].relations.earlier, [resource_id("svc[b]")]);
    }
}
