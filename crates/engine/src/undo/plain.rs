//! Spares a plan the entries that no deploy has touched.
//!
//! An entry is *skippable* if its own resource claims it, and a plan leaves it as it is. That
//! depends neither on the claims of other resources nor on the conditions. So it stays skippable
//! until the entry or its resource changes, or its deploy is rolled back. Only the memory knows
//! which entries are skippable, so a crash costs only time.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use super::Owners;
use super::claimants::wants_other_type;
use super::claimed::{Handovers, update_claimed};
use super::situation::Situation;
use quorate_base::collections::QuickHash;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{self, Vertex};
use quorate_kinds::ledger::{Claim, Entry, Fate, Part};

/// The entries that the last plan has found to be skippable.
#[derive(Default)]
pub(super) struct SkippableEntries {
    owners: Arc<Owners>,
    /// Runs change the entries between two plans, so each is known by the hash of its content.
    hashes: HashSet<u64, QuickHash>,
    hash: QuickHash,
}

/// Finds the skippable entries for one plan.
pub(super) struct SkippableSearch<'a> {
    found: &'a mut SkippableEntries,
    /// The hashes from the last plan. They do not count for the entries of `changed` resources.
    known: HashSet<u64, QuickHash>,
    changed: BTreeSet<ResourceId>,
    /// Consecutive entries mostly belong to one resource.
    last_claims: Option<(ResourceId, Vec<Claim>)>,
    handovers: Handovers,
}

impl SkippableEntries {
    /// Starts a plan for these owners.
    pub(super) fn search(&mut self, owners: &Arc<Owners>) -> SkippableSearch<'_> {
        let mut known = std::mem::take(&mut self.hashes);
        self.hashes.reserve(known.len());
        let changed = owners.changed_since(&self.owners);
        if changed.is_none() {
            known.clear();
        }
        self.owners = owners.clone();

        SkippableSearch {
            found: self,
            known,
            changed: changed.unwrap_or_default(),
            last_claims: None,
            handovers: Handovers::default(),
        }
    }
}

impl SkippableSearch<'_> {
    pub(super) fn can_skip(&mut self, entry: &Entry, situation: &Situation<'_>) -> bool {
        if entry.fate != Fate::Managed
            || !entry.sharers.is_empty()
            || situation.history.is_rolled_back(entry.deploy.as_ref())
        {
            return false;
        }

        let hash = self.found.hash.hash_one(entry);
        let is_known = self.known.contains(&hash) && !self.changed.contains(&entry.owner.id());
        let is_plain = is_known || self.examine(entry, situation);
        if is_plain {
            self.found.hashes.insert(hash);
        }
        is_plain
    }

    fn examine(&mut self, entry: &Entry, situation: &Situation<'_>) -> bool {
        let id = entry.owner.id();
        let Some(vertex) = situation.owners.graph.vertices.get(&id) else { return false };
        // The number of the running deploy matters to a command, and to an entry without terms.
        if entry.owner.undocmd().is_some() || !situation.owners.policy.resources.contains_key(&id) {
            return false;
        }

        let claims = self.claims_of(vertex);
        let is_content =
            |claim: &Claim| claim.aspect == Part::Content && claim.object == entry.claim.object;
        let writes_content = claims.iter().any(is_content);
        if !claims.contains(&entry.claim)
            || (entry.holds_content() && !writes_content)
            || wants_other_type(entry, vertex, || writes_content)
        {
            return false;
        }
        entry.doubt.is_none()
            && update_claimed(entry, &id, situation, &mut self.handovers).as_ref() == Some(entry)
    }

    fn claims_of(&mut self, Vertex { id, fields, .. }: &Vertex) -> &[Claim] {
        self.last_claims.take_if(|(last, _)| *last != *id);
        let (_, claims) = self.last_claims.get_or_insert_with(|| {
            let claims = kind::find_undo(id.kind()).map(|undo| undo.claims(id, fields));
            (id.clone(), claims.unwrap_or_default())
        });
        claims
    }
}
