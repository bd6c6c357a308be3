//! Compares the ledger with the graph, and gives each entry its fate.
//!
//! If a deploy drops a resource with `gone: forget`, the host gives up its files for good: if the
//! resource returns and is removed again, they are not deleted.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::collected::{goes_with_export, is_collected};
use super::coverage::{Cover, Coverage};
use super::plain::PlainSearch;
use super::sharing::{self, OtherSites};
use super::{
    Certainty, Conditions, InSource, LIMIT, Owners, SiteQueries, Supply, confirmation, rewrites,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, UndoWhen};
use quorate_kinds::kind::{self, Vertex, WAITS};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{
    Basis, Claim, Entries, Entry, Fate, Hold, Part, Reason, Revision, SharedOwner,
};
use quorate_kinds::shared::paths::privacy;

/// What the fate of an entry depends on.
pub(super) struct Situation<'a> {
    pub(super) owners: &'a Owners,
    pub(super) history: &'a History,
    certainty: Certainty,
    /// Why resources may have left, if a changed site is not the only cause.
    doubt: Option<Hold>,
    /// The resources that the site would still declare with the labels and facts of the last plan.
    deselected: BTreeSet<String>,
    conditions: &'a Conditions,
    site: &'a dyn SiteQueries,
}

/// What a graph means for the ledger.
#[derive(Default)]
pub struct Plan {
    pub revision: Revision,
    /// Whether an undo waits for more certainty.
    pub is_undecided: bool,
    /// The entries whose undo waits for that, or is held.
    pub held: Vec<u64>,
    /// The entries of files at whose path a resource wants a directory, or the reverse.
    pub clashing: BTreeSet<u64>,
    /// The entries whose old owner or mode would open a file that the site still fills.
    pub private: Vec<u64>,
}

/// `last` is what the ledger was last compared with. `plain` saves work, and changes no result.
pub(super) fn plan(
    entries: &Entries,
    last: Option<&Basis>,
    owners: &Owners,
    conditions: &Conditions,
    site: &dyn SiteQueries,
    plain: Option<PlainSearch<'_>>,
) -> Plan {
    let name = &owners.graph.name;
    let newest = last;
    let last = last.map(|last| sharing::basis_of(name, last));
    let mut basis = conditions.basis(name, last);
    let before = last.cloned().unwrap_or_else(|| basis.clone());
    let is_new_site = before.site != basis.site;
    let has_other_values = before.labels != basis.labels || before.facts != basis.facts;
    let mut deselected = Some(BTreeSet::new());
    if is_new_site && has_other_values {
        deselected = site.deselected(&before, &basis);
    }
    let site_explains_all = is_new_site && deselected.as_ref().is_some_and(BTreeSet::is_empty);

    let now = Situation {
        owners,
        history: &conditions.history,
        certainty: conditions.certainty(),
        doubt: conditions.doubt(&before, site_explains_all),
        deselected: deselected.unwrap_or_default(),
        conditions,
        site,
    };
    let coverage = LazyCell::new(|| Coverage::of_graph(&owners.graph));
    let mut other_sites = OtherSites::default();
    if conditions.supply == Supply::File {
        let is_claimed = |entry: &Entry| {
            now.certainty == Certainty::Full && cover(entry, &coverage, &now, |_| true).is_some()
        };
        other_sites = OtherSites::beside(name, entries, is_claimed);
    }
    basis.others = other_sites.bases(newest);

    let mut plan = fates(entries, &now, &coverage, &other_sites, plain);
    if last.is_none() || now.certainty == Certainty::Full {
        plan.revision.basis = Some(basis);
        return plan;
    }

    // An uncertain plan leaves entries open, and the next one must still see why they have left.
    let mut kept =
        Basis { graph: basis.graph.clone(), others: basis.others.clone(), ..before.clone() };
    if is_new_site {
        // Even the old site then counts as new, and explains what leaves with it.
        kept.site.clear();
    }
    if has_other_values && only_adds_resources(&before, &basis, site) {
        // If these values change back, their resources must leave in doubt too.
        (kept.labels, kept.facts) = (basis.labels.clone(), basis.facts.clone());
    }
    plan.revision.basis = (Some(&kept) != newest).then_some(kept);
    plan
}

