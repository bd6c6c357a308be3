//! Recognises the resources that only an agent with the ability `tasks` can run.

use super::{ARCHIVE, PROBE, str_field};
use crate::kinds::file::{Mode, sets_tree_rights};
use quorate_base::spec::Fields;

/// Whether older agents lack this kind.
pub fn covers_kind(kind: &str) -> bool {
    matches!(kind, ARCHIVE | PROBE | "repository")
}

/// Whether older agents lack this field, whatever its value.
pub fn covers_field(kind: &str, field: &str) -> bool {
    let fields: &[&str] = match kind {
        "exec" => &["supplementary_groups"],
        "file" => &["dirmode"],
        "line" => &["regexp", "backrefs", "insertafter", "insertbefore", "firstmatch", "marker"],
        "pkg" => &["source"],
        _ => &[],
    };
    fields.contains(&field)
}

/// Whether older agents reject a resource with these fields.
pub fn covers(kind: &str, fields: &Fields) -> bool {
    let has_new_value = match kind {
        "line" => str_field(fields, "content")
            .is_some_and(|text| text.lines().count() > 1 || text.contains('\r')),
        "file" => {
            let mode = str_field(fields, "mode").and_then(Mode::parse);
            matches!(mode, Some(Mode::Symbolic(_))) || sets_tree_rights(fields)
        }
        _ => covers_kind(kind),
    };
    has_new_value || fields.keys().any(|field| covers_field(kind, field))
}
