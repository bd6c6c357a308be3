//! Resolves the verdicts on the single exports into the resources of this host. This is the middle
//! of [`Collector::step`](super::Collector::step), and the part that sees all exports together.
//!
//! A *candidate* is a resource that a rule has made, but that can still lose a conflict. A *held*
//! export is one that is not applied, together with the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::awaited::WaitingRules;
use super::context::Context;
use super::delays::{DelayCause, RuleDelay};
use super::export::Candidate;
use super::first_results::RuleResult;
use super::gather::{self, KeptTemplates};
use super::hold::Holds;
use super::judgements::{GroupedExports, Judged};
use super::messages::{self, Message};
use super::outcome::{Collection, HeldExport, KeptHosts};
use super::{conflicts, last_set, order, removal};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::Collected;

type RuleNames = BTreeSet<Arc<str>>;

pub(super) struct Resolution {
    /// The caller still fills in the places, the guards, the removals and the next step.
    pub(super) collection: Collection,
    /// The result of each rule that has one.
    pub(super) results: BTreeMap<Arc<str>, RuleResult>,
    /// The changes that the rules hold back.
    pub(super) delays: Vec<RuleDelay>,
}

/// Decides which exports become resources, and gives a reason for each export that is not applied.
pub(super) fn resolve_verdicts(
    context: &Context<'_>,
    judged: &[Judged],
    kept_templates: &KeptTemplates,
    holds: &mut Holds,
    pending_removals: &mut Vec<Collected>,
) -> Resolution {
    if let Err(why) = &*context.rules.policy {
        return keep_applied_resources(context, why);
    }

    let mut draft = Draft { messages: context.rules.messages.clone(), ..Draft::default() };
    draft.note_awaited_exports(context, holds);
    draft.make_candidates(context, judged, kept_templates, holds);
    draft.into_resolution(context, pending_removals)
}

/// Without a readable policy, no export can be checked, so the host keeps the resources it has.
fn keep_applied_resources(context: &Context<'_>, policy_error: &str) -> Resolution {
    let mut messages = context.rules.messages.clone();
    messages.push(Message::unreadable_policy(policy_error));
    let (messages, problems) = messages::into_texts_and_problems(messages);

    let resources = context.applied.to_vec();
    let collection = Collection {
        edges: order::edges_of_rules(context.rules, &resources),
        resources,
        messages,
        problems,
        is_withheld: true,
        ..Collection::default()
    };
    let results =
        context.rules.full_rules().map(|rule| (rule.declared.id.clone(), RuleResult::Held));
    Resolution { collection, results: results.collect(), delays: Vec::new() }
}

/// A [`Resolution`] under construction.
#[derive(Default)]
struct Draft {
    candidates: Vec<Candidate>,
    held: Vec<HeldExport>,
    /// See [`GroupedExports::sealed_for_others`].
    sealed_for_others: Vec<HeldExport>,
    /// See [`GroupedExports::unselected`].
    unselected: Vec<HeldExport>,
    /// See [`Collection::outdated`].
    outdated: Vec<ResourceId>,
    kept_hosts: KeptHosts,
    messages: Vec<Message>,
    delays: Vec<RuleDelay>,
    /// See [`WaitingRules::blocked`].
    blocked_rules: RuleNames,
    /// See [`WaitingRules::busy`].
    busy_rules: RuleNames,
    /// The rules that hold back a change until exports return or an operator acts.
    held_rules: RuleNames,
    /// The rules that violate their `expect`, and have no earlier exports to apply instead.
    guarded_rules: RuleNames,
    /// Whether any rule needs an export that this host does not have.
    lacks_export: bool,
}

impl Draft {
    /// Finds the rules that must wait for an export that this host cannot use yet.
    fn note_awaited_exports(&mut self, context: &Context<'_>, holds: &mut Holds) {
        let waits = WaitingRules::find(context, &holds.released_rules, &mut self.messages);
        self.held_rules = holds.record_lost_exports(context, waits.with_lost_export);
        self.lacks_export = !self.held_rules.is_empty() || !waits.blocked.is_empty();

        for (rules, cause) in [
            (&waits.busy, DelayCause::Incoming),
            (&waits.with_outdated_export, DelayCause::OutdatedExport),
            (&self.held_rules, DelayCause::LostExport),
        ] {
            for rule in rules {
                self.delays.push(RuleDelay::new(rule, cause.clone(), context.now));
            }
        }
        self.blocked_rules = waits.blocked;
        self.busy_rules = waits.busy;
    }