/// Whether the labels and facts of `now` select more resources than those of `last`, and no fewer.
fn only_adds_resources(last: &Basis, now: &Basis, site: &dyn SiteQueries) -> bool {
    site.deselected(last, now).is_some_and(|left| left.is_empty())
        && site.deselected(now, last).is_some_and(|added| !added.is_empty())
}

fn fates<'a>(
    entries: &Entries,
    now: &Situation<'_>,
    coverage: &LazyCell<Coverage<'a>, impl FnOnce() -> Coverage<'a>>,
    other_sites: &OtherSites,
    mut plain: Option<PlainSearch<'_>>,
) -> Plan {
    let recorded = LazyCell::new(|| {
        let own = entries.values().filter(|entry| entry.fate == Fate::Managed);
        own.map(|entry| entry.claim.object.as_str()).collect::<HashSet<_>>()
    });
    let private_paths = LazyCell::new(|| privacy::private_paths(entries.values()));
    let filled_paths = LazyCell::new(|| privacy::filled_paths(entries.values()));
    let filler_of = |claim: &Claim| {
        let keeper = || coverage.keeper(claim).filter(|_| filled_paths.contains(&*claim.object));
        coverage.filler(claim).or_else(keeper)
    };
    let mut plan = Plan::default();
    let mut handovers = Handovers::default();
    let mut gone = Vec::new();
    let mut moved = HashSet::new();
    let mut resumed = HashSet::new();
    let mut reopened = HashMap::new();

    let mut open = Vec::new();
    for entry in entries.values() {
        let is_idle = entry.is_done() || now.owners.awaits_exports(&entry.owner);
        if !is_idle && !plain.as_mut().is_some_and(|plain| plain.is_plain(entry, now)) {
            open.push(entry);
        }
    }
    let mut rewritten = rewrites::moves(&open, entries, now.owners, coverage);

    for entry in open {
        if let Some(claim) = rewritten.remove(&entry.n) {
            let moved = Entry { claim, doubt: None, ..entry.clone() };
            match claimed(&moved, &entry.owner.id(), now, &mut handovers) {
                Some(next) => plan.revision.changed.push(next),
                None => plan.revision.ended.push(entry.n),
            }
            continue;
        }

        let mut cover = cover(entry, coverage, now, |path| recorded.contains(path));
        if cover.take_if(|cover| clashes(entry, cover, coverage, now)).is_some() {
            plan.clashing.insert(entry.n);
        }
        if cover.is_none()
            && let Some(next) = other_sites.keep(entry)
        {
            plan.revision.changed.extend((next != *entry).then_some(next));
            continue;
        }
        // The old rights return with the last resource that fills the file, or in a rollback.
        if cover.is_none()
            && (entry.fate == Fate::Managed
                || (entry.fate == Fate::Left && is_taken_up_again(entry, now.history)))
            && entry.owner.gone
            && !now.history.is_rolled_back(entry.deploy.as_ref())
            && privacy::undo_opens(entry, || private_paths.contains(&*entry.claim.object))
            && let Some(filler) = filler_of(&entry.claim)
        {
            cover = Some(Cover::Whole(filler));
            plan.private.push(entry.n);
        }

        let next = match cover {
            Some(cover) => claimed(entry, cover.id(), now, &mut handovers).map(|next| {
                let mut sharers = other_sites.owners_of(entry);
                sharers.retain(|sharer| sharer.graph != next.owner.graph);
                let released = entry.released
                    || (sharers.is_empty() && releases_content(entry, &cover, coverage, now));
                Entry { released, sharers, doubt: None, ..next }
            }),
            None if now.conditions.deselections.may_return(entry, now.owners) => continue,
            None => unclaimed(entry, now).map(|fate| plan.note_unclaimed(entry, fate, now)),
        };
        let mut next = next.filter(|next| !is_superseded(entry, next, &mut resumed, now));
        if let Some(next) = &mut next {
            discount_older(entry, next, &mut reopened, now);
        }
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
            Some(next) if next.fate == Fate::Due(Reason::Gone) && acts(entry) => gone.push(next),
            Some(next) => plan.revision.changed.push(next),
        }
    }

    plan.add_gone(gone, now);
    confirmation::hold_paths_of_commands(&mut plan.revision.changed);
    plan
}

