//! The changes to the ledger that follow from finished steps, and from an operator's decision.

use std::collections::BTreeSet;

use super::steps::id_of;
use super::{History, RunResults};
use crate::ledger::{self, Deploy, Entries, Entry, Fate, Hold, Part, Reason, Revision};
use quorate_base::ident::ResourceId;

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
            revision.changed.push(Entry { fate: Fate::Left, ..entry.clone() });
        } else {
            revision.ended.push(entry.n);
        }
    }
    revision
}

fn outlasts_resource(entry: &Entry) -> bool {
    ledger::of(&entry.kind).is_some_and(|undo| undo.outlasts_resource(entry))
}

/// Whether only a rollback can restore the old state of an entry that is done.
fn is_needed_by_rollback(entry: &Entry, history: &History) -> bool {
    let deploy = entry.deploy.as_ref();
    // A rollback that has arrived after the undo has restored nothing yet.
    let has_left_by_deploy = entry.declared_by.is_some() || !history.is_rolled_back(deploy);
    outlasts_resource(entry) && history.may_roll_back(deploy) && has_left_by_deploy
}

/// Takes the new ways into the host out of their deploy, if a held one has gone for them. No
/// rollback could bring that one back, so none may bypass the guard for them.
pub(super) fn protected_ways(
    entries: &Entries,
    retried: &[u64],
    deploy: Option<&Deploy>,
) -> Vec<Entry> {
    if deploy.is_none() || !retried.iter().filter_map(|n| entries.get(n)).any(Entry::is_done) {
        return Vec::new();
    }
    let new =
        entries.values().filter(|it| it.fate == Fate::Managed && it.deploy.as_ref() == deploy);
    let ways = new.filter(|entry| entry.owner.gone && ledger::profile(entry).concerns_access);
    // The rollback of a way that was there before closes nothing.
    let ways = ways.filter(|entry| !outlasts_resource(entry));
    ways.map(|entry| Entry { deploy: None, ..entry.clone() }).collect()
}

/// Gives the undos that the lockout guard has held another try.
pub(super) fn retry_lockouts(entries: &Entries) -> Revision {
    make_due(entries.values().filter(|it| it.fate == Fate::Held(Hold::Lockout)), Reason::Gone)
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
    make_due(shown.filter(needs_operator), Reason::Confirmed)
}

fn make_due<'e>(entries: impl Iterator<Item = &'e Entry>, reason: Reason) -> Revision {
    let changed = entries.map(|entry| Entry { fate: Fate::Due(reason), ..entry.clone() }).collect();
    Revision { changed, ..Revision::default() }
}
