//! Decides what a host undoes, from its ledger and its graph.
//!
//! `coverage` finds the resource that still claims a part, and `owners` describes it for the
//! ledger. [`plan`] gives each entry its fate. `steps` turns the due entries into resources, and
//! `order` places them in the graph, with what `progress` knows about the runs so far. `consent`
//! holds an `undocmd` that nobody has seen.

pub mod consent;
mod coverage;
mod order;
mod owners;
mod progress;
mod steps;

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use self::coverage::Cover;
pub use self::coverage::Coverage;
pub use self::order::{Arrangement, Replacements, Work, arrange};
pub use self::owners::Owners;
pub use self::progress::{Progress, failing};
pub use self::steps::steps;
use crate::graph::Origin;
use crate::kind::WAITS;
use crate::kind::ledger::{
    self, Claim, Deploy, Entries, Entry, Fate, Hold, Part, Reason, Revision,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, UndoWhen};

/// How many resources a host undoes at once without a permission.
pub const LIMIT: usize = 10;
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
    /// What the deploys and rollbacks have shown. `None` with a local graph file.
    pub notices: Option<Vec<consent::Notice>>,
    /// Whether the host has started without its store. A newer deploy than the running one has then
    /// not passed its trial.
    pub is_fallback: bool,
    /// The value of `--allow-undo`.
    pub allowed: usize,
}

impl History {
    pub(crate) fn is_rolled_back(&self, deploy: Option<&Deploy>) -> bool {
        deploy.is_some_and(|it| self.rolled_back.contains(it)) || self.has_failed(deploy)
    }