/// Whether an entry of a rolled-back deploy ends, because the part has an older one again. It could
/// only bring back a state from between the two. `resumed` collects the claims of such older ones.
fn is_superseded<'e>(
    entry: &'e Entry,
    next: &Entry,
    resumed: &mut HashSet<&'e Claim>,
    now: &Situation<'_>,
) -> bool {
    // The entries of a file are undone one after the other, because each knows what it has written.
    if next.fate != Fate::Managed || !entry.claim.is_property() {
        return false;
    }
    if resumed.contains(&entry.claim) && now.history.is_rolled_back(entry.deploy.as_ref()) {
        return true;
    }
    if entry.fate != Fate::Managed {
        resumed.insert(&entry.claim);
    }
    false
}

/// Corrects the old state of an entry that an earlier deploy takes over. `reopened` collects, for
/// each object, the older entries that a rollback undoes or takes up again.
fn discount_older<'e>(
    entry: &'e Entry,
    next: &mut Entry,
    reopened: &mut HashMap<&'e str, Vec<&'e Entry>>,
    now: &Situation<'_>,
) {
    let is_rolled_back = now.history.is_rolled_back(entry.deploy.as_ref());
    let is_reopened = next.is_open() && (is_rolled_back || entry.fate == Fate::Left);
    if !is_reopened || !entry.claim.is_property() {
        return;
    }

    let of_object = reopened.entry(entry.claim.object.as_str()).or_default();
    if is_rolled_back
        && next.fate == Fate::Managed
        && let Some(undo) = kind::find_undo(&entry.kind)
    {
        for older in of_object.iter() {
            undo.discount(next, older);
        }
    }
    of_object.push(entry);
}

impl Plan {
    /// Notes what an entry without a claim waits for, and returns it with its new fate.
    fn note_unclaimed(&mut self, entry: &Entry, fate: Fate, now: &Situation<'_>) -> Entry {
        let waits = matches!(fate, Fate::Managed | Fate::Due(_)) && !now.certainty.admits(fate);
        self.is_undecided |= waits;
        if (waits && entry.owner.gone) || matches!(fate, Fate::Held(_)) {
            self.held.push(entry.n);
        }

        let mut next = match fate {
            Fate::Managed | Fate::Left => entry.with_fate(fate),
            _ => Entry { fate, ..entry.clone() },
        };
        next.in_rollback |= now.history.is_rolled_back(entry.deploy.as_ref())
            && matches!(
                fate,
                Fate::Due(Reason::Rollback) | Fate::Held(Hold::Unconfirmed | Hold::NeverSucceeded)
            )
            && now.certainty != Certainty::None;
        if entry.owner.undocmd().is_none() {
            if now.history.is_rolled_back(entry.deploy.as_ref()) {
                next.declared_by = None;
            } else if entry.fate == Fate::Managed && fate != Fate::Managed {
                next.declared_by = now.history.running.as_ref().map(|it| it.id.saturating_sub(1));
            }
        }
        if entry.fate == Fate::Managed && fate == Fate::Left {
            next.doubt = now.doubt.filter(|it| matches!(it, Hold::Label | Hold::Input));
        }
        next
    }

