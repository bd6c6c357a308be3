//! Compiled expressions and templates. Their source text always comes from files on this host. The
//! values of an export are only data, and are never compiled.

use std::sync::Arc;

use thiserror::Error as ThisError;

use super::parse::{Expr, Line, Part};
use super::vars::Val;
use super::{Bound, Vars};
use super::{eval::Run, lint, parse};
use crate::spec::{Bindings, Value};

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
    pub(crate) fn names(self) -> &'static [&'static str] {
        match self {
            Scope::Export => {
                &["name", "kind", "host", "channel", "labels", "host_labels", "fields", "me"]
            }
            Scope::Host => &["me"],
            Scope::Gather => &["exports", "me"],
        }
    }
}

/// Why a text is not a valid template.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum CompileError {
    /// The text uses a variable that its [`Scope`] does not have.
    #[error("unknown variable {0}")]
    UnknownVariable(String),
    /// The text is not in Jinja's syntax.
    #[error("not a valid template: {0}")]
    Syntax(String),
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

impl From<String> for CompileError {
    fn from(message: String) -> Self {
        CompileError::Other(message)
    }
}

impl From<&str> for CompileError {
    fn from(message: &str) -> Self {
        CompileError::Other(message.to_owned())
    }
}

impl From<CompileError> for String {
    fn from(error: CompileError) -> Self {
        error.to_string()
    }
}

/// An error, with the line of the template that causes it.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[error("{error} (template line {line})")]
pub struct AtLine<E> {
    /// The line, counted from 1.
    pub line: usize,
    /// The error.
    pub error: E,
}

/// A likely mistake in a template or an expression that compiles.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong, and how to correct it.
    pub message: String,
    /// Whether every evaluation fails that reaches this place.
    pub always_fails: bool,
}

/// The result of rendering a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// The text, or the reason why there is none.
    pub text: Result<String, AtLine<TemplateError>>,
    /// The places whose result differs from Jinja's or cannot be meant, for these values.
    pub surprises: Vec<Finding>,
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
    /// The result is `omit`, which leaves a field unset.
    #[error("`omit` cannot be used here")]
    Omitted,
    /// Any other error, with its message.
    #[error("{0}")]
    Other(String),
}

impl TemplateError {
    /// Whether a value is undefined that may come from an export. The values below `me` describe
    /// this host, so they never come from an export.
    pub fn is_undefined_in_export(&self) -> bool {
        matches!(self, TemplateError::Undefined(path) if !path.starts_with("me."))
    }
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
pub struct Expression(Expr, Option<Arc<Bindings>>);

impl Expression {
    /// Compiles an expression and checks its syntax, its length and its variable names.
    pub fn new(source: &str, scope: Scope) -> Result<Self, String> {
        Ok(Expression(parse::expression(source, scope)?, None))
    }

    /// Compiles an expression of a collect rule. The rule of a site has `bindings`.
    pub(crate) fn of_rule(source: &str, bindings: Option<&Arc<Bindings>>) -> Result<Self, String> {
        if bindings.is_none() {
            return Expression::new(source, Scope::Export);
        }
        match parse::of_site(source, true).map_err(|found| found.error)?.0.pop() {
            Some((_, Part::Put(expr))) => Ok(Expression(expr, bindings.cloned())),
            _ => Err("expected an expression".to_owned()),
        }
    }

    /// Finds the mistakes that need no values.
    pub fn findings(&self, scope: Scope) -> Vec<Finding> {
        lint::findings(&[(1, Part::Put(self.0.clone()))], scope)
    }

    /// Evaluates the expression. If the result is not a boolean, returns an error with the reason.
    pub fn truth(&self, vars: &Vars<'_>) -> Result<bool, String> {
        let run = Run::new(vars, self.1.as_deref().map(Bound::of));
        let value = run.and_then(|mut run| run.value(&self.0));
        match value.map_err(|error| error.to_string())? {
            Val::Bool(truth) => Ok(truth),
            other => Err(format!("`if` returned {}, expected true or false", other.named())),
        }
    }
}

/// A text with `{{ … }}` in it.
#[derive(Clone, Debug)]
pub struct Template(Vec<Line>, Option<Arc<Bindings>>);

impl Template {
    /// Compiles a template and checks its syntax, its length and its variable names.
    pub fn new(source: &str, scope: Scope) -> Result<Self, CompileError> {
        Template::with_lines(source, scope).map_err(|found| match found.line {
            // Most templates in a graph file have only one line.
            1 => found.error,
            _ => CompileError::Other(found.to_string()),
        })
    }

