//! Tells a plan and the ledger which exports each rule can use, whatever its guard makes of their
//! number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::deselection::digest_of_labels;
use super::judgements::Verdict;
use super::{Collector, Input, Rule};
use crate::exports::Address;
use quorate_base::ident::ResourceId;
use quorate_base::spec::UndoPolicy;
use quorate_kinds::ledger::{CollectedFrom, SelectionBasis};

impl Collector {
    /// The resources that the rules of `policy` make of single exports, each with its source.
    pub fn sources(&self, policy: &UndoPolicy) -> BTreeMap<ResourceId, CollectedFrom> {
        let mut all: BTreeMap<ResourceId, CollectedFrom> = BTreeMap::new();
        let Some((me, site)) = self.compiled_for.as_ref().filter(|_| !policy.rules.is_empty())
        else {
            return all;
        };
        let mut digests = BTreeMap::new();
        for (export, verdicts) in self.judgements.all() {
            for verdict in verdicts.iter() {
                let Verdict::Taken(at, made) = verdict else { continue };
                let rule = self.rules.all[*at].name();
                if !policy.rules.contains_key(&rule) {
                    continue;
                }

                let new = || CollectedFrom { rule: rule.to_string(), ..CollectedFrom::default() };
                let from = all.entry(made.id.clone()).or_insert_with(new);
                let [_, path] = export.address.paths();
                from.exports.push(path);
                let basis = from.selected_with.get_or_insert_with(|| SelectionBasis {
                    labels: BTreeMap::new(),
                    policy: site.policy_revision,
                });
                for host in [&me.host, &export.address.from] {
                    let digest =
                        digests.entry(host).or_insert_with(|| digest_of_labels(&site.labels(host)));
                    basis.labels.extend(digest.clone().map(|digest| (host.to_string(), digest)));
                }
            }
        }
        all
    }
}

/// The exports of each rule, by its name. An export for which a template fails is left out.
pub fn by_rule(input: Input<'_>) -> BTreeMap<Arc<str>, Vec<Address>> {
    let mut collector = Collector::default();
    let mut faults = collector.step(Duration::ZERO, input).held;
    faults.retain(|held| held.template_failure.is_some());

    let mut all: BTreeMap<Arc<str>, Vec<Address>> = BTreeMap::new();
    for (export, verdicts) in collector.judgements.all() {
        let address = &export.address;
        for rule in verdicts.iter().filter_map(Verdict::rule).map(|at| &collector.rules.all[at]) {
            if let Rule::Full(rule) = rule
                && let Some(gather) = &rule.declared.gather
                && faults.iter().any(|fault| {
                    fault.from.contains(&address.from)
                        && (fault.id == gather.id || fault.id == address.id())
                })
            {
                continue;
            }
            all.entry(rule.name()).or_default().push(address.clone());
        }
    }
    all
}
