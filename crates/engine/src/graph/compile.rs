//! Compiles a graph from two inputs: a parsed graph file (`Program`) and the resources collected
//! from other hosts.
//!
//! If a collected resource has a mistake, the graph still compiles. That resource is left out and
//! reported.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::program::{Collected, EdgeSpec, Program, ResourceSpec};
use super::{Edge, EdgeOrigin, Graph, automatic_edges, cycle, sets};
use quorate_base::diag::{self, Diagnostic};
use quorate_base::ident::ResourceId;
use quorate_base::spec::ReceiveSpec;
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
    compile_kinds(kinds, program, collected).map(|(compiled, _)| compiled)
}

/// Like [`compile`], but also returns the messages that report an invalid resource. The
/// other messages report a resource that is ignored on purpose.
pub fn compile_counting(
    program: &Program,
    collected: &[Collected],
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    compile_kinds(builtin::all(), program, collected)
}

fn compile_kinds(
    kinds: &[&Kind],
    program: &Program,
    collected: &[Collected],
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    let mut compiled = Compiled::default();
    compiled.graph.name.clone_from(&program.name);
    compiled.graph.default_locks.clone_from(&program.default_locks);
    let stated = stated_edges(program);
    let mut mistakes = cycle::declared_cycles(&stated);
    let here = |spec: &&ResourceSpec| !spec.export.as_ref().is_some_and(|export| export.hidden);
    // Build the map of vertices with `Iterator::collect`. This uses less memory than inserting the
    // vertices one by one.
    let built = program.resources.iter().filter(here).filter_map(|spec| {
        let vertex = local_vertex(kinds, spec).map_err(|found| mistakes.extend(found)).ok()?;
        Some((spec.id.clone(), Arc::new(vertex)))
    });
    compiled.graph.vertices = built.collect();
    if !mistakes.is_empty() {
        diag::sort(&mut mistakes);
        return Err(mistakes);
    }
    let mut invalid = Vec::new();
    // The exports of Puppet go to its compiler.
    for one in collected.iter().filter(|it| it.id.kind() != names::PUPPET) {
        if let Err(left_out) = add_collected(kinds, &mut compiled.graph, one) {
            if let LeftOut::Invalid(message) = &left_out {
                invalid.push(message.clone());
            }
            let (LeftOut::Ignored(message) | LeftOut::Invalid(message)) = left_out;
            compiled.messages.push(message);
        }
    }
    compiled.graph.edges = declared_edges(&stated, &compiled.graph.vertices);
    compiled.notes = automatic_edges::add(&mut compiled.graph);
    super::written_order::add(&mut compiled.graph, program.resources.iter().map(|spec| &spec.id));
    let between = sets::add_sets(&mut compiled.graph);
    let mistakes = sets::errors(program, &compiled.graph, &between);
    super::packages::add(&mut compiled.graph);
    if mistakes.is_empty() { Ok((compiled, invalid)) } else { Err(mistakes) }
}

/// Builds the vertex for a resource that the graph file declares.
pub(super) fn local_vertex(
    kinds: &[&Kind],
    spec: &ResourceSpec,
) -> Result<Vertex, Vec<Diagnostic>> {
    let resource = without_memory(spec.built_with(kinds)?);
    let receive = |(field, one): (&String, &ReceiveSpec)| (field.clone(), one.receive.clone());
    Ok(Vertex {
        id: spec.id.clone(),
        fields: spec.fields.clone(),
        meta: spec.meta.clone(),
        receives: spec.receives.iter().map(receive).collect(),
        origin: Origin::Local,
        resource,
    })
}

/// Returns the resource without any state from earlier runs. In a new graph, every resource starts
/// without state. [`Graph::keep`] then replaces each unchanged resource with its instance from the
/// previous graph. That instance still has its state.
fn without_memory(resource: Arc<dyn Resource>) -> Arc<dyn Resource> {
    resource.fresh().unwrap_or(resource)
}

