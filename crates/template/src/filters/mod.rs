//! The table of filters, tests, methods and functions.
//!
//! Each of them pays from the budget before it creates more data than it has read. One that can
//! nest lists passes its result to [`Run::weighed`]. No error shows a value.

mod encodings;
mod format;
mod json;
mod lists;
mod maps;
mod numbers;
pub(crate) mod patterns;
mod plain;
mod predicates;
mod site2;
mod texts;
mod yaml;

pub(crate) use self::format::percent;
pub(crate) use self::lists::{SLICE, TUPLE};
pub(crate) use self::numbers::NEGATIVE;
use super::Dialect::{self, Plain, Site2, Site3};
use super::eval::{Found, Run, STEP};
use super::names::replacement;
use super::pipes::{Kind, Pipe};
use super::vars::Val;
use super::{TemplateError, Use};
use quorate_base::diag::nearest;

/// Some lists of one kind, with the dialects that have them.
type Row = (Kind, &'static [Dialect], &'static [&'static [Pipe]]);

static TABLE: &[Row] = &[
    (Kind::Filter, &[Plain, Site2], &[plain::FILTERS]),
    (Kind::Filter, &[Plain, Site2, Site3], &[plain::PATHS]),
    (Kind::Filter, &[Site2], &[site2::FILTERS]),
    (Kind::Test, &[Site2], &[site2::TESTS]),
    (Kind::Function, &[Site2], &[site2::FUNCTIONS]),
    (Kind::Filter, &[Site3], &[predicates::FILTERS, numbers::FILTERS, texts::FILTERS]),
    (Kind::Filter, &[Site3], &[lists::FILTERS, maps::FILTERS, maps::VIEWS, patterns::FILTERS]),
    (Kind::Filter, &[Site3], &[format::FILTERS, encodings::FILTERS, json::FILTERS, yaml::FILTERS]),
    (Kind::Test, &[Site3], &[predicates::TESTS, patterns::TESTS]),
    (Kind::Method, &[Site3], &[texts::METHODS, format::METHODS, lists::METHODS]),
    (Kind::Method, &[Site3], &[maps::METHODS, maps::VIEWS]),
    (Kind::Change, &[Site3], &[lists::CHANGES, maps::CHANGES]),
    (Kind::Function, &[Site3], &[lists::FUNCTIONS, maps::FUNCTIONS]),
];

/// The usual name of a filter or a test of language 3.
fn usual_name(kind: Kind, name: &str) -> &str {
    match (kind, name.trim_prefix("ansible.builtin.")) {
        (Kind::Filter, "d") => "default",
        (Kind::Filter, "e") => "escape",
        (Kind::Filter, "count") => "length",
        (Kind::Test, "==" | "equalto") => "eq",
        (Kind::Test, "!=") => "ne",
        (Kind::Test, "<" | "lessthan") => "lt",
        (Kind::Test, "<=") => "le",
        (Kind::Test, ">" | "greaterthan") => "gt",
        (Kind::Test, ">=") => "ge",
        (Kind::Test, "version_compare") => "version",
        (Kind::Test, "issubset") => "subset",
        (Kind::Test, "issuperset") => "superset",
        (_, name) => name,
    }
}

impl Pipe {
    pub(super) fn find(kind: Kind, name: &str, dialect: Dialect) -> Option<&'static Pipe> {
        let name = if dialect == Site3 { usual_name(kind, name) } else { name };
        Pipe::all(kind, dialect).find(|pipe| pipe.name == name)
    }

    pub(super) fn all(kind: Kind, dialect: Dialect) -> impl Iterator<Item = &'static Pipe> {
        let rows = TABLE.iter().filter(move |row| row.0 == kind && row.1.contains(&dialect));
        rows.flat_map(|row| row.2).copied().flatten()
    }
}

/// The error for a name that language 3 lacks.
pub(crate) fn unknown(kind: Kind, name: &str) -> String {
    if let Some(help) = replacement(usual_name(kind, name)) {
        return format!("`{name}` is not supported; {help}");
    }
    let help = match nearest(name, Pipe::all(kind, Site3).map(|pipe| pipe.name)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "put the result into a variable, or compute it in an `output` resource".to_owned(),
    };
    format!("unknown {} `{name}`; {help}", kind.noun())
}

/// An argument that is required, or that is none by default.
fn or_none<'v>(given: &Option<Val<'v>>) -> Val<'v> {
    given.clone().unwrap_or(Val::None)
}

/// An argument for which none means the same as leaving it out.
fn present<'g, 'v>(given: &'g Option<Val<'v>>) -> Option<&'g Val<'v>> {
    given.as_ref().filter(|value| !matches!(value, Val::None))
}

fn flag<'v>(
    run: &mut Run<'v>,
    given: &Option<Val<'v>>,
    default: bool,
) -> Result<bool, TemplateError> {
    given.as_ref().map_or(Ok(default), |value| run.holds(value, Use::Switch))
}

fn whole(given: &Option<Val<'_>>, default: i64) -> Result<i64, TemplateError> {
    present(given).map_or(Ok(default), Val::whole)
}

/// An argument that counts something. A negative number counts as 0.
fn size(given: &Option<Val<'_>>, default: i64) -> Result<usize, TemplateError> {
    Ok(whole(given, default)?.try_into().unwrap_or(0))
}

fn text<'g, 'v>(
    run: &mut Run<'v>,
    given: &'g Option<Val<'v>>,
    default: &'g str,
) -> Result<&'g str, TemplateError> {
    given.as_ref().map_or(Ok(default), |value| run.str(value))
}

/// The arguments that `*` has got.
fn further<'g, 'v>(given: &'g Option<Val<'v>>) -> &'g [Val<'v>] {
    if let Some(Val::List(items)) = given { items } else { &[] }
}

/// Converts a value to a text, and makes a text of a similar length from it.
fn retext<'v>(run: &mut Run<'v>, of: &Val<'v>, make: impl FnOnce(&str) -> String) -> Found<'v> {
    let text = run.spelt(of)?;
    run.pay(text.len().saturating_mul(STEP / 2))?;
    run.string(&make(&text))
}

/// Like [`retext`], for a value that must be a text already.
fn restring<'v>(run: &mut Run<'v>, of: &Val<'v>, make: impl FnOnce(&str) -> String) -> Found<'v> {
    run.str(of)?;
    retext(run, of, make)
}

fn strings<'v, 't>(
    run: &mut Run<'v>,
    all: impl IntoIterator<Item = &'t str>,
) -> Result<Vec<Val<'v>>, TemplateError> {
    all.into_iter().map(|text| run.string(text)).collect()
}
