//! Builds the JSON Schema for collect rules, conditions, and export settings. The schema treats
//! patterns and templates as plain strings.

use serde_json::{Value, json};

use super::{object, reference};
use crate::yaml::rules::{rule, select};

/// A collect rule, in the short form (`{kind, pattern}`) or the full form. One schema covers both,
/// so a text editor suggests the keys of both forms.
pub(super) fn rule_of_any_form() -> Value {
    let keys: Vec<&'static str> = rule::KEYS.into_iter().chain(["pattern"]).collect();
    object(&keys, rule_key, &["kind"])
}

/// A list of texts, or a single one. A site has its own definitions for templates.
pub(super) fn texts() -> Value {
    json!({"type": ["array", "string", "null"], "items": {"$ref": "#/$defs/name"},
        "pattern": "^([^{]|\\{[^{])*$"})
}

pub(super) fn hosts() -> Value {
    json!({"description": "selects hosts by name pattern or by label",
        "anyOf": [{"$ref": "#/$defs/texts"}, object(&["labels"], |_| {
            reference("labels", "labels that an operator gave the hosts; all must match")
        }, &["labels"])]})
}

/// Returns the schema for a condition that tests a string, such as a label's value. A condition is
/// a pattern, a list of conditions, or a map with one key such as `regex` or `not`.
pub(super) fn matcher() -> Value {
    let one = |key: &'static str| match key {
        "in" => reference("texts", "one of these strings"),
        "exists" => reference("bool", "whether the label exists"),
        "not" => reference(
            "matcher",
            "the value must not match this pattern; a missing label or \
             field never matches, even with `not`",
        ),
        "is" => reference("name", "exactly this string"),
        "glob" => reference("name", "a pattern with `*`, `?`, `[a-c]` and `{a,b}`"),
        "regex" => reference("name", "a regular expression that must match the whole value"),
        _ => Value::Null,
    };
    let mut map = object(&select::MATCHER_KEYS, one, &[]);
    map["maxProperties"] = json!(1);
    json!({"anyOf": [
        {"$ref": "#/$defs/name"},
        {"type": "array", "items": {"$ref": "#/$defs/matcher"}},
        map,
    ]})
}

pub(super) fn labels() -> Value {
    json!({"type": ["object", "null"], "additionalProperties": {"$ref": "#/$defs/matcher"}})
}

pub(super) fn where_key(key: &str) -> Value {
    let list = |doc: &str| {
        json!({"type": ["array", "null"], "description": doc,
        "items": {"$ref": "#/$defs/where"}})
    };
    match key {
        "name" => reference("matcher", "the published name"),
        "host" => reference("matcher", "the name of the exporting host"),
        "labels" => reference("labels", "labels of the export"),
        "host_labels" => reference("labels", "labels that an operator gave the exporting host"),
        "fields" => reference("labels", "fields of the export"),
        "if" => reference("text", "an expression that returns true or false"),
        "any" => list("at least one of these conditions is true"),
        "all" => list("all of these conditions are true"),
        "not" => reference("where", "this condition is false"),
        _ => Value::Null,
    }
}

pub(super) fn term(key: &str) -> Value {
    match key {
        "to" => reference("hosts", "hosts that may collect the export; default: all; `[]`: none"),
        "channel" => reference(
            "text",
            "only collect rules with the same `channel` see the export; default: `default`",
        ),
        "as" => reference("text", "a template for the name under which the resource is exported"),
        "labels" => reference("map", "labels for selecting this export in a collect rule"),
        "set" => {
            reference("set", "fields to change in the published copy; string values are templates")
        }
        "only" => reference("texts", "fields to publish; default: all"),
        "seal" => reference(
            "texts",
            "fields to encrypt for the hosts in `to`, which must then select them by exact host \
             names or by a group of such names",
        ),
        "lifetime" => json!({"type": ["string", "null"],
            "pattern": "^(session|permanent|[0-9]+[smhd])$",
            "description": "how long the export stays after its host has gone offline: \
                `session` (one minute, the default), `permanent`, or a duration such as `10m`"}),
        "while" => reference(
            "text",
            "publish only while this `svc[NAME]`, or this `probe[NAME]` with `every`, is healthy \
             on the same host",
        ),
        "service" => json!({"type": ["string", "array", "null"], "items": {"type": "string"},
            "description": "with `while`: withdraw the export before this `svc` or `exec` \
                restarts the service; `[]` turns this off; default: the nearest `svc` that runs \
                before the health check"}),
        "drain" => reference(
            "text",
            "with `while`: how long a restart of the service waits for the collecting hosts to \
             stop using the export; default: `30s`",
        ),
        "linger" => reference(
            "text",
            "an extra wait after `drain`, so that open requests can finish; default: `1s`",
        ),
        "when" => json!({"enum": ["ready", "declared", null],
            "description": "when to publish: `ready` (the default: after the resources that it \
                 depends on have succeeded) or `declared` (immediately)"}),
        _ => Value::Null,
    }
}

