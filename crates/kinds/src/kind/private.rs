//! Follows private values: secrets, generated passwords, and the outputs that have `private: true`
//! or read a file that other users cannot. Only its origin makes a value private, never its text.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{Kind, str_field};
use crate::names::SECRET;
use quorate_base::spec::{Fields, Value};

/// Marks the fields of a resource whose content is private, and the values that it sends. No file
/// and no export can set it.
pub const MARK: &str = "(private)";

/// How to get a value that is not private.
pub const READ_OPENLY: &str = "if the value is public, give its output `private: false`";

/// The field with which an `output` says whether its value is private.
pub const KEY: &str = "private";

/// What the fields of an `output` say about its value.
pub fn declared(fields: &Fields) -> Option<bool> {
    match fields.get(KEY) {
        Some(Value::Bool(is_private)) => Some(*is_private),
        _ => None,
    }
}

/// Only the file's own mode counts, because a public key may lie in a closed directory.
pub(crate) fn can_all_read(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.mode() & 0o004 != 0)
}

/// Whether an `output` with these fields is known to be public, so that messages may show it.
pub fn is_public_output(fields: &Fields) -> bool {
    match declared(fields) {
        Some(is_private) => !is_private,
        None => str_field(fields, "file").is_some_and(|path| can_all_read(Path::new(path))),
    }
}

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
