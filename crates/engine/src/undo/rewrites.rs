//! Finds the lines and keys whose resources have only got another text.
//!
//! Such an entry moves to the claim of the new text, and remembers what the agent has written. The
//! next run of its resource replaces that where it stands, so nothing is undone, counted or held.

use std::collections::{HashMap, HashSet};

use super::{Coverage, Owners};
use quorate_kinds::kind;
use quorate_kinds::ledger::{Claim, Entries, Entry, Fate};

/// The next claim of each entry that moves, by its number. Only `candidates` can.
pub(super) fn find_new_claims<'c>(
    candidates: &[&Entry],
    entries: &Entries,
    owners: &Owners,
    coverage: &impl std::ops::Deref<Target = Coverage<'c>>,
) -> HashMap<u64, Claim> {
    let mut arriving: HashMap<Claim, &Entry> = HashMap::new();
    for entry in candidates.iter().filter(|entry| may_move(entry, owners)) {
        let owner = &entry.owner;
        if let Some(claim) = coverage.rewritten(&entry.claim, &owner.id(), &owner.fields()) {
            arriving.insert(claim, entry);
        }
    }
    if arriving.is_empty() {
        return HashMap::new();
    }

    // A text that the file has through another entry goes on with that one. The entry that cannot
    // move there stays on its own claim, and is in the way of the next.
    let moving = HashSet::<u64>::from_iter(arriving.values().map(|entry| entry.n));
    let mut staying =
        Vec::from_iter(entries.values().filter(|it| it.is_open() && !moving.contains(&it.n)));
    while let Some(entry) = staying.pop() {
        staying.extend(arriving.remove(&entry.claim));
    }
    arriving.into_iter().map(|(claim, entry)| (entry.n, claim)).collect()
}

fn may_move(entry: &Entry, owners: &Owners) -> bool {
    let owner = &entry.owner;
    let is_own = entry.fate == Fate::Managed
        && owner.graph == owners.graph.name
        && entry.sharers.is_empty()
        && !owners.policy.forgets(&owner.resource, &owner.roles);
    is_own && kind::find_undo(&entry.kind).is_some_and(|undo| undo.is_own_text(entry))
}