    /// Adds the entries whose resources have just left the site, and holds those in doubt.
    fn add_gone(&mut self, mut gone: Vec<Entry>, now: &Situation<'_>) {
        let own =
            gone.iter().filter(|entry| !is_collected(entry, now.owners) && !is_edited(entry, now));
        let resources: BTreeSet<_> = own.map(|entry| &entry.owner.resource).collect();
        let are_too_many = resources.len() > LIMIT.max(now.history.allowed);
        for entry in &mut gone {
            if let Some(hold) = hold_of_gone(entry, are_too_many, now) {
                entry.fate = Fate::Held(hold);
                self.held.push(entry.n);
            }
        }
        self.revision.changed.append(&mut gone);
    }
}

/// Whether the resource of an entry stays with another text, so that no preview has counted it.
fn is_edited(entry: &Entry, now: &Situation<'_>) -> bool {
    let vertex = now.owners.graph.vertices.get(&entry.owner.id());
    vertex.zip(kind::find_undo(&entry.kind)).is_some_and(|(vertex, undo)| {
        undo.rewrites(&entry.owner.fields(), &vertex.fields)
            && undo
                .claims(&vertex.id, &vertex.fields)
                .iter()
                .any(|it| it.object == entry.claim.object)
    })
}

fn hold_of_gone(entry: &Entry, are_too_many: bool, now: &Situation<'_>) -> Option<Hold> {
    let is_of_other_graph = entry.owner.graph != now.owners.graph.name;
    if is_collected(entry, now.owners) {
        // Only a command withdraws an export for good, and it has shown what follows.
        confirmation::hold(entry, now.history)
    } else if now.doubt.is_some() {
        now.doubt
    } else if is_of_other_graph && !confirmation::is_site_replaced(entry, now.history) {
        Some(Hold::OtherGraph)
    } else if now.owners.policy.is_emptied(&entry.owner.roles) {
        Some(Hold::EmptyRole)
    } else if are_too_many && !is_edited(entry, now) && !kind::profile_of(entry).concerns_access {
        Some(Hold::TooMany)
    } else {
        confirmation::hold(entry, now.history)
    }
}

/// The resources with a held undo, each with the reason.
pub fn holds<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> BTreeMap<&'e str, Hold> {
    let hold = |entry: &'e Entry| match entry.fate {
        Fate::Held(hold) => Some((&*entry.owner.resource, hold)),
        _ => None,
    };
    entries.into_iter().filter_map(hold).collect()
}

/// Whether a created file is still needed, although no resource decides its content any more.
fn releases_content(
    entry: &Entry,
    cover: &Cover<'_>,
    coverage: &Coverage<'_>,
    now: &Situation<'_>,
) -> bool {
    if now.certainty == Certainty::None
        || !entry.holds_content()
        || matches!(cover, Cover::Copy { .. })
    {
        return false;
    }
    let content = Claim::new(&entry.claim.object, Part::Content);
    coverage.find(&content, cover.id(), &Fields::new()).is_none()
}

/// The last change of an owner, for frames and for other parts. Consecutive entries mostly belong
/// to one resource, which is then described only once.
#[derive(Default)]
pub(super) struct Handovers([Option<(SharedOwner, SharedOwner)>; 2]);

impl Handovers {
    /// The owner of an entry that this resource claims.
    fn next_owner(&mut self, entry: &Entry, vertex: &Vertex, owners: &Owners) -> SharedOwner {
        let last = &mut self.0[usize::from(entry.claim.aspect.is_frame())];
        if let Some((old, new)) = last
            && *old == entry.owner
            && new.id() == vertex.id
        {
            return new.clone();
        }

        let mut new = owners.of(vertex, &entry.claim.aspect);
        new.removes &= entry.owner.removes;
        // A rule that takes over a file only postpones the undo of the resource before it.
        new.gone |= entry.owner.gone && owners.collected.contains_key(&vertex.id);
        let new = if new == *entry.owner { entry.owner.clone() } else { new.into() };
        *last = Some((entry.owner.clone(), new.clone()));
        new
    }
}

