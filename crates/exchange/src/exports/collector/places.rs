//! Gives each collect rule its position in the graph, at the end of a step of the collector.
//!
//! Like a resource, a rule can be ordered with `after`, `before` and `notify`. But a rule is not a
//! vertex of the graph, because a vertex would appear in every count, diagram and plan. So
//! [`super::order`] attaches these edges to the resources that the rule has collected at the
//! moment. That leaves three gaps, which this file closes:
//!
//! - A rule has its *first result* once it has read all its exports. Until then, the resources
//!   after it must wait. The rule's [`RulePlace`] tells the engine which resources these are.
//! - A rule without resources must still order its neighbours.
//! - A directory with `purge` deletes its unmanaged files, including the file of a withdrawn
//!   export. The rule's `notify` must then take effect, although the file is no longer a resource.
//!
//! The edges for the last two cases are the [`ImpliedEdges`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::context::Context;
use super::first_results::{FirstResults, RuleResult};
use super::hold::Holds;
use super::occupied::Subject;
use super::order::{EDGES_MAX, resolve_reference, resources_of_rule};
use super::outcome::ImpliedEdges;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::{Collected, RuleOrder, RulePlace, RuleWait};
use quorate_template::FullRule;

/// Returns the place of each rule, and records its result in `first_results`. A rule is missing
/// from `results` while it is still reading its exports.
pub(super) fn place_rules(
    context: &Context<'_>,
    resources: &[Collected],
    results: &BTreeMap<Arc<str>, RuleResult>,
    first_results: &mut FirstResults,
) -> Vec<RulePlace> {
    let mut places = Vec::new();
    for rule in context.rules.full_rules().map(|rule| &rule.declared) {
        // A rule with `gather` makes a single resource, whose kind can differ from its exports'.
        let kinds = match &rule.gather {
            Some(gather) => vec![gather.id.kind().to_owned()],
            None => rule.kinds.clone(),
        };
        let mut place = RulePlace { rule: rule.id.clone(), kinds, ..RulePlace::default() };

        let result = results.get(&rule.id).copied();
        if result.is_some() {
            place.notifies = resolve_references(&rule.notify, resources).cloned().collect();
        }

        // Later resources wait only for the rule's first result on this host. After that, the agent
        // can repair them even while the store is down. Usually it is enough that the rule has read
        // its exports, even if it does not apply them (`Held`). With `block` in its `expect`
        // setting, the rule must have found `expect.min` exports and applied them.
        let best_result = first_results.record_and_get_best(rule, result);
        let needed = if rule.expect.block { RuleResult::Applied } else { RuleResult::Held };
        if best_result.is_none_or(|best| best < needed) {
            place.wait = Some(wait_for_first_result(context, rule, resources));
        }
        places.push(place);
    }
    places
}

/// Lists the resources that must wait for `rule`: the local resources after it, and the resources
/// of the rules after it.
fn wait_for_first_result(
    context: &Context<'_>,
    rule: &FullRule,
    resources: &[Collected],
) -> RuleWait {
    let order = context.local.order.get_or_init(|| RuleOrder::of(context.program));
    let later = order.after(&rule.id);

    let mut waiting = later.resources;
    for later_rule in &later.rules {
        waiting.extend(resources_of_rule(later_rule, resources).into_iter().cloned());
    }
    let min_exports = if rule.expect.block { Some(rule.expect.min) } else { None };
    RuleWait { min: min_exports, resources: waiting }
}

/// Returns the edges that follow from the rules, but do not belong to a rule's own resources.
pub(super) fn implied_edges(
    context: &Context<'_>,
    resources: &[Collected],
    holds: &mut Holds,
) -> ImpliedEdges {
    let rules_with_resources: BTreeSet<&Arc<str>> =
        resources.iter().filter_map(|resource| resource.rule.as_ref()).collect();

    let mut edges = ImpliedEdges::default();
    for rule in context.rules.full_rules().map(|rule| &rule.declared) {
        if !rules_with_resources.contains(&rule.id) {
            edges.ordering.extend(edges_across_empty_rule(context, rule, resources));
        }
        if !rule.notify.is_empty() {
            edges.notifying.extend(edges_from_purging_directories(context, rule, resources, holds));
        }
    }
    edges
}