    /// Whether a deploy was rolled back automatically.
    fn has_failed(&self, deploy: Option<&Deploy>) -> bool {
        let is_newer =
            |it: &Deploy| self.running.as_ref().is_some_and(|running| it.id > running.id);
        deploy.is_some_and(|it| self.failed.contains(it) || (self.is_fallback && is_newer(it)))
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

    fn may_roll_back(&self, deploy: Option<&Deploy>) -> bool {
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

/// The input of [`plan`], besides the entries.
pub struct Situation<'a> {
    pub owners: &'a Owners,
    pub history: &'a History,
    pub certainty: Certainty,
    /// Why resources may have left, if a changed site is not the only cause.
    pub doubt: Option<Hold>,
    /// The resources that the site would still declare with the labels and facts of the last plan.
    pub deselected: &'a BTreeSet<String>,
    /// The resources of earlier graphs that are still running.
    pub running: &'a [ResourceId],
    /// What the source of a copied directory has at a relative path.
    pub in_source: &'a dyn Fn(&Path, &Path) -> InSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InSource {
    /// The source is not deployed, so others may have changed it.
    Unknown,
    Nothing,
    Found {
        is_directory: bool,
    },
}

/// The result of [`plan`].
#[derive(Default)]
pub struct Plan {
    pub revision: Revision,
    /// Whether an undo waits for more certainty.
    pub is_undecided: bool,
    /// The entries whose undo waits for that, or is held.
    pub held: Vec<u64>,
    /// The entries of files at whose path a resource wants a directory, or the reverse.
    pub clashing: BTreeSet<u64>,
}

/// Compares the ledger with the graph.
pub fn plan(entries: &Entries, now: &Situation<'_>) -> Plan {
    let mut plan = Plan::default();
    if entries.is_empty() {
        return plan;
    }
    let graph = &now.owners.graph;
    let coverage = Coverage::of_graph(graph);
    let recorded = LazyCell::new(|| {
        let own = entries.values().filter(|entry| entry.fate == Fate::Managed);
        own.map(|entry| entry.claim.object.as_str()).collect::<HashSet<_>>()
    });
    let mut leaving = BTreeSet::new();
    let mut gone = Vec::new();
    let mut moved = HashSet::new();
    for entry in entries.values().filter(|entry| !matches!(entry.fate, Fate::Done { .. })) {
        if now.owners.awaits_exports(&entry.owner) {
            continue;
        }
        let mut cover = cover(entry, &coverage, now, |path| recorded.contains(path));
        if cover.take_if(|cover| clashes(entry, cover, &coverage, now)).is_some() {
            plan.clashing.insert(entry.n);
        }
        let next = match cover.map(|cover| cover.id()) {
            Some(id) => claimed(entry, id, now).map(|next| {
                let content = || Claim::new(&entry.claim.object, Part::Content);
                let is_released = now.certainty > Certainty::None
                    && entry.holds_content()
                    && coverage.find(&content(), id, &Fields::new()).is_none();
                Entry { released: entry.released || is_released, doubt: None, ..next }
            }),
            None => unclaimed(entry, now).map(|fate| {
                let waits =
                    matches!(fate, Fate::Managed | Fate::Due(_)) && !now.certainty.admits(fate);
                plan.is_undecided |= waits;
                if (waits && entry.owner.gone) || matches!(fate, Fate::Held(_)) {
                    plan.held.push(entry.n);
                }
                let is_leaving = entry.fate == Fate::Managed && fate == Fate::Left;
                let by_input = now.doubt.filter(|it| matches!(it, Hold::Label | Hold::Input));
                Entry {
                    fate,
                    doubt: if is_leaving { by_input } else { entry.doubt },
                    ..entry.clone()
                }
            }),
        };
        match next {
            None => plan.revision.ended.push(entry.n),
            Some(next) if next == *entry => {}
            // Two commands have become one, whose `undocmd` must not run twice.
            Some(next)
                if next.claim != entry.claim
                    && (recorded.contains(&*next.claim.object)
                        || !moved.insert(next.claim.clone())) =>
            {
                plan.revision.ended.push(entry.n);
            }
            Some(next) if next.fate == Fate::Due(Reason::Gone) && acts(entry) => {
                leaving.insert(&entry.owner.resource);
                gone.push(next);
            }
            Some(next) => plan.revision.changed.push(next),
        }
    }

    let too_many = (leaving.len() > LIMIT.max(now.history.allowed)).then_some(Hold::TooMany);
    for mut entry in gone {
        let renamed = (entry.owner.graph != graph.name).then_some(Hold::OtherGraph);
        let emptied = now.owners.policy.is_emptied(&entry.owner.roles).then_some(Hold::EmptyRole);
        let too_many = too_many.filter(|_| !ledger::profile(&entry).concerns_access);
        let hold = now.doubt.or(renamed).or(emptied).or(too_many);
        if let Some(hold) = hold.or_else(|| consent::hold(&entry, now)) {
            entry.fate = Fate::Held(hold);
            plan.held.push(entry.n);
        }
        plan.revision.changed.push(entry);
    }
    plan
}

fn acts(entry: &Entry) -> bool {
    ledger::of(&entry.kind).is_some_and(|undo| undo.acts(&entry.owner.fields()))
}

/// The resource that claims the part. `is_recorded` says whether a path has an entry.
fn cover<'a>(
    entry: &Entry,
    coverage: &Coverage<'a>,
    now: &Situation<'_>,
    is_recorded: impl Fn(&str) -> bool,
) -> Option<Cover<'a>> {
    // A resource that has used a link goes on needing it. A new one wants a directory there.
    let is_new = |(path, id): (&str, &ResourceId)| {
        let vertex = &now.owners.graph.vertices[id];
        now.owners.records(vertex, now.history.running.is_some()) && !is_recorded(path)
    };
    let cover = coverage.find(&entry.claim, &entry.owner.id(), &entry.owner.fields())?;
    let has_left = match &cover {
        Cover::Whole(_) => false,
        Cover::Below(_) => entry.is_no_directory() && coverage.below(&entry.claim).all(is_new),
        Cover::Copy { source, below, .. } => (now.in_source)(source, below) == InSource::Nothing,
    };
    (!has_left).then_some(cover)
}

