//! Lists what a `file` demands of its path, so that conflicts with other resources can be found.

use super::fields::sets_tree_permissions;
use crate::kind::Aspect;
use crate::kind::fields::flag;
use crate::shared::http::download::parse_digest;
use quorate_base::spec::{Fields, Value};

pub(super) fn of_fields(fields: &Fields) -> Vec<Aspect> {
    let is_recursive = flag(fields, "recurse");
    let is_once = flag(fields, "once");

    let aspect_of = |(name, value): (&str, &Value)| match (name, value) {
        ("state", Value::Str(state)) if state == "absent" => Some(Aspect::Exists(false)),
        ("state", Value::Str(state)) if state == "exists" => Some(Aspect::Exists(true)),

        // Other resources may edit a file that is written only once.
        ("content" | "source" | "fragments" | "template" | "sha256", _) if is_once => None,
        // With `recurse`, several directories can be copied into the same destination.
        ("source" | "fragments", _) if is_recursive => None,
        ("content", Value::Str(content)) => Some(Aspect::Whole(content.clone())),
        ("source" | "fragments" | "template", _) => Some(Aspect::Made(format!("{name} {value:?}"))),
        ("sha256", Value::Str(digest)) => parse_digest(digest).map(Aspect::Made),

        // The result of a symbolic or recursive mode depends on what is at the path.
        ("mode", Value::Str(mode)) if mode.contains(['=', '+', '-']) => None,
        ("mode", _) if sets_tree_permissions(fields) => None,
        ("mode", Value::Str(mode)) => {
            let digits = mode.trim_start_matches("0o").trim_start_matches('0');
            Some(Aspect::Attribute("mode", digits.to_owned()))
        }
        ("owner", Value::Str(owner)) => Some(Aspect::Attribute("owner", owner.clone())),
        ("group", Value::Str(group)) => Some(Aspect::Attribute("group", group.clone())),
        _ => None,
    };
    fields.into_iter().filter_map(aspect_of).collect()
}
