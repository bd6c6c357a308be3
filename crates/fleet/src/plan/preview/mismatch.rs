//! Finds the rules that a deploy changes together with their exports, so that old and new do not
//! match. Hosts never switch at the same moment, so such a rule loses entries for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Preview, Programs, this_host};
use quorate_base::diag::Span;
use quorate_base::ident::HostName;
use quorate_engine::graph::Program;
use quorate_exchange::exports::collector::{Input, selection};
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::{Address, Export};
use quorate_template::{CollectRule, FullRule};

/// A rule that cannot use the exports of some hosts while only one side has the deploy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The name of the rule after the deploy.
    pub rule: Arc<str>,
    pub exporters: BTreeSet<HostName>,
    /// Whether both versions of the rule have `min` or `max_drop`.
    pub is_guarded: bool,
}

impl Preview<'_> {
    pub fn mismatches(&self, host: &HostName) -> Vec<Mismatch> {
        let Programs { before, after } = &self.scene.hosts[host];
        let me = this_host(&self.scene.site, host);
        let [old, new] = [before, after].map(|it| rules(&Interest::of(&it.collect, me.clone())));
        if old.is_empty() || old == new || self.before == self.after {
            return Vec::new();
        }

        let select = |program: &Arc<Program>, exports: &[Arc<Export>]| {
            selection::by_rule(Input::new(program, &me, &self.scene.site, exports))
        };
        let [at_start, exports_first] = [&self.before, &self.after].map(|it| select(before, it));
        let [rule_first, at_end] = [&self.before, &self.after].map(|it| select(after, it));
        let mut found = Vec::new();
        for rule in &new {
            let Some(earlier) = predecessor(rule, &old, &new) else { continue };
            let between =
                [counts(exports_first.get(&earlier.id)), counts(rule_first.get(&rule.id))];
            let start = counts(at_start.get(&earlier.id));
            let mut exporters = BTreeSet::new();
            for (from, end) in counts(at_end.get(&rule.id)) {
                let lasting = start.get(from).min(Some(&end));
                // A host changes its own exports together with its rules.
                if from != host && between.iter().any(|counts| counts.get(from) < lasting) {
                    exporters.insert(from.clone());
                }
            }
            if !exporters.is_empty() {
                let guards = |it: &FullRule| it.expect.min > 0 || it.expect.max_drop.is_some();
                let is_guarded = guards(earlier) && guards(rule);
                found.push(Mismatch { rule: rule.id.clone(), exporters, is_guarded });
            }
        }
        found
    }
}

/// The rules in the full form, without their places in the file.
pub(super) fn rules(interest: &Interest) -> Vec<FullRule> {
    let span = Span::default();
    let full = |rule: &CollectRule| match rule {
        CollectRule::Full(rule) => FullRule { span, ..FullRule::clone(rule) },
        CollectRule::Mgmt { kind, .. } => FullRule::new(kind, vec![kind.clone()], span),
    };
    interest.rules().iter().map(full).collect()
}

/// The old rule that gathers the same resource, has the same name, or was renamed to `rule`.
pub(super) fn predecessor<'r>(
    rule: &FullRule,
    old: &'r [FullRule],
    new: &[FullRule],
) -> Option<&'r FullRule> {
    let gathers_same = |it: &&FullRule| {
        it.list_name() == rule.list_name()
            && it
                .gather
                .as_ref()
                .zip(rule.gather.as_ref())
                .is_some_and(|(old, new)| old.id == new.id)
    };
    // A rule that gathers another file is another rule.
    let file = |it: &FullRule| it.gather.as_ref().map(|gather| gather.fields.get("path").cloned());
    let is_renamed = |it: &&FullRule| {
        new.iter().all(|other| other.id != it.id)
            && file(it) == file(rule)
            && (&it.kinds, &it.into, &it.notify) == (&rule.kinds, &rule.into, &rule.notify)
    };
    (old.iter().find(gathers_same))
        .or_else(|| old.iter().find(|it| it.id == rule.id))
        .or_else(|| old.iter().find(is_renamed))
}

fn counts(exports: Option<&Vec<Address>>) -> BTreeMap<&HostName, usize> {
    let mut counts = BTreeMap::new();
    for address in exports.into_iter().flatten() {
        *counts.entry(&address.from).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::super::tests::{host, scene};
    use super::*;

    const SITE: &str = "
resources: {kv: [{name: old, hosts: [w1], value: x, export: {labels: {port: '80'}}}]}
collect:
- {rule: pool, hosts: [lb], kind: kv, where: {name: old}, gather: {kind: file, name: list,
   path: /srv/list, content: '{% for e in exports %}{{ e.labels.port }}{% endfor %}'}}
";

    #[test]
    fn mismatch_needs_a_change_on_both_sides() {
        let renamed = SITE.replace("old", "new");
        let both = SITE.replace("{name: old}", "{any: [{name: old}, {name: new}]}");
        let moved = both.replace("name: old,", "name: new,");
        for (before, after, count) in [
            (SITE, &renamed, 1),
            (SITE, &renamed.replace("pool", "farm"), 1),
            (SITE, &SITE.replace("{port", "{tcp").replace(".port", ".tcp"), 1),
            (SITE, &renamed.replace("pool", "farm").replace("list", "other"), 0),
            (SITE, &moved, 1),
            (SITE, &both, 0),
            (&both, &moved, 0),
            (&moved, &renamed, 0),
            (SITE, &both.replace("80", "81"), 0),
            (SITE, &both.replace("w1", "w2"), 0),
            (&SITE.replace("w1", "lb"), &renamed.replace("w1", "lb"), 0),
        ] {
            let scene = scene(&[("lb", before, after), ("w1", before, after)]);
            assert_eq!(Preview::of(&scene).mismatches(&host("lb")).len(), count, "{before}{after}");
        }
    }
}
