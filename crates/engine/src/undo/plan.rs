//! Compares the ledger with the graph, and plans what becomes of each entry.
//!
//! An *entry* records the old state of one *part* of an object, such as the mode of a file. A
//! resource that manages the part *claims* it. The entry's *fate* says whether the part is still
//! claimed, or whether its undo is *due*, or *held* until an operator confirms it. The
//! [`Undoer`](super::Undoer) writes the planned revision to the ledger, and `steps` then turns the
//! due entries into resources.
//!
//! The *basis* is the site, labels and facts that the ledger was last compared with. It shows why a
//! resource has left the graph: a deploy has removed it, or a changed label or fact has only
//! *deselected* it on this host. A plan lacks *certainty* if the graph may be incomplete, for
//! example while exports of other hosts are missing.
//!
//! If a deploy drops a resource with `gone: forget`, the host gives up its files for good: if the
//! resource returns and is removed again, they are not deleted.

use std::cell::{LazyCell, OnceCell};
use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::claimants::{find_claimant, has_type_conflict, releases_content};
use super::claimed::{Handovers, is_resumed_by_rollback, update_claimed};
use super::coverage::{Cover, Coverage};
use super::plain::SkippableSearch;
use super::rollbacks::OlderEntries;
use super::sharing::{self, OtherSites};
use super::situation::Situation;
use super::{
    Certainty, Conditions, Owners, SiteQueries, Supply, confirmation, rewrites, unclaimed,
};
use quorate_base::ident::ResourceId;
use quorate_kinds::ledger::{Basis, Claim, Entries, Entry, Fate, Hold, Reason, Revision};
use quorate_kinds::shared::paths::privacy;

/// What a graph means for the ledger.
#[derive(Default)]
pub struct Plan {
    /// The changes to write to the ledger.
    pub revision: Revision,
    /// Whether an undo waits for more certainty.
    pub is_undecided: bool,
    /// The numbers of the entries whose undo waits for more certainty, or is held.
    pub held: Vec<u64>,
    /// The entries of files at whose path a resource wants a directory, or the reverse.
    pub clashing: BTreeSet<u64>,
    /// The entries that are not undone because that would expose a private file. For example, the
    /// old mode 0644 is not restored while another resource still writes to the file.
    pub private: Vec<u64>,
}

/// Plans the fate of all entries. `stored_basis` is what the ledger was last compared with.
/// `owners` has the current graph. `skippable` finds the entries that no deploy has touched, which
/// saves work and changes no result.
pub(super) fn plan(
    entries: &Entries,
    stored_basis: Option<&Basis>,
    owners: &Owners,
    conditions: &Conditions,
    site: &dyn SiteQueries,
    skippable: Option<SkippableSearch<'_>>,
) -> Plan {
    let site_name = &owners.graph.name;
    let stored_site_basis = stored_basis.map(|stored| sharing::basis_of(site_name, stored));
    let mut new_basis = conditions.basis(site_name, stored_site_basis);
    let old_basis = stored_site_basis.cloned().unwrap_or_else(|| new_basis.clone());
    let situation = assess_situation(&old_basis, &new_basis, owners, conditions, site);

    // A plan that skips all entries never needs the claims of the whole graph.
    let coverage: LazyCoverage<'_> = LazyCell::new(Box::new(|| Coverage::of_graph(&owners.graph)));

    // Several sites from local files can share the ledger of one machine, and this site must not
    // undo the parts that the others manage.
    let other_sites = if conditions.supply == Supply::File {
        OtherSites::find(site_name, entries, |entry: &Entry| {
            let assume_recorded = |_: &str| true;
            situation.certainty == Certainty::Full
                && find_claimant(entry, &coverage, &situation, assume_recorded).is_some()
        })
    } else {
        OtherSites::default()
    };
    new_basis.others = other_sites.bases(stored_basis);

    let mut plan =
        Planner::new(entries, &situation, &coverage, &other_sites).plan_entries(skippable);

    if stored_site_basis.is_none() || situation.certainty == Certainty::Full {
        plan.revision.basis = Some(new_basis);
    } else {
        let basis = basis_after_uncertain_plan(&old_basis, &new_basis, site);
        if Some(&basis) != stored_basis {
            plan.revision.basis = Some(basis);
        }
    }
    plan
}

