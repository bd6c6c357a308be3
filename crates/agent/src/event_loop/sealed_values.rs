//! Adds the values of sealed fields to the secrets of this host, on both ends of an export.

use std::sync::Arc;

use super::Agent;
use quorate_base::secrets;
use quorate_base::spec::Value;
use quorate_exchange::exports::{Content, Export, sealing};

fn keep(owner: &impl std::fmt::Debug, field: &str, value: Option<&Value>) {
    match value {
        Some(Value::Str(text)) => secrets::keep(&format!("{owner:?} {field}"), text),
        Some(Value::Map(entries)) => {
            for (key, value) in entries {
                keep(owner, &format!("{field} {key}"), Some(value));
            }
        }
        _ => {}
    }
}

impl Agent {
    /// Call this before a new graph runs.
    pub(super) fn register_exported_secrets(&mut self) {
        for spec in &self.desired.program().resources {
            let Some(terms) = spec.export.as_ref().map(|export| &export.terms) else { continue };
            for field in &terms.seal {
                keep(&spec.id, field, terms.set.get(field).or(spec.fields.get(field)));
            }
        }
    }

    /// Call this before a graph with new exports runs.
    pub(super) fn register_collected_secrets(&mut self) {
        let before = std::mem::take(&mut self.executor.opened_exports);
        for export in self.exchange.tasks.exports.borrow().exports.iter() {
            if !matches!(export.content, Content::Sealed(_)) {
                continue;
            }
            if before.get(&export.address) != Some(export) {
                self.keep_opened(&export.address, export);
            }
            self.executor.opened_exports.insert(export.address.clone(), Arc::clone(export));
        }
        // After a restart, only a guard may still have these versions.
        for export in self.desired.planner().kept_exports() {
            self.keep_opened(&("kept", &export.address), export);
        }
    }

    fn keep_opened(&self, owner: &impl std::fmt::Debug, export: &Export) {
        if let Content::Sealed(sealed) = &export.content
            && let Ok(fields) = sealing::open(export, sealed, &self.desired.inputs().me)
        {
            sealed.seal.fields.iter().for_each(|it| keep(owner, it, fields.get(it)));
        }
    }
}
