//! Updates the last program of a host if only fields of its resources have changed. The cost
//! follows the size of the change. [`super::assemble`] handles all other cases.

use std::collections::HashMap;
use std::iter::zip;
use std::sync::Arc;

use super::expanded::{Expanded, ItemResult};
use super::placed::Walk;
use super::resource::is_hidden;
use super::{Expansion, OUTPUT};
use crate::yaml::program::checks::CheckedProgram;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::builtin;

/// An expansion, and the results of the declarations that it was made of.
pub(super) struct Assembled {
    results: Vec<Arc<Expanded>>,
    pub(super) expansion: Expansion,
    /// The index of each resource that has a single declaration. The first patch fills it.
    positions: HashMap<ResourceId, usize>,
    pub(super) previous: Option<PreviousProgram>,
}

/// The program before the last patch. Its users have usually dropped it by the next patch, which
/// then updates it in place. So two programs take turns, and neither is copied.
pub(super) struct PreviousProgram {
    program: Arc<Program>,
    /// The indexes of the resources that the last patch has changed.
    pub(super) outdated: Vec<usize>,
}

impl Assembled {
    pub(super) fn new(walk: &Walk<'_>, expansion: Expansion) -> Self {
        let results = walk.placed.iter().map(|placed| placed.expanded.clone()).collect();
        Assembled { results, expansion, positions: HashMap::new(), previous: None }
    }

    /// Whether the walk has reused all results.
    pub(super) fn is_of(&self, walk: &Walk<'_>) -> bool {
        self.results.len() == walk.placed.len()
            && zip(&self.results, &walk.placed).all(|(old, new)| Arc::ptr_eq(old, &new.expanded))
    }

    /// Returns `None` if the program must be assembled again.
    pub(super) fn patch(
        mut self,
        walk: &Walk<'_>,
        last_checked: &mut CheckedProgram,
    ) -> Option<Self> {
        let current = self.expansion.program.take()?;
        let edited = self.edited_resources(walk, last_checked)?;
        // The placeholder of a hidden export changes with it.
        for hidden in edited.iter().filter(|spec| is_hidden(spec)) {
            let placeholder = hidden.ordering_noop_id();
            if current.resources.iter().any(|spec| spec.id == placeholder) {
                return None;
            }
        }
        if self.positions.is_empty() && !edited.is_empty() {
            self.positions = positions(&self.results, &current);
        }
        let indexes = edited.iter().map(|spec| self.positions.get(&spec.id).copied());
        let indexes: Vec<usize> = indexes.collect::<Option<_>>()?;

        let first = || PreviousProgram { program: current.clone(), outdated: Vec::new() };
        let PreviousProgram { mut program, outdated } = self.previous.unwrap_or_else(first);
        for index in outdated {
            Arc::make_mut(&mut program).resources[index] = current.resources[index].clone();
        }
        for (index, spec) in zip(&indexes, edited) {
            Arc::make_mut(&mut program).resources[*index] = spec.clone();
        }

        last_checked.program = program.clone();
        Some(Assembled {
            positions: self.positions,
            previous: Some(PreviousProgram { program: current, outdated: indexes }),
            ..Assembled::new(walk, Expansion { program: Some(program), ..self.expansion })
        })
    }

    /// The resources with new fields. `None` if anything else differs.
    fn edited_resources<'w>(
        &self,
        walk: &'w Walk<'_>,
        last_checked: &CheckedProgram,
    ) -> Option<Vec<&'w ResourceSpec>> {
        if self.results.len() != walk.placed.len() {
            return None;
        }
        let mut edited = Vec::new();
        for (old, placed) in zip(&self.results, &walk.placed) {
            let new = &placed.expanded;
            if Arc::ptr_eq(old, new) {
                continue;
            }
            if !(is_plain(old) && is_plain(new) && new.items.has_shape_of(&old.items)) {
                return None;
            }
            for (old, new) in zip(&old.items.own, &new.items.own) {
                match (&old.result, &new.result) {
                    (ItemResult::Edge(old), ItemResult::Edge(new)) if old == new => {}
                    (ItemResult::Resource(old), ItemResult::Resource(new)) if old == new => {}
                    (ItemResult::Resource(old), ItemResult::Resource(new))
                        if can_replace(old, new, last_checked) =>
                    {
                        edited.push(new);
                    }
                    _ => return None,
                }
            }
        }
        Some(edited)
    }
}

/// Whether a result adds nothing to an expansion but its items.
fn is_plain(result: &Expanded) -> bool {
    result.findings.is_empty()
        && result.fallback_error.is_none()
        && !result.has_omitted_items
        && !result.items.is_empty()
        && result.items.own.iter().all(|item| item.links.is_empty())
}

fn can_replace(old: &ResourceSpec, new: &ResourceSpec, last_checked: &CheckedProgram) -> bool {
    // The assembler rewrites the names of outputs and senders.
    let keeps_names = new.id.kind() != OUTPUT && new.receives.is_empty();
    keeps_names
        && old.span == new.span
        && !old.is_stand_in()
        && !new.is_stand_in()
        && last_checked.is_alike(builtin::all(), old, new)
}

fn positions(results: &[Arc<Expanded>], program: &Program) -> HashMap<ResourceId, usize> {
    let mut declarations: HashMap<&ResourceId, usize> = HashMap::new();
    for item in results.iter().flat_map(|result| result.items.iter()) {
        if let ItemResult::Resource(spec) | ItemResult::Failure(spec) = &item.result {
            *declarations.entry(&spec.id).or_default() += 1;
        }
    }
    let ids = program.resources.iter().map(|spec| spec.id.clone());
    ids.zip(0..).filter(|(id, _)| declarations.get(id) == Some(&1)).collect()
}
