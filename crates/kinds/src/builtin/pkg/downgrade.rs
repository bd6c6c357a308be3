//! Decides whether a rollback may install an older version of a package.
//!
//! The rolled-back deploy may forbid that too, because its version has migrated some data. Its
//! fields are gone by then, so an empty file in the state directory remembers the ban.

use std::path::{Path, PathBuf};

use super::KIND;
use crate::kind::Context;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::atomic_write::explain;
use quorate_machine::blocking::blocking;
use quorate_machine::resource_state::{state_file, write_state};

pub(super) const FIELD: &str = "allowdowngrade";

/// The value of the field, if the resource has it.
pub(super) fn declared(fields: &Fields) -> Option<bool> {
    fields.get(FIELD).map(|value| *value == Value::Bool(true))
}

fn ban_file(name: &str, state_dir: &Path) -> PathBuf {
    state_file(state_dir, &ResourceId::new(KIND.name, name)).with_extension("no-downgrade")
}

/// `declared` is the field in the deploy to which the host returns.
pub(super) fn is_allowed_in_rollback(name: &str, declared: Option<bool>, state_dir: &Path) -> bool {
    declared.unwrap_or_else(|| !ban_file(name, state_dir).exists())
}

/// Remembers whether the declaration of this run forbids a downgrade.
pub(super) async fn note(name: &str, declared: Option<bool>, cx: &Context) -> Result<(), String> {
    let file = ban_file(name, &cx.state_dir);
    let is_banned = declared == Some(false);
    let keeps_ban = declared.is_none() && cx.in_graph.notes.has_returned();
    if !cx.apply || keeps_ban || file.exists() == is_banned {
        return Ok(());
    }
    if is_banned {
        return blocking(move || write_state(&file, &[])).await;
    }
    std::fs::remove_file(&file).map_err(|error| explain(&file, &error))
}