/// Returns the resources with a held undo, each with the reason.
pub fn holds<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> BTreeMap<&'e str, Hold> {
    let hold_of = |entry: &'e Entry| match entry.fate {
        Fate::Held(hold) => Some((&*entry.owner.resource, hold)),
        _ => None,
    };
    entries.into_iter().filter_map(hold_of).collect()
}

/// Works out whether resources may have left for another reason than a change of the site.
fn assess_situation<'a>(
    old: &Basis,
    new: &Basis,
    owners: &'a Owners,
    conditions: &'a Conditions,
    site: &'a dyn SiteQueries,
) -> Situation<'a> {
    // If the site has changed together with labels or facts, either may have removed a resource.
    // Only expanding the site with both sets of values can tell them apart.
    let is_new_site = old.site != new.site;
    let deselected = if is_new_site && labels_or_facts_differ(old, new) {
        site.deselected(old, new)
    } else {
        Some(BTreeSet::new())
    };
    let site_explains_all = is_new_site && deselected.as_ref().is_some_and(BTreeSet::is_empty);

    Situation {
        owners,
        history: &conditions.history,
        certainty: conditions.certainty(),
        doubt: conditions.doubt(old, site_explains_all),
        deselected: deselected.unwrap_or_default(),
        conditions,
        site,
    }
}

/// An uncertain plan leaves entries undecided, and the next plan must still see why their resources
/// have left. So the ledger keeps most of the old basis.
fn basis_after_uncertain_plan(old: &Basis, new: &Basis, site: &dyn SiteQueries) -> Basis {
    let mut basis = Basis { graph: new.graph.clone(), others: new.others.clone(), ..old.clone() };
    if old.site != new.site {
        // With no site recorded, the next plan sees a changed site, even if the old one is back.
        basis.site.clear();
    }
    if labels_or_facts_differ(old, new) && only_adds_resources(old, new, site) {
        // If these values change back, the next plan must see that as the reason why the added
        // resources leave.
        basis.labels = new.labels.clone();
        basis.facts = new.facts.clone();
    }
    basis
}

fn labels_or_facts_differ(old: &Basis, new: &Basis) -> bool {
    old.labels != new.labels || old.facts != new.facts
}

/// Whether the labels and facts of `new` select more resources than those of `old`, and no fewer.
fn only_adds_resources(old: &Basis, new: &Basis, site: &dyn SiteQueries) -> bool {
    site.deselected(old, new).is_some_and(|removed| removed.is_empty())
        && site.deselected(new, old).is_some_and(|added| !added.is_empty())
}

/// The claims of all resources of the graph, computed when first needed.
type LazyCoverage<'g> = LazyCell<Coverage<'g>, Box<dyn FnOnce() -> Coverage<'g> + 'g>>;

/// One pass through the entries of the ledger, from the oldest to the newest.
struct Planner<'a, 'g> {
    entries: &'a Entries,
    situation: &'a Situation<'a>,
    coverage: &'a LazyCoverage<'g>,
    other_sites: &'a OtherSites,

    /// The objects that have a managed entry. Like the next two sets, it is built on first use.
    managed_objects: OnceCell<HashSet<&'a str>>,
    /// The paths that are not readable by everyone.
    private_paths: OnceCell<HashSet<&'a str>>,
    /// The files that the agent has created with content.
    filled_paths: OnceCell<HashSet<&'a str>>,

    /// Caches the description of the resource that the last entry has passed to.
    handovers: Handovers,
    /// The entries planned so far, which can supersede a newer entry for the same part.
    older_entries: OlderEntries<'a>,
    /// The claims that entries have moved to in this pass.
    moved_claims: HashSet<Claim>,
    /// The entries whose resources have just left the site, and whose undo would change the host.
    departed: Vec<Entry>,
    plan: Plan,
}