/// Whether the agent has created a directory where the resource wants none, or the reverse.
fn clashes(entry: &Entry, cover: &Cover<'_>, coverage: &Coverage<'_>, now: &Situation<'_>) -> bool {
    let Some(has_directory) = entry.created_directory() else { return false };
    match cover {
        Cover::Below(_) => false,
        Cover::Copy { source, below, .. } => {
            (now.in_source)(source, below) == InSource::Found { is_directory: !has_directory }
        }
        Cover::Whole(id) => {
            let vertex = &now.owners.graph.vertices[*id];
            let hints = vertex.resource.hints();
            let is_there = hints.path.as_deref() == entry.claim.path();
            let writes_content =
                || coverage.has(&Claim::new(&entry.claim.object, Part::Content), id);
            let differs =
                if has_directory { !hints.directory && writes_content() } else { hints.directory };
            is_there && differs && !vertex.is_of_catalog() && !ledger::removes(&vertex.fields)
        }
    }
}

/// The entry of a part that the resource `id` claims, or `None` if it ends.
fn claimed(entry: &Entry, id: &ResourceId, now: &Situation<'_>) -> Option<Entry> {
    let Situation { owners, history, .. } = now;
    let vertex = owners.graph.vertices.get(id)?;
    let is_rolled_back = history.is_rolled_back(entry.deploy.as_ref());
    let may_roll_back = !is_rolled_back && history.may_roll_back(entry.deploy.as_ref());
    // What a resource has removed must not come back when a later one leaves.
    let is_over = entry.owner.removes
        && !ledger::removes(&vertex.fields)
        && !vertex.fields.contains_key(WAITS);
    if entry.fate == Fate::Left || (is_over && !is_rolled_back) {
        return may_roll_back.then(|| Entry { fate: Fate::Left, ..entry.clone() });
    }
    let deploy = if is_rolled_back { &history.running } else { &entry.deploy }.clone();
    let mut next = Entry { fate: Fate::Managed, deploy, ..entry.clone() };
    next.inherited |= is_rolled_back && entry.claim.aspect == Part::Result;
    if !owners.is_declared(vertex) || vertex.fields.contains_key(WAITS) {
        return Some(next);
    }
    next.owner = owners.of(vertex, &entry.claim.aspect);
    next.owner.removes &= entry.owner.removes;
    // A rule that takes over a file only postpones the undo of the resource before it.
    next.owner.gone |= entry.owner.gone && vertex.origin != Origin::Local;
    if next.owner.undocmd().is_some() {
        next.declared_by = Some(history.running.as_ref().map_or(0, |running| running.id));
    }
    if entry.claim.aspect == Part::Result {
        next.claim = ledger::of(id.kind())?.claims(id, &vertex.fields).pop()?;
    }
    let terms = owners.policy.resources.get(id);
    terms.map_or(may_roll_back, |terms| terms.when != UndoWhen::Never).then_some(next)
}

/// The fate of an entry that no resource claims, or `None` if it ends.
fn unclaimed(entry: &Entry, now: &Situation<'_>) -> Option<Fate> {
    let deploy = entry.deploy.as_ref();
    let due = |reason| {
        let hold = ledger::of(&entry.kind).and_then(|undo| undo.hold(entry));
        Some(hold.map_or(Fate::Due(reason), Fate::Held))
    };
    let is_deselected =
        entry.fate == Fate::Managed && now.deselected.contains(&entry.owner.resource);
    match entry.fate {
        fate if now.certainty == Certainty::None => Some(fate),
        _ if now.owners.policy.forgets(&entry.owner.resource, &entry.owner.roles) => None,
        fate if now.running.contains(&entry.owner.id()) => Some(fate),
        // No deploy has caused these, so no rollback changes them.
        fate @ (Fate::Held(Hold::Label | Hold::Input | Hold::LostDeploy | Hold::NeverSucceeded)
        | Fate::Due(Reason::Confirmed)) => Some(fate),
        _ if now.history.is_rolled_back(deploy) && !is_deselected => match entry.doubt {
            Some(hold) if acts(entry) => Some(Fate::Held(hold)),
            _ if matches!(entry.fate, Fate::Due(_)) => due(Reason::Rollback),
            _ => consent::hold(entry, now).map(Fate::Held).or_else(|| due(Reason::Rollback)),
        },
        Fate::Managed | Fate::Left if !entry.owner.gone => {
            now.history.may_roll_back(deploy).then_some(Fate::Left)
        }
        Fate::Managed if now.certainty == Certainty::Full => due(Reason::Gone),
        fate => Some(fate),
    }
}
