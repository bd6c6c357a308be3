//! The JSON Schema (2020-12) of a graph file. The schema is generated from the same key tables that
//! the parser uses.
//!
//! A schema cannot detect every mistake. Use `quorate check` to find duplicate names, edges to
//! missing resources, cycles, and conflicts.

use serde_json::{Map, Value, json};

use self::rules::{hosts, labels, matcher, rule_of_any_form, term, texts, where_key};
pub use self::site::{editor_schema, role_schema, site_schema};
use super::keys;
use super::program::{self, edges};
use super::rules::select;
use quorate_kinds::builtin;
use quorate_kinds::kind::{FieldDef, FieldType, Kind, Notation};

mod rules;
mod site;

/// The supported meta parameters: name, type and description.
const META: [(&str, &str, &str); 12] = [
    (
        "autoedge",
        "bool",
        "add automatic edges, so that a managed directory is applied before the paths in it; \
         default: true",
    ),
    (
        "autogroup",
        "bool",
        "whether a `pkg` may share its transaction with other packages; default: true",
    ),
    ("burst", "int", "how many runs can start in quick succession before `limit` applies"),
    (
        "delay",
        "duration",
        "the pause before each retry, such as `5s`; a bare number means milliseconds; without \
         `delay`, or with `retry: -1`, the pause doubles up to a minute",
    ),
    (
        "limit",
        "rate",
        "how many times per second an event, such as a file change, may trigger a \
         run; default: no limit",
    ),
    ("noop", "bool", "only check the resource, and change nothing"),
    (
        "poll",
        "duration",
        "run the resource at this interval, such as `5m`, instead of watching for changes; a bare \
         number means seconds",
    ),
    (
        "retry",
        "int",
        "how many times to retry a failed run, instead of the automatic retries; 0 turns them \
         off, and -1 means no limit",
    ),
    ("retryreset", "bool", "a successful run resets the retry count; default: true"),
    (
        "rewatch",
        "bool",
        "try a failed resource again whenever the agent loads a new version of the site",
    ),
    (
        "sema",
        "texts",
        "semaphores on this host: resources with the same `NAME` run one at a time, or with \
         `NAME:COUNT` up to COUNT at once",
    ),
    (
        "timeout",
        "duration",
        "the time limit for one run, such as `5m`; a bare number means milliseconds",
    ),
];

/// A regex for numbers such as `1_000`, which YAML 1.1 accepts but YAML 1.2 reads as strings.
const NUMBER: &str = "^[-+]?[0-9][0-9a-fA-FxXoO_.]*$";

/// Returns the JSON Schema for graph files.
pub fn schema() -> Value {
    schema_with(builtin::all())
}

