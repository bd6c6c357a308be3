//! Turns entries of the ledger into the resources `undo[KIND[NAME]]`, and orders them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;

use crate::graph::{Graph, Vertex, add_sets, add_unless_cyclic};
use crate::ident::ResourceId;
use crate::kind::undo::{Entry, Ledger, Owner, Part, SECRET, Step, UNDO};
use crate::kind::validate::set_of;
use crate::kind::{self, VALIDATE};
use crate::spec::{Fields, Value};

/// The undo of such a resource precedes the new resources of its kind, so that a port is free.
const EXCLUSIVE: [&str; 4] = ["svc", "pkg", "mount", "exec"];

/// Beyond this many edges between two groups, they pass through one resource.
const PAIRS_MAX: usize = 1000;

/// The resource of each step.
type Owners<'a> = BTreeMap<&'a str, &'a Owner>;
type Edges = Vec<(ResourceId, ResourceId)>;

pub(crate) fn is_exclusive(id: &ResourceId) -> bool {
    EXCLUSIVE.contains(&id.kind())
}

fn id_of(resource: &str) -> ResourceId {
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
    for entry in entries {
        let is_frame_of =
            |it: &Entry| entry.claim.aspect.is_frame() && it.claim.object == entry.claim.object;
        let inner = all.last().filter(|(_, last)| is_frame_of(last));
        all.push((inner.map_or(&entry.owner.resource, |(resource, _)| resource), entry));
    }
    all
}

/// One step for each resource, with its entries.
pub(crate) fn steps<'e>(
    entries: &[&'e Entry],
    ledger: &Arc<Ledger>,
) -> Vec<(Step, Vec<&'e Entry>)> {
    let created = entries.iter().filter(|entry| entry.is_creation());
    let leaving: Arc<BTreeSet<_>> = Arc::new(created.map(|it| it.claim.object.clone()).collect());
    let kept = Arc::default();
    let mut groups: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    for (resource, entry) in assigned(entries) {
        groups.entry(resource).or_default().push(entry);
    }
    let step = |(resource, own): (&str, Vec<&'e Entry>)| {
        let entries = own.iter().map(|entry| entry.n).collect();
        (
            Step {
                ledger: ledger.clone(),
                resource: resource.to_owned(),
                entries,
                leaving: leaving.clone(),
                kept: Arc::clone(&kept),
            },
            own,
        )
    };
    groups.into_iter().map(step).collect()
}

/// The steps of one path, in their order, and the resources that go on with it.
#[derive(Default)]
struct AtPath<'a> {
    steps: Vec<&'a str>,
    /// Whether the whole content comes back.
    has_content: bool,
    resources: Vec<&'a Vertex>,
}

type Paths<'a> = BTreeMap<&'a Path, AtPath<'a>>;

fn paths<'a>(base: &'a Graph, entries: &[&'a Entry]) -> Paths<'a> {
    let mut all = Paths::new();
    let mut seen = HashSet::new();
    for (resource, entry) in assigned(entries) {
        let Some(path) = entry.claim.path() else { continue };
        let at = all.entry(path).or_default();
        at.has_content |= entry.claim.aspect == Part::Content;
        at.steps.extend(seen.insert((path, resource)).then_some(resource));
    }
    for vertex in base.vertices.values() {
        if let Some(at) = vertex.resource.hints().path.and_then(|it| all.get_mut(&*it)) {
            at.resources.push(vertex);
        }
    }
    all
}

/// Adds the steps for `entries` to a graph. `new` are its resources that have not run yet.
pub(crate) fn with_steps(
    base: &Graph,
    entries: &[&Entry],
    new: &BTreeSet<ResourceId>,
    ledger: &Arc<Ledger>,
) -> Graph {
    let mut graph = base.clone();
    let steps = steps(entries, ledger);
    let owners: Owners<'_> =
        steps.iter().map(|(_, own)| (&*own[0].owner.resource, &own[0].owner)).collect();
    let paths = paths(base, entries);
    let mut commands = commands(base, entries, &owners, &paths);
    for (step, own) in steps {
        let mut fields = commands.remove(&*step.resource).unwrap_or_default();
        fields.insert("entries", Value::Str(format!("{:?}", step.entries)));
        fields.extend(own[0].owner.secret.then_some((SECRET, Value::Bool(true))));
        graph.add(id_of(&step.resource), fields, Arc::new(step));
    }
    let refreshes = refreshes(&mut graph, &owners);
    let by_kind = by_kind(&mut graph, &owners, new);
    // If edges form a cycle, those of the later list are left out.
    for edges in [
        by_path(&paths),
        after_judged(base, &paths),
        before_path(&paths),
        reversed(&owners),
        by_kind,
    ] {
        add_unless_cyclic(&mut graph, edges, false);
    }
    add_unless_cyclic(&mut graph, refreshes, true);
    add_sets(&mut graph);
    graph
}

/// The field `validate` of each step. A step joins the set of what replaces it, so that a rejection
/// puts back both.
fn commands<'a>(
    base: &Graph,
    entries: &[&Entry],
    owners: &Owners<'a>,
    paths: &Paths<'a>,
) -> BTreeMap<&'a str, Fields> {
    let staying: BTreeSet<&str> =
        base.vertices.values().filter_map(|it| set_of(&it.fields)).collect();
    // The files and packages that the agent has created, and the services that it has started.
    let created = entries.iter().filter(|entry| entry.before == false);
    let created: HashSet<&str> = created
        .map(|it| {
            if matches!(&*it.kind, "pkg" | "svc") { &*it.owner.resource } else { &it.claim.object }
        })
        .collect();
    let own = |owner: &Owner| {
        let successor = base.vertices.get(&owner.id()).filter(|it| set_of(&it.fields).is_some());
        let mut fields = successor.map_or_else(|| owner.fields(), |it| it.fields.clone());
        // A command cannot judge a configuration that goes as a whole.
        let is_moot =
            set_of(&fields).filter(|command| !staying.contains(command)).is_some_and(|command| {
                let words =
                    command.split([' ', '=', '\'', '"']).map(|word| word.trim_end_matches('/'));
                let programs = owner.after.iter().chain(&owner.notifies).map(String::as_str);
                words.chain(programs).any(|name| created.contains(name))
            });
        fields.retain(|name, _| name == VALIDATE && !is_moot);
        fields
    };
    let mut all: BTreeMap<&str, Fields> =
        owners.iter().map(|(resource, it)| (*resource, own(it))).collect();
    for at in paths.values() {
        let mut fields = at
            .resources
            .iter()
            .map(|it| &it.fields)
            .chain(at.steps.iter().filter_map(|it| all.get(it)));
        if let Some(command) = fields.find_map(set_of) {
            let fields = Fields::from([(VALIDATE, Value::Str(command.to_owned()))]);
            all.extend(at.steps.iter().map(|step| (*step, fields.clone())));
        }
    }
    all
}