fn acts(entry: &Entry) -> bool {
    !entry.lacks_original()
        && kind::find_undo(&entry.kind).is_some_and(|undo| undo.acts(&entry.owner.fields()))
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
        Cover::Copy { source, below, .. } => now.site.in_source(source, below) == InSource::Nothing,
    };
    (!has_left).then_some(cover)
}

/// Whether the agent has created a directory where the resource wants none, or the reverse.
fn clashes(entry: &Entry, cover: &Cover<'_>, coverage: &Coverage<'_>, now: &Situation<'_>) -> bool {
    let Some(has_directory) = entry.created_directory() else { return false };
    match cover {
        Cover::Below(_) => false,
        Cover::Copy { source, below, .. } => {
            now.site.in_source(source, below) == InSource::Found { is_directory: !has_directory }
        }
        Cover::Whole(id) => {
            let writes_content =
                || coverage.has(&Claim::new(&entry.claim.object, Part::Content), id);
            let vertex = &now.owners.graph.vertices[*id];
            wants_other_type(entry, vertex, writes_content)
                || is_departed_link(entry, vertex, coverage)
        }
    }
}

/// Whether only an edit claims the path of a link that has left the site. It must not write into
/// the file behind that link.
fn is_departed_link(entry: &Entry, vertex: &Vertex, coverage: &Coverage<'_>) -> bool {
    let content = Claim::new(&entry.claim.object, Part::Content);
    entry.is_link()
        && entry.holds_content()
        && entry.owner.gone
        && vertex.resource.edit_group().is_some()
        && coverage.find(&content, &vertex.id, &Fields::new()).is_none()
}

/// [`clashes`] for a resource that claims the whole part.
pub(super) fn wants_other_type(
    entry: &Entry,
    vertex: &Vertex,
    writes_content: impl FnOnce() -> bool,
) -> bool {
    let Some(has_directory) = entry.created_directory() else { return false };
    let hints = vertex.resource.hints();
    let is_there = hints.path.as_deref() == entry.claim.path();
    let differs =
        if has_directory { !hints.directory && writes_content() } else { hints.directory };
    is_there && differs && !vertex.is_of_catalog() && !kind::removes(&vertex.fields)
}

/// The entry of a part that the resource `id` claims, or `None` if it ends.
pub(super) fn claimed(
    entry: &Entry,
    id: &ResourceId,
    now: &Situation<'_>,
    handovers: &mut Handovers,
) -> Option<Entry> {
    let Situation { owners, history, .. } = now;
    let vertex = owners.graph.vertices.get(id)?;
    let is_rolled_back = history.is_rolled_back(entry.deploy.as_ref());
    let may_roll_back = !is_rolled_back && history.may_roll_back(entry.deploy.as_ref());
    // What a resource has removed must not come back when a later one leaves.
    let is_over =
        entry.owner.removes && !kind::removes(&vertex.fields) && !vertex.fields.contains_key(WAITS);
    // If the deploy of an entry is rolled back, so is the one that has given it up.
    let has_left =
        entry.fate == Fate::Left && !is_rolled_back && !is_taken_up_again(entry, history);
    if has_left || (is_over && !is_rolled_back) {
        return may_roll_back.then(|| entry.with_fate(Fate::Left));
    }
    let deploy = if is_rolled_back { &history.running } else { &entry.deploy }.clone();
    let mut next = Entry { deploy, ..entry.with_fate(Fate::Managed) };
    if entry.owner.undocmd().is_none() {
        next.declared_by = None;
    }
    next.inherited |= is_rolled_back && entry.claim.aspect == Part::Result;
    if !owners.is_declared(vertex) || vertex.fields.contains_key(WAITS) {
        return Some(next);
    }
    // For as long as the entry has `once`, the run of the resource spares the work of others.
    let protects = entry.claim.aspect == Part::Existence
        && entry.owner.has_once()
        && kind::overwrites(&vertex.fields)
        && !confirmation::is_confirmed(entry, history);
    if !protects {
        next.owner = handovers.next_owner(entry, vertex, owners);
    }
    if next.owner.undocmd().is_some() {
        next.declared_by = Some(history.running.as_ref().map_or(0, |running| running.id));
    }
    if entry.claim.aspect == Part::Result {
        next.claim = kind::find_undo(id.kind())?.claims(id, &vertex.fields).pop()?;
    }
    let may_be_undone = match owners.policy.resources.get(id) {
        Some(terms) => terms.when != UndoWhen::Never,
        None => may_roll_back || owners.collected.contains_key(id),
    };
    may_be_undone.then_some(next)
}

