//! Adds the graph edges that are declared in `collect` rules. These edges make the collected
//! resources run before or after other resources. If a rule's edges would create a cycle, the agent
//! does not apply the resources that this rule collected. All other resources still run.

use std::collections::BTreeMap;

use super::context::Followers;
use super::{Context, Message, Rules};
use crate::exports::ReasonCode;
use quorate_base::diag::Span;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::{Collected, EdgeSpec, stated_edges};
use quorate_template::FullRule;

/// The maximum number of edges that one rule may add.
pub(super) const EDGES_MAX: usize = 100_000;

/// Adds the edges of all rules. If the edges of a rule would create a cycle, the result omits the
/// resources that this rule collected.
pub(super) fn add_edges_unless_cyclic(
    context: &Context<'_>,
    mut resources: Vec<Collected>,
    messages: &mut Vec<Message>,
) -> (Vec<Collected>, Vec<EdgeSpec>) {
    let rules = context.rules;
    if full(rules).all(|rule| references(rule).next().is_none()) {
        return (resources, Vec::new());
    }
    let stated = context.local.edges.get_or_init(|| {
        let mut stated = Followers::new();
        stated_edges(context.program).iter().for_each(|edge| add(&mut stated, edge));
        stated
    });
    loop {
        let mut after: Followers = BTreeMap::new();
        let mut edges = Vec::new();
        let mut refused = None;
        'rules: for rule in full(rules) {
            let wanted = count(rule, &resources);
            if wanted > EDGES_MAX {
                refused = Some((
                    rule,
                    format!("it would create {wanted} edges; the limit is {EDGES_MAX}"),
                ));
                break;
            }
            for edge in of_rule(rule, &resources) {
                if let Some(way) = way([stated, &after], &edge.to, &edge.from) {
                    let way: Vec<String> =
                        way.iter().chain(way.first()).map(ToString::to_string).collect();
                    refused = Some((
                        rule,
                        format!("it would create the dependency cycle {}", way.join(" -> ")),
                    ));
                    break 'rules;
                }
                add(&mut after, &edge);
                edges.push(edge);
            }
        }
        let Some((rule, why)) = refused else { return (resources, edges) };
        let text = format!("{} is not applied: {why}", rule.mention());
        messages.push(Message::new(ReasonCode::Xc09, &text));
        resources.retain(|one| one.rule.as_ref() != Some(&rule.id));
    }
}

/// Builds the graph edges that the collect rules declare with `before`, `after` and `notify`. The
/// caller must already have checked these edges for cycles.
pub(super) fn edges_of_rules(rules: &Rules, resources: &[Collected]) -> Vec<EdgeSpec> {
    full(rules).flat_map(|rule| of_rule(rule, resources)).collect()
}

fn full(rules: &Rules) -> impl Iterator<Item = &FullRule> {
    rules.full_rules().map(|rule| &*rule.declared)
}

fn references(rule: &FullRule) -> impl Iterator<Item = &Reference> {
    rule.after.iter().chain(&rule.before).chain(&rule.notify)
}

fn of_rule<'a>(rule: &'a FullRule, resources: &'a [Collected]) -> Vec<EdgeSpec> {
    let mine = resources_of_rule(&rule.id, resources);
    let mut edges = Vec::new();
    let mut link = |from: &ResourceId, to: &ResourceId, notify| {
        if from != to {
            let (from, to, name) = (from.clone(), to.clone(), None);
            let (from_span, to_span) = (Span::default(), Span::default());
            edges.push(EdgeSpec { name, from, to, notify, from_span, to_span });
        }
    };
    let all = |list: &'a [Reference]| -> Vec<&'a ResourceId> {
        list.iter().flat_map(|one| resolve_reference(one, resources)).collect()
    };
    let (after, before, notify) = (all(&rule.after), all(&rule.before), all(&rule.notify));
    for own in mine {
        after.iter().for_each(|other| link(other, own, false));
        before.iter().for_each(|other| link(own, other, false));
        notify.iter().for_each(|other| link(own, other, true));
    }
    edges
}

/// The number of edges that the rule would add. For example, a rule that collects 10 resources and
/// orders them before 3 others adds 30 edges. Those other resources may be collected too, so the
/// number of edges can grow quadratically with the number of exports.
fn count(rule: &FullRule, resources: &[Collected]) -> usize {
    let others: usize = references(rule).map(|one| resolve_reference(one, resources).len()).sum();
    resources_of_rule(&rule.id, resources).len().saturating_mul(others)
}

pub(super) fn resources_of_rule<'a>(id: &str, resources: &'a [Collected]) -> Vec<&'a ResourceId> {
    let mine = |one: &&Collected| one.rule.as_deref() == Some(id);
    resources.iter().filter(mine).map(|one| &one.id).collect()
}

/// Returns the resources that `reference` stands for. A reference names either one resource or a
/// collect rule. A rule stands for all resources that it has collected.
pub(super) fn resolve_reference<'a>(
    reference: &'a Reference,
    resources: &'a [Collected],
) -> Vec<&'a ResourceId> {
    match reference {
        Reference::Resource(id) => vec![id],
        Reference::Rule(rule) => resources_of_rule(rule, resources),
    }
}

fn add(after: &mut Followers, edge: &EdgeSpec) {
    after.entry(edge.from.clone()).or_default().insert(edge.to.clone());
}

/// Follows the edges to find a path that starts at `from` and ends at `to`. The result lists every
/// resource on that path, and begins with `to`.
fn way(edges: [&Followers; 2], from: &ResourceId, to: &ResourceId) -> Option<Vec<ResourceId>> {
    let mut came: BTreeMap<&ResourceId, &ResourceId> = BTreeMap::new();
    let mut open = vec![from];
    while let Some(at) = open.pop() {
        if at == to {
            let mut way = vec![at.clone()];
            let mut last = at;
            while let Some(before) = came.get(last).filter(|_| last != from) {
                way.push((*before).clone());
                last = before;
            }
            way.reverse();
            // The caller wants to add an edge, say `c -> a`. If the path `a -> b -> c` exists, the
            // new edge would close a cycle. Return `[c, a, b]`, so that the cycle in the error
            // message begins with the new edge.
            way.rotate_right(1);
            return Some(way);
        }
        for next in edges.iter().filter_map(|after| after.get(at)).flatten() {
            if next != from && !came.contains_key(next) {
                came.insert(next, at);
                open.push(next);
            }
        }
    }
    None
}
