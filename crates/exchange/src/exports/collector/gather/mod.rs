//! Makes one resource from many exports, for rules with `gather`. A typical example is the
//! configuration file of a load balancer, with a line for each backend. [`super::resolve`] calls
//! [`gather_resources`] once it knows which exports each rule applies.
//!
//! This file decides from which exports and with which template a resource is made, and `render`
//! makes it. One faulty export must not break the resource for all others, so a failing rule falls
//! back in two stages: first on a list of exports with which the template still works, and then on
//! the resource in the running graph, the rule's *last set*.
//!
//! A host cannot repair a gathered file while the file's `validate` command rejects the latest
//! content.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::named_lists::{SelectedList, exports_of_lists, lists_of_rule};
use self::render::{GatherError, Template};
use super::context::Context;
use super::export::Candidate;
use super::faulty::{Failure, apply_only_withdrawals, revert_faulty_exports};
use super::hold::{GatherState, Holds};
use super::last_set::running_resources;
use super::rule::CompiledRule;
use super::rule_set::Rule;
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::{Address, Export, HeldExport, ReasonCode};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Where;
use quorate_template::{FullRule, GatherTemplate};

mod named_lists;
mod rejection;
mod render;

/// Earlier templates, by the resource that they gather.
pub type KeptTemplates = BTreeMap<ResourceId, GatherTemplate>;

/// The result of all rules with `gather`.
#[derive(Default)]
pub(super) struct GatherOutcome {
    pub(super) candidates: Vec<Candidate>,
    /// The error of each rule that fails with its present exports, even if it has a fallback.
    pub(super) held: Vec<HeldExport>,
    /// The resources that differ from their rule's result, because a kept template has made them.
    pub(super) outdated: Vec<ResourceId>,
}

/// Makes one resource for each rule that has `gather`. `selected` holds the exports of each rule,
/// in the order of the rules. The rules in `incomplete` still lack an export.
pub(super) fn gather_resources(
    context: &Context<'_>,
    selected: &[Vec<Arc<Export>>],
    incomplete: &BTreeSet<Arc<str>>,
    kept_templates: &KeptTemplates,
    holds: &mut Holds,
) -> GatherOutcome {
    let mut outcome = GatherOutcome::default();
    for (rule, exports_of_rule) in context.rules.all.iter().zip(selected) {
        let Rule::Full(rule) = rule else { continue };
        let Some(fields) = &rule.gather else { continue };
        // A named list only selects exports for the rule that it belongs to.
        if rule.declared.list_of.is_some() {
            continue;
        }

        // A resource that is made from only some of the exports would be wrong. So wait until all
        // exports have been read after a start of the agent, and until no list lacks one.
        let lists = lists_of_rule(context, &rule.declared, selected);
        let lacks_export = incomplete.contains(&rule.declared.id)
            || lists.iter().any(|list| incomplete.contains(&list.rule.id));
        if !context.known.once || lacks_export {
            outcome.candidates.extend(running_resources(context, rule));
            continue;
        }

        let exports =
            if lists.is_empty() { exports_of_rule.clone() } else { exports_of_lists(&lists) };
        let template = Template { context, rule, fields, lists: &lists };
        match template.make_resource(&exports) {
            Ok(mut candidate) => {
                // An edited template takes effect only in this host's turn of a rolling restart.
                // Until then, the earlier template follows the changes of the exports.
                if let Some(kept) = kept_templates.get(&candidate.id)
                    && let Some(earlier) = make_with_kept_template(&template, kept, &exports)
                    && earlier.fields != candidate.fields
                {
                    outcome.outdated.push(candidate.id.clone());
                    candidate = earlier;
                }
                outcome.candidates.push(candidate);
                *holds.gather_state_mut(&rule.declared) =
                    GatherState { exports: Some(exports), is_falling_back: false };
            }
            Err(error) => {
                outcome.candidates.extend(fall_back(&template, &exports, &error, holds));
                outcome.held.push(error.reason);
            }
        }
    }
    outcome
}

