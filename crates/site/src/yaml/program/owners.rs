//! Finds resources that manage the same object (such as a file) but have different settings. Such
//! resources would revert each other's changes forever. The check skips resources whose `hosts` key
//! limits them to certain hosts.

use std::collections::{BTreeSet, HashMap};

use crate::yaml::findings::Findings;
use quorate_base::diag::Diagnostic;
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::kind::{Aspect, Conflict, Kind, conflict};

/// A resource that manages a file or a store key. The field `aspects` holds the properties that the
/// resource sets.
struct Owner<'a> {
    spec: &'a ResourceSpec,
    aspects: Vec<Aspect>,
}

/// All resources that manage the same file or store key.
#[derive(Default)]
struct Owners<'a> {
    /// The resources that manage the whole file or key, as opposed to a single line.
    whole: Vec<Owner<'a>>,
    /// The resources that manage a single line of a file, indexed by the text of that line.
    parts: HashMap<String, Owner<'a>>,
}

/// A resource is compared with at most this many resources from [`Owners::whole`]. The limit keeps
/// the conflict check fast when many resources manage the same file or key.
const COMPARED_MAX: usize = 20;

/// Compares resources that manage the same file or store key. Reports contradictions and
/// duplicates. Returns the objects that several resources manage.
pub(crate) fn check<'a>(
    kinds: &[&Kind],
    resources: impl Iterator<Item = &'a ResourceSpec>,
    sink: &mut Findings,
) -> BTreeSet<String> {
    // Skip resources with `noop`, which change nothing, and resources with `recv`, whose values are
    // not known yet.
    let known =
        |spec: &&ResourceSpec| spec.hosts.is_none() && !spec.meta.noop && spec.receives.is_empty();
    let managing = resources.filter(known).filter_map(|spec| {
        let kind = kinds.iter().find(|kind| kind.name() == spec.id.kind())?;
        Some((kind.managed_object(&spec.id, &spec.fields)?, kind, spec))
    });
    let mut managing: Vec<_> = managing.collect();
    // The sort is stable, so the resources of one object stay in the order of the graph file.
    managing.sort_by(|(first, ..), (second, ..)| first.cmp(second));
    let groups = managing.chunk_by(|(first, ..), (second, ..)| first == second);
    let (mut found, mut shared) = (Vec::new(), BTreeSet::new());
    for group in groups.filter(|group| group.len() > 1) {
        shared.insert(group[0].0.clone());
        let mut owners = Owners::default();
        for (thing, kind, spec) in group {
            let new = Owner { spec, aspects: kind.aspects(&spec.id, &spec.fields) };
            if !new.aspects.is_empty() {
                found.extend(owners.against(&new, thing));
                owners.add(new);
            }
        }
    }
    // `sink` keeps a limited number of findings, which must be the first ones in the file.
    found.sort_by_key(|finding| finding.span);
    found.into_iter().for_each(|finding| sink.add(finding));
    shared
}

impl<'a> Owners<'a> {
    fn against(&self, new: &Owner<'a>, thing: &str) -> Option<Diagnostic> {
        let mut parts: Vec<&Owner<'_>> = match part(new) {
            Some(part) => self.parts.get(part).into_iter().collect(),
            None if self.whole.len() < COMPARED_MAX => self.parts.values().collect(),
            None => Vec::new(),
        };
        parts.sort_by_key(|one| one.spec.span);
        let mut others = self.whole.iter().take(COMPARED_MAX).chain(parts);
        others.find_map(|other| compare(other, new, thing))
    }

    fn add(&mut self, new: Owner<'a>) {
        match part(&new).map(str::to_owned) {
            Some(part) => drop(self.parts.entry(part).or_insert(new)),
            None => self.whole.push(new),
        }
    }
}

/// If the resource manages just one line or entry of a file, returns its text or key.
fn part<'a>(owner: &'a Owner<'_>) -> Option<&'a str> {
    match owner.aspects.as_slice() {
        [Aspect::Part(part, _) | Aspect::Entry(part, _)] => Some(part),
        _ => None,
    }
}

fn compare(first: &Owner<'_>, new: &Owner<'_>, thing: &str) -> Option<Diagnostic> {
    let (before, spec) = (first.spec, new.spec);
    // Duplicate names are reported elsewhere.
    if before.id == spec.id {
        return None;
    }
    if let Some(Conflict { about, certain }) = conflict(&first.aspects, &new.aspects) {
        let (differ, undo) =
            if certain { ("with", "would revert") } else { ("maybe with", "may revert") };
        let message = format!(
            "{} and {} both manage {thing}, {differ} different {about}",
            before.id, spec.id
        );
        let found = match certain {
            true => Diagnostic::error(spec.span, message),
            false => Diagnostic::warning(spec.span, message),
        };
        let help = format!("each {undo} the changes of the other; keep one of them");
        return Some(found.with_related(before.span, "first here").with_help(help));
    }
    (first.aspects == new.aspects).then(|| {
        let message = format!("{} duplicates {}: both manage {thing}", spec.id, before.id);
        let found = Diagnostic::warning(spec.span, message).with_related(before.span, "first here");
        found.with_help("remove one of them")
    })
}
