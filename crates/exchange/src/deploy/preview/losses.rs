//! Finds what a change takes away from the collecting hosts: exports, the resources that were made
//! of them, and the whole result of a rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::mismatch::{predecessor, rules};
use super::{LATER, Preview, Programs, settled, this_host};
use crate::deploy::consent::Withdrawals;
use crate::desired::Planner;
use crate::exchange::collector::{Input, selection};
use crate::exchange::roster::interest::Interest;
use crate::exchange::{Address, Export};
use quorate_base::ident::{HostName, ResourceId};
use quorate_resources::graph::Program;
use quorate_resources::ledger::CollectedFrom;

impl Preview<'_> {
    /// The exports that the change withdraws, and those of the `withdrawn` ones that are declared
    /// again. A whole topic counts too, because only a host knows a name with an output.
    pub fn withdrawals(&self, withdrawn: &BTreeSet<String>) -> Withdrawals {
        let [before, after] = [&self.before, &self.after].map(|exports| {
            BTreeSet::from_iter(exports.iter().flat_map(|export| export.address.paths()))
        });
        let leaving = before.difference(&after).map(|path| (path.clone(), true));
        leaving.chain(withdrawn.intersection(&after).map(|path| (path.clone(), false))).collect()
    }

    /// The resources that these rules of a host make before the change, but no rule afterwards.
    pub fn uncollected(
        &self,
        host: &HostName,
        rules: &BTreeSet<Arc<str>>,
    ) -> BTreeMap<ResourceId, CollectedFrom> {
        let Programs { before, after } = &self.scene.hosts[host];
        let planner = &mut Planner::default();
        drop(settled(planner, self.scene, host, before, &self.before, Duration::ZERO));
        let mut all = planner.sources(rules);
        match settled(planner, self.scene, host, after, &self.after, LATER) {
            Ok((graph, _)) => all.retain(|id, _| !graph.vertices.contains_key(id)),
            Err(_) => all.clear(),
        }
        all
    }

    /// The rules of a host that have a result now, and would select nothing after the change.
    pub fn emptied_rules(&self, host: &HostName) -> Vec<Arc<str>> {
        let Programs { before, after } = &self.scene.hosts[host];
        let me = this_host(&self.scene.site, host);
        let [old, new] = [before, after].map(|it| rules(&Interest::of(&it.collect, me.clone())));
        if old.is_empty() || (old == new && self.before == self.after) {
            return Vec::new();
        }

        let select = |program: &Arc<Program>, exports: &[Arc<Export>]| {
            selection::by_rule(Input::new(program, &me, &self.scene.site, exports))
        };
        let at_end = select(after, &self.after);
        let mut emptied = Vec::from_iter(&new);
        emptied.retain(|rule| !rule.expect.may_be_empty && !at_end.contains_key(&rule.id));
        if emptied.is_empty() {
            return Vec::new();
        }

        // The preview assumes that all declared exports are published, and the store must agree.
        let at_start = select(before, &self.before);
        let is_published = |declared: &Address| {
            let mut stored = self.scene.exports.iter().map(|export| &export.address);
            stored.any(|stored| stored.from == declared.from && stored.kind == declared.kind)
        };
        emptied.retain(|rule| {
            // A rule without a name has the id of its position, which a new rule can take.
            let earlier = predecessor(rule, &old, &new).filter(|it| it.kinds == rule.kinds);
            let selected = earlier.and_then(|it| at_start.get(&it.id));
            selected.is_some_and(|selected| selected.iter().any(is_published))
        });
        emptied.into_iter().map(|rule| rule.id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{host, scene};
    use super::*;

    const SITE: &str = "
resources: {kv: [{name: backend, hosts: [w1], value: x, export: true}]}
collect:
- {rule: pool, hosts: [lb], kind: kv, where: {name: backend}, gather: {kind: file, name: list,
   path: /srv/list, content: '{{ exports | length }}'}}
";

    #[test]
    fn rule_is_emptied_unless_it_allows_that_or_leaves() {
        let typo = SITE.replace("{name: backend}", "{name: bakend}");
        for (after, count) in [
            (typo.clone(), 1),
            (typo.replace("pool", "farm"), 1),
            (SITE.replace("export: true", "export: false"), 1),
            (typo.replace("kind: kv", "kind: kv, expect: {min: 0}"), 0),
            (typo.replace("[lb]", "[w1]"), 0),
            (SITE.replace("kind: kv", "kind: value"), 0),
            (SITE.replace("backend", "upstream"), 0),
        ] {
            let mut scene = scene(&[("lb", SITE, &after), ("w1", SITE, &after)]);
            assert!(Preview::of(&scene).emptied_rules(&host("lb")).is_empty(), "no result now");
            scene.exports = Preview::of(&scene).before.into();
            assert_eq!(Preview::of(&scene).emptied_rules(&host("lb")).len(), count, "{after}");
        }
    }
}
