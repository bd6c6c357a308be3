//! Groups the entries of the ledger into steps: one resource `undo[KIND[NAME]]` for each resource.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use super::Work;
use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::builtin::pkg;
use quorate_kinds::builtin::puppet::twin;
use quorate_kinds::kind::{self, Needs, Stage, VALIDATE, Vertex, str_field};
use quorate_kinds::ledger::private_paths::removes_content;
use quorate_kinds::ledger::{Entry, Ledger, Owner, Part, SharedOwner};
use quorate_kinds::names::UNDO;
use quorate_kinds::shared::access::rules;
use quorate_kinds::shared::validate::set_of;
use quorate_kinds::steps::{Batch, UndoStep};

pub(super) fn id_of(resource: &str) -> ResourceId {
    ResourceId::new(UNDO, resource)
}

/// Sorts entries into the order of their undos, each with the resource whose step it joins.
///
/// A file goes before its directory, and a later change before an earlier one. The mode comes back
/// last, when the content has no secret any more.
fn assigned<'e>(entries: &[&'e Entry]) -> Vec<(&'e str, &'e Entry)> {
    let mut entries = entries.to_vec();
    entries.sort_by_key(|it| {
        let part = &it.claim.aspect;
        (Reverse(&it.claim.object), part.is_attribute(), *part == Part::Mode, Reverse(it.n))
    });
    let mut all: Vec<(&str, &Entry)> = Vec::with_capacity(entries.len());
    let mut step_of_part = HashMap::new();
    for entry in entries {
        // Two steps would have no order, so the entries of one part share the step of the newest.
        if entry.claim.is_property() {
            let own = entry.owner.resource.as_str();
            all.push((*step_of_part.entry(&entry.claim).or_insert(own), entry));
            continue;
        }

        // An edit that has kept its file private may not be the last one to go.
        let aspect = &entry.claim.aspect;
        let is_outer = aspect.is_frame() || (aspect.is_attribute() && !entry.is_purpose_of_owner());
        let is_frame_of = |it: &Entry| is_outer && it.claim.object == entry.claim.object;
        let inner = all.last().filter(|(_, last)| is_frame_of(last));
        all.push((inner.map_or(&entry.owner.resource, |(resource, _)| resource), entry));
    }
    all
}

/// The units that the resources of a graph must be able to start, each after its resource.
fn services(graph: &Graph) -> Vec<(ResourceId, String)> {
    let mut all = Vec::new();
    for vertex in graph.vertices.values() {
        let twin = twin(&vertex.fields);
        let (id, fields) = twin.as_ref().map_or((&vertex.id, &vertex.fields), |it| (&it.0, &it.1));
        if let Some(unit) = kind::find_undo(id.kind()).and_then(|undo| undo.unit(id, fields)) {
            all.push((vertex.id.clone(), unit));
        }
    }
    all
}

/// The keywords that the resources of a graph set in the configuration of sshd.
fn ssh_keywords(graph: &Graph) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for vertex in graph.vertices.values().filter(|vertex| !kind::removes(&vertex.fields)) {
        let Some(undo) = kind::find_undo(vertex.id.kind()) else { continue };
        for claim in undo.claims(&vertex.id, &vertex.fields) {
            if !claim.path().is_some_and(rules::configures_sshd) {
                continue;
            }
            let text = match &claim.aspect {
                Part::Setting(name) => name.strip_prefix("[] "),
                _ => str_field(&vertex.fields, "content"),
            };
            all.extend(text.unwrap_or_default().lines().filter_map(rules::ssh_keyword));
        }
    }
    all
}

