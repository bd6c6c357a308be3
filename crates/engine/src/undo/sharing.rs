//! Lets local sites with different names share a machine, and its ledger.
//!
//! An entry belongs to the site that has claimed it last, and lists the other sites that claim it
//! too. It is undone when the last of them drops it. A site that claims all entries of another
//! replaces that one, so a renamed site leaves nothing behind.

use std::collections::BTreeSet;

use quorate_kinds::ledger::{Basis, Entries, Entry, Fate, Hold, Owner};

/// The sites besides the running one that still manage something of their own.
#[derive(Default)]
pub(super) struct OtherSites {
    running: String,
    names: BTreeSet<String>,
}

/// Whether a site still manages the part. Version 0.10 has held the entries of another site.
fn is_managed(entry: &Entry) -> bool {
    matches!(entry.fate, Fate::Managed | Fate::Held(Hold::OtherGraph))
}

fn owners(entry: &Entry) -> impl Iterator<Item = &Owner> {
    entry.sharers.iter().chain([&*entry.owner])
}

impl OtherSites {
    /// `is_claimed` says whether the `running` site is sure to claim an entry.
    pub(super) fn find(
        running: &str,
        entries: &Entries,
        is_claimed: impl Fn(&Entry) -> bool,
    ) -> OtherSites {
        let mut names = BTreeSet::new();
        for entry in entries.values().filter(|entry| is_managed(entry)) {
            for Owner { graph, .. } in owners(entry) {
                if graph != running && !names.contains(graph) && !is_claimed(entry) {
                    names.insert(graph.clone());
                }
            }
        }
        OtherSites { running: running.to_owned(), names }
    }

    /// The owners that an entry has in these sites.
    pub(super) fn owners_of(&self, entry: &Entry) -> Vec<Owner> {
        if self.names.is_empty() || !is_managed(entry) {
            return Vec::new();
        }
        owners(entry).filter(|owner| self.names.contains(&owner.graph)).cloned().collect()
    }

    /// Leaves an entry that the running site does not claim to another site, if one does.
    pub(super) fn take_over(&self, entry: &Entry) -> Option<Entry> {
        let mut sharers = self.owners_of(entry);
        let owner = sharers.pop()?;
        let owner =
            if owner.graph == entry.owner.graph { entry.owner.clone() } else { owner.into() };
        Some(Entry { fate: Fate::Managed, sharers, owner, ..entry.clone() })
    }

    /// The last basis of each of these sites. `last` is that of the ledger.
    pub(super) fn bases(&self, last: Option<&Basis>) -> Vec<Basis> {
        let all = last.into_iter().flat_map(|last| last.others.iter().chain([last]));
        let own =
            all.filter(|basis| basis.graph != self.running && self.names.contains(&basis.graph));
        own.map(|basis| Basis { others: Vec::new(), ..basis.clone() }).collect()
    }
}

/// What the ledger was last compared with for the site `graph`, which may not be the last one.
pub(super) fn basis_of<'a>(graph: &str, last: &'a Basis) -> &'a Basis {
    last.others.iter().find(|other| other.graph == graph).unwrap_or(last)
}
