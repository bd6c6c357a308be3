//! Tells whether a path names YAML or a program in mcl.

use std::path::Path;

use quorate_agent::graph_file::read;
use quorate_exchange::deploys::SITE_FILE;
use quorate_site::mcl::METADATA;
use quorate_site::{expand, yaml};

/// Whether a path is a graph file in YAML, or a directory with one.
pub fn has_graph(path: &Path) -> bool {
    let is_graph = |path: &Path| {
        let text = read::read(path).unwrap_or_default();
        expand::is_site(&text) || yaml::parse(&text).0.is_some()
    };
    let Ok(entries) = path.read_dir() else { return is_graph(path) };
    let mut files = entries.flatten().map(|entry| entry.path());
    files.any(|path| {
        path.ends_with(SITE_FILE)
            || (path.extension().is_some_and(|end| end == "yaml") && is_graph(&path))
    })
}

pub fn is_named_as_program(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "mcl")
        || path.ends_with(METADATA)
        || ["main.mcl", METADATA].iter().any(|file| path.join(file).is_file())
}

/// Whether a path names a program. What was a graph file before stays one.
pub fn is_program(path: &Path) -> bool {
    is_named_as_program(path) && !has_graph(path)
}

/// Rejects a program where only a site can go.
pub(crate) fn must_be_in_a_site(path: &Path) -> Result<(), String> {
    if !is_program(path) {
        return Ok(());
    }
    Err(format!(
        "{} is a program in mcl; make it a role, and pass the directory of its site:\n  \
         site/site.yaml            {{language: 3, graph: site, roles: [main]}}\n  \
         site/roles/main/role.mcl  the program, with its other files beside it",
        path.display()
    ))
}
