//! The part of the schema for rules, conditions, and export settings. The schema treats patterns
//! and templates as plain texts.

use serde_json::{Value, json};

use super::{object, reference};
use crate::yaml::rules::{rule, select};

/// A collect rule in mgmt's format or in quorate's format. Editors suggest the keys of both
/// formats.
pub(super) fn rule_of_any_form() -> Value {
    let keys: Vec<&'static str> = rule::KEYS.into_iter().chain(["pattern"]).collect();
    object(&keys, rule_key, &["kind"])
}

pub(super) fn texts() -> Value {
    json!({"type": ["array", "null"], "items": {"$ref": "#/$defs/name"}})
}

pub(super) fn hosts() -> Value {
    json!({"description": "selects hosts by name pattern or by label",
        "anyOf": [{"$ref": "#/$defs/texts"}, object(&["labels"], |_| {
            reference("labels", "labels that an operator gave the hosts; all must match")
        }, &["labels"])]})
}

/// A pattern, several patterns, or a map with one key.
pub(super) fn matcher() -> Value {
    let one = |key: &'static str| match key {
        "in" => reference("texts", "one of these texts"),
        "exists" => reference("bool", "whether the label exists"),
        "not" => reference("matcher", "negates a matcher; a missing label or field never matches"),
        "is" => reference("name", "exactly this text"),
        "glob" => reference("name", "a pattern with `*`, `?`, `[a-c]` and `{a,b}`"),
        "regex" => reference("name", "a regular expression that matches the whole text"),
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
        "channel" => reference("text", "the channel to publish in; default: `default`"),
        "as" => reference("text", "the published name, as a template"),
        "labels" => {
            json!({"$ref": "#/$defs/map", "description": "labels that collect rules can select by"})
        }
        "set" => reference("set", "fields to change in the published copy; texts are templates"),
        "only" => reference("texts", "fields to publish; default: all"),
        "seal" => {
            reference("texts", "fields to encrypt for the hosts in `to`, which must name each host")
        }
        "lifetime" => json!({"type": ["string", "null"],
            "pattern": "^(session|permanent|[0-9]+[smhd])$",
            "description": "when the export expires: `session` (when its host goes offline), \
                `permanent` (never), or a duration such as `10m` (that long after its host went \
                offline)"}),
        "when" => json!({"enum": ["ready", "declared", null],
            "description": "when to publish: `ready` (after the preceding resources have \
                succeeded) or `declared` (immediately)"}),
        _ => Value::Null,
    }
}

fn wait() -> Value {
    let one = |key: &str| {
        let doc = match key {
            "quiet" => "apply changes after this time without further changes, for example `300ms`",
            _ => "the longest wait after the first change; default: ten times `quiet`",
        };
        json!({"type": "string", "pattern": "^[0-9]+(ms|[smhd])$", "description": doc})
    };
    json!({"anyOf": [{"type": "null"}, object(&["max", "quiet"], one, &["quiet"])],
        "description": "how long to wait for further changes; default: apply changes immediately"})
}

fn rule_key(key: &str) -> Value {
    let kinds = json!({"description": "the kind or kinds of exports to select",
        "anyOf": [{"$ref": "#/$defs/kind"},
            {"type": "array", "items": {"$ref": "#/$defs/kind"}}]});
    let channels = json!({"description": "channel or channels to select from; default: `default`",
        "anyOf": [{"$ref": "#/$defs/text"}, {"$ref": "#/$defs/texts"}]});
    match key {
        "kind" => kinds,
        "channel" => channels,
        "pattern" => {
            reference("text", "mgmt's form of `into`, for rules with only `kind` and `pattern`")
        }
        "rule" => reference("text", "the name of the rule in messages and references"),
        "hosts" => reference("hosts", "use the rule only on these hosts"),
        "self" => json!({"enum": ["include", "exclude", "only", null],
            "description": "whether to select this host's own exports"}),
        "where" => reference("where", "conditions that exports must meet"),
        "final" => {
            reference("bool", "later rules skip the exports that this rule selects; default: true")
        }
        "take" => reference("texts", "exported fields to keep; all others are dropped"),
        "drop" => reference("texts", "exported fields to drop"),
        "as" => {
            let name = |_| reference("text", "a template for the name on this host");
            json!({"anyOf": [{"type": "null"}, object(&["name"], name, &["name"])],
                "description": "the name of the resource on this host"})
        }
        "into" => reference("text", "the directory to put files in, instead of the exported one"),
        "set" => reference("set", "fields to set; texts are templates"),
        "unset" => reference("texts", "fields to remove"),
        "meta" => reference("meta", "meta parameters of the collected resources"),
        "within" => reference("text", "the directory that paths must not leave"),
        "allow" => {
            let words = crate::spec::rule::Consent::ALL.map(|one| one.as_str());
            json!({"type": ["array", "null"], "items": {"enum": words},
                "description": "risky effects that the rule allows: `power` (kinds such as `exec` \
                    and `line`), `remove`, `setid`, `local-source` or `unauthenticated`"})
        }
        "conflict" => {
            json!({"description": "which export to use when hosts export different values",
            "anyOf": [{"enum": ["hold", "newest", null]},
                object(&["prefer"], |_| reference("texts", "hosts by priority"), &["prefer"])]})
        }
        "gone" => json!({"enum": ["forget", "freeze", "remove", null],
            "description": "what to do with a resource whose export was withdrawn"}),
        "expect" => {
            let one = |key: &str| match key {
                "max_drop" => json!({"type": "string", "pattern": "^[0-9]+ *%$",
                    "description": "the largest sudden drop in the export count, such as `50%`"}),
                "hold" => json!({"type": "string", "pattern": "^[0-9]+[smhd]$",
                    "description": "how long to ignore a drop above `max_drop`; default: `10m`"}),
                "min" => reference("int", "the lowest number of exports"),
                _ => reference("int", "the highest number of exports"),
            };
            json!({"anyOf": [{"type": "null"},
                object(&["hold", "max", "max_drop", "min"], one, &[])],
                "description": "limits for the number of exports; if they are violated, the rule \
                    keeps its previous exports"})
        }
        "wait" => wait(),
        "after" => {
            reference("texts", "`KIND[NAME]` or `rule:ID` to run before the collected resources")
        }
        "before" => {
            reference("texts", "`KIND[NAME]` or `rule:ID` to run after the collected resources")
        }
        "notify" => {
            reference("texts", "like `before`, but a change also refreshes the listed resources")
        }
        "gather" => {
            json!({"type": ["object", "null"], "required": ["kind", "name"],
            "additionalProperties": {},
            "properties": {"kind": {"$ref": "#/$defs/kind"}, "name": {"$ref": "#/$defs/name"}},
            "description": "make one resource from all exports, with this kind, name and fields"})
        }
        _ => Value::Null,
    }
}