    /// Lets each rule make its resources, from the present exports or from earlier ones.
    fn make_candidates(
        &mut self,
        context: &Context<'_>,
        judged: &[Judged],
        kept_templates: &KeptTemplates,
        holds: &mut Holds,
    ) {
        // `wait` and `expect` can each make a rule keep its earlier exports. `wait` comes first,
        // because `expect` counts the exports that the rule is about to apply.
        let mut earlier = holds.enforce_wait(context, judged, &mut self.delays);
        let violations = holds.enforce_expect(
            context,
            judged,
            &self.blocked_rules,
            &mut earlier,
            &mut self.delays,
        );
        for violation in violations.iter().filter(|violation| violation.applied.is_none()) {
            self.guarded_rules.insert(Arc::clone(violation.rule()));
        }

        let sorted =
            GroupedExports::group_by_verdict(context.rules.all.len(), context.me, judged, &earlier);
        self.candidates = sorted.candidates;
        self.held = sorted.held;
        self.sealed_for_others = sorted.sealed_for_others;
        self.unselected = sorted.unselected;

        // A guarded rule gathers nothing, because a template may rely on `expect`, as `exports[0]`
        // does.
        let incomplete = &self.blocked_rules | &self.guarded_rules;
        let mut gathered =
            gather::gather_resources(context, &sorted.gathered, &incomplete, kept_templates, holds);
        self.candidates.append(&mut gathered.candidates);
        self.held.append(&mut gathered.held);
        self.outdated = gathered.outdated;

        for violation in &violations {
            violation.enforce(context, &mut self.candidates, &mut self.messages);
            if violation.is_reported() {
                self.kept_hosts.insert(Arc::clone(violation.rule()), violation.kept_hosts.clone());
                self.held_rules.insert(Arc::clone(violation.rule()));
            }
        }

        // `gone: freeze` comes last, because it keeps only resources that have no candidate.
        let not_applied = [self.held.as_slice(), &self.unselected];
        last_set::keep_frozen_resources(
            context,
            not_applied,
            &mut self.candidates,
            &mut self.delays,
        );
    }

    /// Settles the conflicts among the candidates, and adds the removals and the edges.
    fn into_resolution(
        self,
        context: &Context<'_>,
        pending_removals: &mut Vec<Collected>,
    ) -> Resolution {
        let Draft { mut candidates, mut held, mut messages, .. } = self;
        candidates.sort_by(|left, right| (&left.id, &left.from).cmp(&(&right.id, &right.from)));
        let (mut resources, has_open_conflict) =
            conflicts::pick_winners(context, candidates, &mut held);

        // A held export can prevent the removal of a resource of the same kind and host. An export
        // that is encrypted for other hosts must not do that, so it joins `held` only afterwards.
        removal::add_removals(
            context,
            &held,
            &self.guarded_rules,
            pending_removals,
            &mut resources,
        );
        held.extend(self.sealed_for_others);
        let (resources, edges) = order::add_edges_unless_cyclic(context, resources, &mut messages);

        // The exports that no rule would select are listed, but get no message.
        messages.extend(held.iter().map(Message::for_held_export));
        held.extend(self.unselected);
        held.sort();

        messages
            .extend(context.rules.full_rules().filter_map(|rule| Message::template_warning(rule)));
        messages.sort();
        messages.dedup();
        let (messages, mut problems) = messages::into_texts_and_problems(messages);
        problems.held_rules = self.held_rules.len();

        // A guard that has its earlier exports still manages their files, so a purge is safe.
        let has_incomplete_rule = self.lacks_export || !self.guarded_rules.is_empty();
        let may_omit_resource = has_open_conflict || held.iter().any(HeldExport::may_be_applied);

        let results = rule_results(context, &resources, &self.busy_rules, &self.held_rules);
        let collection = Collection {
            resources,
            edges,
            outdated: self.outdated,
            kept_hosts: self.kept_hosts,
            held,
            messages,
            problems,
            is_withheld: has_incomplete_rule || may_omit_resource,
            ..Collection::default()
        };
        Resolution { collection, results, delays: self.delays }
    }
}

/// The result of each rule that has read its exports, and is not `busy` with one of them.
fn rule_results(
    context: &Context<'_>,
    resources: &[Collected],
    busy: &RuleNames,
    held: &RuleNames,
) -> BTreeMap<Arc<str>, RuleResult> {
    let mut results = BTreeMap::new();
    for rule in context.rules.full_rules().map(|rule| &rule.declared) {
        if !context.known.once || busy.contains(&rule.id) {
            continue;
        }
        let lacks_resource = rule.gather.as_ref().is_some_and(|gather| {
            resources.binary_search_by(|resource| resource.id.cmp(&gather.id)).is_err()
        });
        let is_held = lacks_resource || held.contains(&rule.id);
        let result = if is_held { RuleResult::Held } else { RuleResult::Applied };
        results.insert(rule.id.clone(), result);
    }
    results
}
