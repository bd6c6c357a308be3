//! A line or a setting with `validate` replaces the old one in one write.
//!
//! The run of the new edit undoes the old one. The old one's step follows, and is left with the
//! refreshes and an empty section. No other edit of the file waits for that step.
//!
//! The steps that only edit a file without `validate` form a batch, which shares one write.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::{Edges, Order, Placed};
use crate::undo::steps::AtPath;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::kind::{self, VALIDATE, Vertex};
use quorate_kinds::ledger::Reason;
use quorate_kinds::names::UNDONE_KIND;
use quorate_kinds::shared::validate::set_of;
use quorate_kinds::steps::{Batch, BatchMember, Predecessors};

/// Whether a command with `%s` judges the changes of a resource.
fn is_judged(fields: &Fields) -> bool {
    fields.contains_key(VALIDATE) && set_of(fields).is_none()
}

fn is_edit(vertex: &Vertex) -> bool {
    kind::find_undo(vertex.id.kind()).is_some_and(|undo| undo.in_text().is_some())
}

impl<'a> Order<'a> {
    /// The step for the earlier declaration of a resource, if that has edited the same file.
    fn earlier_self(&self, vertex: &Vertex) -> Option<&'a Placed<'a>> {
        let placed = self.steps.get(vertex.id.to_string().as_str())?;
        let path = vertex.resource.hints().path;
        placed.entries.iter().any(|it| it.claim.path() == path.as_deref()).then_some(placed)
    }

    /// Whether a resource only shares its file with old edits, and replaces none of them.
    pub(super) fn is_bystander(&self, vertex: &Vertex, at: &AtPath<'_>) -> bool {
        let only_removes = || is_edit(vertex) && vertex.resource.partly_managed_file().is_none();
        at.has_only_edits()
            && (!self.is_new(&vertex.id) || only_removes())
            && self.earlier_self(vertex).is_none()
    }

    fn can_swap(&self, vertex: &Vertex) -> bool {
        is_edit(vertex)
            && vertex.resource.partly_managed_file().is_some()
            && self.replaces(vertex)
            // An agent that was killed during `validate` has left an entry for the new value.
            && (self.is_new(&vertex.id) || self.earlier_self(vertex).is_some())
    }

    pub(super) fn swap_edits(&mut self) {
        let mut waits = Edges::new();
        let mut follows = Edges::new();
        for (path, at) in self.paths {
            if !at.has_only_edits() || !at.crossing.is_empty() {
                continue;
            }
            let (new, others): (Vec<&Vertex>, Vec<_>) =
                at.resources.iter().copied().partition(|vertex| self.can_swap(vertex));
            let old = Vec::from_iter(at.steps.iter().map(|step| &self.steps[step]));
            let has_judge = new.iter().any(|vertex| is_judged(&vertex.fields))
                || old.iter().any(|placed| is_judged(&placed.owner.fields()));
            if new.is_empty() || !has_judge {
                continue;
            }

            self.swapped.insert(path);
            self.swap_in_file(&old, &new, &mut waits, &mut follows);
            for vertex in others {
                waits
                    .extend(self.earlier_self(vertex).map(|it| (it.id.clone(), vertex.id.clone())));
            }
        }
        self.add(waits);
        self.add_loose(follows);
    }

    /// Tells the steps of each file about each other. Call this when the graph has all its edges.
    pub(super) fn form_batches(&self) {
        let mut members: HashMap<&ResourceId, (&Arc<Batch>, BatchMember)> = HashMap::new();
        for Placed { id, step, .. } in self.steps.values() {
            // A step that stands aside has no fields.
            let fields = &self.graph.vertices[id].fields;
            if let Some(batch) = &step.batch
                && fields.contains_key(UNDONE_KIND)
                && !fields.contains_key(VALIDATE)
            {
                let (resource, entries) = (step.resource.clone(), step.entries.clone());
                members
                    .insert(id, (batch, BatchMember { resource, entries, after: BTreeSet::new() }));
            }
        }

        for (from, to) in self.graph.edges.keys() {
            let Some((batch, _)) = members.get(to) else { continue };
            let is_inside = members.get(from).is_some_and(|(other, _)| Arc::ptr_eq(batch, other));
            if let Some((_, member)) = members.get_mut(to).filter(|_| !is_inside) {
                member.after.insert(from.clone());
            }
        }

        let mut batches: HashMap<*const Batch, (&Batch, Vec<BatchMember>)> = HashMap::new();
        for (batch, member) in members.into_values() {
            batches.entry(Arc::as_ptr(batch)).or_insert((batch, Vec::new())).1.push(member);
        }
        for (batch, members) in batches.into_values() {
            batch.members.get_or_init(|| members);
        }
    }

    /// An old edit `waits` for the success of its successors, and only `follows` other new ones.
    fn swap_in_file(
        &mut self,
        old: &[&Placed<'a>],
        new: &[&Vertex],
        waits: &mut Edges,
        follows: &mut Edges,
    ) {
        // The orphans have no resource of their name any more, and the heirs have new names.
        let mut orphans = old.to_vec();
        orphans.retain(|placed| !self.base.vertices.contains_key(&placed.owner.id()));
        let heirs = new.iter().filter(|vertex| self.earlier_self(vertex).is_none()).count();
        let possible: Arc<[_]> = orphans.iter().map(|it| Arc::new(it.step.clone())).collect();

        for vertex in new {
            let own = self.earlier_self(vertex);
            let is_heir = own.is_none();
            let takeover = self.replacements.entry(vertex.id.clone()).or_default();
            takeover.is_judged = true;
            takeover.predecessors = Some(Predecessors {
                certain: own.map(|placed| Arc::new(placed.step.clone())),
                possible: possible.clone(),
                is_sole_heir: is_heir && heirs == 1,
            });

            for placed in orphans.iter().chain(&own) {
                let edge = (vertex.id.clone(), placed.id.clone());
                if placed.reason == Reason::Gone && (is_heir || placed.owner.id() == vertex.id) {
                    waits.push(edge);
                } else {
                    follows.push(edge);
                }
            }
        }
    }
}
