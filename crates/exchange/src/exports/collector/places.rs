//! Gives each rule its place in the graph: the order and the refreshes that hold whatever
//! resources the rule has at the moment.
//!
//! A rule is not a vertex, because that would appear in every count, picture and plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::first_results::{FirstResults, RuleResult};
use super::hold::Holds;
use super::occupied::Subject;
use super::order::{EDGES_MAX, behind, made_by};
use super::{Context, ImpliedEdges};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::{Collected, RuleOrder, RulePlace, RuleWait};
use quorate_template::FullRule;

/// `results` has the present result of each rule that has one.
pub(super) fn of_rules(
    context: &Context<'_>,
    resources: &[Collected],
    results: &BTreeMap<Arc<str>, RuleResult>,
    first_results: &mut FirstResults,
) -> Vec<RulePlace> {
    let mut places = Vec::new();
    for rule in context.rules.full().map(|rule| &rule.declared) {
        let kinds = match &rule.gather {
            Some(gather) => vec![gather.id.kind().to_owned()],
            None => rule.kinds.clone(),
        };
        let mut place = RulePlace { rule: rule.id.clone(), kinds, ..RulePlace::default() };

        let result = results.get(&rule.id).copied();
        if result.is_some() {
            place.notifies = named(&rule.notify, resources).cloned().collect();
        }
        let needed = if rule.expect.block { RuleResult::Applied } else { RuleResult::Held };
        if first_results.note(rule, result) < Some(needed) {
            place.wait = Some(wait(context, rule, resources));
        }
        places.push(place);
    }
    places
}

fn wait(context: &Context<'_>, rule: &FullRule, resources: &[Collected]) -> RuleWait {
    let order = context.local.order.get_or_init(|| RuleOrder::of(context.program));
    let mut later = order.after(&rule.id);
    for other in &later.rules {
        later.resources.extend(made_by(other, resources).into_iter().cloned());
    }
    RuleWait { min: rule.expect.block.then_some(rule.expect.min), resources: later.resources }
}

fn named<'a>(
    references: &'a [Reference],
    resources: &'a [Collected],
) -> impl Iterator<Item = &'a ResourceId> {
    references.iter().flat_map(|reference| behind(reference, resources))
}

pub(super) fn implied_edges(
    context: &Context<'_>,
    resources: &[Collected],
    holds: &mut Holds,
) -> ImpliedEdges {
    let mut edges = ImpliedEdges::default();
    let filled: BTreeSet<_> = resources.iter().filter_map(|one| one.rule.as_ref()).collect();
    for rule in context.rules.full().map(|rule| &rule.declared) {
        if !filled.contains(&rule.id) {
            edges.ordering.extend(across(context, rule, resources));
        }
        if rule.notify.is_empty() {
            continue;
        }
        for directory in purging(context, rule, resources, holds) {
            let targets = named(&rule.notify, resources);
            edges.notifying.extend(targets.map(|to| (directory.clone(), to.clone())));
        }
    }
    edges
}

/// The edges that bridge a rule without resources.
fn across(
    context: &Context<'_>,
    rule: &FullRule,
    resources: &[Collected],
) -> Vec<(ResourceId, ResourceId)> {
    let mut earlier: Vec<_> = named(&rule.after, resources).collect();
    let mut later: Vec<_> = named(&rule.before, resources).collect();
    later.extend(named(&rule.notify, resources));

    let own = Reference::Rule(rule.id.clone());
    for other in context.rules.full().map(|other| &other.declared) {
        if other.before.contains(&own) || other.notify.contains(&own) {
            earlier.extend(made_by(&other.id, resources));
        }
        if other.after.contains(&own) {
            later.extend(made_by(&other.id, resources));
        }
    }

    let mut edges = Vec::new();
    if earlier.len().saturating_mul(later.len()) <= EDGES_MAX {
        for from in earlier {
            edges.extend(later.iter().map(|&to| (from.clone(), to.clone())));
        }
    }
    edges
}

/// The directories with `purge` that contain a file of the rule, or have contained one.
fn purging<'c>(
    context: &'c Context<'_>,
    rule: &Arc<FullRule>,
    resources: &[Collected],
    holds: &mut Holds,
) -> Vec<&'c ResourceId> {
    let purged = &context.occupied().purged;
    let known = holds.purged_directories(rule);
    if purged.keys().any(|directory| !known.contains(directory)) {
        let all = resources.iter().chain(context.applied);
        let own = all.filter(|one| one.rule.as_ref() == Some(&rule.id));
        for subject in own.flat_map(|one| Subject::of(&one.id, &one.fields, &one.built)) {
            let (Subject::Path(path) | Subject::Part(path, _)) = subject else { continue };
            let nearest = path.ancestors().find(|above| purged.contains_key(*above));
            known.extend(nearest.map(ToOwned::to_owned));
        }
    }
    known.iter().filter_map(|directory| purged.get(directory)).collect()
}
