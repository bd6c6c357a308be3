//! Explains why a rule with `gather` cannot make its resource: which export is the cause, and what
//! the author of the template can do.

use super::named_lists::SelectedList;
use crate::exports::collector::context::Context;
use crate::exports::collector::export::{names_in, subject_of};
use crate::exports::collector::faulty::Failure;
use crate::exports::collector::outcome::{GatherFailure, subject};
use crate::exports::collector::rule::RenderError;
use crate::exports::{Export, HeldExport, ReasonCode};
use quorate_base::ident::{HostName, ResourceId, listed};
use quorate_template::FullRule;
use quorate_template::matching::TemplateError;

/// Why a rule cannot make its resource.
pub(super) struct Rejection {
    pub(super) failure: Failure,
    code: ReasonCode,
    text: String,
    /// See [`GatherFailure::lacks_variable`].
    lacks_variable: bool,
}

impl From<(ReasonCode, String)> for Rejection {
    fn from((code, text): (ReasonCode, String)) -> Self {
        let failure = if code == ReasonCode::Xc07 { Failure::InvalidField } else { Failure::Other };
        Rejection { failure, code, text, lacks_variable: false }
    }
}

impl Rejection {
    /// The report about the resource `id`, which `rule` would make from the exports of these hosts.
    pub(super) fn into_report(
        self,
        id: ResourceId,
        from: Vec<HostName>,
        rule: &FullRule,
    ) -> HeldExport {
        let subject = subject(&id);
        let mut report = HeldExport::new(id, from, subject, Some(rule), (self.code, &self.text));
        if self.code == ReasonCode::Xc05 {
            report.gather_failure = Some(Box::new(GatherFailure {
                id: report.id.clone(),
                cause: self.text,
                lacks_variable: self.lacks_variable,
                message: report.message.clone(),
            }));
        }
        report
    }
}

/// Adds the faulty export and some advice to the error of a template. `render_first` renders that
/// template with the given number of `exports`, and returns its error.
pub(super) fn explain_render_error(
    context: &Context<'_>,
    error: RenderError,
    exports: &[&Export],
    lists: &[SelectedList<'_>],
    render_first: impl Fn(usize) -> Option<RenderError>,
) -> Rejection {
    if let RenderError::Open(TemplateError::Limit(why)) = &error {
        let text = format!("{why}; simplify the template, or select fewer exports");
        return Rejection { failure: Failure::LimitExceeded, ..(ReasonCode::Xc05, text).into() };
    }

    let lacks_variable = matches!(&error, RenderError::Open(TemplateError::Undefined(name))
        if name.starts_with("vars.") || name.starts_with("params."));
    let faulty = find_faulty_export(exports, &error, render_first);
    let advice = error.missing_from_export().map(|name| {
        let example = faulty.or(exports.first().copied());
        advice_for_list(name, lists).unwrap_or_else(|| advice_for_missing(context, name, example))
    });

    let (code, mut text) = error.into();
    if let Some(Export { address, .. }) = faulty {
        text = format!("{text} for {}, which {} exports", subject(&address.id()), address.from);
    }
    if let Some(advice) = advice {
        text = format!("{text}; {advice}");
    }
    Rejection { lacks_variable, ..(code, text).into() }
}

/// Finds the first export that makes the template fail with `error`, by a binary search.
fn find_faulty_export<'a>(
    exports: &[&'a Export],
    error: &RenderError,
    render_first: impl Fn(usize) -> Option<RenderError>,
) -> Option<&'a Export> {
    // No export is to blame if the template also fails without any.
    let is_about_export = matches!(error, RenderError::Open(open) if open.is_undefined_in_export());
    if !is_about_export || render_first(0).is_some() {
        return None;
    }

    let counts: Vec<usize> = (1..=exports.len()).collect();
    let working_count = counts.partition_point(|count| render_first(*count).is_none());
    let suspect = *exports.get(working_count)?;

    // With fewer exports, the template may fail for another reason.
    let has_same_error = render_first(working_count + 1).as_ref() == Some(error);
    has_same_error.then_some(suspect)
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
