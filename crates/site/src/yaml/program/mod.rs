//! Reads the top level of a file: `graph`, `comment`, `resources`, `edges`, `collect`.

pub(crate) mod checks;
pub(crate) mod edges;
pub(crate) mod export;
mod export_health;
pub(crate) mod meta;
mod owners;
mod received;
pub(crate) mod resource;
pub(crate) mod unsupported;

use std::rc::Rc;

use self::resource::ReadSoFar;
use super::rules;
use super::tree::node::{Entry, Node};
use crate::yaml::findings::Findings;
use crate::yaml::{expect, habits, scalar};
use quorate_base::diag::{Diagnostic, nearest, suggest};
use quorate_engine::graph::Program;
use quorate_kinds::kind::Kind;

pub(super) const KEYS: [&str; 5] = ["graph", "comment", "resources", "edges", "collect"];

/// The help for a key that only a site has.
const NEEDS_LANGUAGE: &str = "write `language: 3` as the first key of the file";

/// Converts a YAML document to a [`Program`], and reports all mistakes to `sink`.
pub(super) fn read(kinds: &[&Kind], root: Rc<Node>, sink: &mut Findings) -> Program {
    let span = root.span;
    let Parts { mut program, shelf, named } = parts(kinds, root, sink);
    if named == Some(false) {
        let found = Diagnostic::error(span, "the file has no `graph`");
        sink.add(found.with_help("name the graph in the first line: `graph: NAME`"));
    }
    if named.is_some() {
        checks::check(kinds, &mut program, &shelf, sink);
    }
    program
}

/// The parsed sections of a graph file. They have not yet been checked against each other.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) program: Program,
    pub(super) shelf: ReadSoFar,
    /// Whether the file contains a name for the graph. `None` if the top level is not a map.
    pub(super) named: Option<bool>,
}

/// Reads the top-level sections without checking them against each other.
///
/// The YAML tree of a large file needs more memory than the resulting `Program`. So this function
/// frees each YAML node right after converting it.
pub(super) fn parts(kinds: &[&Kind], root: Rc<Node>, sink: &mut Findings) -> Parts {
    let (mut program, mut shelf) = (Program::default(), ReadSoFar::default());
    let shape = "with `graph: NAME` and `resources:`";
    let Some(entries) = expect::owned_map(root, "a graph file", shape, sink) else {
        sink.advise(
            "start with `language: 3` and `graph: NAME`; `quorate new DIR` writes an example",
        );
        return Parts::default();
    };
    let (mut named, mut edges) = (false, Vec::new());
    for Entry { key, value } in entries {
        match &*key.text {
            "graph" => {
                named = true;
                program.name = graph_name(&value, sink);
            }
            "comment" => {}
            "resources" => resources(kinds, value, &mut program, &mut shelf, sink),
            // Read the edges after the resources. This way, an unknown kind that appears in both a
            // resource and an edge is reported only for the resource.
            "edges" => edges.push(value),
            "collect" => rules::read(kinds, &value, &mut program.collect, sink),
            "remote" => {
                let dead = "`remote` has no effect: graphs do not run over ssh";
                sink.add(Diagnostic::warning(key.span, dead).with_help("remove it"));
            }
            "language" => {
                let found = Diagnostic::error(key.span, "`language` must be the first key");
                sink.add(found.with_help("move it above all other keys of the file"));
            }
            unknown => {
                let found = Diagnostic::error(key.span, format!("unknown key `{unknown}`"));
                sink.add_with_hint(found, || match unknown {
                    "vars" | "overrides" | "groups" | "roles" | "gone" | "rollback" | "forget"
                    | "undocmd" | "confirm" | "assert" | "puppet" => {
                        Some(NEEDS_LANGUAGE.to_owned())
                    }
                    _ if nearest(unknown, ["language", "lang", "version"]).is_some() => {
                        Some(format!("in its place, {NEEDS_LANGUAGE}"))
                    }
                    _ => habits::for_site_key(unknown)
                        .or_else(|| suggest(unknown, KEYS, "known keys")),
                });
            }
        }
    }
    for value in edges {
        edges::read(kinds, &shelf, &value, &mut program.edges, sink);
    }
    Parts { program, shelf, named: Some(named) }
}

pub(crate) fn graph_name(value: &Node, sink: &mut Findings) -> String {
    let name =
        if value.is_null() { Some(String::new()) } else { scalar::text("graph", value, sink) };
    if name.as_deref() == Some("") {
        let found = Diagnostic::error(value.span, "the graph has an empty name");
        sink.add(found.with_help("write `graph: NAME`"));
    }
    name.unwrap_or_default()
}

fn resources(
    kinds: &[&Kind],
    value: Rc<Node>,
    program: &mut Program,
    shelf: &mut ReadSoFar,
    sink: &mut Findings,
) {
    if value.is_null() {
        return;
    }
    let shape = "of kinds, each with a list of resources";
    let Some(entries) = expect::owned_map(value, "`resources`", shape, sink) else {
        return sink.advise(habits::BY_KIND);
    };
    for entry in entries {
        let Some(kind) = expect::kind_with_list(kinds, &entry, sink) else {
            shelf.unknown_kinds.insert(entry.key.text.to_string());
            continue;
        };
        let items = expect::owned_list(entry.value, kind.name(), "of resources", sink);
        program.resources.reserve_exact(items.len());
        for item in items {
            resource::read(kinds, kind, &item, &mut program.resources, shelf, sink);
        }
    }
}