/// Makes the resource with an earlier template. `None` if that cannot handle the present exports.
fn make_with_kept_template(
    current: &Template<'_>,
    kept: &GatherTemplate,
    exports: &[Arc<Export>],
) -> Option<Candidate> {
    // The template for a single list would mix the entries of several named lists.
    let has_lists = !current.lists.is_empty();
    if kept.has_lists != has_lists {
        return None;
    }

    let mut declared = FullRule::clone(&current.rule.declared);
    declared.gather.as_mut()?.fields.clone_from(&kept.fields);
    declared.bindings.clone_from(&kept.bindings);
    // The exports are selected already, and the present filter may read values that the earlier
    // bindings lack.
    declared.filter = Where::All(Vec::new());
    let rule = Arc::new(CompiledRule::new(&Arc::new(declared)).ok()?);

    let template = Template { rule: &rule, fields: rule.gather.as_ref()?, ..*current };
    let candidate = template.make_resource(exports).ok()?;
    Some(Candidate { rule: Some(Arc::clone(current.rule)), ..candidate })
}

/// Returns the resource of a rule that has failed with its present `exports`, if it may have one.
fn fall_back(
    template: &Template<'_>,
    exports: &[Arc<Export>],
    error: &GatherError,
    holds: &mut Holds,
) -> Vec<Candidate> {
    let rule = template.rule;
    let gathered = holds.gather_state_mut(&rule.declared);
    gathered.is_falling_back = true;

    if let Some(last) = &gathered.exports
        && let Some(usable) = find_usable_exports(template, exports, last, error.failure)
        && satisfies_guards(template, &usable, holds)
        && let Ok(candidate) = template.make_resource(&usable)
    {
        holds.gather_state_mut(&rule.declared).exports = Some(usable);
        return vec![candidate];
    }

    // Keep the previous resource after a template error or an invalid field. Drop the resource
    // after any other error, such as a forbidden path.
    match error.reason.code {
        ReasonCode::TEMPLATE_FAILED | ReasonCode::INVALID_EXPORT => {
            running_resources(template.context, rule)
        }
        _ => Vec::new(),
    }
}

/// Finds a list between the `last` exports, with which the template has worked, and the `current`
/// ones, with which it fails. `None` if the exports are not the cause, as after an edit.
fn find_usable_exports(
    template: &Template<'_>,
    current: &[Arc<Export>],
    last: &[Arc<Export>],
    failure: Failure,
) -> Option<Vec<Arc<Export>>> {
    if failure != Failure::Limit {
        let try_exports = |exports: &[Arc<Export>]| match template.make_resource(exports) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.failure),
        };
        match revert_faulty_exports(current, last, try_exports) {
            Ok(usable) => return Some(usable),
            Err(Failure::InvalidField | Failure::Other) => return None,
            Err(Failure::Limit) => {}
        }
    }

    // No single export is to blame for an exceeded limit, so only the withdrawals take effect.
    Some(apply_only_withdrawals(current, last, |address| policy_allows(template.context, address)))
}

/// Whether the `expect` of the rule, and that of each of its named lists, accepts these exports.
fn satisfies_guards(template: &Template<'_>, exports: &[Arc<Export>], holds: &mut Holds) -> bool {
    let mut tolerates = |rule: &Arc<FullRule>, count| {
        holds.guard_of(rule).tolerates(rule.expect, count, template.context.now)
    };
    let count_in =
        |list: &SelectedList<'_>| exports.iter().filter(|export| list.has(export)).count();

    tolerates(&template.rule.declared, exports.len())
        && template.lists.iter().all(|list| tolerates(list.rule, count_in(list)))
}

fn policy_allows(context: &Context<'_>, address: &Address) -> bool {
    let Ok(policy) = &*context.rules.policy else { return true };
    !matches!(policy.ruling(address, context.labels_of(&address.from)), Ruling::Denied(_))
}