/// Orders the steps of one file, and a file before its directory.
fn by_path(paths: &Paths<'_>) -> Edges {
    let mut pairs = BTreeSet::new();
    for (path, at) in paths {
        let above = path.ancestors().skip(1).find_map(|parent| paths.get(parent)?.steps.first());
        pairs.extend(at.steps.iter().zip(at.steps.iter().skip(1).chain(above)));
    }
    pairs.into_iter().map(|(from, to)| (id_of(from), id_of(to))).collect()
}

/// If a command with `%s` rejects a new line or a new path, the old one must stay.
fn after_judged(base: &Graph, paths: &Paths<'_>) -> Edges {
    let is_judged = |it: &&Vertex| it.fields.contains_key(VALIDATE) && set_of(&it.fields).is_none();
    let mut edges = Edges::new();
    for (path, at) in paths {
        let Some(first) = at.steps.first() else { continue };
        let lines =
            at.resources.iter().copied().filter(|it| it.id.kind() == "line" && !at.has_content);
        let namesakes =
            at.steps.iter().filter_map(|step| Some(&**base.vertices.get(&Owner::parse(step))?));
        let moved =
            namesakes.filter(|it| it.resource.hints().path.is_some_and(|own| own != **path));
        edges.extend(lines.chain(moved).filter(is_judged).map(|it| (it.id.clone(), id_of(first))));
    }
    edges
}

/// The resources that go on with a path must find it as it was.
fn before_path(paths: &Paths<'_>) -> Edges {
    let last = paths.values().filter_map(|at| Some((at.steps.last()?, &at.resources)));
    last.flat_map(|(step, resources)| resources.iter().map(|it| (id_of(step), it.id.clone())))
        .collect()
}

/// The recorded edges, reversed.
fn reversed(owners: &Owners<'_>) -> Edges {
    let pairs = owners.iter().flat_map(|(&own, owner)| {
        let after = owner.after.iter().map(move |earlier| (own, earlier.as_str()));
        after.chain(owner.notifies.iter().map(move |later| (later.as_str(), own)))
    });
    let known = pairs.filter(|(from, to)| owners.contains_key(from) && owners.contains_key(to));
    known.map(|(from, to)| (id_of(from), id_of(to))).collect()
}

/// See [`EXCLUSIVE`]. Any service also stops before any package goes, because their names may
/// differ.
fn by_kind(graph: &mut Graph, owners: &Owners<'_>, new: &BTreeSet<ResourceId>) -> Edges {
    let steps = |kind: &str| -> Vec<ResourceId> {
        let acts = |it: &&&Owner| {
            it.id().kind() == kind
                && kind::undo::of(kind).is_some_and(|undo| undo.acts(&it.fields()))
        };
        owners.values().filter(acts).map(|it| id_of(&it.resource)).collect()
    };
    let mut edges = Edges::new();
    for kind in EXCLUSIVE {
        let mut earlier = steps(kind);
        let mut later = if kind == "svc" { steps("pkg") } else { Vec::new() };
        later.extend(
            new.iter().filter(|id| id.kind() == kind && graph.vertices.contains_key(id)).cloned(),
        );
        if earlier.len() * later.len() > PAIRS_MAX {
            let all = id_of(&format!("every {kind}"));
            graph.add(all.clone(), Fields::new(), kind::idle(&all));
            edges.extend(earlier.drain(..).map(|step| (step, all.clone())));
            earlier.push(all);
        }
        for step in earlier {
            edges.extend(later.iter().map(|later| (step.clone(), later.clone())));
        }
    }
    edges
}

/// The refreshes after the steps. A service may run on after it has left the graph. It then gets a
/// resource that only refreshes it.
fn refreshes(graph: &mut Graph, owners: &Owners<'_>) -> Edges {
    let mut edges = Edges::new();
    for (resource, owner) in owners {
        for target in &owner.notifies {
            let id = Owner::parse(target);
            let fields: Fields = owners.get(&**target).map(|it| it.fields()).unwrap_or_default();
            if id.kind() == "svc"
                && !graph.vertices.contains_key(&id)
                && let Some(Ok(service)) = kind::find(id.kind()).map(|it| it.build(&id, &fields))
            {
                graph.add(id.clone(), fields, service);
            }
            edges.extend(graph.vertices.contains_key(&id).then(|| (id_of(resource), id)));
        }
    }
    edges
}
