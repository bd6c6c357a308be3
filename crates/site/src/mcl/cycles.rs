//! Finds the definitions that depend on themselves. A definition depends on all that its text
//! defines or mentions.

use super::scope::{Meaning, Route};
use super::syntax::{DefinitionId, Tree};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};

/// How many places of a cycle an error shows.
const PLACES_MAX: usize = 32;

/// A needed definition, and the place that mentions it. One inside another has no such place.
type Need = (DefinitionId, Option<Span>);

#[derive(Clone, Copy)]
enum Visit {
    Due,
    /// With its index in the current path.
    Open(usize),
    Done,
}

fn needed(route: &Route) -> impl Iterator<Item = DefinitionId> {
    let last = if let Meaning::Definition(id) = route.meaning { Some(id) } else { None };
    route.includes.iter().copied().chain(last)
}

/// Reports the cycles, and breaks the names that lead into them. So the check ends.
pub(super) fn cut(tree: &Tree, routes: &mut [Route], sink: &mut Findings) {
    let mut needs: Vec<Vec<Need>> = vec![Vec::new(); tree.definitions.len()];
    for (id, definition) in tree.definitions.iter().enumerate() {
        definition.owner.into_iter().for_each(|owner| needs[owner].push((id, None)));
    }
    for (name, route) in tree.names.iter().zip(&*routes).rev() {
        let Some(owner) = name.owner else { continue };
        needs[owner].extend(needed(route).map(|id| (id, Some(name.span))));
    }
    let mut visits = vec![Visit::Due; needs.len()];
    let mut is_cyclic = vec![false; needs.len()];
    let mut roots = (0..needs.len()).map(|id| (id, None));
    let mut path: Vec<Need> = Vec::new();
    loop {
        let next = path.last().map_or_else(|| roots.next(), |(id, _)| needs[*id].pop());
        let Some(need @ (id, _)) = next else {
            let Some((id, _)) = path.pop() else { break };
            visits[id] = Visit::Done;
            continue;
        };
        match visits[id] {
            Visit::Due => {
                visits[id] = Visit::Open(path.len());
                path.push(need);
            }
            Visit::Open(at) if !is_cyclic[id] => {
                let steps: Vec<Need> =
                    path[at + 1..].iter().copied().take(PLACES_MAX).chain([need]).collect();
                if !steps.iter().any(|(step, _)| is_cyclic[*step]) {
                    sink.add(report(tree, id, &steps));
                }
                steps.iter().for_each(|(step, _)| is_cyclic[*step] = true);
            }
            Visit::Open(_) | Visit::Done => {}
        }
    }
    for route in routes.iter_mut().filter(|route| needed(route).any(|id| is_cyclic[id])) {
        *route = Route::default();
    }
}

fn report(tree: &Tree, id: DefinitionId, steps: &[Need]) -> Diagnostic {
    let mention = |id: DefinitionId| tree.definitions[id].set.mention(&tree.definitions[id].name);
    let message = format!("the {} depends on itself", mention(id));
    let mut found = Diagnostic::error(tree.definitions[id].span, message);
    let step = |(id, span): &Need| Some(((*span)?, format!("the {} is needed here", mention(*id))));
    found.related.extend(steps.iter().filter_map(step));
    found.with_help("mcl has no recursion; give a new value a new name, and repeat with `for`")
}
