//! What the undos know about their host, and how far they trust it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use super::Deselections;
use super::consent::{self, Notice};
use crate::gate::Trigger;
use crate::graph::Graph;
use crate::ledger::{Basis, Deploy, Fate, Hold, Reason};
use quorate_base::ident::ResourceId;

/// An entry that only a rollback can undo ends after this many deploys. The store keeps as many.
const DEPLOYS_KEPT: u64 = 50;

/// What a host knows about its deploys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub running: Option<Deploy>,
    /// The deploys that were rolled back, or that have cut this host off.
    pub rolled_back: BTreeSet<Deploy>,
    /// Those of them that were rolled back automatically.
    pub failed: BTreeSet<Deploy>,
    /// Those of them that have cut this host off.
    pub abandoned: BTreeSet<Deploy>,
    /// For a deploy that this host has gone back from without the store: the resources with an
    /// `undocmd` that may have cut it off, as `KIND[NAME]`. Without a list, any may have.
    pub suspects: BTreeMap<Deploy, BTreeSet<String>>,
    /// What the deploys and rollbacks have shown. `None` with a local graph file.
    pub notices: Option<Vec<Notice>>,
    /// The resources whose undos the user of `quorate apply` has seen, and has confirmed.
    pub confirmed: BTreeSet<String>,
    /// Whether the host has started without its store. A newer deploy than the running one has then
    /// not passed its trial.
    pub is_fallback: bool,
    /// How many resources may leave at once, if the user has allowed more than usual.
    pub allowed: usize,
}

impl History {
    pub(crate) fn is_rolled_back(&self, deploy: Option<&Deploy>) -> bool {
        deploy.is_some_and(|it| self.rolled_back.contains(it) || self.failed.contains(it))
            || self.has_abandoned(deploy)
    }

    /// What has caused a change of this resource, which takes back the work of `deploy`.
    pub(crate) fn trigger(&self, deploy: Option<&Deploy>, resource: &str) -> Trigger {
        match deploy {
            Some(deploy) if self.has_abandoned(Some(deploy)) => {
                let is_suspect = self.suspects.get(deploy).is_none_or(|all| all.contains(resource));
                Trigger::LostStore { is_suspect }
            }
            Some(deploy) if self.failed.contains(deploy) => Trigger::FailedStep,
            Some(deploy) if self.rolled_back.contains(deploy) => Trigger::Rollback,
            _ => Trigger::Site,
        }
    }

    /// Whether a rollback that has taken back `deploy` was confirmed for this resource.
    pub(crate) fn has_confirmed_rollback(&self, deploy: &Deploy, resource: &str) -> bool {
        let running = self.running.as_ref().map_or(0, |running| running.id);
        let fingerprint = consent::fingerprint_by_name(resource);
        self.notices.iter().flatten().any(|Notice { follows, confirmed }| {
            *follows.start() > running
                && *follows.end() >= deploy.id
                && confirmed.contains(&fingerprint)
        })
    }

    /// Whether the host has gone back from a deploy without the store.
    fn has_abandoned(&self, deploy: Option<&Deploy>) -> bool {
        let is_newer =
            |it: &Deploy| self.running.as_ref().is_some_and(|running| it.id > running.id);
        deploy.is_some_and(|it| self.abandoned.contains(it) || (self.is_fallback && is_newer(it)))
    }

    /// Whether the host runs its deploy because a later one was rolled back.
    pub fn has_returned(&self) -> bool {
        let id = |deploy: &Deploy| deploy.id;
        self.rolled_back.last().map(id) > self.running.as_ref().map(id)
    }

    /// Whether the host has gone back from the deploy `last` without a rollback.
    pub fn has_lost(&self, last: Option<&Deploy>) -> bool {
        last.map(|it| it.id) > self.running.as_ref().map(|it| it.id) && !self.is_rolled_back(last)
    }

    /// The history if a site with this digest were deployed next. Its user would see and allow all
    /// that leaves the `running` graph, but nothing that has left earlier.
    pub fn after_deploy(&self, sha256: &str, running: &Graph, last: Option<&Basis>) -> History {
        let newest = self.newest(last);
        self.after_switch(Some(Deploy::new(newest.saturating_add(1), sha256)), running, newest)
    }

    /// The same if the deploys `taken_back` were rolled back, and the host then ran `earlier`.
    pub fn after_rollback(
        &self,
        earlier: Option<Deploy>,
        taken_back: impl IntoIterator<Item = Deploy>,
        running: &Graph,
        last: Option<&Basis>,
    ) -> History {
        let mut history = self.after_switch(earlier, running, self.newest(last));
        history.rolled_back.extend(taken_back);
        history
    }

    /// The number of the newest deploy that the host knows.
    fn newest(&self, last: Option<&Basis>) -> u64 {
        let planned = last.and_then(|basis| basis.deploy.as_ref());
        let known = self.running.iter().chain(&self.rolled_back).chain(planned);
        known.map(|deploy| deploy.id).max().unwrap_or_default()
    }

    fn after_switch(&self, next: Option<Deploy>, running: &Graph, newest: u64) -> History {
        let site = consent::fingerprint_by_name(&consent::site_subject(&running.name));
        let mut confirmed = BTreeSet::from([site]);
        for vertex in running.vertices.values().filter(|it| it.fields.contains_key("undocmd")) {
            confirmed.insert(consent::fingerprint(&vertex.fields));
        }
        let mut notices = self.notices.clone().unwrap_or_default();
        notices.push(Notice { follows: 0..=newest, confirmed });

        History {
            running: next,
            notices: Some(notices),
            is_fallback: false,
            allowed: usize::MAX,
            ..self.clone()
        }
    }

    pub(crate) fn may_roll_back(&self, deploy: Option<&Deploy>) -> bool {
        let running = self.running.as_ref().map_or(0, |running| running.id);
        deploy.is_some_and(|deploy| running.saturating_sub(deploy.id) <= DEPLOYS_KEPT)
    }
}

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
    /// Whether an entry with this fate has a step in the graph.
    pub fn admits(self, fate: Fate) -> bool {
        match fate {
            Fate::Done { .. } => true,
            Fate::Due(Reason::Rollback) => self >= Certainty::Rollback,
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
