//! Finds what a change takes away from the collecting hosts: exports, the resources that were made
//! of them, and the whole result of a rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::mismatch::{predecessor, rules};
use super::{LATER, Preview, Programs, settled, this_host};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::UndoPolicy;
use quorate_base::spec::rule::{Expect, Matcher, Where};
use quorate_engine::graph::Program;
use quorate_engine::undo::Deselections;
use quorate_exchange::deploys::confirmation::Withdrawals;
use quorate_exchange::exports::collector::deselection::{confirmed_drop, parse_confirmed_drop};
use quorate_exchange::exports::collector::{Input, selection};
use quorate_exchange::exports::operator_settings::policy::Ruling;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::{Address, Export};
use quorate_kinds::kind::{self, Power};
use quorate_kinds::ledger::CollectedFrom;

type Selection = BTreeMap<Arc<str>, Vec<Address>>;

/// What a change takes away from the rules of one host.
#[derive(Debug, Default)]
pub struct RuleLosses {
    /// The rules that have a result now, and would select nothing.
    pub emptied: Vec<Arc<str>>,
    /// The other rules whose `min` or `max_drop` the change violates.
    pub shrunk: Vec<Arc<str>>,
    /// The [confirmed drops](confirmed_drop) that let the guards of all these rules give way.
    pub drops: BTreeSet<String>,
}

