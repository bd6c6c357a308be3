//! Resolves the verdicts on the single exports into the resources of this host. This is the middle
//! of [`Collector::step`](super::Collector::step), and the part that sees all exports together.
//!
//! A *verdict* is what the collect rules have decided about one export. A *candidate* is a resource
//! that a rule has made, but that can still lose a conflict. A [`HeldExport`] is an export that is
//! not applied, together with the reason.
//!
//! Two settings make a rule keep applying its earlier exports instead of the present ones: `wait`
//! delays a change, and the *guard* `expect`, such as `expect: {min: 2}`, holds back a change that
//! leaves too few or too many exports. [`Holds`] remembers those exports between steps.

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
    /// The resources, edges and messages. The caller fills in the remaining fields.
    pub(super) collection: Collection,
    /// Whether each rule applies its exports. A rule that is still reading them has no entry.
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
    draft.find_waiting_rules(context, holds);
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
    /// The exports that are not applied, and for which the user gets a message.
    not_applied: Vec<HeldExport>,
    /// The exports that are encrypted and addressed only to other hosts.
    sealed_for_others: Vec<HeldExport>,
    /// The unusable exports that no rule would select anyway.
    unselected: Vec<HeldExport>,
    /// The resources that a rule with `gather` still makes with its template from before an edit.
    outdated: Vec<ResourceId>,
    /// For each rule, the hosts whose exports are missing, but which its guard still applies.
    kept_hosts: KeptHosts,
    messages: Vec<Message>,
    delays: Vec<RuleDelay>,
    /// The rules with `gather` that leave their resource as it is, because they lack an export.
    blocked_rules: RuleNames,
    /// Those blocked rules whose export will come without help, for example after a download.
    loading_rules: RuleNames,
    /// The rules that hold back a change until exports return or an operator acts.
    held_rules: RuleNames,
    /// The rules that violate their guard, and have no earlier exports to apply instead.
    rules_without_fallback: RuleNames,
    /// Whether any rule needs an export that this host does not have.
    lacks_export: bool,
}

impl Draft {
    /// Finds the rules that must wait for an export that this host cannot use yet.
    fn find_waiting_rules(&mut self, context: &Context<'_>, holds: &mut Holds) {
        let waiting = WaitingRules::find(context, &holds.released_rules, &mut self.messages);
        self.held_rules = holds.record_lost_exports(context, waiting.with_lost_export);
        self.lacks_export = !self.held_rules.is_empty() || !waiting.blocked.is_empty();

        for (rules, cause) in [
            (&waiting.loading, DelayCause::Incoming),
            (&waiting.with_outdated_export, DelayCause::OutdatedExport),
            (&self.held_rules, DelayCause::LostExport),
        ] {
            for rule in rules {
                self.delays.push(RuleDelay::new(rule, cause.clone(), context.now));
            }
        }
        self.blocked_rules = waiting.blocked;
        self.loading_rules = waiting.loading;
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
        let mut earlier_exports = holds.enforce_wait(context, judged, &mut self.delays);
        let violations = holds.enforce_expect(
            context,
            judged,
            &self.blocked_rules,
            &mut earlier_exports,
            &mut self.delays,
        );
        for violation in violations.iter().filter(|violation| violation.applied.is_none()) {
            self.rules_without_fallback.insert(Arc::clone(violation.rule()));
        }

        let grouped = GroupedExports::group_by_verdict(
            context.rules.all.len(),
            context.me,
            judged,
            &earlier_exports,
        );
        self.candidates = grouped.candidates;
        self.not_applied = grouped.held;
        self.sealed_for_others = grouped.sealed_for_others;
        self.unselected = grouped.unselected;

        // A rule with `gather` makes one resource from all its exports. It must not render a list
        // that violates its guard: a template with `exports[0]` relies on `expect: {min: 1}`.
        let incomplete = &self.blocked_rules | &self.rules_without_fallback;
        let mut gathered = gather::gather_resources(
            context,
            &grouped.gathered,
            &incomplete,
            kept_templates,
            holds,
        );
        self.candidates.append(&mut gathered.candidates);
        self.not_applied.append(&mut gathered.errors);
        self.outdated = gathered.outdated;

        for violation in &violations {
            violation.enforce(context, &mut self.candidates, &mut self.messages);
            if violation.is_reported() {
                self.kept_hosts.insert(Arc::clone(violation.rule()), violation.kept_hosts.clone());
                self.held_rules.insert(Arc::clone(violation.rule()));
            }
        }

        // A rule with `gone: freeze` keeps the resources of withdrawn exports. This comes last,
        // because it applies only to resources that have no candidate.
        let unused_exports = [self.not_applied.as_slice(), &self.unselected];
        last_set::keep_frozen_resources(
            context,
            unused_exports,
            &mut self.candidates,
            &mut self.delays,
        );
    }

