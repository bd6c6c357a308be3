//! Names the collect rules of a host, and decides which of them are the same rule.

use std::sync::Arc;

use quorate_template::FullRule;

pub(super) fn is_named(rule: &FullRule) -> bool {
    !rule.id.starts_with("collect[")
}

/// Whether two declarations give a host only one rule.
pub(super) fn is_same_rule(first: &FullRule, second: &FullRule) -> bool {
    let id = if is_named(second) || is_named(first) { &second.id } else { &first.id };
    (first.id == *id && first.filter == second.filter)
        && *first == FullRule { id: id.clone(), span: first.span, ..second.clone() }
}

/// A rule without a name is called after its position among the different rules of its host.
pub(super) fn rule_name(rule: &FullRule, position: usize) -> Arc<str> {
    if is_named(rule) { rule.id.clone() } else { format!("collect[{position}]").into() }
}
