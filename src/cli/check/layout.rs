//! Finds the site that a path belongs to, and the files of a site that are in the wrong place.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cli::inventory::Listed;
use quorate_agent::graph_file::read;
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::deploy::source;
use quorate_fleet::findings::Findings;
use quorate_site::expand::Source;

/// The directory of the site, if `path` is a part of one of its roles. A role can only be checked
/// with the variables, groups and other roles of its site.
pub(super) fn site_around(path: &Path) -> Result<Option<PathBuf>, String> {
    let Ok(absolute) = path.canonicalize() else { return Ok(None) };
    let is_graph = || path.join(SITE_FILE).exists() || (path.is_file() && has_graph_name(path));
    let has_site =
        |roles: &&Path| roles.ends_with("roles") && roles.with_file_name(SITE_FILE).is_file();

    match path.ancestors().chain(absolute.ancestors()).find(has_site) {
        Some(roles) if !is_graph() => {
            let site = roles.parent().filter(|site| !site.is_empty());
            Ok(Some(site.unwrap_or(Path::new(".")).to_owned()))
        }
        None if path.ends_with("role.yaml") && !is_graph() => Err(format!(
            "{} is a role without a site; move it to roles/NAME/ next to a {SITE_FILE}",
            path.display()
        )),
        _ => Ok(None),
    }
}

pub(super) fn has_graph_name(path: &Path) -> bool {
    read::read(path).is_ok_and(|text| text.lines().any(|line| line.starts_with("graph:")))
}

/// The next step for a directory without a graph file.
pub(super) fn help_for_directory(directory: &Path) -> String {
    let others = ["site.yml", "Site.yaml", "main.yaml", "main.yml"];
    match others.iter().find(|name| directory.join(name).is_file()) {
        Some(name) => format!("rename {name} to {SITE_FILE}"),
        None => "name a graph file, or start a site with `quorate new DIR`".to_owned(),
    }
}

/// Reports a directory that is too large for `deploy` and `apply`.
pub(super) fn check_size(directory: &Path, hosts: &[Listed], findings: &mut Findings) {
    if let Some(why) = source::excess(directory, hosts.iter().map(|host| &host.me.host)) {
        let start = Span { line: 1, column: 1, ..Span::default() };
        let sources = Sources::of(&directory.display().to_string(), String::new());
        findings.add(None, &Arc::new(sources), [&Diagnostic::error(start, why.to_string())]);
    }
}

/// Warns about the files that Ansible would load because of their place.
pub(super) fn check_unread_files(graph_file: &Path, source: &Source, findings: &mut Findings) {
    for (folder, hosts) in [("group_vars", "{groups: NAME}"), ("host_vars", "[NAME]")] {
        let entries = std::fs::read_dir(graph_file.with_file_name(folder));
        let names =
            entries.into_iter().flatten().flatten().flat_map(|it| it.file_name().into_string());
        let paths =
            names.filter(|name| !name.starts_with('.')).map(|name| format!("{folder}/{name}"));
        let is_read =
            |path: &String| source.paths().iter().any(|read| Path::new(read).starts_with(path));
        let Some(path) = paths.filter(|path| !is_read(path)).min() else { continue };

        let start = Span { line: 1, column: 1, ..Span::default() };
        let help = format!(
            "name it under `vars`, or add `{{hosts: {hosts}, set: {path}}}` to `overrides`"
        );
        let found = Diagnostic::warning(start, format!("nothing reads {path}")).with_help(help);
        let name = graph_file.with_file_name(path).display().to_string();
        findings.add(None, &Arc::new(Sources::of(&name, String::new())), [&found]);
    }
}
