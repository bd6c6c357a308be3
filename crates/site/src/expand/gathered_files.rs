//! Finds the gathered files that another rule or a resource writes too. The host would then apply
//! neither rule, or only the resource.

use std::collections::HashMap;

use super::resource::is_hidden;
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_engine::graph::Program;
use quorate_kinds::kind;
use quorate_template::FullRule;

/// The kinds that write a file, or a part of one.
const WRITERS: [&str; 3] = ["file", "line", "setting"];

pub(super) fn check_single_writer(program: &Program, sink: &mut Findings) {
    let mut files: HashMap<String, &FullRule> = HashMap::new();
    let mut edits = Vec::new();
    for rule in program.full_rules().filter(|rule| rule.list_of.is_none()) {
        let Some(gather) = &rule.gather else { continue };
        let fields = Fields::from_iter(gather.fields.clone());
        let Some(path) = written_path(&gather.id, &fields) else { continue };
        if gather.id.kind() != "file" {
            edits.push((path, rule));
        } else if let Some(first) = files.get(&path) {
            sink.add(second_writer(&rule.mention(), rule.span, &path, first));
        } else {
            files.insert(path, rule);
        }
    }
    if files.is_empty() {
        return;
    }

    for (path, rule) in edits {
        if let Some(first) = files.get(&path) {
            sink.add(second_writer(&rule.mention(), rule.span, &path, first));
        }
    }
    for spec in program.resources.iter().filter(|spec| !is_hidden(spec)) {
        let Some(path) = written_path(&spec.id, &spec.fields) else { continue };
        // A resource with the name of the gathered one is meant to take its place.
        let is_other = |rule: &&&FullRule| rule.gather.iter().all(|gather| gather.id != spec.id);
        if let Some(rule) = files.get(&path).filter(is_other) {
            sink.add(second_writer(&spec.id.to_string(), spec.span, &path, rule));
        }
    }
}

fn written_path(id: &ResourceId, fields: &Fields) -> Option<String> {
    if !WRITERS.contains(&id.kind()) {
        return None;
    }
    kind::find(id.kind())?.managed_object(id, fields)
}

fn second_writer(writer: &str, span: Span, path: &str, rule: &FullRule) -> Diagnostic {
    let message = format!("{writer} writes {path}, which {} gathers", rule.mention());
    Diagnostic::mistake(span, message)
        .with_related(rule.span, "this rule writes the whole file")
        .with_help("let the `gather` of one rule say all about that file, or use a second file")
}
