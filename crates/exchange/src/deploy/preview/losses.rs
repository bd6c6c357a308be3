//! Finds what a change takes away from the collecting hosts: exports, the resources that were made
//! of them, and the whole result of a rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::mismatch::{predecessor, rules};
use super::{LATER, Preview, Programs, settled, this_host};
use crate::deploy::consent::Withdrawals;
use crate::desired::Planner;
use crate::exchange::roster::interest::Interest;
use crate::exchange::{Address, Export};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::rule::{Matcher, Where};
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

        let at_end = self.published_selection(host, after, &self.after);
        let mut emptied = Vec::from_iter(&new);
        emptied.retain(|rule| !rule.expect.may_be_empty && !at_end.contains_key(&rule.id));
        if emptied.is_empty() {
            return Vec::new();
        }

        let at_start = self.published_selection(host, before, &self.before);
        emptied.retain(|rule| {
            // A rule without a name has the id of its position, which a new rule can take.
            let earlier = predecessor(rule, &old, &new).filter(|it| it.kinds == rule.kinds);
            earlier.is_some_and(|earlier| at_start.contains_key(&earlier.id))
        });
        emptied.into_iter().map(|rule| rule.id.clone()).collect()
    }

    /// The rules of a host that lose exports, and have a new name under `host` that matches none
    /// of the `known` hosts. Each comes with that name.
    pub fn misspelt_rules(
        &self,
        host: &HostName,
        is_known: impl Fn(&str) -> bool,
    ) -> Vec<(Arc<str>, String)> {
        let Programs { before, after } = &self.scene.hosts[host];
        let me = this_host(&self.scene.site, host);
        let [old, new] = [before, after].map(|it| rules(&Interest::of(&it.collect, me.clone())));
        let mut misspelt = Vec::new();
        for rule in &new {
            let Some(earlier) = predecessor(rule, &old, &new) else { continue };
            let earlier_names = host_names(&earlier.filter);
            let mut names = host_names(&rule.filter).into_iter();
            let Some(name) = names.find(|name| !is_known(name) && !earlier_names.contains(name))
            else {
                continue;
            };
            let had = self.published_selection(host, before, &self.before).remove(&earlier.id);
            let has = self.published_selection(host, after, &self.after).remove(&rule.id);
            if had.zip(has).is_some_and(|(had, has)| has.len() < had.len()) {
                misspelt.push((rule.id.clone(), name.to_owned()));
            }
        }
        misspelt
    }

    /// What each rule of a program selects. An export that is declared already, but missing from
    /// the store, does not count: its host is dead, or its check fails.
    pub(super) fn published_selection(
        &self,
        host: &HostName,
        program: &Arc<Program>,
        exports: &[Arc<Export>],
    ) -> BTreeMap<Arc<str>, Vec<Address>> {
        let stored = self.scene.exports.iter().map(|export| &export.address);
        let stored = BTreeSet::from_iter(stored.map(|address| (&address.from, &address.kind)));
        let is_missing = |address: &Address| {
            !stored.contains(&(&address.from, &address.kind))
                && self.before.binary_search_by(|export| export.address.cmp(address)).is_ok()
        };
        let mut selection = self.selection(host, program, exports);
        selection.retain(|_, addresses| {
            addresses.retain(|address| !is_missing(address));
            !addresses.is_empty()
        });
        selection
    }
}

/// The host names and patterns that a condition lists.
fn host_names(condition: &Where) -> Vec<&str> {
    fn names_of(matcher: &Matcher) -> Vec<&str> {
        match matcher {
            Matcher::Is(name) | Matcher::Glob(name) => vec![name],
            Matcher::Any(all) => all.iter().flat_map(names_of).collect(),
            Matcher::Regex(_) | Matcher::Not(_) => Vec::new(),
        }
    }
    match condition {
        Where::All(all) | Where::Any(all) => all.iter().flat_map(host_names).collect(),
        Where::Host(matcher) | Where::HostGroup { hosts: matcher, .. } => names_of(matcher),
        _ => Vec::new(),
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
    fn export_of_a_dead_host_keeps_no_rule_filled() {
        let site = SITE.replace("[w1]", "[w1, w2]");
        let mut scene = scene(&[("lb", &site, &site), ("w1", &site, &site), ("w2", &site, &site)]);
        scene.exports = Preview::of(&scene).before[..1].to_vec().into();
        scene.removed_host = Some(host("w1"));
        assert_eq!(Preview::of(&scene).emptied_rules(&host("lb")).len(), 1);
    }

    #[test]
    fn unknown_host_name_counts_only_if_the_rule_loses_exports() {
        let with = |hosts: &str| {
            let filter = format!("{{host: [{hosts}]}}");
            SITE.replace("[w1]", "[w1, w2]").replace("{name: backend}", &filter)
        };
        for (hosts, count) in [("w1, w2x", 1), ("w1, w2, w3", 0), ("w1", 0)] {
            let (old, new) = (with("w1, w2"), with(hosts));
            let mut scene = scene(&[("lb", &old, &new), ("w1", &old, &new), ("w2", &old, &new)]);
            scene.exports = Preview::of(&scene).before.into();
            let is_known = |name: &str| ["w1", "w2"].contains(&name);
            let found = Preview::of(&scene).misspelt_rules(&host("lb"), is_known);
            assert_eq!(found.len(), count, "{hosts}");
        }
    }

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
