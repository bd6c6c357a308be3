//! Finds valid resources that do not do what their author expects.
//!
//! In a site, these are mistakes. A plain graph file gets warnings, and only from `quorate check`.

use std::collections::HashMap;
use std::path::Path;

use super::findings::Findings;
use super::scalar;
use super::tree::node::{Data, Entry};
use quorate_base::diag::Diagnostic;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::kind::str_field;

pub(crate) const USE_TEMPLATE: &str = "to fill in its `{{ … }}`, write `template` in place of \
     `source`; to copy it as it is, write `fragments: [PATH]`";
const ADD_SLASH: &str = "for a directory, end the path with a slash";

/// The meta parameters that count milliseconds, each with the smallest plausible number.
const MILLISECONDS: [(&str, i64); 2] = [("timeout", 1000), ("delay", 100)];

/// Finds the numbers in `meta` that were probably meant as seconds.
pub(crate) fn check_milliseconds(declaration: &[Entry], sink: &mut Findings) {
    let meta = declaration.iter().find(|entry| &*entry.key.text == "meta");
    let Some(Data::Map(entries)) = meta.map(|entry| &entry.value.data) else { return };
    for Entry { key, value } in entries {
        if let Some((name, least)) = MILLISECONDS.iter().find(|(name, _)| **name == *key.text)
            && let Some(Ok(count)) = value.text().map(scalar::whole)
            && (1..*least).contains(&count)
        {
            let message = format!("`{name}: {count}` in `meta` means {count} milliseconds");
            let help = format!("add a unit: `{count}s` or `{count}ms`");
            sink.add(Diagnostic::mistake(value.span, message).with_help(help));
        }
    }
}

/// Whether the name of a file marks it as a template.
pub(crate) fn has_template_suffix(path: &str) -> bool {
    [".j2", ".jinja", ".jinja2"].iter().any(|suffix| path.ends_with(suffix))
}

/// The warnings about the fields of one resource.
pub(crate) fn of_resource(spec: &ResourceSpec) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut warn = |field, message: &str, help: &str| {
        let message = format!("{}: {message}", spec.id);
        found.push(Diagnostic::mistake(spec.place(Some(field)), message).with_help(help));
    };
    let text = |field| str_field(&spec.fields, field).unwrap_or_default();

    if text("owner").contains(':') {
        warn("owner", "`owner` takes only a user", "move the part after the colon to `group`");
    }
    if spec.id.kind() == "exec" && text("shell").contains(' ') && !has_any(spec, &["cmd", "script"])
    {
        let help = "put the command in `cmd`, and write `shell: /bin/sh`";
        warn("shell", "`shell` names a shell, not the command", help);
    }

    let Some(path) = path_of(spec) else { return found };
    if has_template_suffix(text("source"))
        && !has_template_suffix(path)
        && !has_any(spec, &["symlink"])
    {
        warn("source", "`source` copies this template as it is", USE_TEMPLATE);
    }
    if is_empty_executable(spec) {
        let help = format!("{ADD_SLASH}; for an empty file, add `content: \"\"`");
        warn("path", "this is an executable file without content", &help);
    }
    if path.ends_with('/') && owner_may_execute(spec) == Some(false) && !has_any(spec, &["recurse"])
    {
        let message = "with this mode, the owner cannot enter the directory";
        warn(
            "mode",
            message,
            "add the execute bits, as in `0755`; if you mean it, write `u=rw,go=`",
        );
    }
    if path.ends_with('/') && spec.fields.keys().all(|field| field == "path") {
        warn(
            "path",
            "nothing creates this directory",
            "add `state: exists`, or else `state: undefined`",
        );
    }
    found
}

/// Finds each `file` without a final slash that has other resources below its path.
pub(crate) fn check_parents(program: &Program, sink: &mut Findings) {
    let local = program.resources.iter().filter(|spec| spec.hosts.is_none());
    // An executable one already has its warning.
    let parents = local.clone().filter(|spec| is_bare_file(spec) && !is_empty_executable(spec));
    let mut parents: HashMap<_, _> =
        parents.filter_map(|it| Some((Path::new(path_of(it)?), it))).collect();
    if parents.is_empty() {
        return;
    }

    for child in local {
        let Some(path) = path_of(child) else { continue };
        for parent in Path::new(path).ancestors().skip(1).filter_map(|it| parents.remove(it)) {
            let message = format!("{} is a regular file, but {} is inside it", parent.id, child.id);
            let found = Diagnostic::mistake(parent.span, message);
            sink.add(found.with_related(child.span, "declared here").with_help(ADD_SLASH));
        }
    }
}

fn has_any(spec: &ResourceSpec, fields: &[&str]) -> bool {
    fields.iter().any(|field| spec.fields.contains_key(field) || spec.receives.contains_key(*field))
}

/// The path of a `file` that is to exist on this host, if one text gives all of it.
fn path_of(spec: &ResourceSpec) -> Option<&str> {
    let is_known = spec.id.kind() == "file"
        && !spec.is_stand_in()
        && spec.export.as_ref().is_none_or(|export| !export.hidden)
        && str_field(&spec.fields, "state") != Some("absent")
        && !has_any(spec, &["dirname", "basename"]);
    is_known.then(|| str_field(&spec.fields, "path").unwrap_or(spec.id.name()))
}

/// Whether a resource is a regular file, and says nothing about its content.
fn is_bare_file(spec: &ResourceSpec) -> bool {
    !has_any(spec, &["content", "source", "template", "fragments", "url"])
        && path_of(spec).is_some_and(|path| !path.ends_with('/'))
}

fn is_empty_executable(spec: &ResourceSpec) -> bool {
    is_bare_file(spec)
        && str_field(&spec.fields, "state") == Some("exists")
        && owner_may_execute(spec) == Some(true)
}

/// `None` unless the mode is octal.
fn owner_may_execute(spec: &ResourceSpec) -> Option<bool> {
    let mode = u32::from_str_radix(str_field(&spec.fields, "mode")?, 8).ok()?;
    Some(mode & 0o100 != 0)
}
