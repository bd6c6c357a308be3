//! Protects this machine from plain processes that the user has not asked for. They take only the
//! first site and the etcd example, which write nothing outside their cluster's directory.
//!
//! A file is recognised by the name of its graph, so that a reader may copy and edit it. This
//! guards against accidents, not against a file that is meant to do harm.

use std::sync::LazyLock;

use regex::bytes::Regex;

use crate::engine::Engine;
use crate::paths::Exit;
use crate::project::{EMPTY_GRAPH, FIRST_GRAPH, FIRST_SITE, SITE_FILE};

/// The examples whose files such nodes take.
pub(super) const EXAMPLES: [&str; 2] = ["hello", "etcd1"];

/// The line that names the graph of a file.
static GRAPH_LINE: LazyLock<Regex> = LazyLock::new(|| {
    let line = r#"(?mR)^\x{feff}?graph: +["']?([\w-]+)["']?([ \t]+(#.*)?)?$"#;
    Regex::new(line).expect("the pattern is a constant")
});

/// The name after `graph:`.
pub(super) fn graph_name(graph_file: &[u8]) -> Option<&str> {
    str::from_utf8(GRAPH_LINE.captures(graph_file)?.get(1)?.as_bytes()).ok()
}

/// Whether a graph file belongs to one of the [`EXAMPLES`].
pub(super) fn is_example(graph_file: &[u8]) -> bool {
    let name = graph_name(graph_file).unwrap_or_default();
    name == FIRST_GRAPH || matches!(name.strip_prefix("etcd1"), Some("a" | "b" | "c" | "d" | "e"))
}

/// Fails unless the nodes take any site, or `what` is harmless.
pub(super) fn check(engine: &Engine, what: &str, is_harmless: bool) -> anyhow::Result<()> {
    if is_harmless || engine.takes_any_site() {
        return Ok(());
    }
    let text = format!(
        "{what} could change this machine's own files, because the nodes are plain processes. \
         They take only {FIRST_SITE} and the etcd example.\n  \
         To use containers, repair Docker or Podman (see `cargo xtask doctor`), and then run \
         `cluster down` and `cluster up`.\n  \
         To let the nodes change this machine, pass --engine local. That lasts until `cluster down`"
    );
    Err(Exit::error(Exit::CONFLICT, text))
}

/// Like [`check`], for a file that is copied to `path` in a node.
pub(super) fn check_copy(engine: &Engine, path: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let is_graph_file = path.rsplit('/').next() == Some(SITE_FILE);
    let is_empty = bytes.is_empty() || bytes == EMPTY_GRAPH.as_bytes();
    check(engine, &format!("this {path}"), !is_graph_file || is_empty || is_example(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_are_known_by_the_name_of_their_graph() {
        for (text, wanted) in [
            ("language: 3\ngraph: hello\n", true),
            ("\u{feff}graph: \"etcd1e\" # mine\r\nresources: {}\r\n", true),
            ("graph: hello-world\n", false),
            ("graph: etcd1\n", false),
            ("# graph: hello\ngraph: mine\n", false),
            ("graph: mine\nvars:\n  graph: hello\n", false),
            ("resources: {}\n", false),
        ] {
            assert_eq!(is_example(text.as_bytes()), wanted, "{text}");
        }
    }

    #[test]
    fn each_variant_of_the_two_examples_is_known() {
        for path in [
            "examples/hello/site/site.yaml",
            "examples/etcd1/etcd1a.yaml",
            "examples/etcd1/etcd1e.yaml",
            "book/src/edits/etcd1/uncorrected.yaml",
        ] {
            assert!(is_example(&std::fs::read(crate::paths::root().join(path)).unwrap()), "{path}");
        }
    }
}
