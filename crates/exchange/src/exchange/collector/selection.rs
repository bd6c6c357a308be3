//! Tells a plan which exports each rule can use, whatever its guard makes of their number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::judgements::Verdict;
use super::{Collector, Input, Rule};
use crate::exchange::Address;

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
