//! The JSON Schemas of a site and of a role. Both extend that of a graph file.

use serde_json::{Value, json};

use super::{nullable, object, reference, schema};
use crate::yaml::habits::ansible_states;
use crate::yaml::keys::{ASSERTION_KEYS, CONTROL_KEYS};
use quorate_kinds::builtin;

/// Returns the JSON Schema for any graph file. An editor offers the keys of a site, but a file
/// without `language` must also match [`schema`], whose definitions keep their names.
pub fn editor_schema() -> Value {
    let mut graph = schema();
    let mut site = site_schema();
    prefix_references(&mut site);

    let mut defs = graph["$defs"].take();
    for (name, def) in site["$defs"].as_object_mut().into_iter().flatten() {
        defs[format!("site-{name}")] = def.take();
    }
    site["$defs"] = defs;
    site["required"] = json!(["graph"]);
    site["properties"]["remote"] = graph["properties"]["remote"].clone();
    site["anyOf"] = json!([
        {"required": ["language"]},
        {"properties": graph["properties"], "additionalProperties": false},
    ]);
    site
}

fn prefix_references(schema: &mut Value) {
    match schema {
        Value::String(text) => *text = text.replace("#/$defs/", "#/$defs/site-"),
        Value::Array(items) => items.iter_mut().for_each(prefix_references),
        Value::Object(entries) => entries.values_mut().for_each(prefix_references),
        _ => {}
    }
}

/// Returns the JSON Schema for the graph file of a site.
pub fn site_schema() -> Value {
    let keys = [
        "language",
        "graph",
        "vars",
        "overrides",
        "groups",
        "rollback",
        "forget",
        "undocmd",
        "confirm",
        "puppet",
    ];
    file("a quorate site", &keys, &["language", "graph"])
}

/// Returns the JSON Schema for `roles/ROLE/role.yaml`.
pub fn role_schema() -> Value {
    nullable(file("a role of a quorate site", &["params", "refresh"], &[]))
}

/// The schema of a file that has declarations and the keys in `own`.
fn file(title: &str, own: &[&'static str], required: &[&str]) -> Value {
    let mut graph = schema();
    let keys =
        [own, &["comment", "resources", "edges", "collect", "roles", "gone", "assert"]].concat();
    let key = |key| match key {
        "graph" | "comment" | "resources" | "edges" | "collect" => graph["properties"][key].clone(),
        _ => file_key(key),
    };
    let mut file = object(&keys, key, required);
    file["$schema"] = graph["$schema"].take();
    file["title"] = json!(title);
    file["$defs"] = graph["$defs"].take();
    extend_definitions(&mut file["$defs"]);
    file
}

fn extend_definitions(defs: &mut Value) {
    for kind in builtin::all() {
        let path = format!("/resource-{}/properties/state/anyOf/0/enum", kind.name());
        if let Some(Value::Array(words)) = defs.pointer_mut(&path) {
            words.extend(ansible_states(kind).iter().map(|(word, _)| json!(word)));
        }
    }

    defs["use"] = object(&["role", "name", "params", "puppet"], use_key, &["role"]);
    for (name, def) in defs.as_object_mut().into_iter().flatten() {
        if name == "hosts" {
            continue;
        }
        allow_templates(def);
        let keys = match name.as_str() {
            // The `notify` of an edge is a switch.
            "edge" => &["for_each", "if"][..],
            "rule" | "use" => &CONTROL_KEYS,
            _ if name.starts_with("resource-") => &CONTROL_KEYS,
            _ => continue,
        };
        if !matches!(name.as_str(), "edge" | "rule") {
            def["properties"]["gone"] = file_key("gone");
        }
        for key in keys.iter().chain(&["hosts"]) {
            def["properties"][key] = declaration_key(key);
        }
    }
    defs["template"] = json!({"type": "string", "pattern": "\\{[{%#]"});
    defs["names"] = json!({"anyOf": [{"$ref": "#/$defs/name"}, {"$ref": "#/$defs/texts"}]});
    defs["values"] = json!({"type": ["object", "string", "array", "null"]});
    defs["assertion"] = object(&ASSERTION_KEYS, assertion_key, &["that"]);
    defs["override"] = object(&["hosts", "if", "set", "add", "secrets"], override_key, &[]);
    defs["where"]["properties"]["host_groups"] =
        reference("names", "the exporting host must be in all of these groups");
    let selector = &mut defs["hosts"]["anyOf"][1];
    selector["required"] = json!([]);
    selector["properties"]["groups"] =
        reference("names", "groups of the site; a host must be in all of them");
    defs["hosts"]["description"] = json!("selects hosts by name pattern, by label or by group");
}

/// Lets each value inside a map or a list also be a template.
fn allow_templates(schema: &mut Value) {
    for (keyword, inner) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), inner) {
            ("anyOf", Value::Array(choices)) => choices.iter_mut().for_each(allow_templates),
            ("properties", Value::Object(keys)) => keys.values_mut().for_each(or_template),
            ("items" | "additionalProperties", inner) => or_template(inner),
            _ => {}
        }
    }
}

