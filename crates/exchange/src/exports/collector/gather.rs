//! Makes one resource from many exports, for rules with `gather`. The exports are sorted by host
//! and name, so that every host makes the same resource.
//!
//! A host cannot repair a gathered file while the file's `validate` command rejects the latest
//! content.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::checks::{build, check_fields, consent_to_fields, needs_power, not_authenticated};
use super::export::{TemplateValues, names_in, opened, subject_of};
use super::faulty::{Failure, without_faults, without_withdrawn};
use super::hold::{Gathered, Holds};
use super::outcome::UNKNOWN_KIND;
use super::outcome::{GatherFailure, subject};
use super::rule::{CompiledRule, FieldTemplate, RenderError};
use super::{Candidate, Context, KeptTemplates, Rule, last_set};
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::{Address, Export, HeldExport, ReasonCode};
use quorate_base::ident::{HostName, ResourceId, listed};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::{Allowance, Where};
use quorate_engine::graph::Built;
use quorate_kinds::builtin::value::mark_secret;
use quorate_kinds::kind::{self, Kind, Power};
use quorate_template::matching::{Subject, TemplateError, Vars};
use quorate_template::{FullRule, GatherTemplate};

/// Makes one resource for each rule that has `gather`, and adds it to `candidates`. The parameter
/// `exports` holds one list per rule: the exports that the rule has selected. The rules in
/// `blocked` still lack an export. Returns the resources that a kept template has made.
pub(super) fn all(
    context: &Context<'_>,
    exports: Vec<Vec<Arc<Export>>>,
    blocked: &BTreeSet<Arc<str>>,
    kept_templates: &KeptTemplates,
    holds: &mut Holds,
    candidates: &mut Vec<Candidate>,
    held: &mut Vec<HeldExport>,
) -> Vec<ResourceId> {
    let mut outdated = Vec::new();
    for (rule, selected) in context.rules.all.iter().zip(&exports) {
        let Rule::Full(rule) = rule else { continue };
        let Some(fields) = rule.gather.as_ref().filter(|_| rule.declared.list_of.is_none()) else {
            continue;
        };
        let lists = lists_of(&rule.declared, context, &exports);
        let is_blocked = blocked.contains(&rule.declared.id)
            || lists.iter().any(|list| blocked.contains(&list.rule.id));
        // After the agent starts, wait until all exports have been read. A resource made from only
        // some of them would be wrong.
        if !context.known.once || is_blocked {
            candidates.extend(last_set::last_set(context, rule));
            continue;
        }
        let exports = if lists.is_empty() { selected.clone() } else { union(&lists) };
        let make = |exports: &[Arc<Export>]| one(context, rule, fields, exports, &lists);
        let last = holds.gathered(&rule.declared);
        let (failure, reason) = match make(&exports) {
            Ok(mut candidate) => {
                if let Some(template) = kept_templates.get(&candidate.id)
                    && let Some(earlier) = with_template(context, rule, template, &exports, &lists)
                    && earlier.fields != candidate.fields
                {
                    outdated.push(candidate.id.clone());
                    candidate = earlier;
                }
                *last = Gathered { exports: Some(exports), hides_faults: false };
                candidates.push(candidate);
                continue;
            }
            Err(failed) => *failed,
        };

        last.hides_faults = true;
        let attempt = |exports: &[Arc<Export>]| make(exports).map(drop).map_err(|failed| failed.0);
        let usable = last.exports.as_ref().and_then(|last| {
            if failure != Failure::Limit {
                match without_faults(&exports, last, attempt) {
                    Err(Failure::Limit) => {}
                    found => return found.ok(),
                }
            }
            Some(without_withdrawn(&exports, last, |address| is_allowed(context, address)))
        });
        let usable = usable.filter(|usable| {
            let mut counts = vec![(&rule.declared, usable.len())];
            for list in &lists {
                counts.push((list.rule, usable.iter().filter(|export| list.has(export)).count()));
            }
            counts
                .iter()
                .all(|(rule, count)| holds.guard(rule).tolerates(rule.expect, *count, context.now))
        });
        match usable {
            Some(usable) if let Ok(candidate) = make(&usable) => {
                candidates.push(candidate);
                holds.gathered(&rule.declared).exports = Some(usable);
            }
            // Keep the previous resource after a template error or an invalid field. Drop the
            // resource after any other error, such as a forbidden path.
            _ if matches!(reason.code, ReasonCode::Xc05 | ReasonCode::Xc07) => {
                candidates.extend(last_set::last_set(context, rule));
            }
            _ => {}
        }
        held.push(reason);
    }
    outdated
}

