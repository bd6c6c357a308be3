//! Reconciles the entries that several deploys have made for one object, after a rollback.
//!
//! This concerns only the properties of objects other than files. The entries of a file are undone
//! one after the other, because each knows what it has written.

use std::collections::{HashMap, HashSet};

use super::situation::Situation;
use quorate_kinds::kind;
use quorate_kinds::ledger::{Claim, Entry, Fate};

/// What one plan has seen of older entries. It must visit the entries from the oldest on.
#[derive(Default)]
pub(super) struct OlderEntries<'e> {
    /// The claims of the entries that are managed again.
    resumed: HashSet<&'e Claim>,
    /// For each object, the entries that a rollback undoes or takes up again.
    reopened: HashMap<&'e str, Vec<&'e Entry>>,
}

impl<'e> OlderEntries<'e> {
    /// Corrects `next`, the planned version of `entry`, and remembers the entry for later ones.
    /// Returns `None` if an older entry supersedes it.
    pub(super) fn reconcile(
        &mut self,
        entry: &'e Entry,
        mut next: Entry,
        situation: &Situation<'_>,
    ) -> Option<Entry> {
        if !entry.claim.is_property() {
            return Some(next);
        }
        let is_rolled_back = situation.is_rolled_back(entry);

        if next.fate == Fate::Managed {
            // The part has its older entry again. This one could only bring back a state from
            // between the two.
            if is_rolled_back && self.resumed.contains(&entry.claim) {
                return None;
            }
            if entry.fate != Fate::Managed {
                self.resumed.insert(&entry.claim);
            }
        }

        let is_reopened = next.is_open() && (is_rolled_back || entry.fate == Fate::Left);
        if !is_reopened {
            return Some(next);
        }

        // If an earlier deploy takes the entry over, the kind corrects its old state.
        let older_entries = self.reopened.entry(entry.claim.object.as_str()).or_default();
        let is_taken_over = is_rolled_back && next.fate == Fate::Managed;
        if is_taken_over && let Some(undo) = kind::find_undo(&entry.kind) {
            for older in older_entries.iter() {
                undo.discount(&mut next, older);
            }
        }
        older_entries.push(entry);
        Some(next)
    }
}
