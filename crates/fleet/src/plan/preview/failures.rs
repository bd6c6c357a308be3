//! Decides which failures of a host a deploy has nothing to do with.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{LATER, Preview, differences, settled, this_host};
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_exchange::desired::Planner;
use quorate_exchange::exports::acks::reached;
use quorate_kinds::ledger::Owner;
use quorate_kinds::names::{PUPPET, UNDO};

impl Preview<'_> {
    /// The `failed` resources of a host that the deploy neither changes nor refreshes, that
    /// follow no such resource, and that block none. The names are those of the host's report.
    /// A change that only follows from exports does not count.
    pub fn unrelated(&self, host: &HostName, failed: &[String]) -> Vec<String> {
        let Preview { scene, after, .. } = self;
        let Some(programs) = scene.hosts.get(host) else { return Vec::new() };
        let planner = &mut Planner::default();
        let old = settled(planner, scene, host, &programs.before, after, Duration::ZERO);
        let new = settled(planner, scene, host, &programs.after, after, LATER);
        let (Ok((old, _)), Ok((new, _))) = (old, new) else { return Vec::new() };

        let me = this_host(&scene.site, host);
        let changes = differences([&old, &new], &BTreeSet::new(), &me, &scene.inputs);
        if changes.is_empty() && !self.interest(host).rules().is_empty() {
            return failed.to_vec();
        }
        let changed = Vec::from_iter(changes.iter().map(|change| &change.id));
        let forwards = old.dependencies().chain(new.dependencies());
        let backwards = new.dependencies().map(|(from, to)| (to, from));
        let related = &reached(&changed, forwards) | &reached(&changed, backwards);

        let name = |id: &ResourceId| shown(&id.to_string());
        let related_names: BTreeSet<String> = related.iter().map(|id| name(id)).collect();
        let declared: BTreeSet<String> = new.vertices.keys().map(name).collect();
        // Only the host knows the resources of Puppet's catalog, so they count as one.
        let keeps_catalog = new.vertices.keys().any(|id| id.kind() == PUPPET)
            && !related.iter().any(|id| id.kind() == PUPPET);
        let is_unrelated = |failure: &&String| {
            let id = Owner::parse(failure);
            if id.kind() == UNDO {
                return !related_names.contains(id.name());
            }
            !related_names.contains(*failure) && (declared.contains(*failure) || keeps_catalog)
        };
        failed.iter().filter(is_unrelated).cloned().collect()
    }
}
