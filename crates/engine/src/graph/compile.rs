//! Compiles the graph of one host from its program and its collected resources.
//!
//! The *program* lists the resources and edges that the site declares for this host. *Collected*
//! resources are exports of other hosts that a collect rule has selected. Each resource becomes a
//! *vertex*, and the finished graph goes to the scheduler.
//!
//! An edge makes one resource run after another. The site *declares* some edges, and the compiler
//! adds *automatic* ones, for example from a directory to its files.
//!
//! A mistake in the program fails the compilation. A mistake in a collected resource does not: that
//! resource is left out and reported.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::program::{Collected, EdgeSpec, Program, ResourceSpec};
use super::{Edge, EdgeOrigin, Graph, automatic_edges, cycle, packages, sets, written_order};
use quorate_base::diag::{self, Diagnostic};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{FieldError, Kind, Origin, Resource, Vertex};
use quorate_kinds::{builtin, names};

/// A compiled graph, with messages about the resources and edges that the compiler left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compiled {
    /// The graph, ready for the engine.
    pub graph: Graph,
    /// One message for each collected resource that was left out, with the reason. These messages
    /// appear in the status and in the log.
    pub messages: Vec<String>,
    /// One message for each automatic edge that was left out, with the reason. These messages go to
    /// the debug log.
    pub notes: Vec<String>,
}

/// Builds all resources that apply on this host, and orders them. The error lists every mistake in
/// the file with its position, in the order of the file.
pub fn compile(program: &Program, collected: &[Collected]) -> Result<Compiled, Vec<Diagnostic>> {
    compile_with(builtin::all(), program, collected)
}

/// Like [`compile`], but supports only the resource kinds in `kinds`.
pub fn compile_with(
    kinds: &[&Kind],
    program: &Program,
    collected: &[Collected],
) -> Result<Compiled, Vec<Diagnostic>> {
    let (compiled, _invalid) = build_graph(kinds, program, collected)?;
    Ok(compiled)
}

/// Like [`compile`], but also returns those of the messages that report an invalid resource. The
/// other messages report a resource that is ignored on purpose.
pub fn compile_reporting_invalid(
    program: &Program,
    collected: &[Collected],
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    build_graph(builtin::all(), program, collected)
}

/// Returns the compiled graph, and the messages about invalid collected resources.
fn build_graph(
    kinds: &[&Kind],
    program: &Program,
    collected: &[Collected],
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    let mut compiled = Compiled::default();
    compiled.graph.name.clone_from(&program.name);
    compiled.graph.default_locks.clone_from(&program.default_locks);

    // Cycles and invalid resources are reported together, so that the user can fix all at once.
    let declared_edges = stated_edges(program);
    let mut mistakes = cycle::declared_cycles(&declared_edges);
    compiled.graph.vertices = build_local_vertices(kinds, program, &mut mistakes);
    if !mistakes.is_empty() {
        diag::sort(&mut mistakes);
        return Err(mistakes);
    }

    // Collected resources come second, because a local resource with the same name wins.
    let invalid_messages = add_collected_vertices(kinds, collected, &mut compiled);

    // The declared edges come first, because a later edge is skipped if it would close a cycle.
    let graph = &mut compiled.graph;
    graph.edges = merge_declared_edges(&declared_edges, &graph.vertices);
    compiled.notes = automatic_edges::add_edges(graph);

    // Several edits of one file, such as `line` resources, run in the order of their declaration.
    written_order::add_edges(graph, program.resources.iter().map(|spec| &spec.id));

    // Files that share a `validate` command without a `%s` placeholder, such as `nginx -t`, form a
    // *set*. Each set gets a vertex that runs the command once, after all of its files.
    let set_conflicts = sets::add_sets(graph);
    let mistakes = sets::conflict_errors(program, graph, &set_conflicts);

    // Packages run after their repositories. These edges come last, so that in a cycle they are the
    // ones to be skipped.
    packages::add_edges(graph);

    if mistakes.is_empty() { Ok((compiled, invalid_messages)) } else { Err(mistakes) }
}

/// Returns the resources of the program that this host applies. A *hidden* export (`@@`) is only
/// offered to other hosts, so it is left out.
fn local_resources(program: &Program) -> impl Iterator<Item = &ResourceSpec> {
    program.resources.iter().filter(|spec| spec.export.as_ref().is_none_or(|export| !export.hidden))
}

/// Builds a vertex for each valid local resource, and adds the errors of the others to `mistakes`.
fn build_local_vertices(
    kinds: &[&Kind],
    program: &Program,
    mistakes: &mut Vec<Diagnostic>,
) -> BTreeMap<ResourceId, Arc<Vertex>> {
    // Collecting into the map uses less memory than inserting the vertices one by one.
    local_resources(program)
        .filter_map(|spec| match local_vertex(kinds, spec) {
            Ok(vertex) => Some((spec.id.clone(), Arc::new(vertex))),
            Err(errors) => {
                mistakes.extend(errors);
                None
            }
        })
        .collect()
}

/// Builds the vertex for a resource that the graph file declares.
pub(super) fn local_vertex(
    kinds: &[&Kind],
    spec: &ResourceSpec,
) -> Result<Vertex, Vec<Diagnostic>> {
    let resource = without_run_state(spec.built_with(kinds)?);
    let receives = spec.receives.iter().map(|(field, recv)| (field.clone(), recv.receive.clone()));
    Ok(Vertex {
        id: spec.id.clone(),
        fields: spec.fields.clone(),
        meta: spec.meta.clone(),
        receives: receives.collect(),
        origin: Origin::Local,
        resource,
    })
}

