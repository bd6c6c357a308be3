//! Compiled expressions and templates. Their source text always comes from files on this host. The
//! values of an export are only data, and are never compiled.

use thiserror::Error as ThisError;

use super::Vars;
use super::eval::Run;
use super::eval::parse;
use super::eval::parse::{Expr, Part};
use super::vars::Val;
use crate::spec::Value;

/// The values that an expression or template may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The template can read `me` (this host) and the variables of one export, such as `name`.
    Export,
    /// The template can read only `me` (this host).
    Host,
    /// The template can read the variables `me` (this host) and `exports` (everything that a
    /// `gather` rule combines).
    Gather,
}

impl Scope {
    pub(super) fn names(self) -> &'static [&'static str] {
        match self {
            Scope::Export => {
                &["name", "kind", "host", "channel", "labels", "host_labels", "fields", "me"]
            }
            Scope::Host => &["me"],
            Scope::Gather => &["exports", "me"],
        }
    }
}

/// Why a template has no result.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum TemplateError {
    /// The template would insert this value into a path, but the value is not a plain file or
    /// directory name.
    #[error("the template cannot insert \"{}\" into a path: {}", .0, segment_fault(.0))]
    Segment(String),
    /// A variable in the template is undefined.
    #[error("{0} is undefined")]
    Undefined(String),
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

/// Says why a template cannot insert this value into a path.
fn segment_fault(value: &str) -> &'static str {
    if value.is_empty() {
        "the value is empty"
    } else if value.split('/').any(|name| matches!(name, "." | "..")) {
        "the names `.` and `..` are not allowed"
    } else if value.starts_with('/') {
        "the value starts with a slash"
    } else if value.ends_with('/') {
        "the value ends with a slash"
    } else if value.contains("//") {
        "the value contains a double slash"
    } else if value.contains(char::REPLACEMENT_CHARACTER) {
        // The caller has replaced each control character with U+FFFD. So we cannot tell whether the
        // original character was NUL.
        "the value contains a slash or a NUL character"
    } else if value.contains('/') {
        "the value contains a slash"
    } else {
        "the value is not a valid file name"
    }
}

/// A compiled expression from the `if` condition of a collect rule.
#[derive(Clone, Debug)]
pub struct Expression(Expr);

impl Expression {
    /// Compiles an expression and checks its syntax, its length and its variable names.
    pub fn new(source: &str, scope: Scope) -> Result<Self, String> {
        parse::expression(source, scope).map(Expression)
    }

    /// Evaluates the expression. If the result is not a boolean, returns an error with the reason.
    pub fn truth(&self, vars: &Vars<'_>) -> Result<bool, String> {
        let value = Run::new(vars).and_then(|mut run| run.value(&self.0));
        match value.map_err(|error| error.to_string())? {
            Val::Bool(truth) => Ok(truth),
            other => Err(format!("`if` returned {}, expected true or false", other.named())),
        }
    }
}

/// A text with `{{ … }}` in it.
#[derive(Clone, Debug)]
pub struct Template(Vec<Part>);

impl Template {
    /// Compiles a template and checks its syntax, its length and its variable names.
    pub fn new(source: &str, scope: Scope) -> Result<Self, String> {
        parse::template(source, scope).map(Template)
    }

    /// Whether the template contains no expression.
    pub fn is_literal(&self) -> bool {
        self.0.iter().all(|part| matches!(part, Part::Text(_)))
    }

    /// Evaluates the template. If the template is exactly one `{{ … }}`, the result has the type of
    /// that expression. Otherwise the result is a string.
    pub fn value(&self, vars: &Vars<'_>) -> Result<Value, TemplateError> {
        let [Part::Put(expr)] = self.0.as_slice() else { return self.text(vars).map(Value::Str) };
        let mut run = Run::new(vars)?;
        let value = run.value(expr)?;
        run.kept(&value)
    }

    /// Renders the template as a string.
    pub fn text(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        Run::new(vars)?.text(&self.0, false)
    }

    /// Renders the template as a path. Each inserted value must be a single path segment, unless it
    /// comes from the `subpath` filter.
    pub fn path(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        Run::new(vars)?.text(&self.0, true)
    }
}

/// The fixed directory that a path template starts with: `/etc/app/` for `/etc/app/{{ name }}`.
/// `None` if that directory is `/`, or if the template does not start with a slash.
pub fn literal_prefix(source: &str) -> Option<&str> {
    let end = ["{{", "{%", "{#"].iter().filter_map(|tag| source.find(tag)).min();
    let end = end.unwrap_or(source.len());
    let slash = source.get(..end)?.rfind('/')?;
    source.get(..=slash).filter(|prefix| prefix.starts_with('/') && *prefix != "/")
}
