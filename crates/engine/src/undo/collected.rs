//! Decides whether a collected resource has left for good, or may come back with its export.
//!
//! It has left if a person has deselected each of its exports. Either a command has recorded that
//! the export is withdrawn, or this host's rules would not select the export even if it were there.
//! A missing export alone proves nothing, because it may have expired or have failed its check.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Owners;
use quorate_base::ident::ResourceId;
use quorate_kinds::ledger::{CollectedFrom, Entry, Fate};

/// The collect rules of a host, with the labels and the export policy.
pub trait Selector: Send + Sync {
    /// Whether a person has made the rules stop making `resource` of one of the exports in `from`.
    fn has_deselected(&self, resource: &ResourceId, from: &CollectedFrom, export: &str) -> bool;
}

/// The exports that a person has taken away from this host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deselections {
    /// The withdrawn exports and topics, and the removed hosts; see [`CollectedFrom::is_among`].
    pub withdrawn: Arc<BTreeSet<String>>,
    /// Changes whenever the [`Selector`] may give other answers for the same site and graph.
    pub selector_digest: u64,
}

impl Deselections {
    /// Whether all exports of a collected resource are deselected, and have not just expired.
    pub fn has_all(
        &self,
        resource: &ResourceId,
        from: &CollectedFrom,
        selector: Option<&dyn Selector>,
    ) -> bool {
        from.exports.iter().all(|export| {
            CollectedFrom::is_among(export, |path| self.withdrawn.contains(path))
                || selector.is_some_and(|rules| rules.has_deselected(resource, from, export))
        })
    }

    /// Whether the export of an unclaimed entry may only have expired, or have failed its check. If
    /// the host still collects the resource, its export has given up this part, as with a new path.
    pub(super) fn may_return(&self, entry: &Entry, owners: &Owners) -> bool {
        let Some(from) = collected_from(entry, owners) else { return false };
        let resource = entry.owner.id();
        entry.fate == Fate::Managed
            && !owners.collected.contains_key(&resource)
            && !owners.policy.forgets(&entry.owner.resource, &entry.owner.roles)
            && !self.has_all(&resource, from, owners.selector.as_deref())
    }
}

/// Whether an entry is undone once its exports are deselected.
pub(super) fn goes_with_export(entry: &Entry, owners: &Owners) -> bool {
    collected_from(entry, owners).is_some() && !entry.owner.removes
}

/// Whether the host still has the rule of an entry, so that the exports explain why it has left.
/// A rule that leaves takes its resources with it, and the same doubts hold as for declared ones.
pub(super) fn is_collected(entry: &Entry, owners: &Owners) -> bool {
    let policy = &owners.policy;
    match &entry.owner.collected {
        // A rule without a name has that of its position, which the rule of another role can take.
        Some(from) => policy
            .rules
            .get(from.rule.as_str())
            .is_some_and(|roles| from.selected_with.is_none() || **roles == *entry.owner.roles),
        None => !policy.gathered.is_empty() && policy.gathered.contains(&entry.owner.id()),
    }
}

/// The source of a collected resource that a deselection undoes.
fn collected_from<'e>(entry: &'e Entry, owners: &Owners) -> Option<&'e CollectedFrom> {
    let from = entry.owner.collected.as_ref()?;
    let rule = from.rule.as_str();
    // Version 0.10 has left the resources of a removed rule in place, and they stay.
    let outlasts_rule = from.selected_with.is_some() && !owners.policy.keeping_rules.contains(rule);
    (outlasts_rule || owners.policy.rules.contains_key(rule)).then_some(from)
}