fn or_template(schema: &mut Value) {
    let def = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/$defs/"));
    // A text accepts templates already, and a kind is written out.
    if matches!(def, Some("text" | "name" | "element" | "matcher" | "kind")) {
        return;
    }
    allow_templates(schema);
    let Value::Object(keywords) = schema else { return };
    let notes = ["description", "deprecated"].map(|key| keywords.remove_entry(key));
    *schema = json!({"anyOf": [keywords, {"$ref": "#/$defs/template"}]});
    notes.into_iter().flatten().for_each(|(key, note)| schema[key] = note);
}

fn file_key(key: &str) -> Value {
    match key {
        "language" => json!({"enum": [3, 2, "3", "2"],
            "description": "the version of the site format; it must be the first key"}),
        "vars" => {
            reference("values", "all variables with their defaults, or the path of a YAML file")
        }
        "overrides" => json!({"type": ["array", "null"], "items": {"$ref": "#/$defs/override"},
            "description": "different values of variables for some hosts; the last override wins"}),
        "groups" => json!({"type": ["object", "string", "null"],
            "additionalProperties": {"$ref": "#/$defs/texts"},
            "description": "host names and patterns for each group, or the path of a YAML file"}),
        "roles" => json!({"type": ["array", "null"],
            "items": {"anyOf": [{"$ref": "#/$defs/name"}, {"$ref": "#/$defs/use"}]},
            "description": "the roles to use, each as a name or as a map with `role`"}),
        "params" => {
            reference("values", "all parameters with their defaults, or the path of a YAML file")
        }
        "gone" => json!({"enum": ["forget", "remove", null],
            "description": "with `forget`, a resource stays when you remove it from the site"}),
        "rollback" => json!({"enum": ["keep", "undo", null],
            "description": "has no effect, because a rollback always undoes"}),
        "undocmd" => json!({"enum": ["run", "confirm", null],
            "description": "has no effect, because an `undocmd` always needs confirmation"}),
        "confirm" => {
            reference("bool", "if true, a deploy also asks before a declared stop or deletion")
        }
        "puppet" => json!({"type": ["object", "null"], "additionalProperties": false,
            "properties": {"export": {"type": ["object", "null"],
                "description": "`to`, `lifetime` and `seal` for all exported resources"},
                "nodes": {"type": ["boolean", "null"],
                    "description": "with `true`, all hosts apply the node blocks in `puppet/`"}},
            "description": "settings for the roles that are Puppet classes"}),
        "assert" => json!({"type": ["array", "null"], "items": {"$ref": "#/$defs/assertion"},
            "description": "conditions that a host must meet before it applies anything"}),
        "forget" => reference("names", "removed resources and roles that hosts must not undo"),
        "refresh" => {
            reference("names", "the resources to refresh when something notifies this role")
        }
        _ => Value::Null,
    }
}

fn override_key(key: &str) -> Value {
    let (def, doc) = match key {
        "hosts" => ("hosts", "apply the override only on these hosts"),
        "if" => (
            "text",
            "a condition on the host, such as `me.facts.cpus > 4`; it cannot use variables",
        ),
        "set" => (
            "values",
            "new values for variables, or the path of a YAML file; a value must keep its \
                 shape, so a string cannot replace a list",
        ),
        "add" => ("values", "items to add to lists and maps, or the path of a YAML file"),
        "secrets" => (
            "values",
            "an encrypted file for each variable, or the path of a YAML file; only these fields \
             accept a secret, and only they can be sealed: `content` of `file`, `line` and \
             `ssh:authorized_key`, `url` of `file`, `archive` and `probe`, `headers` of `probe`, \
             `value` of `setting`, `password` of `user`, `key` of `ssh:authorized_key`, and `any` \
             of `value`",
        ),
        _ => return Value::Null,
    };
    reference(def, doc)
}

fn assertion_key(key: &str) -> Value {
    match key {
        "that" => reference(
            "names",
            "a condition or a list of conditions, which must all be true; they cannot test \
                 secrets or outputs",
        ),
        "msg" => reference("text", "the error message for a host that does not meet a condition"),
        _ => declaration_key(key),
    }
}

fn use_key(key: &str) -> Value {
    match key {
        "role" => reference("name", "the role, whose file is `roles/ROLE/role.yaml` or `role.mcl`"),
        "name" => reference(
            "text",
            "the name of this instance, which the role reads as `params.name`; default: the \
                 role's name",
        ),
        "puppet" => reference("name", "a Puppet class to apply instead of the role's file"),
        "params" => reference("set", "values for the parameters of the role"),
        _ => Value::Null,
    }
}

fn declaration_key(key: &str) -> Value {
    let (def, doc) = match key {
        "for_each" => {
            return json!({"type": ["array", "object", "string", "null"], "description":
                "repeat the declaration for each `item` of a list or map, which can come from an \
                 expression"});
        }
        "hosts" => ("hosts", "apply the declaration only on these hosts"),
        "if" => (
            "text",
            "apply the declaration only if this condition is true; with `for_each`, it is \
                 tested for each item",
        ),
        "after" => ("names", "run after these: `KIND[NAME]`, `rule:ID` or `role:ROLE[/NAME]`"),
        "before" => ("names", "run before these: `KIND[NAME]`, `rule:ID` or `role:ROLE[/NAME]`"),
        "notify" => ("names", "like `before`, but a change also refreshes the targets"),
        _ => return Value::Null,
    };
    reference(def, doc)
}
