//! The fields `primary` and `switchover` of `svc`: which probe tells whether this host is the
//! primary of its service, and which command hands that role over.

use super::fields::Reader;
use super::{FieldDef, restart_lock, str_field};
use crate::names::PROBE;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

pub(crate) const FIELD: FieldDef = FieldDef::text(
    "primary",
    "a `probe[NAME]` that passes only on the primary, which then restarts after the other hosts",
);

pub(crate) const SWITCHOVER: FieldDef = FieldDef::text(
    "switchover",
    "with `primary`: a command that makes another host the primary; `/bin/sh` runs it before the \
     primary restarts",
)
.also_called("failover demote stepdown");

/// The probe that a resource names in `primary`.
pub fn probe(kind: &str, fields: &Fields) -> Option<ResourceId> {
    parse(str_field(fields, FIELD.name).filter(|_| kind == "svc")?)
}

pub fn switchover_command(fields: &Fields) -> Option<&str> {
    str_field(fields, SWITCHOVER.name)
}

fn parse(text: &str) -> Option<ResourceId> {
    let name = text.strip_prefix("probe[")?.strip_suffix(']')?;
    Some(ResourceId::new(PROBE, name))
}

pub(crate) fn check(reader: &mut Reader, fields: &Fields) {
    reader.need(&[SWITCHOVER.name], FIELD.name);
    reader.no_nul(&[SWITCHOVER.name]);
    let Some(text) = reader.text(FIELD.name) else { return };
    if parse(text).is_none() {
        let help = "write for example `primary: probe[is-primary]`";
        reader.refuse(FIELD.name, "`primary` must name a probe".to_owned(), help);
    } else if restart_lock::is_off(fields) {
        let message = "`primary` has no effect with `lock: []`".to_owned();
        reader.refuse(FIELD.name, message, "remove one of them");
    }
}
