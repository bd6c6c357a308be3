//! Follows private values: secrets, generated passwords, and what an `output` reads from a file
//! that other users cannot read. Only its origin makes a value private, never its text.

use super::Kind;
use super::value::SECRET;
use quorate_base::spec::{Fields, Value};

/// Marks the fields of a resource whose content is private, and the values that it sends. No file
/// and no export can set it.
pub const MARK: &str = "(private)";

/// How to get a value that is not private.
pub const READ_OPENLY: &str = "if the value is public, read it with `cmd: cat FILE`";

/// The field whose text a resource of this kind writes to a file, or sends on.
pub fn content_field(kind: &str) -> Option<&'static str> {
    match kind {
        "file" | "line" => Some("content"),
        "setting" | "output" => Some("value"),
        "value" => Some("any"),
        _ => None,
    }
}

/// Marks the content of a resource as private, if it has any.
pub fn mark(kind: &str, fields: &mut Fields) {
    if content_field(kind).is_some_and(|field| fields.contains_key(field)) {
        fields.insert(MARK, Value::Bool(true));
    }
}

/// Whether a field is one of the marks, which say something about the other fields.
pub fn is_mark(field: &str) -> bool {
    field == MARK || field == SECRET
}

/// Whether the content of a resource, or a sent value, is private.
pub fn is_marked(fields: &Fields) -> bool {
    fields.keys().any(is_mark)
}

/// Whether a field may have a private value. Any other field could end up in the store, or in a
/// file such as `/etc/fstab`. Secrets are limited further, to [`Kind::sealable`].
pub fn is_safe_in(kind: &Kind, field: &str) -> bool {
    let stores_nothing =
        matches!(kind.name(), "exec" | "msg" | "output" | "print" | "probe" | "test");
    stores_nothing || kind.sealable().contains(&field)
}
