//! Remembers which rules have selected an export that they select no more. A drain waits only for
//! the rules that may still have an entry of its export, and cannot ask the export once it is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::judgements::{Judged, Judgements, Verdict};
use super::{Collector, Rules};
use crate::exports::Address;

/// How many exports a host remembers. Exports with ever new names must not fill its memory.
const EXPORTS_MAX: usize = 10_000;

/// The number of a step of the [`Collector`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CollectorStep(u64);

#[derive(Clone, Default)]
pub(super) struct FormerRules {
    step: CollectorStep,
    by_export: Arc<BTreeMap<Address, History>>,
    /// Whether an export has been forgotten for lack of room.
    is_incomplete: bool,
}

#[derive(Clone, Default)]
struct History {
    /// The rules that selected the export until its last withdrawal.
    until_withdrawal: BTreeSet<Arc<str>>,
    /// The rules that lost the export while it was published, as after an edit or a new label.
    lost_at: BTreeMap<Arc<str>, CollectorStep>,
}

impl FormerRules {
    /// Compares the verdicts that a step has replaced with the present ones.
    pub(super) fn record_deselections(
        &mut self,
        before: (&Rules, &[Judged]),
        now: (&Rules, &Judgements),
    ) {
        self.step.0 += 1;
        for judged in before.1 {
            let address = &judged.0.address;
            let earlier = claiming(before.0, judged);
            let Some(present) = now.1.find(address) else {
                self.history(address).until_withdrawal = earlier;
                continue;
            };

            let step = self.step;
            for rule in earlier.difference(&claiming(now.0, present)) {
                self.history(address).lost_at.insert(Arc::clone(rule), step);
            }
        }
    }

    fn history(&mut self, export: &Address) -> &mut History {
        let all = Arc::make_mut(&mut self.by_export);
        if all.len() >= EXPORTS_MAX && !all.contains_key(export) {
            all.pop_first();
            self.is_incomplete = true;
        }
        all.entry(export.clone()).or_default()
    }
}

/// The names of the rules that select an export.
fn claiming(rules: &Rules, (export, verdicts): &Judged) -> BTreeSet<Arc<str>> {
    // A rule may keep an earlier version of an export that it cannot apply.
    if verdicts.iter().any(|verdict| matches!(verdict, Verdict::Held(_))) {
        return with_topic(rules, &export.address);
    }
    verdicts.iter().filter_map(Verdict::rule).map(|at| rules.all[at].name()).collect()
}

fn with_topic(rules: &Rules, export: &Address) -> BTreeSet<Arc<str>> {
    let rules = rules.all.iter().filter(|rule| rule.covers(&export.channel, &export.kind));
    rules.map(|rule| rule.name()).collect()
}

impl Collector {
    pub fn last_step(&self) -> CollectorStep {
        self.former_rules.step
    }

    /// The names of the rules that may have an entry of this export on the machine. `applied` is
    /// the last step whose result the host has applied completely. `None` if the host cannot tell.
    pub fn rules_with_entry(
        &self,
        export: &Address,
        applied: Option<CollectorStep>,
    ) -> Option<BTreeSet<Arc<str>>> {
        // Without its rules or the policy, the collector judges nothing.
        if self.version.is_none() || self.rules.policy.is_err() {
            return None;
        }
        let history = self.former_rules.by_export.get(export);
        let mut rules = match (self.judgements.find(export), history) {
            (Some(judged), _) => claiming(&self.rules, judged),
            (None, Some(history)) => history.until_withdrawal.clone(),
            (None, None) if applied.is_some() && !self.former_rules.is_incomplete => {
                BTreeSet::new()
            }
            // The agent may have been stopped while it was removing the entry.
            (None, None) => return None,
        };

        for (rule, step) in history.iter().flat_map(|history| &history.lost_at) {
            if applied < Some(*step) {
                rules.insert(Arc::clone(rule));
            }
        }
        Some(rules)
    }
}