impl<'a, 'g> Planner<'a, 'g> {
    fn new(
        entries: &'a Entries,
        situation: &'a Situation<'a>,
        coverage: &'a LazyCoverage<'g>,
        other_sites: &'a OtherSites,
    ) -> Self {
        Planner {
            entries,
            situation,
            coverage,
            other_sites,
            managed_objects: OnceCell::new(),
            private_paths: OnceCell::new(),
            filled_paths: OnceCell::new(),
            handovers: Handovers::default(),
            older_entries: OlderEntries::default(),
            moved_claims: HashSet::new(),
            departed: Vec::new(),
            plan: Plan::default(),
        }
    }

    fn plan_entries(mut self, skippable: Option<SkippableSearch<'_>>) -> Plan {
        let undecided = self.undecided_entries(skippable);

        // If only the text of a resource has changed, as with an edited `line`, its entry moves to
        // the new text and is not undone.
        let mut rewritten = rewrites::find_new_claims(
            &undecided,
            self.entries,
            self.situation.owners,
            self.coverage,
        );
        for entry in undecided {
            match rewritten.remove(&entry.n) {
                Some(new_claim) => self.move_entry(entry, new_claim),
                None => self.plan_entry(entry),
            }
        }

        // Departures are judged together, because too many at once need confirmation.
        self.add_departed_entries();

        // A held undo command may still need its script, so a rollback must not delete that yet.
        confirmation::hold_paths_of_commands(&mut self.plan.revision.changed);
        self.plan
    }

    /// Returns the entries that this plan may have to change.
    fn undecided_entries(&self, mut skippable: Option<SkippableSearch<'_>>) -> Vec<&'a Entry> {
        let mut undecided = Vec::new();
        for entry in self.entries.values() {
            if entry.is_done() || self.situation.owners.awaits_exports(&entry.owner) {
                continue;
            }
            if let Some(search) = &mut skippable
                && search.can_skip(entry, self.situation)
            {
                continue;
            }
            undecided.push(entry);
        }
        undecided
    }

    fn move_entry(&mut self, entry: &Entry, new_claim: Claim) {
        let moved = Entry { claim: new_claim, doubt: None, ..entry.clone() };
        match update_claimed(&moved, &entry.owner.id(), self.situation, &mut self.handovers) {
            Some(next) => self.plan.revision.changed.push(next),
            None => self.plan.revision.ended.push(entry.n),
        }
    }

    /// Looks for anything that still needs the part. Only if nothing does can it be undone.
    fn plan_entry(&mut self, entry: &'a Entry) {
        let situation = self.situation;

        let next = if let Some(claimant) = self.find_fitting_claimant(entry) {
            // A resource of this site still manages the part.
            self.hand_over(entry, &claimant)
        } else if let Some(next) = self.other_sites.take_over(entry) {
            // Another site on this machine manages it.
            if next != *entry {
                self.plan.revision.changed.push(next);
            }
            return;
        } else if let Some(writer) = self.writer_of_private_file(entry) {
            // The undo would expose a file that is still in use.
            self.plan.private.push(entry.n);
            self.hand_over(entry, &Cover::Direct(writer))
        } else if situation.conditions.deselections.may_return(entry, situation.owners) {
            // The resource came from another host, whose export may only have expired.
            return;
        } else {
            self.plan_unclaimed_entry(entry)
        };

        match next.and_then(|next| self.older_entries.reconcile(entry, next, situation)) {
            Some(next) => self.record_next_version(entry, next),
            None => self.plan.revision.ended.push(entry.n),
        }
    }

    /// Returns the resource that claims the part. One that wants a directory in the place of a
    /// file, or the reverse, does not count, and is noted as a clash.
    fn find_fitting_claimant(&mut self, entry: &Entry) -> Option<Cover<'g>> {
        let is_recorded = |path: &str| self.has_managed_entry(path);
        let claimant = find_claimant(entry, self.coverage, self.situation, is_recorded)?;
        if has_type_conflict(entry, &claimant, self.coverage, self.situation) {
            self.plan.clashing.insert(entry.n);
            return None;
        }
        Some(claimant)
    }

    /// Returns the resource that still writes to the file, if the undo of this entry would expose
    /// its content. The old permissions return with the last such resource, or in a rollback.
    fn writer_of_private_file(&self, entry: &Entry) -> Option<&'g ResourceId> {
        let is_in_use = match entry.fate {
            Fate::Managed => true,
            Fate::Left => is_resumed_by_rollback(entry, self.situation.history),
            _ => false,
        };
        let wants_undo_on_removal = entry.owner.gone;
        let would_be_undone = is_in_use && wants_undo_on_removal;
        if !would_be_undone || self.situation.is_rolled_back(entry) {
            return None;
        }

