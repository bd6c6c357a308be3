//! Decides whether a collected resource has left for good, or may come back with its export.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Owners;
use crate::ledger::{CollectedFrom, Entry, Fate};

/// The exports that a person has taken away from this host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deselections {
    /// The exports and topics that deploys have withdrawn; see [`CollectedFrom::is_withdrawn`].
    pub withdrawn: Arc<BTreeSet<String>>,
    pub removed_hosts: BTreeSet<String>,
}

impl Deselections {
    /// Whether the exports of a collected resource are gone for good, and have not just expired.
    pub fn has_withdrawn(&self, collected: &CollectedFrom) -> bool {
        collected.is_withdrawn(|it| self.withdrawn.contains(it) || self.removed_hosts.contains(it))
    }

    /// Whether the export of an unclaimed entry may only have expired, or have failed its check. If
    /// the host still collects the resource, its export has given up this part, such as an old path.
    pub(super) fn may_return(&self, entry: &Entry, owners: &Owners) -> bool {
        entry.fate == Fate::Managed
            && collected_from(entry, owners).is_some_and(|from| !self.has_withdrawn(from))
            && !owners.collected.contains_key(&entry.owner.id())
    }
}

/// Whether an entry goes with its export.
pub(super) fn is_collected(entry: &Entry, owners: &Owners) -> bool {
    collected_from(entry, owners).is_some()
}

/// The source of a collected resource, for as long as the host has its rule.
fn collected_from<'e>(entry: &'e Entry, owners: &Owners) -> Option<&'e CollectedFrom> {
    let collected = entry.owner.collected.as_ref()?;
    owners.policy.rules.contains(collected.rule.as_str()).then_some(collected)
}
