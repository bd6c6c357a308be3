//! Remembers which rules have had a result on this host. Only before that do the resources after a
//! rule wait for it, so no repair ever depends on the store.
//!
//! A rule is remembered after it has left the site, because a host that a deploy has cut off must
//! be able to roll back.
//!
//! The list is saved apart from the exports, so that losing those delays no repair.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::identity::{EarlierNames, is_named, targets};
use quorate_template::FullRule;

const VERSION: u64 = 1;
/// Beyond this many keys, the rules that have left are forgotten. Loops can make up their names.
const KEYS_MAX: usize = 10_000;

/// How far a rule has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RuleResult {
    /// It knows its exports, but does not apply them.
    Held,
    Applied,
}

/// The best result that each rule has had.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirstResults {
    rules: Arc<BTreeMap<String, RuleResult>>,
    is_unknown: bool,
}

#[derive(Serialize, Deserialize)]
struct ResultsFile {
    v: u64,
    rules: BTreeMap<String, RuleResult>,
}

/// Unrelated rules can share a directory, but not a gathered resource.
fn keys(rule: &FullRule) -> Vec<String> {
    let mut keys = Vec::new();
    if is_named(rule) {
        keys.push(rule.id.to_string());
    }
    if rule.gather.is_some() || !is_named(rule) {
        keys.extend(targets(rule));
    }
    keys
}

impl FirstResults {
    /// For a host whose earlier agent has left no record. Until [`Self::complete`] is called, each
    /// rule counts as one that has had a result.
    pub fn unknown() -> Self {
        FirstResults { is_unknown: true, ..FirstResults::default() }
    }

    /// Notes that all rules of the earlier agent have appeared.
    pub fn complete(&mut self) {
        self.is_unknown = false;
    }

    /// Returns `None` while the record is incomplete.
    pub fn encode(&self) -> Option<Vec<u8>> {
        if self.is_unknown {
            return None;
        }
        let file = ResultsFile { v: VERSION, rules: BTreeMap::clone(&self.rules) };
        Some(serde_json::to_vec(&file).expect("texts and numbers are JSON"))
    }

    /// Returns `None` if the bytes are damaged or have another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let file: ResultsFile = serde_json::from_slice(bytes).ok()?;
        (file.v == VERSION).then(|| FirstResults { rules: Arc::new(file.rules), is_unknown: false })
    }

    /// Takes the rules of a new program, with the earlier name of each.
    pub(super) fn carry_over_to(&mut self, rules: &[&Arc<FullRule>], earlier: &EarlierNames) {
        for rule in rules {
            let inherited = earlier.get(&rule.id).and_then(|name| self.rules.get(&**name));
            self.record_and_get_best(rule, inherited.copied());
        }
        if self.rules.len() > KEYS_MAX {
            let keys = rules.iter().flat_map(|rule| keys(rule));
            let present = keys.filter_map(|key| self.rules.get(&key).map(|best| (key, *best)));
            self.rules = Arc::new(present.collect());
        }
    }

    /// Records the present result of a rule, and returns the best one so far.
    pub(super) fn record_and_get_best(
        &mut self,
        rule: &FullRule,
        result: Option<RuleResult>,
    ) -> Option<RuleResult> {
        let keys = keys(rule);
        let mut best =
            keys.iter().filter_map(|key| self.rules.get(key).copied()).chain(result).max();
        if self.is_unknown {
            best = best.max(Some(RuleResult::Held));
        }

        let best = best?;
        for key in keys {
            if self.rules.get(&key) != Some(&best) {
                Arc::make_mut(&mut self.rules).insert(key, best);
            }
        }
        Some(best)
    }
}
