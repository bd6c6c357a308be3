//! What the undos know about their host, and how far they trust it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use super::Deselections;
use quorate_base::ident::ResourceId;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Basis, Entry, Fate, Hold};

/// How far a host can trust that a part without a claim is no longer wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// A declaration has failed or waits, or the host is paused.
    None,
    /// The site is whole, but exports are missing, or a newer graph is rejected. A host that a
    /// deploy has cut off is in this state, so a rollback goes ahead.
    Rollback,
    Full,
}

impl Certainty {
    /// Whether this entry has a step in the graph.
    pub fn admits(self, entry: &Entry) -> bool {
        match entry.fate {
            Fate::Done { .. } => true,
            Fate::Due(_) if entry.is_rollback() => self >= Certainty::Rollback,
            Fate::Due(_) => self == Certainty::Full,
            Fate::Managed | Fate::Left | Fate::Held(_) => false,
        }
    }
}

/// Where a host gets its graph from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Supply {
    Deploys,
    #[default]
    File,
    /// A file that has neither resources nor `language`. The package starts an agent with such a
    /// file, also on the state of `quorate apply`.
    EmptyFile,
}

/// All that a plan depends on, besides the graph and the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    pub supply: Supply,
    /// A digest of the site's files.
    pub site: Arc<str>,
    pub history: Arc<History>,
    pub labels: BTreeMap<String, String>,
    /// Only the facts that the site reads, so that the others cause no plan.
    pub facts: Arc<serde_json::Map<String, serde_json::Value>>,
    /// Whether a declaration has failed or waits.
    pub lacks_declarations: bool,
    pub is_paused: bool,
    /// Whether exports are missing, or a newer graph is rejected.
    pub is_graph_outdated: bool,
    /// The resources of earlier graphs that are still running.
    pub old_runs: BTreeSet<ResourceId>,
    pub deselections: Deselections,
}

impl Conditions {
    pub fn certainty(&self) -> Certainty {
        if self.lacks_declarations || self.is_paused {
            Certainty::None
        } else if self.is_graph_outdated || !self.old_runs.is_empty() {
            Certainty::Rollback
        } else {
            Certainty::Full
        }
    }

    /// The form in which the ledger remembers these conditions, for the site with the name `graph`.
    pub(super) fn basis(&self, graph: &str, last: Option<&Basis>) -> Basis {
        let is_local = self.supply == Supply::File;
        Basis {
            graph: if is_local { graph.to_owned() } else { String::new() },
            others: last.filter(|_| is_local).map(|last| last.others.clone()).unwrap_or_default(),
            site: self.site.to_string(),
            deploy: self.history.running.clone(),
            labels: self.labels.clone(),
            facts: serde_json::Map::clone(&self.facts).into(),
            failing: last.map(|last| last.failing.clone()).unwrap_or_default(),
        }
    }

    /// Why a resource may have left since the graph of `last`, apart from a change of the site.
    pub(super) fn doubt(&self, last: &Basis, site_explains_all: bool) -> Option<Hold> {
        match self.supply {
            Supply::Deploys if self.history.has_lost(last.deploy.as_ref()) => {
                Some(Hold::LostDeploy)
            }
            Supply::EmptyFile => Some(Hold::EmptyFile),
            _ if site_explains_all => None,
            _ if last.labels != self.labels => Some(Hold::Label),
            _ => Some(Hold::Input),
        }
    }
}

/// The questions about the site that are too expensive to answer in advance.
pub trait SiteQueries {
    /// The resources that the site declares with the labels and facts of `last`, but not with those
    /// of `now`. `None` if the site cannot be expanded with both.
    fn deselected(&self, last: &Basis, now: &Basis) -> Option<BTreeSet<String>>;

    /// What the source of a copied directory has at a relative path.
    fn in_source(&self, source: &Path, below: &Path) -> InSource;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InSource {
    /// The source is no part of the site, so others may have changed it.
    Unknown,
    Nothing,
    Found {
        is_directory: bool,
    },
}