/// Whether a rollback has returned to a deploy that had this entry, whose old state the host has
/// not restored since. A new entry would take the work of the rolled-back deploy for that state.
fn is_taken_up_again(entry: &Entry, history: &History) -> bool {
    let (Some(running), Some(first), Some(last)) =
        (&history.running, &entry.deploy, entry.declared_by)
    else {
        return false;
    };
    (entry.owner.gone || entry.claim.is_property())
        && history.has_returned()
        && !history.is_rolled_back(Some(first))
        && (first.id..=last).contains(&running.id)
}

/// The fate of an entry that no resource claims, or `None` if it ends.
fn unclaimed(entry: &Entry, now: &Situation<'_>) -> Option<Fate> {
    let deploy = entry.deploy.as_ref();
    let due = |reason| {
        let hold = kind::find_undo(&entry.kind).and_then(|undo| undo.hold(entry));
        Some(hold.map_or(Fate::Due(reason), Fate::Held))
    };
    let is_deselected =
        entry.fate == Fate::Managed && now.deselected.contains(&entry.owner.resource);
    // What a label or a fact has removed with `gone: remove` is held like any other departure.
    let is_rolled_back = now.history.is_rolled_back(deploy) && !(is_deselected && entry.owner.gone);
    let doubt = if is_deselected { now.doubt } else { entry.doubt };
    let is_gone = entry.owner.gone || goes_with_export(entry, now.owners);
    match entry.fate {
        fate if now.certainty == Certainty::None => Some(fate),
        _ if now.owners.policy.forgets(&entry.owner.resource, &entry.owner.roles) => None,
        fate if now.conditions.old_runs.contains(&entry.owner.id()) => Some(fate),
        // No deploy has caused these, so no rollback changes them.
        fate @ (Fate::Held(Hold::Label | Hold::Input | Hold::LostDeploy | Hold::NeverSucceeded)
        | Fate::Due(Reason::Confirmed)) => Some(fate),
        Fate::Held(Hold::TooMany | Hold::Unconfirmed)
            if now.history.confirmed.contains(&entry.owner.resource) =>
        {
            due(Reason::Confirmed)
        }
        // The gate has seen these in this rollback already.
        fate @ Fate::Held(Hold::Lockout) if is_rolled_back && entry.in_rollback => Some(fate),
        fate @ Fate::Held(Hold::Unconfirmed)
            if is_rolled_back
                && entry.in_rollback
                && !confirmation::is_confirmed(entry, now.history) =>
        {
            Some(fate)
        }
        _ if is_rolled_back => match doubt {
            Some(hold) if acts(entry) => Some(Fate::Held(hold)),
            _ if matches!(entry.fate, Fate::Due(_)) => due(Reason::Rollback),
            _ => due(Reason::Rollback).map(|fate| match fate {
                Fate::Due(_) => confirmation::hold(entry, now.history).map_or(fate, Fate::Held),
                held => held,
            }),
        },
        Fate::Managed | Fate::Left if entry.fate == Fate::Left || !is_gone => {
            now.history.may_roll_back(deploy).then_some(Fate::Left)
        }
        Fate::Managed if now.certainty == Certainty::Full => due(Reason::Gone),
        fate => Some(fate),
    }
}