fn wait() -> Value {
    let one = |key: &str| {
        let doc = match key {
            "quiet" => {
                "apply the changes when no export has changed for this long, for example `300ms`"
            }
            _ => "the longest wait after the first change; default: ten times `quiet`",
        };
        json!({"type": "string", "pattern": "^[0-9]+(ms|[smhd])$", "description": doc})
    };
    json!({"anyOf": [{"type": "null"}, object(&["max", "quiet"], one, &["quiet"])],
        "description": "how long to wait for further changes; default: apply changes immediately"})
}

fn rule_key(key: &str) -> Value {
    let kinds = json!({"description": "the kind or kinds of exports to select",
        "anyOf": [{"$ref": "#/$defs/kind"}, {"enum": ["puppet"]},
            {"type": "array", "items": {"$ref": "#/$defs/kind"}}]});
    let channels = json!({"description": "channel or channels to select from; default: `default`",
        "anyOf": [{"$ref": "#/$defs/text"}, {"$ref": "#/$defs/texts"}]});
    match key {
        "kind" => kinds,
        "channel" => channels,
        "pattern" => reference(
            "text",
            "mgmt's name for `into`; a rule with `pattern` has only one other key, `kind`",
        ),
        "rule" => {
            reference("text", "the name of the rule, used in messages and in `rule:ID` references")
        }
        "hosts" => reference("hosts", "use the rule only on these hosts"),
        "self" => json!({"enum": ["include", "exclude", "only", null],
            "description": "whether to select this host's own exports; default: `include`"}),
        "where" => reference("where", "conditions that exports must meet"),
        "final" => reference(
            "bool",
            "hide the selected exports from later rules; default: true, except for a site's \
             rules with `gather`",
        ),
        "take" => reference("texts", "exported fields to keep; all others are dropped"),
        "drop" => reference("texts", "exported fields to drop"),
        "as" => {
            let name = |_| reference("text", "a template for the name on this host");
            json!({"anyOf": [{"type": "null"}, object(&["name"], name, &["name"])],
                "description": "the name of the resource on this host"})
        }
        "into" => reference(
            "text",
            "the directory for collected files; it replaces the directory in the exported path",
        ),
        "set" => reference("set", "fields to set; string values are templates"),
        "unset" => {
            reference("texts", "fields to remove after `take`, `drop` and `set` have been applied")
        }
        "meta" => reference("meta", "meta parameters of the collected resources"),
        "within" => reference(
            "text",
            "the directory that must contain the paths of all collected resources",
        ),
        "allow" => {
            let words = quorate_base::spec::rule::Allowance::ALL.map(|one| one.as_str());
            json!({"type": ["array", "string", "null"], "items": {"enum": words},
                "pattern": format!("^({})$", words.join("|")),
                "description": "risky effects that the rule allows: `power` (kinds such as `exec` \
                    and `line`), `remove`, `setid`, `local-source` or `unauthenticated`"})
        }
        "conflict" => {
            let hosts =
                |_| reference("texts", "the hosts whose exports win, highest priority first");
            json!({"description": "which export to use when hosts export the same name with \
                 different values; default: `hold`, which keeps the version that is already \
                 applied, and otherwise uses none",
            "anyOf": [{"enum": ["hold", "newest", null]},
                object(&["prefer"], hosts, &["prefer"])]})
        }
        "gone" => json!({"enum": ["forget", "freeze", "remove", null],
            "description": "what to do with a resource whose export has disappeared; by default, a \
                site undoes it if a person has deselected the export"}),
        "expect" => {
            let one = |key: &str| match key {
                "max_drop" => json!({"type": "string", "pattern": "^[0-9]+ *%$",
                    "description": "the largest allowed drop in the number of exports within \
                        two minutes, such as `50%`"}),
                "hold" => json!({"type": "string", "pattern": "^[0-9]+[smhd]$",
                    "description": "how long to keep the previous exports after their number has \
                         fallen by more than `max_drop`; default: `10m`"}),
                "block" => reference(
                    "bool",
                    "if true, the resources after the rule wait until it has found `min` exports \
                     for the first time; default: false",
                ),
                "min" => reference("int", "the minimum number of exports"),
                _ => reference("int", "the maximum number of exports"),
            };
            json!({"anyOf": [{"type": "null"},
                object(&["block", "hold", "max", "max_drop", "min"], one, &[])],
                "description": "limits for the number of exports; if they are violated, the rule \
                    keeps its previous exports"})
        }
        "lists" => json!({"type": ["object", "null"],
            "additionalProperties": object(&rule::LIST_KEYS, rule_key, &[]),
            "description": "with `gather`: named lists, each with its own `where` and `expect`"}),
        "wait" => wait(),
        "after" => reference(
            "texts",
            "the collected resources run after these resources (`KIND[NAME]`) \
                 or rules (`rule:ID`)",
        ),
        "before" => reference("texts", "like `after`, but the collected resources run first"),
        "notify" => reference(
            "texts",
            "like `before`, but also refreshes the listed resources when a \
                 collected resource changes",
        ),
        "gather" => {
            json!({"type": ["object", "null"], "required": ["kind", "name"],
            "additionalProperties": {},
            "properties": {"kind": {"$ref": "#/$defs/kind"}, "name": {"$ref": "#/$defs/name"}},
            "description": "combine all selected exports into one resource; give its `kind`, \
                 `name` and fields here"})
        }
        _ => Value::Null,
    }
}
