//! Decides the fate of a ledger entry whose part no resource claims any more.
//!
//! The part is undone if its resource had `gone: remove`, or if its deploy was rolled back.
//! Otherwise it stays on the host. An undo is *held* if an operator must confirm it first.

use std::collections::BTreeSet;

use super::collected::{goes_with_export, is_collected};
use super::situation::Situation;
use super::{Certainty, LIMIT, confirmation};
use quorate_kinds::kind;
use quorate_kinds::ledger::{Entry, Fate, Hold, Reason};

/// Returns the fate of an entry that no resource claims, or `None` if the ledger no longer needs
/// the entry.
pub(super) fn decide_fate(entry: &Entry, situation: &Situation<'_>) -> Option<Fate> {
    let Situation { owners, history, certainty, .. } = *situation;
    if certainty == Certainty::None {
        return Some(entry.fate);
    }
    if owners.policy.forgets(&entry.owner.resource, &entry.owner.roles) {
        return None;
    }
    if situation.conditions.old_runs.contains(&entry.owner.id()) {
        return Some(entry.fate);
    }

    match entry.fate {
        // No deploy has caused these, so no rollback changes them.
        Fate::Held(Hold::Label | Hold::Input | Hold::LostDeploy | Hold::NeverSucceeded)
        | Fate::Due(Reason::Confirmed) => return Some(entry.fate),
        Fate::Held(Hold::TooMany | Hold::Unconfirmed)
            if history.confirmed.contains(&entry.owner.resource) =>
        {
            return Some(due_unless_kind_holds(entry, Reason::Confirmed));
        }
        _ => {}
    }

    // If a label or a fact has removed a resource with `gone: remove`, its undo is held like that
    // of any other departure, even during a rollback.
    let is_deselected =
        entry.fate == Fate::Managed && situation.deselected.contains(&entry.owner.resource);
    let is_departure = is_deselected && entry.owner.gone;
    if situation.is_rolled_back(entry) && !is_departure {
        let doubt = if is_deselected { situation.doubt } else { entry.doubt };
        return Some(fate_in_rollback(entry, doubt, situation));
    }

    let wants_undo = entry.owner.gone || goes_with_export(entry, owners);
    match entry.fate {
        Fate::Managed if wants_undo && certainty == Certainty::Full => {
            Some(due_unless_kind_holds(entry, Reason::Gone))
        }
        Fate::Managed if wants_undo => Some(Fate::Managed),
        // The part stays on the host, so only a later rollback can need the entry.
        Fate::Managed | Fate::Left => {
            history.may_roll_back(entry.deploy.as_ref()).then_some(Fate::Left)
        }
        fate => Some(fate),
    }
}

/// Returns the fate of an entry whose deploy was rolled back. `doubt` is set if the resource has
/// left for another cause than a deploy.
fn fate_in_rollback(entry: &Entry, doubt: Option<Hold>, situation: &Situation<'_>) -> Fate {
    // The gate has already held these in this rollback.
    let stays_held = match entry.fate {
        Fate::Held(Hold::Lockout) => entry.in_rollback,
        Fate::Held(Hold::Unconfirmed) => {
            entry.in_rollback && !confirmation::is_confirmed(entry, situation.history)
        }
        _ => false,
    };
    if stays_held {
        return entry.fate;
    }
    if let Some(hold) = doubt
        && undo_changes_host(entry)
    {
        return Fate::Held(hold);
    }

    let fate = due_unless_kind_holds(entry, Reason::Rollback);
    let becomes_due = matches!(fate, Fate::Due(_)) && !entry.is_due();
    if becomes_due && let Some(hold) = confirmation::hold(entry, situation.history) {
        return Fate::Held(hold);
    }
    fate
}

fn due_unless_kind_holds(entry: &Entry, reason: Reason) -> Fate {
    match kind::find_undo(&entry.kind).and_then(|undo| undo.hold(entry)) {
        Some(hold) => Fate::Held(hold),
        None => Fate::Due(reason),
    }
}

/// Returns the entry with the result of [`decide_fate`], and with what a later rollback must know.
pub(super) fn apply_fate(entry: &Entry, fate: Fate, situation: &Situation<'_>) -> Entry {
    let mut next = match fate {
        Fate::Managed | Fate::Left => entry.with_fate(fate),
        _ => Entry { fate, ..entry.clone() },
    };

    let is_rolled_back = situation.is_rolled_back(entry);
    let fits_rollback = matches!(
        fate,
        Fate::Due(Reason::Rollback) | Fate::Held(Hold::Unconfirmed | Hold::NeverSucceeded)
    );
    next.in_rollback |= is_rolled_back && fits_rollback && situation.certainty != Certainty::None;

    // With an `undocmd`, `declared_by` is set while the resource is still in the graph.
    let leaves_now = entry.fate == Fate::Managed && fate != Fate::Managed;
    if entry.owner.undocmd().is_none() {
        if is_rolled_back {
            next.declared_by = None;
        } else if leaves_now {
            let running = situation.history.running.as_ref();
            next.declared_by = running.map(|deploy| deploy.id.saturating_sub(1));
        }
    }

    if leaves_now && fate == Fate::Left {
        next.doubt = situation.doubt.filter(|doubt| matches!(doubt, Hold::Label | Hold::Input));
    }
    next
}

/// Whether the undo of this entry would do anything on the host.
pub(super) fn undo_changes_host(entry: &Entry) -> bool {
    !entry.lacks_original()
        && kind::find_undo(&entry.kind).is_some_and(|undo| undo.acts(&entry.owner.fields()))
}

/// Whether more resources have just left the site than a host undoes without confirmation.
pub(super) fn are_too_many(departed: &[Entry], situation: &Situation<'_>) -> bool {
    let resources: BTreeSet<_> = departed
        .iter()
        .filter(|entry| !is_collected(entry, situation.owners) && !is_edited(entry, situation))
        .map(|entry| &entry.owner.resource)
        .collect();
    resources.len() > LIMIT.max(situation.history.allowed)
}

/// Returns why the undo of a resource that has just left the site must wait for an operator.
pub(super) fn hold_of_departed(
    entry: &Entry,
    are_too_many: bool,
    situation: &Situation<'_>,
) -> Option<Hold> {
    let is_of_other_graph = entry.owner.graph != situation.owners.graph.name;
    if is_collected(entry, situation.owners) {
        // Only a command withdraws an export for good, and it has shown what follows.
        confirmation::hold(entry, situation.history)
    } else if situation.doubt.is_some() {
        situation.doubt
    } else if is_of_other_graph && !confirmation::is_site_replaced(entry, situation.history) {
        Some(Hold::OtherGraph)
    } else if situation.owners.policy.is_emptied(&entry.owner.roles) {
        Some(Hold::EmptyRole)
    } else if are_too_many
        && !is_edited(entry, situation)
        && !kind::profile_of(entry).concerns_access
    {
        Some(Hold::TooMany)
    } else {
        confirmation::hold(entry, situation.history)
    }
}

/// Whether the resource of an entry stays with another text, so that no preview has counted it.
fn is_edited(entry: &Entry, situation: &Situation<'_>) -> bool {
    let Some(vertex) = situation.owners.graph.vertices.get(&entry.owner.id()) else { return false };
    let Some(undo) = kind::find_undo(&entry.kind) else { return false };
    if !undo.rewrites(&entry.owner.fields(), &vertex.fields) {
        return false;
    }
    undo.claims(&vertex.id, &vertex.fields).iter().any(|claim| claim.object == entry.claim.object)
}