/// One step for each resource, with its entries. `graph` is what stays.
pub fn steps<'e>(
    entries: &[&'e Entry],
    graph: &Graph,
    ledger: &Arc<Ledger>,
) -> Vec<(UndoStep, Vec<&'e Entry>)> {
    let created = entries.iter().filter(|it| it.is_creation() || it.unpacked_into().is_some());
    let leaving = created.map(|entry| entry.claim.object.clone()).collect();
    let mut needs = Needs::new(leaving, services(graph));
    let of_packaging = entries.iter().filter(|entry| pkg::depends_on_other_undos(entry));
    needs.of_packaging = of_packaging.map(|entry| Entry::clone(entry)).collect();
    if entries.iter().filter_map(|entry| entry.claim.path()).any(rules::configures_sshd) {
        needs.ssh_keywords = ssh_keywords(graph);
    }
    needs.ledger = Some(ledger.clone());
    for entry in entries.iter().filter(|entry| removes_content(entry)) {
        let resources = needs.emptied.entry(entry.claim.object.clone()).or_default();
        resources.insert(entry.owner.resource.clone());
    }
    let needs = Arc::new(needs);
    let kept = Arc::default();
    let mut groups: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    for (resource, entry) in assigned(entries) {
        let own = groups.entry(resource).or_default();
        // The files of an archive may lie in any directory that has an entry of its own.
        own.insert(if entry.unpacked_into().is_some() { 0 } else { own.len() }, entry);
    }
    let mut batches: HashMap<&str, Arc<Batch>> = HashMap::new();
    let step = |(resource, own): (&str, Vec<&'e Entry>)| {
        let only_edits =
            |entry: &&Entry| kind::find_undo(&entry.kind).is_some_and(|it| it.only_edits(entry));
        let edits = Vec::from_iter(own.iter().copied().filter(only_edits));
        let file = edits.first().map(|entry| entry.claim.object.as_str());
        let file = file.filter(|file| edits.iter().all(|entry| entry.claim.object == *file));
        // A batch would overtake the undo of a whole content, which must keep its place.
        let can_wait = |entry: &&Entry| only_edits(entry) || entry.claim.aspect.is_frame();
        let file = file.filter(|_| own.iter().all(can_wait));
        let step = UndoStep {
            ledger: ledger.clone(),
            resource: resource.to_owned(),
            entries: own.iter().map(|entry| entry.n).collect(),
            needs: needs.clone(),
            may_return: false,
            kept: Arc::clone(&kept),
            batch: file.map(|file| batches.entry(file).or_default().clone()),
        };
        (step, own)
    };
    groups.into_iter().map(step).collect()
}

/// The steps of one path, and the resources that meet it.
#[derive(Default)]
pub(super) struct AtPath<'a> {
    /// In their order.
    pub(super) steps: Vec<&'a str>,
    /// Whether a line or a setting is undone.
    has_edits: bool,
    /// Whether the whole content comes back.
    has_content: bool,
    /// Whether a file or a link goes.
    is_no_directory: bool,
    /// Whether a directory is to take the place of a file, or the reverse.
    clashes: bool,
    /// The resources that go on with the path.
    pub(super) resources: Vec<&'a Vertex>,
    /// The changed resources that need a directory where a file goes, or a file where one goes.
    pub(super) crossing: Vec<&'a Vertex>,
}

impl AtPath<'_> {
    /// Whether only parts of the content are undone.
    pub(super) fn has_only_edits(&self) -> bool {
        self.has_edits && !self.has_content
    }

    /// Whether any resource needs the path.
    pub(super) fn is_contested(&self) -> bool {
        !self.resources.is_empty() || !self.crossing.is_empty()
    }
}

pub(super) type Paths<'a> = BTreeMap<&'a Path, AtPath<'a>>;

