//! This host's collect rules and the export policy, compiled for the evaluation of exports.
//!
//! All short rules (in mgmt's format) for the same kind act as one rule, which takes the position
//! of the first of them.

use std::sync::Arc;

use super::messages::Message;
use super::mgmt_rule::{self, MergedRule};
use super::rule::CompiledRule;
use crate::exports::operator_settings::policy::{Judge, Policy};
use crate::exports::{DEFAULT_CHANNEL, ReasonCode};
use quorate_template::{CollectRule, FullRule};

/// The compiled export policy, and this host's compiled collect rules.
pub(super) struct Rules {
    /// The rules, in the order of the graph file.
    pub(super) all: Vec<Rule>,
    /// Mistakes in the rules.
    pub(super) messages: Vec<Message>,
    /// The policy, or the reason why it cannot be read.
    pub(super) policy: Arc<Result<Judge, String>>,
}

impl Default for Rules {
    fn default() -> Self {
        Rules { all: Vec::new(), messages: Vec::new(), policy: Arc::new(Ok(Judge::default())) }
    }
}

impl Rules {
    /// Compiles `declared`, but reuses each rule that `previous` has compiled already.
    pub(super) fn new(
        declared: &[CollectRule],
        policy: Arc<Result<Judge, String>>,
        previous: &Rules,
    ) -> Self {
        let mut messages = Vec::new();
        let mut short_rules = mgmt_rule::one_per_kind(declared, &mut messages);
        let mut all = Vec::new();
        for rule in declared {
            match rule {
                CollectRule::Mgmt { kind, .. } => {
                    if let Some(merged) = short_rules.remove(kind.as_str()) {
                        all.push(Rule::Mgmt(merged));
                    }
                }
                CollectRule::Full(rule) => match previous.reuse_or_compile(rule) {
                    Ok(compiled) => all.push(Rule::Full(compiled)),
                    Err(why) => {
                        let text = format!("{} is not used: {why}", rule.mention());
                        messages.push(Message::new(ReasonCode::Xc10, &text));
                    }
                },
            }
        }
        Rules { all, messages, policy }
    }

    fn reuse_or_compile(&self, rule: &Arc<FullRule>) -> Result<Arc<CompiledRule>, String> {
        match self.full_rules().find(|compiled| compiled.is_of(rule)) {
            Some(compiled) => Ok(Arc::clone(compiled)),
            None => CompiledRule::new(rule).map(Arc::new),
        }
    }

    /// The rules in the full form.
    pub(super) fn full_rules(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        self.all.iter().filter_map(|rule| match rule {
            Rule::Full(rule) => Some(rule),
            Rule::Mgmt(_) => None,
        })
    }

    /// Whether both sets of rules give the same result for every export.
    pub(super) fn is_equivalent_to(&self, other: &Rules) -> bool {
        let is_same = |pair: (&Rule, &Rule)| match pair {
            (Rule::Full(left), Rule::Full(right)) => Arc::ptr_eq(left, right),
            (Rule::Mgmt(left), Rule::Mgmt(right)) => left == right,
            _ => false,
        };
        self.all.len() == other.all.len() && self.all.iter().zip(&other.all).all(is_same)
    }
}

/// A compiled collect rule, in the short form of mgmt or in the full form.
pub(super) enum Rule {
    Mgmt(MergedRule),
    Full(Arc<CompiledRule>),
}

impl Rule {
    /// The name for `quorate collect accept`. A rule in the short form has the name of its kind.
    pub(super) fn name(&self) -> Arc<str> {
        match self {
            Rule::Mgmt(rule) => rule.kind().into(),
            Rule::Full(rule) => Arc::clone(&rule.declared.id),
        }
    }

    /// Whether the rule can select exports of this channel and kind.
    pub(super) fn covers(&self, channel: &str, kind: &str) -> bool {
        match self {
            Rule::Mgmt(rule) => channel == DEFAULT_CHANNEL && rule.takes(kind),
            Rule::Full(rule) => {
                self.listens_to(channel) && rule.declared.kinds.iter().any(|listed| listed == kind)
            }
        }
    }

    pub(super) fn listens_to(&self, channel: &str) -> bool {
        match self {
            Rule::Mgmt(_) => channel == DEFAULT_CHANNEL,
            Rule::Full(rule) => rule.declared.channels.iter().any(|listed| listed == channel),
        }
    }
}

pub(super) fn compile_policy(policy: &Policy) -> Result<Judge, String> {
    #[cfg(test)]
    super::tests::COMPILED.with(|count| count.set(count.get() + 1));
    policy.judge()
}
