//! Reads and builds one resource whose templates are filled.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::files::{Files, Folder, SourceFlaw};
use super::missing_files;
use crate::yaml::findings::Findings;
use crate::yaml::habits::{self, ansible_states};
use crate::yaml::program::resource::{self, ReadSoFar};
use crate::yaml::traps;
use crate::yaml::tree::node::Node;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_engine::graph::{Built, ResourceSpec};
use quorate_kinds::builtin;
use quorate_kinds::kind::{self, Kind};

/// As in Ansible, an input that is not at its path may be below `files/`.
pub(super) fn locate(path: &str, (files, folder): Folder<'_>) -> Result<String, String> {
    match path.strip_prefix("./").or(path.strip_prefix('.').filter(|rest| rest.is_empty())) {
        Some(_) if !folder.is_empty() => files.locate(folder),
        _ => files
            .locate(&format!("{folder}{path}"))
            .or_else(|why| files.locate(&format!("{folder}files/{path}")).map_err(|_| why))
            .map_err(|why| match missing_files::help_for_input(path, (files, folder)) {
                Some(help) => format!("{why}; {help}"),
                None => why,
            }),
    }
}

/// Reads a resource. Also says whether one of its fields has a mistake.
pub(super) fn read_resource(
    kind: &Kind,
    item: &Node,
    sink: &mut Findings,
) -> Option<(ResourceSpec, bool)> {
    let (mut specs, mut shelf) = (Vec::with_capacity(1), ReadSoFar::usual(kind));
    resource::read(builtin::all(), kind, item, &mut specs, &mut shelf, sink);
    let mut spec = specs.pop()?;
    if let Some(state) = kind::str_field(&spec.fields, "state").and_then(|it| own_state(kind, it)) {
        spec.fields.insert("state", quorate_base::spec::Value::Str(state.to_owned()));
    }
    Some((spec, !shelf.damaged.is_empty()))
}

/// quorate's word for a `state` in the words of Ansible.
fn own_state(kind: &Kind, state: &str) -> Option<&'static str> {
    ansible_states(kind).iter().find(|(word, _)| *word == state).map(|(_, own)| *own)
}

/// Builds a resource, and resolves the paths of its input files. Returns the errors and warnings.
pub(super) fn build(
    kind: &Kind,
    spec: &mut ResourceSpec,
    is_damaged: bool,
    folder: Folder<'_>,
) -> impl Iterator<Item = Diagnostic> + use<> {
    let mut found = spec.expanded_warnings(kind);
    if !is_hidden(spec) && !spec.id.name().is_empty() {
        // A field with a mistake must not also be reported as missing.
        let mistakes = spec.build(&[kind]).into_iter().filter(|mistake| {
            !is_damaged || mistake.field.is_some_and(|field| spec.fields.contains_key(field))
        });
        for mistake in mistakes {
            let field = mistake.field.unwrap_or("name");
            let value = kind::str_field(&spec.fields, field).unwrap_or(spec.id.name());
            found.push(match habits::for_value(kind.name(), field, value) {
                Some(help) => mistake.diagnostic.with_help(help),
                None => mistake.diagnostic,
            });
        }
    }
    if !is_damaged && !found.iter().any(Diagnostic::is_error) {
        found.extend(traps::of_resource(spec));
        found.extend(spec.locate(&|path| locate(path, folder)));
        found.extend(flaw_of_source(spec, folder.0));
    }
    spec.field_spans = Vec::new();
    found.into_iter()
}

/// Finds a `source` that is not what it seems, such as an encrypted file.
fn flaw_of_source(spec: &ResourceSpec, files: &dyn Files) -> Option<Diagnostic> {
    let place = kind::str_field(&spec.fields, "source")?;
    let flaw = files.flaw_of(place).filter(|_| !spec.fields.contains_key("symlink"))?;
    let (span, message) =
        (spec.place(Some("source")), |why| format!("{}: `source` {why}", spec.id));
    Some(match flaw {
        SourceFlaw::Encrypted(why) => Diagnostic::mistake(span, message(why))
            .with_help("to copy it as it is, write `fragments: [PATH]` in place of `source`"),
        SourceFlaw::Incomplete(why) => Diagnostic::warning(span, message(why)),
    })
}

pub(super) fn is_hidden(spec: &ResourceSpec) -> bool {
    spec.export.as_ref().is_some_and(|export| export.hidden)
}

pub(super) fn bare_noop(name: String, span: Span) -> ResourceSpec {
    ResourceSpec {
        id: ResourceId::new("noop", name),
        fields: Fields::new(),
        meta: Arc::default(),
        receives: BTreeMap::new(),
        export: None,
        hosts: None,
        span,
        field_spans: Vec::new(),
        built: Built::default(),
    }
}

/// Turns a resource with an error into a stand-in that fails with this message.
pub(super) fn make_failing_stand_in(spec: &mut ResourceSpec, error: &str) {
    stand_in(spec, Some(error), false);
}

/// Turns a resource that reads an unknown value into a stand-in, which a dry run does not fail.
pub(super) fn make_waiting_stand_in(spec: &mut ResourceSpec, reason: Option<&str>) {
    stand_in(spec, reason, true);
}

/// Keeps a resource from running with its present fields. A preview has no reason to show.
pub(super) fn stand_in(spec: &mut ResourceSpec, why: Option<&str>, waits: bool) {
    let like = spec.built.of(&spec.fields).cloned();
    if let Some(why) = why {
        spec.fields.insert(kind::WAITS, quorate_base::spec::Value::Str(why.to_owned()));
        spec.receives.clear();
    }
    spec.built = Built::new(&spec.fields, kind::stand_in(why.unwrap_or_default(), waits, like));
}