        let path = &*entry.claim.object;
        let undo_widens_access = privacy::undo_widens_access(entry, || self.is_private(path));
        if !undo_widens_access {
            return None;
        }
        if let Some(writer) = self.coverage.content_writer(&entry.claim) {
            return Some(writer);
        }
        let user_of_path = self.coverage.resource_needing_path(&entry.claim)?;
        self.was_created_with_content(path).then_some(user_of_path)
    }

    /// Returns the next version of an entry that `claimant` takes care of, or `None` to drop it.
    fn hand_over(&mut self, entry: &Entry, claimant: &Cover<'_>) -> Option<Entry> {
        let next = update_claimed(entry, claimant.id(), self.situation, &mut self.handovers)?;

        // The *sharers* are the resources of other sites that claim the part too. A created file
        // is *released* once no resource of any site decides its content.
        let mut sharers = self.other_sites.owners_of(entry);
        sharers.retain(|sharer| sharer.graph != next.owner.graph);
        let released = entry.released
            || (sharers.is_empty()
                && releases_content(entry, claimant, self.coverage, self.situation));
        Some(Entry { released, sharers, doubt: None, ..next })
    }

    /// Returns the next version of an entry that nothing claims, or `None` to drop it. Also notes
    /// whether its undo has to wait.
    fn plan_unclaimed_entry(&mut self, entry: &Entry) -> Option<Entry> {
        let fate = unclaimed::decide_fate(entry, self.situation)?;
        let next = unclaimed::apply_fate(entry, fate, self.situation);

        let lacks_certainty =
            matches!(fate, Fate::Managed | Fate::Due(_)) && !self.situation.certainty.admits(&next);
        self.plan.is_undecided |= lacks_certainty;
        let wants_undo_on_removal = entry.owner.gone;
        let delays_undo = lacks_certainty && wants_undo_on_removal;
        if delays_undo || matches!(fate, Fate::Held(_)) {
            self.plan.held.push(entry.n);
        }

        Some(next)
    }

    /// Adds the next version of an entry to the revision, if it differs.
    fn record_next_version(&mut self, entry: &Entry, next: Entry) {
        if next == *entry {
            return;
        }

        if next.claim != entry.claim {
            // Two commands may have become one, whose undo command must not run twice.
            if self.has_managed_entry(&next.claim.object) || self.moved_claims.contains(&next.claim)
            {
                self.plan.revision.ended.push(entry.n);
                return;
            }
            self.moved_claims.insert(next.claim.clone());
        }

        if next.fate == Fate::Due(Reason::Gone) && unclaimed::undo_changes_host(entry) {
            self.departed.push(next);
        } else {
            self.plan.revision.changed.push(next);
        }
    }

    /// Adds the departed entries to the revision, and holds those that need an operator.
    fn add_departed_entries(&mut self) {
        let are_too_many = unclaimed::are_too_many(&self.departed, self.situation);
        for mut entry in self.departed.drain(..) {
            if let Some(hold) = unclaimed::hold_of_departed(&entry, are_too_many, self.situation) {
                entry.fate = Fate::Held(hold);
                self.plan.held.push(entry.n);
            }
            self.plan.revision.changed.push(entry);
        }
    }

    fn has_managed_entry(&self, object: &str) -> bool {
        let objects = self.managed_objects.get_or_init(|| {
            let managed = self.entries.values().filter(|entry| entry.fate == Fate::Managed);
            managed.map(|entry| entry.claim.object.as_str()).collect()
        });
        objects.contains(object)
    }

    fn is_private(&self, path: &str) -> bool {
        let find_paths = || privacy::private_paths(self.entries.values());
        self.private_paths.get_or_init(find_paths).contains(path)
    }

    fn was_created_with_content(&self, path: &str) -> bool {
        let find_paths = || privacy::filled_paths(self.entries.values());
        self.filled_paths.get_or_init(find_paths).contains(path)
    }
}
