//! Updates a ledger entry whose part a resource of the graph still claims.
//!
//! The entry is handed over to that resource, which need not be the one that has made it.

use super::situation::Situation;
use super::{Owners, confirmation};
use quorate_base::ident::ResourceId;
use quorate_base::spec::UndoWhen;
use quorate_kinds::kind::{self, Vertex, WAITS};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Entry, Fate, Part, SharedOwner};

/// Returns the next version of an entry whose part the resource `id` claims, or `None` if the
/// ledger no longer needs the entry.
pub(super) fn update_claimed(
    entry: &Entry,
    id: &ResourceId,
    situation: &Situation<'_>,
    handovers: &mut Handovers,
) -> Option<Entry> {
    let Situation { owners, history, .. } = situation;
    let vertex = owners.graph.vertices.get(id)?;
    let is_rolled_back = situation.is_rolled_back(entry);
    let may_roll_back = !is_rolled_back && history.may_roll_back(entry.deploy.as_ref());

    // If the deploy of an entry is rolled back, so is the one that has given it up.
    if !is_rolled_back && is_given_up(entry, vertex, history) {
        return may_roll_back.then(|| entry.with_fate(Fate::Left));
    }

    let deploy = if is_rolled_back { &history.running } else { &entry.deploy };
    let mut next = Entry { deploy: deploy.clone(), ..entry.with_fate(Fate::Managed) };
    if entry.owner.undocmd().is_none() {
        next.declared_by = None;
    }
    next.inherited |= is_rolled_back && entry.claim.aspect == Part::Result;
    if !owners.is_declared(vertex) || vertex.fields.contains_key(WAITS) {
        return Some(next);
    }

    if !must_keep_once(entry, vertex, history) {
        next.owner = handovers.next_owner(entry, vertex, owners);
    }
    if next.owner.undocmd().is_some() {
        next.declared_by = Some(history.running.as_ref().map_or(0, |running| running.id));
    }
    if entry.claim.aspect == Part::Result {
        next.claim = kind::find_undo(id.kind())?.claims(id, &vertex.fields).pop()?;
    }

    let may_be_undone = match owners.policy.resources.get(id) {
        Some(terms) => terms.when != UndoWhen::Never,
        None => may_roll_back || owners.collected.contains_key(id),
    };
    may_be_undone.then_some(next)
}

/// Whether the entry belongs to an earlier resource, so that `vertex` must not continue it.
fn is_given_up(entry: &Entry, vertex: &Vertex, history: &History) -> bool {
    // An object that one resource has removed must not come back when a later resource leaves.
    let is_removal_over =
        entry.owner.removes && !kind::removes(&vertex.fields) && !vertex.fields.contains_key(WAITS);
    let has_left = entry.fate == Fate::Left && !is_resumed_by_rollback(entry, history);
    has_left || is_removal_over
}

/// Whether the entry must keep its old owner. As long as that owner has `once`, the run of the
/// resource spares what others have written into the file.
fn must_keep_once(entry: &Entry, vertex: &Vertex, history: &History) -> bool {
    let was_written_once = entry.claim.aspect == Part::Existence && entry.owner.has_once();
    was_written_once
        && kind::overwrites(&vertex.fields)
        && !confirmation::is_confirmed(entry, history)
}

/// Whether a rollback has returned to a deploy that had this entry, whose old state the host has
/// not restored since. A new entry would take the work of the rolled-back deploy for that state.
pub(super) fn is_resumed_by_rollback(entry: &Entry, history: &History) -> bool {
    let (Some(running), Some(first), Some(last)) =
        (&history.running, &entry.deploy, entry.declared_by)
    else {
        return false;
    };
    (entry.owner.gone || entry.claim.is_property())
        && history.has_returned()
        && !history.is_rolled_back(Some(first))
        && (first.id..=last).contains(&running.id)
}

/// Caches the last change of an owner. Consecutive entries mostly belong to one resource, which is
/// then described only once.
#[derive(Default)]
pub(super) struct Handovers {
    /// For the parts that exist for the sake of others; see [`Part::is_frame`].
    of_frame: Option<Handover>,
    of_other_part: Option<Handover>,
}

struct Handover {
    old_owner: SharedOwner,
    new_owner: SharedOwner,
}

impl Handovers {
    /// Returns the owner of an entry that `vertex` claims.
    fn next_owner(&mut self, entry: &Entry, vertex: &Vertex, owners: &Owners) -> SharedOwner {
        let is_frame = entry.claim.aspect.is_frame();
        let cached = if is_frame { &mut self.of_frame } else { &mut self.of_other_part };
        if let Some(handover) = cached
            && handover.old_owner == entry.owner
            && handover.new_owner.id() == vertex.id
        {
            return handover.new_owner.clone();
        }

        let mut owner = owners.of(vertex, &entry.claim.aspect);
        owner.removes &= entry.owner.removes;
        // A rule that takes over a file only postpones the undo of the resource before it.
        owner.gone |= entry.owner.gone && owners.collected.contains_key(&vertex.id);

        let new_owner = if owner == *entry.owner { entry.owner.clone() } else { owner.into() };
        *cached = Some(Handover { old_owner: entry.owner.clone(), new_owner: new_owner.clone() });
        new_owner
    }
}
