//! Everything besides an entry itself that its fate depends on.

use std::collections::BTreeSet;

use super::{Certainty, Conditions, Owners, SiteQueries};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Entry, Hold};

/// The state of the host during one plan.
pub(super) struct Situation<'a> {
    pub(super) owners: &'a Owners,
    pub(super) history: &'a History,
    pub(super) certainty: Certainty,
    /// Why resources may have left, if a changed site is not the only cause.
    pub(super) doubt: Option<Hold>,
    /// The resources that the site would still declare with the labels and facts of the last plan.
    pub(super) deselected: BTreeSet<String>,
    pub(super) conditions: &'a Conditions,
    pub(super) site: &'a dyn SiteQueries,
}

impl Situation<'_> {
    /// Whether the deploy that has made this entry was rolled back.
    pub(super) fn is_rolled_back(&self, entry: &Entry) -> bool {
        self.history.is_rolled_back(entry.deploy.as_ref())
    }
}
