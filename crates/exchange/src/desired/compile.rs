//! Compiles a whole graph from the graph file and the collected resources. The
//! [planner](super::Planner) does this whenever it cannot amend its previous graph.

use std::collections::{BTreeMap, BTreeSet};

use super::overrides::Overrides;
use crate::exports::Collection;
use crate::exports::collector::ImpliedEdges;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_engine::graph::{self, Compiled, GatheredResource, Graph, Program};
use quorate_template::matching::ThisHost;

/// Compiles `program`, the part of the graph file that applies on this host, together with the
/// collected resources. Also returns those of the messages that report an invalid resource.
pub(super) fn compile_graph(
    program: &Program,
    collection: &Collection,
    overrides: &Overrides,
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    let (mut compiled, rejections) = compile_resources(program, collection, overrides)?;
    add_implied_edges(&mut compiled.graph, &collection.implied_edges);
    compiled.graph.gathered = gathered_resources(program, &collection.outdated);
    Ok((compiled, rejections))
}

/// The program and the collected resources can be large, so each is copied only if it must change.
fn compile_resources(
    program: &Program,
    collection: &Collection,
    overrides: &Overrides,
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    if collection.edges.is_empty() && overrides.is_empty() {
        return graph::compile_reporting_invalid(program, &collection.resources);
    }

    let mut program = program.clone();
    program.edges.extend(collection.edges.iter().cloned());
    if overrides.is_empty() {
        return graph::compile_reporting_invalid(&program, &collection.resources);
    }

    let mut collected = collection.resources.clone();
    for resource in &mut program.resources {
        overrides.apply(&resource.id, &mut resource.meta);
    }
    for resource in &mut collected {
        overrides.apply(&resource.id, &mut resource.meta);
    }
    graph::compile_reporting_invalid(&program, &collected)
}

fn add_implied_edges(graph: &mut Graph, implied: &ImpliedEdges) {
    for (edges, notify) in [(&implied.notifying, true), (&implied.ordering, false)] {
        let has = |id: &ResourceId| graph.vertices.contains_key(id);
        let present = edges.iter().filter(|(from, to)| has(from) && has(to)).cloned().collect();
        graph::add_unless_cyclic(graph, present, notify);
    }
}

/// See [`Graph::gathered`].
fn gathered_resources(
    program: &Program,
    outdated: &[ResourceId],
) -> BTreeMap<ResourceId, GatheredResource> {
    let mut gathered = BTreeMap::new();
    for rule in program.full_rules() {
        let (Some(gather), Some(template)) = (&rule.gather, rule.gather_template()) else {
            continue;
        };
        let edges = program.edges.iter().filter(|edge| edge.notify && edge.from == gather.id);
        let mut notifies = Vec::from_iter(edges.map(|edge| edge.to.clone()));
        for reference in &rule.notify {
            if let Reference::Resource(id) = reference {
                notifies.push(id.clone());
            }
        }
        if !notifies.is_empty() {
            let is_outdated = outdated.contains(&gather.id);
            gathered
                .insert(gather.id.clone(), GatheredResource { template, notifies, is_outdated });
        }
    }
    gathered
}

/// Returns a warning if this host's name has the wrong capitalization in a `hosts` list. An example
/// is `Web1` instead of `web1`.
pub(super) fn miscased_host_warning(program: &Program, me: &ThisHost) -> Option<String> {
    let host = &me.host;
    program.name_in_other_case(me).map(|name| {
        format!(
            "`hosts` lists `{name}`, but this host is called `{host}`; names are case-sensitive"
        )
    })
}

/// Reports resources that are declared twice on this host. The parser rejects most duplicates, but
/// allows them if one of the declarations has a `hosts` key. Only those duplicates can reach this
/// function.
pub(super) fn reject_duplicates(program: &Program) -> Result<(), Vec<Diagnostic>> {
    if program.resources.iter().all(|resource| resource.hosts.is_none()) {
        return Ok(());
    }

    let mut seen = BTreeSet::new();
    let mut errors = Vec::new();
    for resource in &program.resources {
        let is_only_exported = resource.export.as_ref().is_some_and(|export| export.hidden);
        if is_only_exported {
            continue;
        }
        if !seen.insert(&resource.id) {
            let message = format!("{} is declared twice for this host", resource.id);
            let error = Diagnostic::error(resource.span, message);
            errors
                .push(error.with_help("change `hosts` so that no host matches both declarations"));
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}
