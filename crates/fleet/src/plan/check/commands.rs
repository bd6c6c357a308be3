//! Finds the `undocmd`s that a deploy or a rollback runs.

use std::collections::BTreeSet;

use super::parts::Part;
use crate::plan::preview::{Difference, ResourceChange};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Value;
use quorate_exchange::deploys::confirmation::UndoCommand;
use quorate_kinds::ledger::history::{COMMAND_FIELDS, fingerprint, fingerprint_by_name};
use quorate_site::expand::without_stamps;

/// The commands among the `fates` of a host that leaves the site `before`.
pub(super) fn of(host: &HostName, before: &Part, fates: &[ResourceChange]) -> Vec<UndoCommand> {
    let undone = fates.iter().filter(|fate| matches!(fate.what, Difference::Undone { .. }));
    let undone: BTreeSet<&ResourceId> = undone.map(|fate| &fate.id).collect();

    let mut commands = Vec::new();
    let resources = before.program.iter().flat_map(|program| &program.resources);
    for spec in resources.filter(|spec| undone.contains(&spec.id)) {
        let Some(Value::Str(text)) = spec.fields.get("undocmd") else { continue };
        let mut values = COMMAND_FIELDS.iter().filter_map(|name| spec.fields.get(name));
        let fingerprint = if values.any(has_placeholder) {
            fingerprint_by_name(&spec.id.to_string())
        } else {
            fingerprint(&spec.fields)
        };
        commands.push(UndoCommand {
            host: host.clone(),
            resource: spec.id.clone(),
            text: without_stamps(text).into_owned(),
            fingerprint,
        });
    }
    commands
}

fn has_placeholder(value: &Value) -> bool {
    match value {
        Value::Str(text) => without_stamps(text) != **text,
        Value::List(items) => items.iter().any(has_placeholder),
        Value::Map(map) => map.values().any(has_placeholder),
        Value::Bool(_) | Value::Int(_) => false,
    }
}
