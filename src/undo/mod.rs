//! Decides what a host undoes, from its ledger and its graph.
//!
//! `coverage` finds the resource that still claims a part, and `owners` describes it for the
//! ledger. [`plan`] gives each entry its fate. `steps` turns the due entries into resources.

mod coverage;
mod owners;
mod steps;

use std::collections::BTreeSet;
use std::path::Path;

use self::coverage::Cover;
pub(crate) use self::coverage::Coverage;
pub(crate) use self::owners::Owners;
pub(crate) use self::steps::{is_exclusive, steps, with_steps};
use crate::graph::Origin;
use crate::ident::ResourceId;
use crate::kind::WAITS;
use crate::kind::undo::{self, Claim, Deploy, Entries, Entry, Fate, Hold, Part, Reason, Revision};
use crate::spec::{Fields, UndoWhen};

/// How many resources a host undoes at once without a permission.
pub(crate) const LIMIT: usize = 10;
/// An entry that only a rollback can undo ends after this many deploys. The store keeps as many.
const DEPLOYS_KEPT: u64 = 50;

/// What a host knows about its deploys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) running: Option<Deploy>,
    /// The deploys that were rolled back, or that have cut this host off.
    pub(crate) rolled_back: BTreeSet<Deploy>,
    /// Whether the host has started without its store. A newer deploy than the running one has then
    /// not passed its trial.
    pub(crate) is_fallback: bool,
    /// The value of `--allow-undo`.
    pub(crate) allowed: usize,
}

impl History {
    pub(crate) fn is_rolled_back(&self, deploy: Option<&Deploy>) -> bool {
        let is_newer =
            |it: &Deploy| self.running.as_ref().is_some_and(|running| it.id > running.id);
        deploy.is_some_and(|it| self.rolled_back.contains(it) || (self.is_fallback && is_newer(it)))
    }

    /// Whether the host has gone back from the deploy `last` without a rollback.
    pub(crate) fn has_lost(&self, last: Option<&Deploy>) -> bool {
        last.map(|it| it.id) > self.running.as_ref().map(|it| it.id) && !self.is_rolled_back(last)
    }

    fn may_roll_back(&self, deploy: Option<&Deploy>) -> bool {
        let running = self.running.as_ref().map_or(0, |running| running.id);
        deploy.is_some_and(|deploy| running.saturating_sub(deploy.id) <= DEPLOYS_KEPT)
    }
}

/// How far a host can trust that a part without a claim is no longer wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Certainty {
    /// A declaration has failed or waits, or the host is paused.
    None,
    /// The site is whole, but exports are missing, or a newer graph is rejected. A host that a
    /// deploy has cut off is in this state, so a rollback goes ahead.
    Rollback,
    Full,
}

impl Certainty {
    /// Whether an entry with this fate has a step in the graph.
    pub(crate) fn admits(self, fate: Fate) -> bool {
        match fate {
            Fate::Done { .. } => true,
            Fate::Due(Reason::Rollback) => self >= Certainty::Rollback,
            Fate::Due(_) => self == Certainty::Full,
            Fate::Managed | Fate::Left | Fate::Held(_) => false,
        }
    }
}

/// The input of [`plan`], besides the entries.
pub(crate) struct Situation<'a> {
    pub(crate) owners: &'a Owners,
    pub(crate) history: &'a History,
    pub(crate) certainty: Certainty,
    /// Why resources may have left, if a changed site is not the only cause.
    pub(crate) doubt: Option<Hold>,
    /// The resources of earlier graphs that are still running.
    pub(crate) running: &'a [ResourceId],
    /// Whether the source of a copied directory is deployed, and lacks this relative path.
    pub(crate) lacks: &'a dyn Fn(&Path, &Path) -> bool,
}