pub(super) fn paths<'a>(work: &Work<'a>) -> Paths<'a> {
    let mut all = Paths::new();
    let mut seen = HashSet::new();
    for (resource, entry) in assigned(work.due) {
        let Some(path) = entry.claim.path() else { continue };
        let at = all.entry(path).or_default();
        at.has_edits |= entry.claim.aspect.is_edit();
        at.has_content |= entry.claim.aspect == Part::Content;
        at.is_no_directory |= entry.is_no_directory();
        at.clashes |= work.clashing.contains(&entry.n);
        if at.steps.first().is_none_or(|first| *first != resource && seen.insert((path, resource)))
        {
            at.steps.push(resource);
        }
    }

    for vertex in work.owners.graph.vertices.values() {
        let hints = vertex.resource.hints();
        let Some(path) = hints.path.as_deref() else { continue };
        if let Some(at) = all.get_mut(path) {
            at.resources.push(vertex);
        }
        if !work.progress.changed.contains(&vertex.id) || vertex.is_of_catalog() {
            continue;
        }
        for above in path.ancestors().skip(1) {
            if let Some(at) = all.get_mut(above).filter(|at| at.is_no_directory) {
                at.crossing.push(vertex);
            }
        }
        if !hints.directory || vertex.resource.copies_directory() {
            let from = (std::ops::Bound::Excluded(path), std::ops::Bound::Unbounded);
            let below = all.range_mut::<Path, _>(from).take_while(|(it, _)| it.starts_with(path));
            for (_, at) in below.filter(|(_, at)| !hints.directory || at.clashes) {
                at.crossing.push(vertex);
            }
        }
    }
    all
}

/// What these entries take away: the created paths, and the resources whose program goes or stops.
pub(super) struct Going<'a> {
    names: HashSet<&'a str>,
    /// The directories of archives.
    unpacked: Vec<&'a str>,
}

impl<'a> Going<'a> {
    pub(super) fn of(entries: &[&'a Entry]) -> Self {
        let mut names = HashSet::new();
        for entry in entries.iter().filter(|entry| entry.before == false) {
            if entry.claim.path().is_some() {
                names.insert(entry.claim.object.as_str());
            } else if kind::profile_of(entry).stage != Stage::Restore {
                names.insert(entry.owner.resource.as_str());
            }
        }
        Going {
            names,
            unpacked: entries.iter().filter_map(|entry| entry.unpacked_into()).collect(),
        }
    }

    /// Whether a command has nothing left to work on after the undo of this resource.
    pub(super) fn makes_moot(&self, command: &str, owner: &Owner) -> bool {
        let words = command.split([' ', '=', '\'', '"']).map(|word| word.trim_end_matches('/'));
        let programs = owner.after.iter().chain(&owner.notifies).map(String::as_str);
        words.chain(programs).any(|name| {
            self.names.contains(name) || self.unpacked.iter().any(|it| name.starts_with(it))
        })
    }
}

/// The field `validate` of each step that has one. A step joins the set of what replaces it, so
/// that a rejection puts back both.
pub(super) fn validations<'a>(
    base: &Graph,
    owners: impl Iterator<Item = (&'a str, &'a SharedOwner)>,
    paths: &Paths<'a>,
    going: &Going<'_>,
) -> BTreeMap<&'a str, Fields> {
    let staying: BTreeSet<&str> =
        base.vertices.values().filter_map(|it| set_of(&it.fields)).collect();
    let mut all = BTreeMap::new();
    for (resource, owner) in owners {
        let successor = base.vertices.get(&owner.id()).filter(|it| set_of(&it.fields).is_some());
        let mut fields = successor.map_or_else(|| owner.fields(), |it| it.fields.clone());
        // A command cannot judge a configuration that goes as a whole.
        let is_moot = set_of(&fields)
            .is_some_and(|command| !staying.contains(command) && going.makes_moot(command, owner));
        fields.retain(|name, _| name == VALIDATE && !is_moot);
        all.insert(resource, fields);
    }

    for at in paths.values() {
        let of_steps = at.steps.iter().filter_map(|step| all.get(step));
        let mut fields = at.resources.iter().map(|it| &it.fields).chain(of_steps);
        if let Some(mut fields) = fields.find(|it| set_of(it).is_some()).cloned() {
            fields.retain(|name, _| name == VALIDATE);
            all.extend(at.steps.iter().map(|step| (*step, fields.clone())));
        }
    }
    all.retain(|_, fields| str_field(fields, VALIDATE).is_some());
    all
}