/// Like [`schema`], but only for the resource kinds in `kinds`.
fn schema_with(kinds: &[&Kind]) -> Value {
    let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
    let mut defs: Map<String, Value> = [
        ("text", scalar("a string, number or boolean, which is used exactly as you write it")),
        ("bool", truth()),
        ("int", whole_number()),
        ("rate", rate()),
        (
            "duration",
            json!({"anyOf": [{"$ref": "#/$defs/int"},
            {"type": "string", "pattern": "^[0-9]+(ms|[smhd])$"}]}),
        ),
        ("list", json!({"type": ["array", "null"], "items": {"$ref": "#/$defs/element"}})),
        (
            "map",
            json!({"type": ["object", "null"],
            "additionalProperties": {"$ref": "#/$defs/element"}}),
        ),
        // Items of a list or map cannot be null: unlike fields, they have no default value.
        ("element", json!({"type": ["string", "number", "boolean"]})),
        ("name", json!({"type": ["string", "number", "boolean"]})),
        ("kind", json!({"enum": names})),
        ("meta", nullable(object(&keys::META_KEYS, meta_key, &[]))),
        ("sender", object(&["key", "kind", "name"], sender_key, &["key", "kind", "name"])),
        ("end", object(&edges::END_KEYS, end_key, &["kind", "name"])),
        ("edge", object(&edges::KEYS, edge_key, &["from", "to"])),
        ("rule", rule_of_any_form()),
        ("hosts", hosts()),
        ("matcher", matcher()),
        ("labels", labels()),
        ("where", nullable(object(&select::WHERE_KEYS, where_key, &[]))),
        ("set", json!({"type": ["object", "null"]})),
        ("texts", texts()),
        (
            "export",
            json!({"anyOf": [{"$ref": "#/$defs/bool"}, object(&keys::EXPORT_KEYS, term, &[])]}),
        ),
    ]
    .into_iter()
    .map(|(name, def)| (name.to_owned(), def))
    .collect();
    let mut of_kinds = Map::new();
    for kind in kinds {
        let def = format!("resource-{}", kind.name());
        of_kinds.insert(
            kind.name().to_owned(),
            json!({"type": ["array", "null"], "items": {"$ref": format!("#/$defs/{def}")}}),
        );
        defs.insert(def, resource(kind));
    }
    let of_kinds = json!({"description": "the resources, by kind",
        "type": ["object", "null"], "properties": of_kinds, "additionalProperties": false});
    let top = |key: &'static str| match key {
        "resources" => of_kinds.clone(),
        other => top_key(other),
    };
    let mut schema = object(&program::KEYS, top, &["graph"]);
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!("a quorate graph file");
    schema["$defs"] = Value::Object(defs);
    // In mgmt, `remote` runs graphs over SSH. This feature does not exist in quorate, so quorate
    // ignores the key with a warning.
    schema["properties"]["remote"] = json!({"deprecated": true, "description": "has no effect"});
    schema["properties"]["language"] = json!({"enum": [2, 3, "2", "3"],
        "description": "makes the file a site; `quorate schema --of site` describes its keys"});
    schema
}