    /// Like [`Template::new`], but returns the line of an error separately.
    pub fn with_lines(source: &str, scope: Scope) -> Result<Self, AtLine<CompileError>> {
        parse::template(source, scope).map(|parts| Template(parts, None))
    }

    /// Compiles a template of a collect rule. The rule of a site has `bindings`.
    pub(crate) fn of_rule(
        source: &str,
        scope: Scope,
        bindings: Option<&Arc<Bindings>>,
    ) -> Result<Self, String> {
        if bindings.is_none() {
            return Ok(Template::new(source, scope)?);
        }
        let (parts, _) = parse::of_site(source, false).map_err(|found| found.to_string())?;
        Ok(Template(parts, bindings.cloned()))
    }

    /// The source of a template whose result is exactly `text`.
    pub(crate) fn quote(text: &str) -> String {
        let mut source = String::with_capacity(text.len());
        for (at, c) in text.char_indices() {
            // A brace at the end could start a tag together with a text that is appended.
            let next = || text.as_bytes().get(at + 1);
            match c {
                '{' if next().is_none_or(|next| b"{%#".contains(next)) => source += "{{ '{' }}",
                _ => source.push(c),
            }
        }
        source
    }

    fn run<'v>(&'v self, vars: &'v Vars<'v>) -> Result<Run<'v>, TemplateError> {
        Run::new(vars, self.1.as_deref().map(Bound::of))
    }

    /// Finds the mistakes that need no values.
    pub fn findings(&self, scope: Scope) -> Vec<Finding> {
        lint::findings(&self.0, scope)
    }

    /// Like [`Template::text`], but also returns the line of an error, and warnings.
    pub fn render(&self, vars: &Vars<'_>) -> Rendered {
        let mut run = match self.run(vars) {
            Ok(run) => run,
            Err(error) => {
                return Rendered { text: Err(AtLine { line: 1, error }), surprises: Vec::new() };
            }
        };
        let text = run.text(&self.0, false).map_err(|error| AtLine { line: run.line, error });
        let finding = |(line, message): (usize, &str)| Finding {
            line,
            message: message.to_owned(),
            always_fails: false,
        };
        Rendered { text, surprises: run.surprises.into_iter().map(finding).collect() }
    }

    /// Identifies the branches that an evaluation takes.
    pub(crate) fn branches(&self, vars: &Vars<'_>) -> Vec<String> {
        let Ok(mut run) = self.run(vars) else { return Vec::new() };
        run.branches = Some(Default::default());
        drop(run.text(&self.0, false));
        run.branches.into_iter().flatten().collect()
    }

    /// Whether the result may depend on the host.
    pub(crate) fn reads_me(&self) -> bool {
        lint::reads_me(&self.0)
    }

    /// Whether the template contains no expression.
    pub fn is_literal(&self) -> bool {
        self.0.iter().all(|(_, part)| matches!(part, Part::Text(_)))
    }

    /// Evaluates the template. If the template is exactly one `{{ … }}`, the result has the type of
    /// that expression. Otherwise the result is a string.
    pub fn value(&self, vars: &Vars<'_>) -> Result<Value, TemplateError> {
        let [(_, Part::Put(expr))] = self.0.as_slice() else {
            return self.text(vars).map(Value::Str);
        };
        let mut run = self.run(vars)?;
        let value = run.value(expr)?;
        run.kept(&value)
    }

    /// Renders the template as a string.
    pub fn text(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        self.run(vars)?.text(&self.0, false)
    }

    /// Renders the template as a path. Each inserted value must be a single path segment, unless it
    /// comes from the `subpath` filter.
    pub fn path(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        self.run(vars)?.text(&self.0, true)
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
