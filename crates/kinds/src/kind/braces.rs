//! Warns about `{{ me.… }}` in a place that is no template. The text would stay as it is.

use super::{FieldError, Kind};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Export, Fields, Value};

const NOT_REPLACED: &str = "`{{ me.… }}` is not replaced in";
const USE_LANGUAGE: &str = "to turn on templates, add `language: 3` as the first key of the file";

/// Adds a warning for each such place in a resource that this host applies.
pub(crate) fn in_local(kind: &Kind, id: &ResourceId, fields: &Fields, found: &mut Vec<FieldError>) {
    each_place(kind, id, fields, |field| {
        let message = format!("{NOT_REPLACED} {} of a local resource", describe_field(field));
        found.push(FieldError { field, message, help: Some(USE_LANGUAGE.to_owned()) });
    });
}

/// Adds a warning for each such place in an export, unless [`in_local`] covers it.
pub(crate) fn in_export(
    kind: &Kind,
    id: &ResourceId,
    fields: &Fields,
    export: &Export,
    found: &mut Vec<FieldError>,
) {
    if export.terms.labels.values().any(|text| has_variable(text)) {
        let message = format!("{NOT_REPLACED} the `labels` of an export");
        found.push(FieldError { field: None, message, help: Some(USE_LANGUAGE.to_owned()) });
    }
    if export.hidden {
        each_place(kind, id, fields, |field| {
            let message = format!("{NOT_REPLACED} {} of an export", describe_field(field));
            found.push(FieldError { field, message, help: Some(USE_LANGUAGE.to_owned()) });
        });
    }
}

/// Calls `report` with each field that contains a variable, and with `None` if the name does.
fn each_place(
    kind: &Kind,
    id: &ResourceId,
    fields: &Fields,
    mut report: impl FnMut(Option<&'static str>),
) {
    if has_variable(id.name()) {
        report(None);
    }
    for (name, _) in fields.iter().filter(|(_, value)| contains_variable(value)) {
        report(kind.fields.iter().map(|field| field.name).find(|own| *own == name));
    }
}

fn describe_field(field: Option<&str>) -> String {
    field.map_or_else(|| "the name".to_owned(), |field| format!("the `{field}`"))
}

fn contains_variable(value: &Value) -> bool {
    match value {
        Value::Str(text) => has_variable(text),
        Value::List(items) => items.iter().any(contains_variable),
        Value::Map(entries) => entries.values().any(contains_variable),
        Value::Bool(_) | Value::Int(_) => false,
    }
}

/// Whether a `{{ … }}` starts with a variable of quorate. Any other `{{ … }}` may be template
/// syntax for another program.
fn has_variable(text: &str) -> bool {
    memchr::memchr(b'{', text.as_bytes()).is_some()
        && text.split("{{").skip(1).any(|inside| {
            let inside = inside.trim_start_matches('-').trim_start();
            ["me.host", "me.labels", "me.facts", "me["].iter().any(|name| inside.starts_with(name))
        })
}