/// A map that allows only these keys.
fn object(
    keys: &[&'static str],
    value: impl Fn(&'static str) -> Value,
    required: &[&str],
) -> Value {
    let mut properties = Map::new();
    for key in keys {
        properties.insert((*key).to_owned(), value(key));
    }
    json!({"type": "object", "properties": properties, "required": required,
        "additionalProperties": false})
}

fn resource(kind: &Kind) -> Value {
    let mut properties: Map<String, Value> =
        kind.fields().iter().map(|it| (it.name.to_owned(), field(it))).collect();
    for key in keys::COMMON_KEYS {
        properties.insert(key.to_owned(), common_key(key));
    }
    // quorate ignores these keys with a warning. mgmt ignores them silently.
    let idle = ["pollint"].into_iter().chain((kind.name() == "exec").then_some("state"));
    for key in idle {
        let nothing = json!({"deprecated": true, "description": "has no effect"});
        properties.entry(key).or_insert(nothing);
    }
    json!({"type": "object", "properties": properties, "required": ["name"],
        "additionalProperties": false})
}

fn field(field: &FieldDef) -> Value {
    let words = field.words();
    if !words.is_empty() {
        let mut forms = vec![json!({"enum": words}), json!({"type": "null"})];
        if matches!(field.notation, Notation::ChoiceOrVersion(_)) {
            forms.push(json!({"type": ["string", "number"], "pattern": "^[0-9]"}));
        }
        return json!({"anyOf": forms, "description": field.doc});
    }
    if matches!(field.notation, Notation::Joined(_)) {
        let forms = json!([{"$ref": "#/$defs/text"}, {"$ref": "#/$defs/list"}]);
        return json!({"anyOf": forms, "description": field.doc});
    }

    let ty = match field.ty {
        FieldType::Str => "text",
        FieldType::Bool => "bool",
        FieldType::Int if field.notation == Notation::Seconds => "duration",
        FieldType::Int => "int",
        FieldType::StrList => "list",
        FieldType::StrMap => "map",
    };
    reference(ty, field.doc)
}

fn reference(def: &str, doc: &str) -> Value {
    json!({"$ref": format!("#/$defs/{def}"), "description": doc})
}

fn scalar(doc: &str) -> Value {
    json!({"type": ["string", "number", "boolean", "null"], "description": doc})
}

/// The schema of a boolean. quorate accepts YAML 1.1 spellings such as `yes`. The schema lists
/// these spellings as strings, because editors that use YAML 1.2 read them as strings.
fn truth() -> Value {
    json!({"anyOf": [
        {"type": ["boolean", "null"]},
        {"enum": ["y", "Y", "yes", "Yes", "YES", "on", "On", "ON",
            "n", "N", "no", "No", "NO", "off", "Off", "OFF"]},
    ]})
}

fn whole_number() -> Value {
    json!({"anyOf": [
        {"type": ["integer", "null"]},
        {"type": "string", "pattern": NUMBER},
    ]})
}

fn rate() -> Value {
    json!({"anyOf": [
        {"type": ["number", "null"]},
        {"enum": [".inf", ".Inf", ".INF"]},
        {"type": "string", "pattern": NUMBER},
    ]})
}

/// Extends a schema so that it also allows null. A null value selects the default.
fn nullable(mut schema: Value) -> Value {
    schema["type"] = json!([schema["type"], "null"]);
    schema
}

fn meta_key(key: &str) -> Value {
    let row = META.iter().find(|(name, ..)| *name == key);
    row.map_or(Value::Null, |(_, def, doc)| reference(def, doc))
}

fn sender_key(key: &str) -> Value {
    match key {
        "kind" => reference("kind", "the kind of the sending resource"),
        "name" => reference("name", "the name of the sending resource"),
        "key" => reference("name", "the value to receive, such as `stdout` of an `exec`"),
        _ => Value::Null,
    }
}

fn top_key(key: &str) -> Value {
    match key {
        "graph" => reference("name", "a name for this configuration"),
        "comment" => json!({"description": "a comment, which quorate ignores"}),
        "edges" => json!({"description": "the order of resources",
            "type": ["array", "null"], "items": {"$ref": "#/$defs/edge"}}),
        "collect" => json!({"description": "rules for the exports that this host collects",
            "type": ["array", "null"], "items": {"$ref": "#/$defs/rule"}}),
        _ => Value::Null,
    }
}

fn common_key(key: &str) -> Value {
    match key {
        "name" => reference(
            "name",
            "the name of the resource; the prefix `@@` exports it without applying it on this host",
        ),
        "meta" => reference("meta", "options for how the agent runs the resource, such as retries"),
        "recv" => json!({"description": "fields that get their values from other resources",
            "type": ["object", "null"], "additionalProperties": {"$ref": "#/$defs/sender"}}),
        "hidden" => reference("bool", "export the resource, but do not apply it on this host"),
        "export" => reference("export", "publish the resource, so that other hosts can collect it"),
        "hosts" => reference("hosts", "apply the resource only on these hosts"),
        _ => Value::Null,
    }
}

fn edge_key(key: &str) -> Value {
    match key {
        "name" => reference("text", "a name for the edge"),
        "from" => reference("end", "the resource that runs first"),
        "to" => reference("end", "the resource that runs after `from`"),
        "notify" => {
            reference("bool", "refresh the `to` resource when the `from` resource has changed")
        }
        _ => Value::Null,
    }
}

fn end_key(key: &str) -> Value {
    match key {
        "kind" => reference("kind", "the kind of the resource"),
        "name" => reference("name", "the name of the resource, without any `@@`"),
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_kinds::builtin;

    #[test]
    fn every_key_that_a_file_may_have_is_described() {
        let nulls = |value: &Value| format!("{value}").matches(":null").count();
        for schema in [editor_schema(), schema(), site_schema(), role_schema()] {
            assert_eq!(nulls(&schema), 0, "a key has no schema: {schema}");
        }
    }

    #[test]
    fn every_field_of_every_kind_is_there_with_its_sentence() {
        let schema = schema();
        for kind in builtin::all() {
            let of_kind = &schema["$defs"][format!("resource-{}", kind.name())]["properties"];
            for field in kind.fields() {
                assert_eq!(of_kind[field.name]["description"], field.doc, "{}", field.name);
            }
        }
    }
}
