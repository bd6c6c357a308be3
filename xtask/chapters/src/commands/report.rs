//! Prints progress, warnings and differences.

use super::select::Options;
use crate::document::{At, problem};
use crate::judge::Drift;
use crate::project::{Page, Project, documents};
use crate::render;

pub(crate) fn note(options: &Options, text: &str) {
    if !options.json {
        eprintln!("{}", problem::printable(text));
    }
}

/// Says if new nodes differ from what their header asks for.
pub(super) fn new_nodes(cluster: &crate::run::Real) {
    if let Some(note) = &cluster.note {
        eprintln!("note: {}", problem::printable(note));
    }
}

/// Prints the masked failures that fail nothing.
pub(super) fn print_warnings(project: &Project, warnings: &[Drift]) {
    for warning in warnings {
        annotate(project, "warning", &warning.at, &warning.warning());
        eprint!("{}", warning.warning());
    }
}

/// Prints all differences in one call, so that the output of other threads cannot split them.
pub(super) fn print_drifts(project: &Project, prefix: &str, drifts: &[Drift]) {
    let texts = drifts.iter().map(|drift| format!("{prefix}{}", render::report(project, drift)));
    eprint!("{}", texts.collect::<String>());
}

/// Lets GitHub Actions show an error or a warning at its line.
pub(super) fn annotate(project: &Project, level: &str, at: &At, text: &str) {
    if std::env::var_os("GITHUB_ACTIONS").is_some() {
        let file = project.limit().resolve(&project.root().join(&*at.file)).unwrap_or_default();
        let file = file.strip_prefix(&project.limit().0).unwrap_or(&file).to_string_lossy();
        eprintln!("{}", problem::annotation(level, &file, at.line, text));
    }
}

/// Fails if the book does not use one of its chapters.
pub(super) fn ensure_all_listed(project: &Project, pages: &[Page]) -> anyhow::Result<()> {
    problem::refuse(&documents::unlisted(project, pages)?)
}
