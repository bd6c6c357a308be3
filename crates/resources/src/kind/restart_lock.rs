//! The field `lock` of `svc` and `exec`, which lets hosts restart one at a time.

use super::FieldDef;
use super::fields::{Reader, text};
use quorate_base::spec::Fields;

/// The kinds that have the field.
pub const KINDS: [&str; 2] = ["exec", "svc"];
const NAME_LENGTH_MAX: usize = 100;

pub(crate) const FIELD: FieldDef =
    FieldDef::text("lock", "the name of a restart lock; hosts with the same lock take turns");

/// The lock that a resource names.
pub fn of<'f>(kind: &str, fields: &'f Fields) -> Option<&'f str> {
    if KINDS.contains(&kind) { text(fields, FIELD.name) } else { None }
}

pub(crate) fn check(reader: &mut Reader) {
    let Some(name) = reader.text(FIELD.name) else { return };
    let is_allowed = |it: char| it.is_alphanumeric() || "-_./@".contains(it);
    if matches!(name, "true" | "false") {
        let message = format!("`lock` is `{name}`, but needs a name");
        reader.refuse(FIELD.name, message, "write for example `lock: web`, or remove the field");
    } else if name.chars().count() > NAME_LENGTH_MAX || !name.chars().all(is_allowed) {
        let help = format!(
            "use up to {NAME_LENGTH_MAX} letters, digits and the characters `-_./@`; a lock has \
             one holder, so it takes no count"
        );
        reader.refuse(FIELD.name, "`lock` is not a valid name".to_owned(), &help);
    }
}