/// Why a collected resource is not in the graph, with the message for the user.
enum LeftOut {
    /// A local resource has the same name, or the kind is unknown.
    Ignored(String),
    Invalid(String),
}

fn add_collected(kinds: &[&Kind], graph: &mut Graph, one: &Collected) -> Result<(), LeftOut> {
    let from: Vec<&str> = one.from.iter().map(|host| host.as_str()).collect();
    let from = from.join(", ");
    let refuse = |why: &str| {
        Err(LeftOut::Invalid(format!("XC07 {} from {from} is not applied: {why}", one.id)))
    };
    if let Some(present) = graph.vertices.get(&one.id) {
        return match present.origin {
            Origin::Local => Err(LeftOut::Ignored(format!(
                "XC02 {} from {from} is ignored, because a local resource has the same name",
                one.id
            ))),
            Origin::Collected { .. } => {
                refuse("a resource with this kind and name was already collected")
            }
        };
    }
    if !kinds.iter().any(|kind| kind.name() == one.id.kind()) {
        return Err(LeftOut::Ignored(format!(
            "XC12 {} from {from} is ignored: this version of quorate does not know its kind",
            one.id
        )));
    }
    let vertex = match collected_vertex(kinds, one) {
        Ok(vertex) => vertex,
        Err(mistakes) => {
            let why: Vec<String> = mistakes.into_iter().map(|mistake| mistake.message).collect();
            return refuse(&why.join("; "));
        }
    };
    graph.vertices.insert(one.id.clone(), Arc::new(vertex));
    Ok(())
}

/// Builds the vertex for a collected resource. The error lists the invalid fields. That list is
/// empty if the resource's kind is unknown.
pub(super) fn collected_vertex(
    kinds: &[&Kind],
    one: &Collected,
) -> Result<Vertex, Vec<FieldError>> {
    Ok(Vertex {
        id: one.id.clone(),
        fields: one.fields.clone(),
        meta: one.meta.clone(),
        receives: BTreeMap::new(),
        origin: Origin::Collected { from: one.from.clone(), within: one.within.clone() },
        resource: without_memory(one.built_with(kinds)?),
    })
}

/// Returns the edges listed under `edges`, plus an edge from sender to receiver for each `recv`.
pub fn stated_edges(program: &Program) -> Vec<EdgeSpec> {
    let hidden = |spec: &ResourceSpec| spec.export.as_ref().is_some_and(|export| export.hidden);
    let receivers = program.resources.iter().filter(|spec| !hidden(spec));
    let implied = receivers.flat_map(|spec| {
        spec.receives.values().map(|one| EdgeSpec {
            name: None,
            from: one.receive.from.clone(),
            to: spec.id.clone(),
            notify: false,
            from_span: one.from_span,
            to_span: one.span,
        })
    });
    program.edges.iter().cloned().chain(implied).collect()
}

/// Returns each declared edge that connects two resources in the graph. An edge is left out while
/// one of its resources has not been collected yet.
///
/// Edges with the same `from` and `to` are duplicates, and are merged into one edge. If any
/// duplicate has the `notify` flag, the merged edge gets the flag too. An edge can have an optional
/// `name`. The merged edge takes its name from the first duplicate that has a name.
fn declared_edges(
    stated: &[EdgeSpec],
    vertices: &BTreeMap<ResourceId, Arc<Vertex>>,
) -> BTreeMap<(ResourceId, ResourceId), Edge> {
    let mut edges: BTreeMap<(ResourceId, ResourceId), Edge> = BTreeMap::new();
    for spec in stated {
        if !vertices.contains_key(&spec.from) || !vertices.contains_key(&spec.to) {
            continue;
        }
        let edge = edges.entry((spec.from.clone(), spec.to.clone())).or_insert_with(|| Edge {
            notify: false,
            origin: EdgeOrigin::Declared,
            name: None,
        });
        // A probe checks again after each change before it.
        edge.notify |= spec.notify || spec.to.kind() == names::PROBE;
        if edge.name.is_none() {
            edge.name.clone_from(&spec.name);
        }
    }
    edges
}