impl Preview<'_> {
    /// The exports that the change withdraws, and those of the `withdrawn` ones that are declared
    /// again. A whole topic counts too, because only a host knows a name with an output. A
    /// confirmed drop ends when its rule selects the export again.
    pub fn withdrawals(&self, withdrawn: &BTreeSet<String>) -> Withdrawals {
        let [before, after] =
            [&self.before, &self.after].map(|all| paths(all.iter().map(|one| &one.address)));
        let mut all = Withdrawals::new();
        all.extend(before.difference(&after).map(|path| (path.clone(), true)));
        all.extend(withdrawn.intersection(&after).map(|path| (path.clone(), false)));
        all.extend(self.no_longer_allowed().into_iter().map(|path| (path, true)));

        let drops = withdrawn.iter().filter_map(|entry| parse_confirmed_drop(entry));
        let drops = Vec::from_iter(drops.filter(|(path, _)| after.contains(*path)));
        for (host, programs) in &self.scene.hosts {
            let has_drop = |name: &str| drops.iter().any(|(_, rule)| *rule == name);
            if !programs.after.full_rules().any(|rule| has_drop(&rule.id)) {
                continue;
            }
            for (rule, exports) in self.selection(host, &programs.after, &self.after) {
                let entries = paths(&exports).into_iter().map(|path| confirmed_drop(&path, &rule));
                all.extend(entries.filter(|one| withdrawn.contains(one)).map(|one| (one, false)));
            }
        }
        all
    }

    /// The exports of powerful kinds that lose their entry in the policy. They stay in the store,
    /// but the rules reject them.
    fn no_longer_allowed(&self) -> Vec<String> {
        let Some(earlier) = &self.scene.earlier_site else { return Vec::new() };
        let sites = [earlier, &self.scene.site];
        let policies = sites.map(|site| (site.policy.judge().unwrap_or_default(), site));

        let mut lost = Vec::new();
        for address in self.before.iter().map(|export| &export.address) {
            let is_powerful =
                kind::find(&address.kind).is_some_and(|kind| kind.power() == Power::Powerful);
            let [was_allowed, is_allowed] = policies.each_ref().map(|(judge, site)| {
                matches!(judge.ruling(address, &site.labels(&address.from)), Ruling::Allowed(_))
            });
            if is_powerful && was_allowed && !is_allowed {
                let [_, path] = address.paths();
                lost.push(path);
            }
        }
        lost
    }

    /// The collected resources that the change deselects on a host. `policy` is that of the site
    /// that the host has now.
    pub fn uncollected(
        &self,
        host: &HostName,
        policy: &UndoPolicy,
    ) -> BTreeMap<ResourceId, CollectedFrom> {
        let Programs { before, after } = &self.scene.hosts[host];
        if policy.rules.is_empty() || (before.collect == after.collect && self.before == self.after)
        {
            return BTreeMap::new();
        }
        let planner = &mut self.planner();
        drop(settled(planner, self.scene, host, before, &self.before, Duration::ZERO));
        let mut all = planner.sources(policy);
        let Ok((graph, _)) = settled(planner, self.scene, host, after, &self.after, LATER) else {
            return BTreeMap::new();
        };

        let deselections = Deselections { withdrawn: self.withdrawn.clone(), selector_digest: 0 };
        let selector = planner.selector(None);
        all.retain(|id, from| {
            !graph.vertices.contains_key(id) && deselections.has_all(id, from, selector.as_deref())
        });
        all
    }

    /// Finds the rules of a host that the change empties, or takes below what they expect.
    pub fn rule_losses(&self, host: &HostName) -> RuleLosses {
        let Programs { before, after } = &self.scene.hosts[host];
        let sites = [self.scene.site_before(), &self.scene.site];
        let [old_me, new_me] = sites.map(|site| this_host(site, host));
        let old_rules = rules(&Interest::of(&before.collect, old_me.clone()));
        let new_rules = rules(&Interest::of(&after.collect, new_me));
        let is_same = old_rules == new_rules
            && self.before == self.after
            && self.scene.earlier_site.is_none();
        let mut losses = RuleLosses::default();
        if old_rules.is_empty() || new_rules.is_empty() || is_same {
            return losses;
        }

        let declared_before =
            selection::by_rule(Input::new(before, &old_me, sites[0], &self.before));
        let declared_after = self.selection(host, after, &self.after);
        let published_before = self.only_published(declared_before.clone());
        let published_after = self.only_published(declared_after.clone());

        for rule in &new_rules {
            // A rule without a name has the id of its position, which a new rule can take.
            let earlier = predecessor(rule, &old_rules, &new_rules);
            let Some(earlier) = earlier.filter(|earlier| earlier.kinds == rule.kinds) else {
                continue;
            };
            let declared = [(&declared_before, earlier), (&declared_after, rule)]
                .map(|(all, rule)| all.get(&rule.id).map_or(&[][..], Vec::as_slice));
            let published = [(&published_before, earlier), (&published_after, rule)]
                .map(|(all, rule)| all.get(&rule.id).map_or(0, Vec::len));

            let is_emptied = published[0] > 0 && published[1] == 0 && !rule.expect.may_be_empty;
            // A guard may still keep the export of a dead host. The removal of that host is the
            // usual cure, and asks only for what is published.
            let counts_dead_hosts = self.scene.removed_host.is_none();
            let violates_guard = violates(rule.expect, published)
                || (counts_dead_hosts && violates(rule.expect, declared.map(<[_]>::len)));
            if is_emptied {
                losses.emptied.push(rule.id.clone());
            } else if violates_guard {
                losses.shrunk.push(rule.id.clone());
            }
            if violates_guard {
                let lost = lost_paths(declared[0], declared[1]);
                losses.drops.extend(lost.iter().map(|path| confirmed_drop(path, &rule.id)));
            }
        }
        losses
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

    /// What each rule of a program selects of the published exports.
    fn published_selection(
        &self,
        host: &HostName,
        program: &Arc<Program>,
        exports: &[Arc<Export>],
    ) -> Selection {
        self.only_published(self.selection(host, program, exports))
    }

    /// Drops each export that is declared already, but missing from the store: its host is dead,
    /// or its check fails.
    fn only_published(&self, mut selection: Selection) -> Selection {
        let stored = self.scene.exports.iter().map(|export| &export.address);
        let stored = BTreeSet::from_iter(stored.map(|address| (&address.from, &address.kind)));
        let is_missing = |address: &Address| {
            !stored.contains(&(&address.from, &address.kind))
                && self.before.binary_search_by(|export| export.address.cmp(address)).is_ok()
        };
        selection.retain(|_, addresses| {
            addresses.retain(|address| !is_missing(address));
            !addresses.is_empty()
        });
        selection
    }
}

