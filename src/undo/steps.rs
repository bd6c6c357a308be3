//! Turns entries of the ledger into the resources `undo[KIND[NAME]]`, and orders them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

use crate::graph::{Graph, add_sets, add_unless_cyclic};
use crate::ident::ResourceId;
use crate::kind::undo::{Entry, Ledger, Owner, Part, SECRET, Step, UNDO};
use crate::kind::validate::set_of;
use crate::kind::{self, VALIDATE, str_field};
use crate::spec::{Fields, Value};

/// The undo of such a resource precedes the new resources of its kind, so that a port is free.
const EXCLUSIVE: [&str; 4] = ["svc", "pkg", "mount", "exec"];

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
            },
            own,
        )
    };
    groups.into_iter().map(step).collect()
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
    let first = |(step, own): &(Step, Vec<&Entry>)| (step.resource.clone(), own[0].owner.clone());
    let owners: BTreeMap<String, Owner> = steps.iter().map(first).collect();
    let commands: BTreeSet<&str> =
        base.vertices.values().filter_map(|it| set_of(&it.fields)).collect();
    // A package that the agent has installed, or a service that it has started.
    let is_new = |entry: &&&Entry| matches!(&*entry.kind, "pkg" | "svc") && entry.before == false;
    let programs: BTreeSet<&String> =
        entries.iter().filter(is_new).map(|it| &it.owner.resource).collect();
    for (step, own) in steps {
        let owner = &own[0].owner;
        let mut fields = owner.fields();
        // A command cannot judge a configuration that goes as a whole.
        let is_moot =
            set_of(&fields).filter(|command| !commands.contains(command)).is_some_and(|command| {
                let mut words = command.split([' ', '=', '\'', '"']);
                words.any(|word| step.leaving.contains(word.trim_end_matches('/')))
                    || owner.after.iter().chain(&owner.notifies).any(|it| programs.contains(it))
            });
        fields.retain(|name, _| name == VALIDATE && !is_moot);
        fields.insert("entries", Value::Str(format!("{:?}", step.entries)));
        fields.extend(owner.secret.then_some((SECRET, Value::Bool(true))));
        graph.add(id_of(&step.resource), fields, Arc::new(step));
    }
    let refreshes = refreshes(&mut graph, &owners);
    let by_object = by_object(base, &assigned(entries));
    for edges in [by_object, reversed(&owners), by_kind(&graph, &owners, new)] {
        add_unless_cyclic(&mut graph, edges, false);
    }
    add_unless_cyclic(&mut graph, refreshes, true);
    add_sets(&mut graph);
    graph
}

/// Orders the steps of one file, a file before its directory, and each before the resources that
/// go on with its path.
fn by_object(base: &Graph, entries: &[(&str, &Entry)]) -> Edges {
    let mut edges = BTreeSet::new();
    let mut steps: HashMap<&Path, Vec<&str>> = HashMap::new();
    for (resource, entry) in entries {
        let Some(path) = entry.claim.path() else { continue };
        let own = steps.entry(path).or_default();
        if !own.contains(resource) {
            edges.extend(own.last().map(|last| (id_of(last), id_of(resource))));
            own.push(resource);
        }
    }
    for (path, own) in &steps {
        let above = path.ancestors().skip(1).find_map(|parent| steps.get(parent)?.first());
        edges.extend(own.last().zip(above).map(|(own, above)| (id_of(own), id_of(above))));
    }
    for (id, vertex) in &base.vertices {
        let Some(own) = vertex.resource.hints().path.and_then(|it| steps.get(&*it)) else {
            continue;
        };
        // If the command rejects the new text of a line, the old text must stay.
        let is_judged =
            str_field(&vertex.fields, VALIDATE).is_some() && set_of(&vertex.fields).is_none();
        let name = id.to_string();
        if is_judged && id.kind() == "line" && own.contains(&&*name) {
            edges.insert((id.clone(), id_of(&name)));
        } else {
            edges.extend(own.last().map(|last| (id_of(last), id.clone())));
        }
    }
    edges.into_iter().collect()
}

/// The recorded edges, reversed.
fn reversed(owners: &BTreeMap<String, Owner>) -> Edges {
    let pairs = owners.iter().flat_map(|(own, owner)| {
        let after = owner.after.iter().map(move |earlier| (own, earlier));
        after.chain(owner.notifies.iter().map(move |later| (later, own)))
    });
    let known = pairs.filter(|(from, to)| owners.contains_key(*from) && owners.contains_key(*to));
    known.map(|(from, to)| (id_of(from), id_of(to))).collect()
}

/// Any service stops before any package goes, because their names may differ.
fn by_kind(graph: &Graph, owners: &BTreeMap<String, Owner>, new: &BTreeSet<ResourceId>) -> Edges {
    let steps = |kind: &str| -> Vec<ResourceId> {
        owners.keys().filter(|it| Owner::parse(it).kind() == kind).map(|it| id_of(it)).collect()
    };
    let mut edges = Edges::new();
    for kind in EXCLUSIVE {
        let mut later = if kind == "svc" { steps("pkg") } else { Vec::new() };
        later.extend(
            new.iter().filter(|id| id.kind() == kind && graph.vertices.contains_key(id)).cloned(),
        );
        for step in steps(kind) {
            edges.extend(later.iter().map(|later| (step.clone(), later.clone())));
        }
    }
    edges
}

/// The refreshes after the steps. A service may run on after it has left the graph. It then gets a
/// resource that only refreshes it.
fn refreshes(graph: &mut Graph, owners: &BTreeMap<String, Owner>) -> Edges {
    let mut edges = Edges::new();
    for (resource, owner) in owners {
        for target in &owner.notifies {
            let id = Owner::parse(target);
            let fields: Fields = owners.get(target).map(Owner::fields).unwrap_or_default();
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
