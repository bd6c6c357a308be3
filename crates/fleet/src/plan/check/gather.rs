//! Finds the `gather` templates of a site that will fail on a host.

use std::collections::BTreeSet;

use crate::plan::preview::Scene;
use quorate_base::diag::Diagnostic;
use quorate_base::spec::Value;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_exchange::exports::collector::GatherFailure;
use quorate_site::expand::without_stamps;
use quorate_template::CollectRule;

/// The kinds of the exports in which a placeholder stands for a secret or an output.
pub(super) fn kinds_with_placeholders(scene: &Scene) -> BTreeSet<&str> {
    let is_stamped = |value: &Value| matches!(value, Value::Str(it) if without_stamps(it) != **it);
    let has_placeholder = |spec: &&ResourceSpec| {
        spec.export.as_ref().is_some_and(|export| {
            spec.fields.values().chain(export.terms.set.values()).any(is_stamped)
        })
    };
    let resources = scene.hosts.values().flat_map(|programs| &programs.after.resources);
    resources.filter(has_placeholder).map(|spec| spec.id.kind()).collect()
}

/// Turns the failure of a `gather` into an error, if its rule is in a site. A failure that a
/// placeholder may have caused stays a problem.
pub(super) fn error(
    GatherFailure { id, cause, lacks_variable, .. }: &GatherFailure,
    program: &Program,
    with_placeholders: &BTreeSet<&str>,
) -> Option<Diagnostic> {
    program.collect.iter().find_map(|rule| {
        let CollectRule::Full(rule) = rule else { return None };
        if rule.gather.as_ref()?.id != *id {
            return None;
        }
        let is_exact = !rule.bindings.as_ref()?.is_hidden
            && !rule.kinds.iter().any(|kind| with_placeholders.contains(kind.as_str()));
        let message = format!("the `gather` template of {id} fails: {cause}");
        let mut found = Diagnostic::error(rule.span, message);
        if !lacks_variable {
            found = found.with_help(
                "an export `e` has `e.host`, `e.name`, `e.fields.FIELD` and `e.labels.KEY`; \
                 compare the name with the resource that exports it",
            );
        }
        (is_exact || *lacks_variable).then_some(found)
    })
}
