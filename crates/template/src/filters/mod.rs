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
pub(crate) use self::patterns::Pattern;
pub(crate) use self::plain::switch;
use super::Dialect::{self, Plain, Site2, Site3};
use super::eval::{Found, Run, STEP};
use super::names::replacement;
use super::vars::Val;
use super::{TemplateError, Use};
use quorate_base::diag::nearest;

/// How a template calls a [`Pipe`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Filter,
    Test,
    Method,
    /// A method that returns a pair: its changed list or map, and its result.
    Change,
    Function,
}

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

/// A filter, a test, a method or a function.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(super) name: &'static str,
    /// The names of the arguments. `*` gets a list of all further ones without a name, and `**`
    /// gets a map of those with other names.
    pub(super) takes: &'static [&'static str],
    /// How many of the first arguments are required.
    pub(super) needs: usize,
    pub(super) run: Function,
}

/// An argument, with its name if it has one.
pub(crate) type Argument<T> = (Option<String>, T);
type Given<'g, 'v> = &'g [Option<Val<'v>>];
type Function = for<'v> fn(&mut Run<'v>, &Val<'v>, Given<'_, 'v>) -> Found<'v>;

const fn pipe(
    name: &'static str,
    takes: &'static [&'static str],
    needs: usize,
    run: Function,
) -> Pipe {
    Pipe { name, takes, needs, run }
}

impl Kind {
    fn noun(self) -> &'static str {
        match self {
            Kind::Filter => "filter",
            Kind::Test => "test",
            Kind::Method | Kind::Change => "method",
            Kind::Function => "function",
        }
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

    /// Describes the arguments, for an error message.
    pub(super) fn usage(&self, kind: Kind) -> String {
        let subject = format!("the {} `{}`", kind.noun(), self.name);
        match self.takes {
            [] => format!("{subject} takes no arguments"),
            takes => format!("{subject} takes the arguments ({})", takes.join(", ")),
        }
    }

    /// If an argument names another filter or a test: its kind, and the index of the argument.
    pub(super) fn applies(&self) -> Option<(Kind, usize)> {
        let at = |name| self.takes.iter().position(|own| *own == name);
        Some(Kind::Filter).zip(at("filter")).or(Some(Kind::Test).zip(at("test")))
    }

    /// Whether the result stays a text in a variable, even if it spells another value.
    pub(super) fn fixes_text(&self) -> bool {
        matches!(self.name, "string" | "to_json" | "to_nice_json" | "to_yaml" | "to_nice_yaml")
    }

    /// Puts arguments into the order of [`Pipe::takes`]. `None` if they do not fit.
    pub(super) fn bind<T>(
        &self,
        arguments: Vec<Argument<T>>,
        list: impl FnOnce(Vec<T>) -> T,
        map: impl FnOnce(Vec<(String, T)>) -> T,
    ) -> Option<Vec<Option<T>>> {
        let place = |name: &str| self.takes.iter().position(|own| *own == name);
        let unnamed = place("*").or(place("**")).unwrap_or(self.takes.len());
        let mut given: Vec<Option<T>> = self.takes.iter().map(|_| None).collect();
        let mut further = Vec::new();
        let mut others = Vec::new();
        for (at, (name, value)) in arguments.into_iter().enumerate() {
            match (name.as_deref().map_or((at < unnamed).then_some(at), place), name) {
                (Some(at), _) => given[at].replace(value).is_none().then_some(())?,
                (None, None) => further.push(value),
                (None, Some(name)) => others.push((name, value)),
            }
        }
        if !further.is_empty() {
            given[place("*")?] = Some(list(further));
        }
        if !others.is_empty() {
            given[place("**")?] = Some(map(others));
        }
        given[..self.needs].iter().all(Option::is_some).then_some(given)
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
