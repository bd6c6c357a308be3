//! The state of a host's undos, and what the loop and a dry run need to plan them.

pub(super) mod originals;
pub(super) mod requests;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

pub(super) use self::requests::Preview;
use super::graph_file::read::ParsedFile;
use quorate_base::collections::CollectMap as _;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::facts::Facts;
use quorate_base::ident::{ResourceId, counted};
use quorate_resources::graph::Graph;
use quorate_resources::kind::ledger::{Entry, Fate, Hold, Reason, Report, Revision, Verdict};
use quorate_resources::undo::{Certainty, History, InSource, Owners, Progress};

/// The state of the undos of a host.
#[derive(Default)]
pub(super) struct Undos {
    /// What the last plan has seen. `None` asks for a new plan.
    pub(super) seen: Option<Seen>,
    pub(super) progress: Progress,
    /// The number of finished runs and of graphs when the results were last read.
    pub(super) settled_at: (u64, u64),
    /// Whether a new graph may have given an administrator another key.
    pub(super) may_lift_lockout: bool,
    /// The entries that get another try for that reason.
    pub(super) lifted: Vec<u64>,
    /// Whether a resource has left, and the host is not certain enough to undo it.
    pub(super) is_undecided: bool,
    /// How many resources have a held undo.
    pub(super) held: usize,
    /// Why the ledger cannot be written.
    pub(super) trouble: Option<String>,
}

#[derive(PartialEq)]
pub(super) struct Seen {
    pub(super) site: Arc<str>,
    pub(super) history: Arc<History>,
    pub(super) certainty: Certainty,
    pub(super) running: Vec<ResourceId>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) facts: Arc<Facts>,
}

impl Undos {
    pub(super) fn plan_again(&mut self) {
        self.seen = None;
    }

    /// The line for the status while the host is not certain enough for an undo.
    pub(super) fn delay(&self) -> Option<String> {
        let text = "undos wait while the site has an error, exports are missing, or a pause lasts";
        self.is_undecided.then(|| text.to_owned())
    }

    /// The line for the status, if an operator has to act.
    pub(super) fn message(&self) -> Option<String> {
        let held = || format!("{} held; see `quorate undo`", counted(self.held, "undo"));
        self.trouble.clone().or_else(|| (self.held > 0).then(held))
    }
}

/// See [`Situation::in_source`]. Others can empty a local source, so only deployed ones count.
pub(super) fn in_source(state_dir: Arc<Path>) -> impl Fn(&Path, &Path) -> InSource {
    move |source, below| {
        if !source.starts_with(&state_dir) {
            return InSource::Unknown;
        }
        match source.join(below).symlink_metadata().map_err(|error| error.kind()) {
            Ok(found) => InSource::Found { is_directory: found.is_dir() },
            Err(ErrorKind::NotFound | ErrorKind::NotADirectory) if source.is_dir() => {
                InSource::Nothing
            }
            Err(_) => InSource::Unknown,
        }
    }
}

pub(super) fn owners(graph: Arc<Graph>, source: &ParsedFile) -> Owners {
    let secret = source.secret_holders().map(|it| it.resources.clone()).unwrap_or_default();
    Owners::new(graph, source.undo_policy().cloned().unwrap_or_default(), secret)
}

pub(super) fn record(Report { resource, verdict, text }: Report) {
    let (action, text) = match verdict {
        Verdict::Undone => (Action::Undone, format!("{resource} undone: {text}")),
        Verdict::Kept => (Action::Kept, format!("{resource} kept: {text}")),
        Verdict::Held => (Action::Held, format!("{resource}: undo held, because {text}")),
    };
    match verdict {
        Verdict::Undone => {}
        Verdict::Kept => tracing::info!("{text}"),
        Verdict::Held => tracing::warn!("{text}; see `quorate undo`"),
    }
    journal::record(Event::new(Kind::Resource, action, resource, text));
}

/// The resources with a held undo, each with the reason.
pub(super) fn held<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> BTreeMap<&'e str, Hold> {
    let hold = |entry: &'e Entry| match entry.fate {
        Fate::Held(hold) => Some((&*entry.owner.resource, hold)),
        _ => None,
    };
    entries.into_iter().filter_map(hold).collect_map()
}

/// Makes the chosen entries due.
pub(super) fn released<'e>(
    entries: impl Iterator<Item = &'e Entry>,
    reason: Reason,
    is_chosen: impl Fn(&Entry) -> bool,
) -> Revision {
    let chosen = entries.filter(|entry| is_chosen(entry));
    let changed = chosen.map(|entry| Entry { fate: Fate::Due(reason), ..entry.clone() }).collect();
    Revision { changed, ..Revision::default() }
}