/// The paths of these exports, and of their topics.
fn paths<'a>(exports: impl IntoIterator<Item = &'a Address>) -> BTreeSet<String> {
    exports.into_iter().flat_map(Address::paths).collect()
}

/// Whether a guard holds when the number of exports changes in this way.
fn violates(expect: Expect, [before, after]: [usize; 2]) -> bool {
    let exceeds = |percent: u8| (before - after) * 100 > before * usize::from(percent);
    after < before && (after < expect.min || expect.max_drop.is_some_and(exceeds))
}

/// The paths that a rule loses. A host with as many exports as before has only renamed them, and
/// the guard must keep the old ones until the new ones arrive.
fn lost_paths(before: &[Address], after: &[Address]) -> BTreeSet<String> {
    let mut losses: BTreeMap<&HostName, isize> = BTreeMap::new();
    for (exports, change) in [(before, 1), (after, -1)] {
        for export in exports {
            *losses.entry(&export.from).or_default() += change;
        }
    }
    &paths(before.iter().filter(|export| losses[&export.from] > 0)) - &paths(after)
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
        assert_eq!(Preview::of(&scene).rule_losses(&host("lb")).emptied.len(), 1);
    }

    #[test]
    fn only_a_net_loss_beyond_the_guard_is_a_confirmed_drop() {
        let site = |expect: &str, hosts: &str, name: &str| {
            let site = SITE.replace("kind: kv,", &format!("kind: kv, expect: {{{expect}}},"));
            site.replace("[w1]", hosts).replace("backend", name)
        };
        let of_w2 = ["w2/default/kv -> pool", "w2/default/kv/backend -> pool"];
        for (expect, hosts, name, drops) in [
            ("min: 2", "[w1]", "backend", &of_w2[..]),
            ("min: 2", "[w1]", "upstream", &of_w2),
            ("max_drop: 30%", "[w1]", "backend", &of_w2),
            ("max_drop: 50%", "[w1]", "backend", &[]),
            ("min: 2", "[w1, w2]", "upstream", &[]),
            ("min: 2", "[w1, w3]", "backend", &[]),
        ] {
            let (old, new) = (site(expect, "[w1, w2]", "backend"), site(expect, hosts, name));
            let mut scene = scene(&["lb", "w1", "w2", "w3"].map(|host| (host, &*old, &*new)));
            scene.exports = Preview::of(&scene).before.into();
            let losses = Preview::of(&scene).rule_losses(&host("lb"));
            assert_eq!(Vec::from_iter(&losses.drops), drops, "{new}");
            assert_eq!(losses.shrunk.is_empty(), drops.is_empty(), "{new}");
        }
    }

    #[test]
    fn confirmed_drop_ends_when_the_rule_selects_again() {
        let entry = "w1/default/kv/backend -> pool".to_owned();
        for (after, wanted) in
            [(SITE.to_owned(), Some(&false)), (SITE.replace("{name: backend}", "{name: x}"), None)]
        {
            let scene = scene(&[("lb", SITE, &after), ("w1", SITE, &after)]);
            let withdrawals = Preview::of(&scene).withdrawals(&[entry.clone()].into());
            assert_eq!(withdrawals.get(&entry), wanted);
        }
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
            assert!(
                Preview::of(&scene).rule_losses(&host("lb")).emptied.is_empty(),
                "no result now"
            );
            scene.exports = Preview::of(&scene).before.into();
            assert_eq!(
                Preview::of(&scene).rule_losses(&host("lb")).emptied.len(),
                count,
                "{after}"
            );
        }
    }
}