/// The exports that one named list applies.
struct SelectedList<'a> {
    rule: &'a Arc<FullRule>,
    exports: BTreeMap<&'a Address, &'a Arc<Export>>,
}

impl SelectedList<'_> {
    fn has(&self, export: &Export) -> bool {
        self.exports.contains_key(&export.address)
    }
}

/// `selected` has the exports of each rule of the context.
fn lists_of<'a>(
    maker: &FullRule,
    context: &'a Context<'_>,
    selected: &'a [Vec<Arc<Export>>],
) -> Vec<SelectedList<'a>> {
    let mut lists = Vec::new();
    if maker.lists.is_empty() {
        return lists;
    }
    for (rule, exports) in context.rules.all.iter().zip(selected) {
        if let Rule::Full(rule) = rule
            && rule.declared.list_of.as_ref() == Some(&maker.id)
        {
            let exports = exports.iter().map(|export| (&export.address, export)).collect();
            lists.push(SelectedList { rule: &rule.declared, exports });
        }
    }
    lists
}

fn union(lists: &[SelectedList<'_>]) -> Vec<Arc<Export>> {
    let all: BTreeMap<_, _> = lists.iter().flat_map(|list| &list.exports).collect();
    all.into_values().map(|export| Arc::clone(export)).collect()
}

/// What a rule makes with an earlier template. `None` if that cannot handle today's exports.
fn with_template(
    context: &Context<'_>,
    rule: &Arc<CompiledRule>,
    template: &GatherTemplate,
    exports: &[Arc<Export>],
    lists: &[SelectedList<'_>],
) -> Option<Candidate> {
    // The template for a single list would mix the entries of several.
    if template.has_lists == lists.is_empty() {
        return None;
    }
    let mut declared = FullRule::clone(&rule.declared);
    declared.gather.as_mut()?.fields.clone_from(&template.fields);
    declared.bindings.clone_from(&template.bindings);
    // The exports are selected already, and today's filter may read values that were not bound.
    declared.filter = Where::All(Vec::new());
    let earlier = Arc::new(CompiledRule::new(&Arc::new(declared)).ok()?);
    let candidate = one(context, &earlier, earlier.gather.as_ref()?, exports, lists).ok()?;
    Some(Candidate { rule: Some(Arc::clone(rule)), ..candidate })
}

fn is_allowed(context: &Context<'_>, address: &Address) -> bool {
    let Ok(policy) = &*context.rules.policy else { return true };
    !matches!(policy.ruling(address, context.labels_of(&address.from)), Ruling::Denied(_))
}

/// Makes one resource from all exports that a `gather` rule has selected.
fn one(
    context: &Context<'_>,
    rule: &Arc<CompiledRule>,
    fields: &[(String, FieldTemplate)],
    exports: &[Arc<Export>],
    lists: &[SelectedList<'_>],
) -> Result<Candidate, Box<(Failure, HeldExport)>> {
    let mut exports: Vec<&Export> = exports.iter().map(Arc::as_ref).collect();
    exports.sort_by(|a, b| {
        let (a, b) = (&a.address, &b.address);
        (&a.from, &a.name, a).cmp(&(&b.from, &b.name, b))
    });
    let mut from: Vec<HostName> = exports.iter().map(|one| one.address.from.clone()).collect();
    from.dedup();
    if from.is_empty() {
        from.push(context.me.host.clone());
    }
    let id = rule.declared.gather.as_ref().map(|gather| gather.id.clone());
    let id = id.unwrap_or_else(|| ResourceId::new("", ""));
    make(context, rule, fields, &exports, lists, &id)
        .map(|(fields, built, target)| Candidate {
            id: id.clone(),
            from: from.clone(),
            fields,
            meta: Arc::clone(&rule.declared.meta),
            built,
            target,
            within: rule.fence.clone(),
            rule: Some(Arc::clone(rule)),
            revision: exports.iter().map(|one| one.revision).max().unwrap_or_default(),
        })
        .map_err(|Rejection { failure, code, text, lacks_variable }| {
            let subject = subject(&id);
            let mut reason =
                HeldExport::new(id, from, subject, Some(&rule.declared), (code, &text));
            if code == ReasonCode::Xc05 {
                let (id, message) = (reason.id.clone(), reason.message.clone());
                let details = GatherFailure { id, cause: text, lacks_variable, message };
                reason.gather_failure = Some(Box::new(details));
            }
            Box::new((failure, reason))
        })
}

/// Checks the permissions of a rule with `gather`, which makes one resource from many exports. The
/// check matters only if that resource has a dangerous kind such as `exec`. In that case, the rule
/// needs `allow: [power]`. If such a resource uses an export from an unauthenticated host, `allow`
/// must also list `unauthenticated`. The same requirements apply to rules without `gather`.
fn consents(
    context: &Context<'_>,
    rule: &CompiledRule,
    kind: &Kind,
    exports: &[&Export],
) -> Result<(), (ReasonCode, String)> {
    let allows = |consent| rule.declared.allow.contains(&consent);
    if kind.power() != Power::Powerful {
        return Ok(());
    }
    if !allows(Allowance::Power) {
        return Err((ReasonCode::Xc06, needs_power(kind)));
    }
    let stranger = |one: &&&Export| !context.is_proved(one);
    match exports.iter().find(stranger) {
        Some(one) if !allows(Allowance::Unauthenticated) => {
            Err((ReasonCode::Xc06, not_authenticated(&one.address.from)))
        }
        _ => Ok(()),
    }
}

type Made = (Fields, Built, Option<PathBuf>);

/// Why a rule cannot make its resource.
struct Rejection {
    failure: Failure,
    code: ReasonCode,
    text: String,
    lacks_variable: bool,
}

impl From<(ReasonCode, String)> for Rejection {
    fn from((code, text): (ReasonCode, String)) -> Self {
        let failure = if code == ReasonCode::Xc07 { Failure::InvalidField } else { Failure::Other };
        Rejection { failure, code, text, lacks_variable: false }
    }
}

fn make(
    context: &Context<'_>,
    rule: &CompiledRule,
    settings: &[(String, FieldTemplate)],
    exports: &[&Export],
    lists: &[SelectedList<'_>],
    id: &ResourceId,
) -> Result<Made, Rejection> {
    let Some(kind) = kind::find(id.kind()) else {
        return Err((ReasonCode::Xc12, UNKNOWN_KIND.to_owned()).into());
    };
    consents(context, rule, kind, exports)?;
    let secret: Vec<Option<Fields>> =
        exports.iter().map(|one| opened(one, context.me).ok().flatten()).collect();
    let seen = seen(context, exports, lists, &secret);
    let (mut fields, mut given) = (Fields::new(), Fields::new());
    for (field, setting) in settings {
        let value = setting.value_of(kind, field, &seen).map_err(|error| {
            if let RenderError::Open(TemplateError::Limit(why)) = &error {
                let text = format!("{why}; simplify the template, or select fewer exports");
                return Rejection { failure: Failure::Limit, ..(ReasonCode::Xc05, text).into() };
            }
            let render = |exports: &[&Export]| {
                let values = self::seen(context, exports, lists, &secret[..exports.len()]);
                setting.value_of(kind, field, &values).err()
            };
            let lacks_variable = matches!(&error, RenderError::Open(TemplateError::Undefined(name))
                if name.starts_with("vars.") || name.starts_with("params."));
            let faulty = cause(exports, &error, render);
            let advice = error.missing_from_export().map(|name| {
                advice_for_list(name, lists).unwrap_or_else(|| {
                    advice_for_missing(context, name, faulty.or(exports.first().copied()))
                })
            });
            let (code, mut text) = error.into();
            if let Some(Export { address, .. }) = faulty {
                let (host, export) = (&address.from, subject(&address.id()));
                text = format!("{text} for {export}, which {host} exports");
            }
            if let Some(advice) = advice {
                text = format!("{text}; {advice}");
            }
            Rejection { lacks_variable, ..(code, text).into() }
        })?;
        if !setting.is_literal() {
            given.insert(field.clone(), value.clone());
        }
        fields.insert(field.clone(), value);
    }
    check_fields(kind, &fields)?;
    consent_to_fields(&rule.declared, kind, &given, &fields)?;
    rule.contains(kind, id, (&Fields::new(), &fields))?;
    if has_sealed_text(kind, settings, &seen, &fields) {
        mark_secret(kind, &mut fields);
    }
    if rule.has_private_content {
        kind::private::mark(kind.name(), &mut fields);
    }
    let (built, target) = build(kind, id, &fields).map_err(|why| rule.hide(why))?;
    Ok((fields, built, target))
}

/// What to do if the undefined `name` is a list, or an entry of one.
fn advice_for_list(name: &str, lists: &[SelectedList<'_>]) -> Option<String> {
    let path = name.strip_prefix("lists.").filter(|path| !path.contains('.'))?;
    if path.contains('[') {
        return Some("to wait for the exports, give the list `expect: {min: NUMBER}`".to_owned());
    }
    let names = lists.iter().filter_map(|list| list.rule.list_name());
    Some(format!("the rule has the lists {}", listed(names.map(|name| format!("`{name}`")))))
}

/// What to do about an undefined `name`. `export` is the one that lacks it, if there is any.
fn advice_for_missing(context: &Context<'_>, name: &str, export: Option<&Export>) -> String {
    let after_index = name.strip_prefix("exports[").and_then(|rest| rest.split_once(']'));
    let is_whole_export = after_index.is_some_and(|(_, rest)| !rest.starts_with(['.', '[']));
    match export {
        Some(export) if !is_whole_export => {
            names_in(&subject_of(export, context.labels_of(&export.address.from)))
        }
        _ => "to wait for the exports, give the rule a name and `expect: {min: NUMBER}`".to_owned(),
    }
}

/// Whether a gathered resource has a text that the open parts of its exports do not give.
fn has_sealed_text(
    kind: &Kind,
    settings: &[(String, FieldTemplate)],
    seen: &TemplateValues<'_>,
    fields: &Fields,
) -> bool {
    kind::private::content_field(kind.name()).is_some()
        && seen.opened.is_some()
        && settings.iter().any(|(field, setting)| {
            setting.value(kind, field, &seen.open).ok().as_ref() != fields.get(field)
        })
}

/// Finds the first export that makes a template fail with `error`. The closure `render` tries the
/// template on a list of exports, and returns the error, if any. This function does a binary
/// search: it calls `render` with the first n exports, for different values of n. The list that
/// `render` receives can be empty.
fn cause<'a>(
    exports: &[&'a Export],
    error: &RenderError,
    render: impl Fn(&[&Export]) -> Option<RenderError>,
) -> Option<&'a Export> {
    let is_about_export = matches!(error, RenderError::Open(open) if open.is_undefined_in_export());
    if !is_about_export || render(&[]).is_some() {
        return None;
    }
    let counts: Vec<usize> = (1..=exports.len()).collect();
    let good = counts.partition_point(|count| render(&exports[..*count]).is_none());
    let is_same = render(exports.get(..=good)?).is_some_and(|found| found == *error);
    exports.get(good).copied().filter(|_| is_same)
}

/// Returns the template variables for these exports. Only the set `opened` in the result contains
/// decrypted fields. That set is used only for values that are never logged; see
/// [`TemplateValues`].
fn seen<'a>(
    context: &'a Context<'_>,
    exports: &[&'a Export],
    lists: &'a [SelectedList<'_>],
    secret: &'a [Option<Fields>],
) -> TemplateValues<'a> {
    let open: Vec<Subject<'a>> =
        exports.iter().map(|one| subject_of(one, context.labels_of(&one.address.from))).collect();
    let all = open.iter().zip(secret).map(|(subject, secret)| Subject {
        fields: secret.as_ref().unwrap_or(subject.fields),
        ..*subject
    });
    let mut entries = Vec::new();
    for list in lists {
        let positions = (0..exports.len()).filter(|at| list.has(exports[*at]));
        entries.push((list.rule.list_name().unwrap_or_default(), positions.collect()));
    }

    let me = context.me;
    TemplateValues {
        open: Vars::of_lists(&open, entries.clone(), me),
        opened: secret.iter().any(Option::is_some).then(|| {
            let all: Vec<Subject<'a>> = all.collect();
            Vars::of_lists(&all, entries, me)
        }),
    }
}
