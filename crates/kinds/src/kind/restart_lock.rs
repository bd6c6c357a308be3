//! The fields `lock` and `min_up` of `svc` and `exec`, with which hosts take turns.

use super::fields::{Reader, int};
use super::{FieldDef, Notation, primary, str_field};
use quorate_base::spec::Fields;

/// The kinds that have the field.
pub const KINDS: [&str; 2] = ["exec", "svc"];
const NAME_LENGTH_MAX: usize = 100;
const MIN_UP_MAX: i64 = 100_000;

pub(crate) const FIELD: FieldDef = FieldDef::text(
    "lock",
    "hosts with the same lock do a rolling restart, one at a time; a service with a health check \
     has a lock by default, and `[]` disables it",
)
.written_as(Notation::Joined(" "));

pub(crate) const MIN_UP: FieldDef = FieldDef::int(
    "min_up",
    "how many other hosts must be healthy before this one takes its turn; default: a majority of \
     all hosts, but at most all others",
);

/// The lock that a resource names.
pub fn of<'f>(kind: &str, fields: &'f Fields) -> Option<&'f str> {
    str_field(fields, FIELD.name).filter(|name| KINDS.contains(&kind) && !name.is_empty())
}

/// Whether a resource has `lock: []`.
pub fn is_off(fields: &Fields) -> bool {
    str_field(fields, FIELD.name) == Some("")
}

pub fn min_up(fields: &Fields) -> Option<usize> {
    int(fields, MIN_UP.name)?.try_into().ok()
}

/// Whether a field only says when the resource may run, so that its edit changes nothing.
pub fn is_term(kind: &str, field: &str) -> bool {
    let terms = [FIELD.name, MIN_UP.name, primary::FIELD.name, primary::SWITCHOVER.name];
    KINDS.contains(&kind) && terms.contains(&field)
}

pub(crate) fn check(reader: &mut Reader) {
    if reader.number(MIN_UP.name, 0..=MIN_UP_MAX, "").is_some()
        && reader.raw(FIELD.name).is_some_and(|name| name.is_empty())
    {
        let message = "`min_up` has no effect with `lock: []`".to_owned();
        reader.refuse(MIN_UP.name, message, "remove one of them");
    }
    check_name(reader);
}

pub(crate) fn check_name(reader: &mut Reader) {
    let Some(name) = reader.text(FIELD.name) else { return };
    let is_allowed = |it: char| it.is_alphanumeric() || "-_./@".contains(it);
    if matches!(name, "true" | "false") {
        let message = format!("`lock` is `{name}`, but needs a name");
        reader.refuse(
            FIELD.name,
            message,
            "write for example `lock: web`, or `lock: []` to disable the rolling restart",
        );
    } else if name.chars().count() > NAME_LENGTH_MAX || !name.chars().all(is_allowed) {
        let help = format!(
            "use up to {NAME_LENGTH_MAX} letters, digits and the characters `-_./@`; a lock has \
             one holder, so it takes no count"
        );
        reader.refuse(FIELD.name, "`lock` is not a valid name".to_owned(), &help);
    }
}