/// Returns the resource without any state from earlier runs, which a cached instance may have. An
/// unchanged resource gets its state back later, from `reuse_unchanged_vertices`.
fn without_run_state(resource: Arc<dyn Resource>) -> Arc<dyn Resource> {
    resource.fresh().unwrap_or(resource)
}

/// Why a collected resource is not in the graph, with the message for the user. Each message starts
/// with a diagnostic code, such as `XC02`.
enum LeftOut {
    /// A local resource has the same name, or the kind is unknown.
    Ignored(String),
    /// Its fields have mistakes, or its name was collected twice.
    Invalid(String),
}

/// Adds the collected resources to the graph, or a message for each that is left out. Returns a
/// copy of the messages about invalid resources.
fn add_collected_vertices(
    kinds: &[&Kind],
    collected: &[Collected],
    compiled: &mut Compiled,
) -> Vec<String> {
    let mut invalid = Vec::new();
    for resource in collected {
        // Puppet's own compiler collects these, so they get no vertex here.
        if resource.id.kind() == names::PUPPET {
            continue;
        }
        match add_collected_vertex(kinds, &mut compiled.graph, resource) {
            Ok(()) => {}
            Err(LeftOut::Ignored(message)) => compiled.messages.push(message),
            Err(LeftOut::Invalid(message)) => {
                invalid.push(message.clone());
                compiled.messages.push(message);
            }
        }
    }
    invalid
}

fn add_collected_vertex(
    kinds: &[&Kind],
    graph: &mut Graph,
    collected: &Collected,
) -> Result<(), LeftOut> {
    let id = &collected.id;
    let hosts: Vec<&str> = collected.from.iter().map(|host| host.as_str()).collect();
    let hosts = hosts.join(", ");
    let invalid =
        |reason: &str| LeftOut::Invalid(format!("XC07 {id} from {hosts} is not applied: {reason}"));

    if let Some(existing) = graph.vertices.get(id) {
        return Err(match existing.origin {
            Origin::Local => LeftOut::Ignored(format!(
                "XC02 {id} from {hosts} is ignored, because a local resource has the same name"
            )),
            Origin::Collected { .. } => {
                invalid("a resource with this kind and name was already collected")
            }
        });
    }
    if !kinds.iter().any(|kind| kind.name() == id.kind()) {
        return Err(LeftOut::Ignored(format!(
            "XC12 {id} from {hosts} is ignored: this version of quorate does not know its kind"
        )));
    }

    let vertex = collected_vertex(kinds, collected).map_err(|mistakes| {
        let reasons: Vec<String> = mistakes.into_iter().map(|mistake| mistake.message).collect();
        invalid(&reasons.join("; "))
    })?;
    graph.vertices.insert(id.clone(), Arc::new(vertex));
    Ok(())
}

/// Builds the vertex for a collected resource. The error lists the invalid fields. That list is
/// empty if the resource's kind is unknown.
pub(super) fn collected_vertex(
    kinds: &[&Kind],
    collected: &Collected,
) -> Result<Vertex, Vec<FieldError>> {
    Ok(Vertex {
        id: collected.id.clone(),
        fields: collected.fields.clone(),
        meta: collected.meta.clone(),
        receives: BTreeMap::new(),
        origin: Origin::Collected {
            from: collected.from.clone(),
            within: collected.within.clone(),
        },
        resource: without_run_state(collected.built_with(kinds)?),
    })
}

/// Returns the declared edges: those listed under `edges`, and one for each field that receives its
/// value from another resource (`recv`), so that the sender runs first.
pub fn stated_edges(program: &Program) -> Vec<EdgeSpec> {
    let mut edges = program.edges.to_vec();
    for receiver in local_resources(program) {
        for recv in receiver.receives.values() {
            edges.push(EdgeSpec {
                name: None,
                from: recv.receive.from.clone(),
                to: receiver.id.clone(),
                notify: false,
                from_span: recv.from_span,
                to_span: recv.span,
            });
        }
    }
    edges
}

/// Turns the declared edges into those of the graph, which has at most one edge for each pair of
/// resources. A merged edge notifies if any of its duplicates does, and takes the first name.
fn merge_declared_edges(
    declared: &[EdgeSpec],
    vertices: &BTreeMap<ResourceId, Arc<Vertex>>,
) -> BTreeMap<(ResourceId, ResourceId), Edge> {
    let mut edges = BTreeMap::new();
    for spec in declared {
        // An edge may name a resource that has not been collected yet.
        if !vertices.contains_key(&spec.from) || !vertices.contains_key(&spec.to) {
            continue;
        }

        let edge = edges.entry((spec.from.clone(), spec.to.clone())).or_insert_with(|| Edge {
            notify: false,
            origin: EdgeOrigin::Declared,
            name: None,
        });
        // A `probe` (a health check) runs again after each change of a predecessor, so every edge
        // to a probe notifies.
        edge.notify |= spec.notify || spec.to.kind() == names::PROBE;
        if edge.name.is_none() {
            edge.name.clone_from(&spec.name);
        }
    }
    edges
}
