//! Gives the `Undoer` its inputs, for the loop and for a dry run, and reports its results.

pub(super) mod originals;
pub(super) mod requests;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

pub(super) use self::requests::{Preview, Waiting};
use super::graph_file::read::ParsedFile;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::facts::Facts;
use quorate_base::ident::counted;
use quorate_engine::graph::Graph;
use quorate_engine::undo::{Conditions, Coverage, InSource, Owners, Selector, SiteQueries, Undoer};
use quorate_exchange::desired::Planner;
use quorate_kinds::ledger::{Basis, UndoReport, UndoVerdict};
use quorate_site::expand::{Host, Memo};
use quorate_template::matching::ThisHost;

/// The state of the undos of a host.
#[derive(Default)]
pub(super) struct Undos {
    pub(super) undoer: Undoer,
    /// The number of finished runs and of graphs when the results were last read.
    pub(super) settled_at: (u64, u64),
    /// The digest of the site that the last agent has applied, until this one has run all of it.
    pub(super) earlier_site: Option<Arc<str>>,
    /// The number of the graph whose undos a dry run has last shown, and their conditions.
    pub(super) previewed: Option<(u64, Conditions)>,
    /// The resources whose undos the user of `quorate apply` has seen, and has confirmed.
    pub(super) confirmed: Arc<BTreeSet<String>>,
    /// The digest of the site at the last review.
    pub(super) reviewed_site: Option<Arc<str>>,
    /// How many declared resources have a held change.
    pub(super) held_changes: usize,
}

impl Undos {
    pub(super) fn new(earlier_site: Option<Arc<str>>) -> Undos {
        Undos { earlier_site, ..Undos::default() }
    }

    pub(super) fn plan_again(&mut self) {
        self.undoer.plan_again();
    }

    /// How many resources have a held undo or a held change.
    pub(super) fn held(&self) -> usize {
        self.undoer.held() + self.held_changes
    }

    /// What is held, such as `2 undos`.
    pub(super) fn counted_holds(&self) -> String {
        counted(self.held(), if self.held_changes == 0 { "undo" } else { "change" })
    }

    /// The line for the status, if an operator has to act.
    pub(super) fn message(&self) -> Option<String> {
        if let Some(why) = self.undoer.save_error() {
            return Some(why.to_owned());
        }
        (self.held() > 0).then(|| format!("{} held; see `quorate undo`", self.counted_holds()))
    }
}

/// A site as one host has it.
pub(super) struct HostSite<'a> {
    pub(super) source: &'a ParsedFile,
    pub(super) me: &'a ThisHost,
    pub(super) state_dir: &'a Path,
}

impl HostSite<'_> {
    /// The conditions that follow from the site. The others have their defaults.
    pub(super) fn conditions(&self) -> Conditions {
        let source = self.source;
        Conditions {
            site: source.digest(),
            history: source.history.clone(),
            labels: self.me.labels.clone(),
            facts: source.facts(),
            lacks_declarations: !source.is_whole() || source.stale().next().is_some(),
            ..Conditions::default()
        }
    }
}

impl SiteQueries for HostSite<'_> {
    fn deselected(&self, last: &Basis, now: &Basis) -> Option<BTreeSet<String>> {
        let Some(site) = &self.source.site else { return Some(BTreeSet::new()) };
        // A basis has only the facts that its site has read. The others count as unchanged.
        let facts_of = |basis: &Basis, other: &Basis| {
            let known = [other, basis].map(|one| one.facts.as_object().cloned());
            Facts::from_json(&known.into_iter().flatten().flatten().collect())
        };
        let (old_facts, new_facts) = (facts_of(last, now), facts_of(now, last));
        if last.labels == now.labels && old_facts == new_facts {
            return Some(BTreeSet::new());
        }

        let expand = |basis: &Basis, facts: &Facts| {
            let me = &ThisHost { labels: basis.labels.clone(), ..self.me.clone() };
            site.source.for_host(Host { me, facts, private: None }, &mut Memo::default()).program
        };
        let old = expand(last, &old_facts)?;
        let new = expand(now, &new_facts)?;

        let left = Coverage::of_program(&new).left_of(&old);
        Some(left.into_iter().map(|spec| spec.id.to_string()).collect())
    }

    /// Others can empty a directory of the host, so only those count that belong to the site.
    fn in_source(&self, source: &Path, below: &Path) -> InSource {
        let of_local_site = self.source.site.as_ref().map(|site| site.copied_paths());
        let is_of_site = of_local_site.is_some_and(|paths| paths.contains(source));
        if !is_of_site && !source.starts_with(self.state_dir) {
            return InSource::Unknown;
        }
        // A file that has gone since the site was read leaves with the next version of the site.
        let path = source.join(below);
        let was_read = of_local_site.is_some_and(|paths| paths.contains(&path));
        match path.symlink_metadata().map_err(|error| error.kind()) {
            Ok(found) => InSource::Found { is_directory: found.is_dir() },
            Err(ErrorKind::NotFound | ErrorKind::NotADirectory) if source.is_dir() && !was_read => {
                InSource::Nothing
            }
            Err(_) => InSource::Unknown,
        }
    }
}

pub(super) fn owners(graph: Arc<Graph>, source: &ParsedFile, planner: &Planner) -> Owners {
    let secret = source.secret_holders().map(|it| it.resources.clone()).unwrap_or_default();
    let mut owners = Owners::new(graph, source.undo_policy().cloned().unwrap_or_default(), secret);
    owners.package_order = source.package_order();
    owners.collected = Arc::new(planner.sources(&owners.policy));
    owners.released = Arc::new(planner.released(&owners.policy));
    owners.selector = selector(source, planner);
    owners
}

pub(super) fn selector(source: &ParsedFile, planner: &Planner) -> Option<Arc<dyn Selector>> {
    let runs_own_file = source.history.notices.is_none();
    planner.selector(runs_own_file.then(|| source.program.clone()))
}

pub(super) fn record(UndoReport { resource, verdict, text }: UndoReport) {
    let (action, text) = match verdict {
        UndoVerdict::Undone => (Action::Undone, format!("{resource} undone: {text}")),
        UndoVerdict::Kept => (Action::Kept, format!("{resource} kept: {text}")),
        UndoVerdict::Held => (Action::Held, format!("{resource}: undo held, because {text}")),
    };
    match verdict {
        UndoVerdict::Undone => {}
        UndoVerdict::Kept => tracing::info!("{text}"),
        UndoVerdict::Held => tracing::warn!("{text}; see `quorate undo`"),
    }
    journal::record(Event::new(Kind::Resource, action, resource, text));
}
