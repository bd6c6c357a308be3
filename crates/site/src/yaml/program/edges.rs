//! Reads the `edges` of a file. The module `checks` verifies that the resources at both ends exist.

use super::resource::ReadSoFar;
use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Span, nearest};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::EdgeSpec;
use quorate_kinds::kind::Kind;

pub(crate) const KEYS: [&str; 4] = ["name", "from", "to", "notify"];
pub(crate) const END_KEYS: [&str; 2] = ["kind", "name"];

/// Reads the `edges:` section of a graph file, and appends each edge to the given vector. An edge
/// with a missing or invalid `from` or `to` is reported and skipped.
pub(crate) fn read(
    kinds: &[&Kind],
    shelf: &ReadSoFar,
    value: &Node,
    edges: &mut Vec<EdgeSpec>,
    sink: &mut Findings,
) {
    let reader = Reader { kinds, shelf };
    for item in expect::list(value, "`edges`", "of edges", sink) {
        edges.extend(reader.edge(item, sink));
    }
}

struct Reader<'a> {
    kinds: &'a [&'a Kind],
    shelf: &'a ReadSoFar,
}

impl Reader<'_> {
    fn edge(&self, item: &Node, sink: &mut Findings) -> Option<EdgeSpec> {
        let entries = expect::map(item, "an edge", "with `from` and `to`", sink)?;
        let (mut name, mut notify) = (None, false);
        let (mut ends, mut given) = ([None, None], [false, false]);
        for Entry { key, value } in entries {
            match &*key.text {
                "name" | "notify" if value.is_null() => {}
                "name" => name = scalar::text("name", value, sink),
                "notify" => notify = scalar::boolean("notify", value, sink).unwrap_or(false),
                "from" => (given[0], ends[0]) = (true, self.end("from", value, sink)),
                "to" => (given[1], ends[1]) = (true, self.end("to", value, sink)),
                _ => {
                    sink.unknown_key("", key, " in an edge", KEYS);
                    // A misspelling such as `frm` gets only one error. Do not also report that
                    // `from` is missing.
                    match nearest(&key.text, KEYS) {
                        Some("from") => given[0] = true,
                        Some("to") => given[1] = true,
                        _ => {}
                    }
                }
            }
        }
        for (key, given) in ["from", "to"].into_iter().zip(given) {
            if !given {
                let found = Diagnostic::error(item.span, format!("the edge has no `{key}`"));
                sink.add(found.with_help(format!("add `{key}: {{kind: KIND, name: NAME}}`")));
            }
        }
        let [from, to] = ends;
        let ((from, from_span), (to, to_span)) = (from?, to?);
        Some(EdgeSpec { name, from, to, notify, from_span, to_span })
    }

    /// Reads one end of an edge (`from` or `to`). Returns the ID of the resource at that end, and
    /// the source position of the resource's name.
    fn end(&self, which: &str, value: &Node, sink: &mut Findings) -> Option<(ResourceId, Span)> {
        let subject = format!("`{which}`");
        let help = "write it as `{kind: KIND, name: NAME}`";
        let entries = expect::map_or(value, &subject, "with `kind` and `name`", help, sink)?;
        let (mut kind, mut name) = (None, None);
        let before = sink.mark();
        for Entry { key, value } in entries {
            match &*key.text {
                "kind" | "name" if value.is_null() => {}
                "kind" => {
                    kind = scalar::text("kind", value, sink).map(|kind| (kind, value.span));
                }
                "name" => name = scalar::text("name", value, sink).map(|name| (name, value.span)),
                _ => sink.unknown_key("", key, &format!(" in {subject} of an edge"), END_KEYS),
            }
        }
        if sink.mark() == before && (kind.is_none() || name.is_none()) {
            let lacks = if kind.is_none() { "kind" } else { "name" };
            let message = format!("{subject} of an edge has no `{lacks}`");
            sink.add(Diagnostic::error(value.span, message));
        }
        let (kind, span) = kind?;
        let kind = self.kind(kind, span, sink)?;
        let (name, span) = name?;
        Some((ResourceId::new(kind, name), span))
    }

    /// Returns `name` if it is a known resource kind. Otherwise reports an error and returns
    /// `None`.
    fn kind(&self, name: String, span: Span, sink: &mut Findings) -> Option<String> {
        if self.kinds.iter().any(|kind| kind.name() == name) {
            return Some(name);
        }
        // If the unknown kind was already reported under `resources`, do not report it again for an
        // edge.
        if !self.shelf.unknown_kinds.contains(&name) {
            expect::refuse_kind(self.kinds, "", &name, span, sink);
        }
        None
    }
}
