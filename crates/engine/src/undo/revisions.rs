//! The changes to the ledger that follow from finished steps, and from an operator's decision.

use std::collections::BTreeSet;

use super::RunResults;
use super::steps::id_of;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Entries, Entry, Fate, Hold, Part, Reason, Revision};

/// Clears away the entries of the steps that have run, and whose refreshes have too.
pub(super) fn finished(
    entries: &Entries,
    results: &RunResults,
    history: Option<&History>,
) -> Revision {
    let steps: BTreeSet<&str> = results.finished.iter().map(ResourceId::name).collect();
    let mut unfinished = BTreeSet::new();
    let mut targets = BTreeSet::new();
    for entry in entries.values() {
        let owner = &entry.owner;
        let owes_refresh =
            entry.is_done() && !owner.notifies.is_empty() && !steps.contains(&*owner.resource);
        if entry.is_due() || owes_refresh {
            unfinished.insert(&owner.resource);
            targets.extend(&owner.notifies);
        }
    }

    let done = entries.values().filter(|entry| {
        let resource = &entry.owner.resource;
        // The entry of a command says how to refresh it.
        let is_needed = entry.claim.aspect == Part::Result && targets.contains(resource);
        entry.is_done() && !unfinished.contains(resource) && !is_needed
    });

    let mut revision = Revision::default();
    for entry in done {
        if history.is_some_and(|history| is_needed_by_rollback(entry, history)) {
            revision.changed.push(entry.with_fate(Fate::Left));
        } else {
            revision.ended.push(entry.n);
        }
    }
    revision
}

fn outlasts_resource(entry: &Entry) -> bool {
    kind::find_undo(&entry.kind).is_some_and(|undo| undo.outlasts_resource(entry))
}

/// Whether only a rollback can restore the old state of an entry that is done.
fn is_needed_by_rollback(entry: &Entry, history: &History) -> bool {
    let deploy = entry.deploy.as_ref();
    // A rollback that has arrived after the undo has restored nothing yet.
    let has_left_by_deploy = entry.declared_by.is_some() || !history.is_rolled_back(deploy);
    outlasts_resource(entry) && history.may_roll_back(deploy) && has_left_by_deploy
}

/// Gives the undos that are held as a lockout another try.
pub(super) fn retry_lockouts(entries: &Entries) -> Revision {
    let mut revision = Revision::default();
    for entry in entries.values().filter(|entry| entry.fate == Fate::Held(Hold::Lockout)) {
        let reason = if entry.in_rollback { Reason::Rollback } else { Reason::Gone };
        revision.changed.push(Entry { fate: Fate::Due(reason), ..entry.clone() });
    }
    revision
}

/// Confirms those of the `shown` entries that are held, or whose steps are `blocked`.
pub(super) fn confirm(
    entries: &Entries,
    shown: &[u64],
    blocked: &BTreeSet<ResourceId>,
) -> Revision {
    let needs_operator = |entry: &&Entry| match entry.fate {
        Fate::Due(Reason::Gone) => blocked.contains(&id_of(&entry.owner.resource)),
        fate => matches!(fate, Fate::Held(_)),
    };
    let shown = shown.iter().filter_map(|n| entries.get(n));
    let changed = shown.filter(needs_operator).map(Entry::confirmed).collect();
    Revision { changed, ..Revision::default() }
}
