//! Converts the text of a graph file to a [`Program`], and finds all mistakes with their positions.
//!
//! Unknown content is always an error. The file format comes from the configuration tool mgmt, but
//! mgmt is less strict. It silently ignores misspelt keys, extra YAML documents and the key `meta`.

use std::rc::Rc;

use quorate_base::diag::{self, Diagnostic};
use quorate_engine::graph::Program;
use quorate_kinds::builtin;
use quorate_kinds::kind::Kind;
use quorate_template::CollectRule;

pub(crate) mod expect;
pub(crate) mod findings;
pub(crate) mod habits;
pub(crate) mod keys;
mod notation;
pub(crate) mod program;
pub mod rules;
pub(crate) mod scalar;
pub mod schema;
pub(crate) mod traps;
pub(crate) mod tree;

pub use schema::{editor_schema, role_schema, schema, site_schema};

use self::findings::Findings;
pub use self::rules::policy::{policy, policy_text};
use self::tree::node::Node;

/// The maximum size of a YAML text, in bytes. A graph of this size can declare a hundred thousand
/// small `file` resources.
pub const TEXT_BYTES_MAX: usize = 32 << 20;

/// Parses the text of a graph file. Finds all mistakes in one call, and sorts them by position. The
/// checks cover the syntax, keys, field values, duplicate names, edges to missing resources, and
/// cycles. The program is returned only if there are no errors; warnings are allowed.
///
/// A file that starts with `language` is an error here. [`crate::expand`] reads such files.
pub fn parse(text: &str) -> (Option<Program>, Vec<Diagnostic>) {
    parse_with(builtin::all(), text)
}

/// Parses a text to its tree, with the same messages about the syntax as [`parse`].
pub(crate) fn parse_tree(text: &str) -> (Option<Rc<Node>>, Vec<Diagnostic>) {
    let mut sink = Findings::default();
    let root = tree::parser::document(text, &mut sink);
    tree::syntax_errors::explain(text, &mut sink.found);
    if sink.errors > 0 {
        sink.found.extend(tree::syntax_errors::strange_space(text));
    }
    (root, sink.found)
}

/// Like [`parse`], but supports only the resource kinds in `kinds`.
pub fn parse_with(kinds: &[&Kind], text: &str) -> (Option<Program>, Vec<Diagnostic>) {
    read_with(kinds, text, &mut Findings::default())
}

/// Like [`parse`], but a part of a template that can only fail is an error, not a warning.
pub fn parse_strictly(text: &str) -> (Option<Program>, Vec<Diagnostic>) {
    read_with(builtin::all(), text, &mut Findings::strict())
}

fn read_with(
    kinds: &[&Kind],
    text: &str,
    sink: &mut Findings,
) -> (Option<Program>, Vec<Diagnostic>) {
    let program = tree::parser::document(text, sink).map(|root| program::read(kinds, root, sink));
    let mut found = std::mem::take(&mut sink.found);
    let errors = sink.errors;
    found.iter_mut().for_each(Diagnostic::tolerate);
    tree::syntax_errors::explain(text, &mut found);
    if errors > 0
        && let Some(space) = tree::syntax_errors::strange_space(text)
    {
        found.push(space);
    }
    diag::sort(&mut found);
    (program.filter(|_| errors == 0), found)
}

/// Reads a file that contains only collect rules. The rules are returned only if there are no
/// errors; warnings are allowed.
pub fn rules(text: &str) -> (Option<Vec<CollectRule>>, Vec<Diagnostic>) {
    read_rules(text, Findings::default())
}

/// Like [`rules()`], but a part of a template that can only fail is an error, not a warning.
pub fn rules_strictly(text: &str) -> (Option<Vec<CollectRule>>, Vec<Diagnostic>) {
    read_rules(text, Findings::strict())
}

fn read_rules(text: &str, mut sink: Findings) -> (Option<Vec<CollectRule>>, Vec<Diagnostic>) {
    let rules = tree::parser::document(text, &mut sink)
        .map(|root| rules::side(builtin::all(), &root, &mut sink));
    let Findings { mut found, errors, .. } = sink;
    found.iter_mut().for_each(Diagnostic::tolerate);
    diag::sort(&mut found);
    (rules.filter(|_| errors == 0), found)
}

/// Returns all errors and warnings for a file, as `quorate check` prints them. Even if this
/// function finds no errors, a host can still reject the file. This happens if a resource is
/// declared twice, and both declarations apply to that host. An invalid export never causes a
/// rejection, because the export is left out of the graph.
pub fn check(text: &str) -> Vec<Diagnostic> {
    parse(text).1
}

#[cfg(test)]
mod tests;
