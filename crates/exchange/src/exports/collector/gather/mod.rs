//! Makes one resource from many exports, for rules with `gather`. A typical example is the
//! configuration file of a load balancer, with a line for each backend. [`super::resolve`] calls
//! [`gather_resources`] once it knows which exports each rule applies.
//!
//! This file decides from which exports and with which template a resource is made, and `render`
//! makes it. One faulty export must not break the resource for all others, so a failing rule falls
//! back in two stages: first on a list of exports with which the template still works, and then on
//! the resource that is in the running graph.
//!
//! A rule can sort its exports into *named lists*, which its template reads as `lists.NAME`. The
//! rule and each list can have a *guard*, such as `expect: {min: 1}`, which limits the number of
//! exports. [`Holds`] remembers the guards and the last working exports between steps.
//!
//! One limit remains: a host cannot repair drift in a gathered file while the file's `validate`
//! command rejects the latest content.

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

/// The templates from before an edit, by the resource that they make. They stay in use until it is
/// this host's turn in a rolling restart.
pub type KeptTemplates = BTreeMap<ResourceId, GatherTemplate>;

/// The result of all rules with `gather`.
#[derive(Default)]
pub(super) struct GatherOutcome {
    /// The gathered resources, which can still lose a conflict with another resource.
    pub(super) candidates: Vec<Candidate>,
    /// The error of each rule that fails with its present exports, even if it has a fallback.
    pub(super) errors: Vec<HeldExport>,
    /// The resources that were made with [`KeptTemplates`], and would differ with the edited ones.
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
        // Each named list is compiled as a rule of its own, but only selects exports.
        if rule.declared.list_of.is_some() {
            continue;
        }

        // A resource that is made from only some of the exports would be wrong. So wait until all
        // exports have been read after a start of the agent, and until no list lacks one.
        let lists = lists_of_rule(context, &rule.declared, selected);
        let lacks_export = incomplete.contains(&rule.declared.id)
            || lists.iter().any(|list| incomplete.contains(&list.rule.id));
        if !context.known.was_complete || lacks_export {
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
                outcome.candidates.extend(find_fallback(&template, &exports, &error, holds));
                outcome.errors.push(error.reason);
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
    // Use a filter that matches everything. The exports are selected already, and the present
    // filter may read variables that the earlier template's `bindings` lack.
    declared.filter = Where::All(Vec::new());
    let rule = Arc::new(CompiledRule::new(&Arc::new(declared)).ok()?);

    let template = Template { rule: &rule, fields: rule.gather.as_ref()?, ..*current };
    let candidate = template.make_resource(exports).ok()?;
    Some(Candidate { rule: Some(Arc::clone(current.rule)), ..candidate })
}

/// Finds a substitute for the resource of a rule that has failed with its present `exports`. The
/// result is empty if there is none.
fn find_fallback(
    template: &Template<'_>,
    exports: &[Arc<Export>],
    error: &GatherError,
    holds: &mut Holds,
) -> Vec<Candidate> {
    let rule = template.rule;
    let state = holds.gather_state_mut(&rule.declared);
    state.is_falling_back = true;

    if let Some(last_working) = &state.exports
        && let Some(usable) = find_usable_exports(template, exports, last_working, error.failure)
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

/// Starts from the `last_working` exports, and applies as many changes from the `current` ones as
/// the template can handle. `None` if the exports are not the cause, as after a faulty edit.
fn find_usable_exports(
    template: &Template<'_>,
    current: &[Arc<Export>],
    last_working: &[Arc<Export>],
    failure: Failure,
) -> Option<Vec<Arc<Export>>> {
    if failure != Failure::LimitExceeded {
        let try_exports = |exports: &[Arc<Export>]| match template.make_resource(exports) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.failure),
        };
        match revert_faulty_exports(current, last_working, try_exports) {
            Ok(usable) => return Some(usable),
            Err(Failure::InvalidField | Failure::Other) => return None,
            Err(Failure::LimitExceeded) => {}
        }
    }

    // The template exceeds one of its limits, such as that on computation. No single export is to
    // blame for that, so only the withdrawals take effect.
    Some(apply_only_withdrawals(current, last_working, |address| {
        policy_allows(template.context, address)
    }))
}

/// Whether the guards of the rule and of all its named lists accept this many exports.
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