    /// Resolves the conflicts among the candidates, and adds the removals and the edges.
    fn into_resolution(
        self,
        context: &Context<'_>,
        pending_removals: &mut Vec<Collected>,
    ) -> Resolution {
        let Draft { mut candidates, mut not_applied, mut messages, .. } = self;
        candidates.sort_by(|left, right| (&left.id, &left.from).cmp(&(&right.id, &right.from)));
        let (mut resources, has_undecided_conflict) =
            conflicts::pick_winners(context, candidates, &mut not_applied);

        // The resources of withdrawn exports may have to be removed. An export that is not applied
        // can prevent the removal of a resource of the same kind and host. One that is encrypted
        // for other hosts must not do that, so it joins the list only afterwards.
        removal::add_removals(
            context,
            &not_applied,
            &self.rules_without_fallback,
            pending_removals,
            &mut resources,
        );
        not_applied.extend(self.sealed_for_others);
        let (resources, edges) = order::add_edges_unless_cyclic(context, resources, &mut messages);

        // The exports that no rule would select are listed, but get no message.
        messages.extend(not_applied.iter().map(Message::for_held_export));
        not_applied.extend(self.unselected);
        not_applied.sort();

        messages
            .extend(context.rules.full_rules().filter_map(|rule| Message::template_warning(rule)));
        messages.sort();
        messages.dedup();
        let (messages, mut problems) = messages::into_texts_and_problems(messages);
        problems.held_rules = self.held_rules.len();

        // A directory with `purge` deletes unmanaged files, which is unsafe if the graph may lack a
        // resource. A guard that applies its earlier exports still manages their files.
        let has_incomplete_rule = self.lacks_export || !self.rules_without_fallback.is_empty();
        let may_omit_resource =
            has_undecided_conflict || not_applied.iter().any(HeldExport::may_be_applied);

        let results = rule_results(context, &resources, &self.loading_rules, &self.held_rules);
        let collection = Collection {
            resources,
            edges,
            outdated: self.outdated,
            kept_hosts: self.kept_hosts,
            held: not_applied,
            messages,
            problems,
            is_withheld: has_incomplete_rule || may_omit_resource,
            ..Collection::default()
        };
        Resolution { collection, results, delays: self.delays }
    }
}

/// Says for each rule whether it applies its exports. A rule that is still reading them is omitted.
fn rule_results(
    context: &Context<'_>,
    resources: &[Collected],
    loading_rules: &RuleNames,
    held_rules: &RuleNames,
) -> BTreeMap<Arc<str>, RuleResult> {
    let mut results = BTreeMap::new();
    for rule in context.rules.full_rules().map(|rule| &rule.declared) {
        if !context.known.was_complete || loading_rules.contains(&rule.id) {
            continue;
        }
        let lacks_resource = rule.gather.as_ref().is_some_and(|gather| {
            resources.binary_search_by(|resource| resource.id.cmp(&gather.id)).is_err()
        });
        let is_held = lacks_resource || held_rules.contains(&rule.id);
        let result = if is_held { RuleResult::Held } else { RuleResult::Applied };
        results.insert(rule.id.clone(), result);
    }
    results
}