/// Connects each resource before a rule without resources to each resource after it. For example,
/// `after: pkg[a]` and `before: svc[a]` still install the package before the service starts.
fn edges_across_empty_rule(
    context: &Context<'_>,
    rule: &FullRule,
    resources: &[Collected],
) -> Vec<(ResourceId, ResourceId)> {
    // The rule names some of its neighbours itself.
    let mut predecessors: Vec<_> = resolve_references(&rule.after, resources).collect();
    let mut successors: Vec<_> = resolve_references(&rule.before, resources).collect();
    successors.extend(resolve_references(&rule.notify, resources));

    // Other rules become its neighbours by naming it.
    let this_rule = Reference::Rule(rule.id.clone());
    for other in context.rules.full_rules().map(|other| &other.declared) {
        if other.before.contains(&this_rule) || other.notify.contains(&this_rule) {
            predecessors.extend(resources_of_rule(&other.id, resources));
        }
        if other.after.contains(&this_rule) {
            successors.extend(resources_of_rule(&other.id, resources));
        }
    }

    // Both sides may be collected, so the product can grow quadratically with the exports.
    if predecessors.len().saturating_mul(successors.len()) > EDGES_MAX {
        return Vec::new();
    }
    let mut edges = Vec::new();
    for from in predecessors {
        edges.extend(successors.iter().map(|&to| (from.clone(), to.clone())));
    }
    edges
}

/// Connects each directory whose `purge` may delete a file of the rule to the resources that the
/// rule notifies.
fn edges_from_purging_directories(
    context: &Context<'_>,
    rule: &Arc<FullRule>,
    resources: &[Collected],
    holds: &mut Holds,
) -> Vec<(ResourceId, ResourceId)> {
    // By the time that a directory deletes a file, the file is no longer among the rule's
    // resources. So the rule remembers every directory that has ever contained one of its files.
    let purging = &context.occupied().purging_directories;
    let remembered = holds.purging_directories_mut(rule);
    let may_find_more = purging.keys().any(|directory| !remembered.contains(directory));
    if may_find_more {
        remember_purging_directories(context, rule, resources, remembered);
    }

    let mut edges = Vec::new();
    for directory in remembered.iter().filter_map(|path| purging.get(path)) {
        let notified = resolve_references(&rule.notify, resources);
        edges.extend(notified.map(|to| (directory.clone(), to.clone())));
    }
    edges
}

/// Adds the nearest directory with `purge` above each new or already applied file of the rule.
fn remember_purging_directories(
    context: &Context<'_>,
    rule: &FullRule,
    resources: &[Collected],
    remembered: &mut BTreeSet<PathBuf>,
) {
    let purging = &context.occupied().purging_directories;
    for resource in resources.iter().chain(context.applied) {
        if resource.rule.as_ref() != Some(&rule.id) {
            continue;
        }
        // A resource manages either a whole path, or a part of a file, such as one line.
        for subject in Subject::managed_by(&resource.id, &resource.fields, &resource.built) {
            if let Subject::Path(path) | Subject::Part(path, _) = subject
                && let Some(directory) =
                    path.ancestors().find(|parent| purging.contains_key(*parent))
            {
                remembered.insert(directory.to_owned());
            }
        }
    }
}

/// The resources that `references` stand for. A reference to a rule stands for all its resources.
fn resolve_references<'a>(
    references: &'a [Reference],
    resources: &'a [Collected],
) -> impl Iterator<Item = &'a ResourceId> {
    references.iter().flat_map(|reference| resolve_reference(reference, resources))
}
