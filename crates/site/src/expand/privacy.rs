//! Seals the fields of an export that have a private value.

use std::sync::Arc;

use super::evaluate::Taint;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::HostName;
use quorate_base::spec::{HostSelector, Terms};
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::kind::Kind;

/// Whether an export has the resource's own value of a field.
pub(super) fn is_published(terms: &Terms, field: &str) -> bool {
    let is_listed = terms.only.as_ref().is_none_or(|only| only.iter().any(|name| name == field));
    is_listed && !terms.set.contains_key(field)
}

/// Adds a published field to `seal` if its value is private, unless the export has `seal: []`.
/// Fails if the export does not name the hosts that may read it.
pub(super) fn seal(
    kind: &Kind,
    spec: &mut ResourceSpec,
    (field, span): (&str, Span),
    taint: &Taint,
) -> Result<(), Diagnostic> {
    let Some(export) = &mut spec.export else { return Ok(()) };
    if !taint.is_private() || export.terms.is_public || export.terms.seal.contains(field) {
        return Ok(());
    }

    let has_readers = matches!(&export.terms.to, HostSelector::Names(names)
        if !names.is_empty() && names.iter().all(|name| HostName::parse(name).is_ok()));
    let next = if !kind.sealable().contains(&field) {
        "this field cannot be sealed, so export a `value`"
    } else if !has_readers {
        "name its readers with `to: [HOST]` under `export`"
    } else {
        Arc::make_mut(&mut export.terms).seal.insert(field.to_owned());
        return Ok(());
    };
    let message = format!("{} exports {} in `{field}`, which is private", spec.id, taint.names());
    let help = format!("{next}; to let every host read it, write `seal: []`");
    Err(Diagnostic::error(span, message).with_help(help))
}
