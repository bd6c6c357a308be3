//! The limits on the size of the program of one host.

use quorate_base::diag::{Diagnostic, Span};

/// How many resources a host can have. A loop can have as many items.
pub(super) const RESOURCES_MAX: usize = 100_000;

/// About how much memory a resource needs besides its texts, in bytes.
pub(super) const ITEM_BYTES: usize = 512;

/// How many collect rules a host can have. Each export is compared with each rule.
pub(super) const RULES_MAX: usize = 1_000;

pub(super) fn too_many(span: Span, limit: usize, what: &str) -> Diagnostic {
    Diagnostic::too_large(span, format!("a host can have at most {limit} {what}"))
}