/// Compares the ledger with the graph. Also says whether an undo waits for more certainty.
pub(crate) fn plan(entries: &Entries, now: &Situation<'_>) -> (Revision, bool) {
    let mut revision = Revision::default();
    if entries.is_empty() {
        return (revision, false);
    }
    let graph = &now.owners.graph;
    let coverage = Coverage::of_graph(graph);
    let mut leaving = BTreeSet::new();
    let mut gone = Vec::new();
    let mut waits = false;
    for entry in entries.values().filter(|entry| !matches!(entry.fate, Fate::Done { .. })) {
        let next = match claimant(entry, &coverage, now) {
            Some(id) => claimed(entry, id, now).map(|next| {
                let content = || Claim::new(&entry.claim.object, Part::Content);
                let is_released = now.certainty > Certainty::None
                    && entry.holds_content()
                    && coverage.find(&content(), id, &Fields::new()).is_none();
                Entry { released: entry.released || is_released, ..next }
            }),
            None => unclaimed(entry, now).map(|fate| {
                waits |=
                    matches!(fate, Fate::Managed | Fate::Due(_)) && !now.certainty.admits(fate);
                Entry { fate, ..entry.clone() }
            }),
        };
        match next {
            None => revision.ended.push(entry.n),
            Some(next) if next == *entry => {}
            Some(next) if next.fate == Fate::Due(Reason::Gone) && acts(entry) => {
                leaving.insert(&entry.owner.resource);
                gone.push(next);
            }
            Some(next) => revision.changed.push(next),
        }
    }
    let too_many = (leaving.len() > LIMIT.max(now.history.allowed)).then_some(Hold::TooMany);
    revision.changed.extend(gone.into_iter().map(|entry| {
        let renamed = (entry.owner.graph != graph.name).then_some(Hold::OtherGraph);
        Entry { fate: now.doubt.or(renamed).or(too_many).map_or(entry.fate, Fate::Held), ..entry }
    }));
    (revision, waits)
}

fn acts(entry: &Entry) -> bool {
    undo::of(&entry.kind).is_some_and(|undo| undo.acts(&entry.owner.fields()))
}

fn claimant<'a>(
    entry: &Entry,
    coverage: &Coverage<'a>,
    now: &Situation<'_>,
) -> Option<&'a ResourceId> {
    match coverage.find(&entry.claim, &entry.owner.id(), &entry.owner.fields())? {
        Cover { copy_of: Some((source, below)), .. } if (now.lacks)(&source, &below) => None,
        Cover { id, .. } => Some(id),
    }
}

/// The entry of a part that the resource `id` claims, or `None` if it ends.
fn claimed(entry: &Entry, id: &ResourceId, now: &Situation<'_>) -> Option<Entry> {
    let Situation { owners, history, .. } = now;
    let vertex = owners.graph.vertices.get(id)?;
    let is_rolled_back = history.is_rolled_back(entry.deploy.as_ref());
    let may_roll_back = !is_rolled_back && history.may_roll_back(entry.deploy.as_ref());
    // What a resource has removed must not come back when a later one leaves.
    let is_over =
        entry.owner.removes && !undo::removes(&vertex.fields) && !vertex.fields.contains_key(WAITS);
    if entry.fate == Fate::Left || (is_over && !is_rolled_back) {
        return may_roll_back.then(|| Entry { fate: Fate::Left, ..entry.clone() });
    }
    let deploy = if is_rolled_back { &history.running } else { &entry.deploy }.clone();
    let mut next = Entry { fate: Fate::Managed, deploy, ..entry.clone() };
    if vertex.origin != Origin::Local || vertex.fields.contains_key(WAITS) {
        return Some(next);
    }
    next.owner = owners.of(vertex, &entry.claim.aspect);
    next.owner.removes &= entry.owner.removes;
    if entry.claim.aspect == Part::Result {
        next.claim = undo::of(id.kind())?.claims(id, &vertex.fields).pop()?;
    }
    let terms = owners.policy.resources.get(id);
    terms.map_or(may_roll_back, |terms| terms.when != UndoWhen::Never).then_some(next)
}

/// The fate of an entry that no resource claims, or `None` if it ends.
fn unclaimed(entry: &Entry, now: &Situation<'_>) -> Option<Fate> {
    let deploy = entry.deploy.as_ref();
    match entry.fate {
        fate if now.certainty == Certainty::None => Some(fate),
        _ if now.owners.policy.forgets(&entry.owner.resource, &entry.owner.roles) => None,
        fate if now.running.contains(&entry.owner.id()) => Some(fate),
        _ if now.history.is_rolled_back(deploy) => Some(Fate::Due(Reason::Rollback)),
        Fate::Managed | Fate::Left if !entry.owner.gone => {
            now.history.may_roll_back(deploy).then_some(Fate::Left)
        }
        Fate::Managed if now.certainty == Certainty::Full => Some(Fate::Due(Reason::Gone)),
        fate => Some(fate),
    }
}
