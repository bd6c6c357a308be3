//! Templates and expressions as plain files and collect rules use them. Their source always
//! comes from files on this host. The values of an export are only data, and are never compiled.

use std::sync::{Arc, OnceLock};

use super::bindings::Bindings;
use super::compiled::Compiled;
use super::error::{AtLine, CompileError, Finding, TemplateError};
use super::eval::{Budget, Run};
use super::lint;
use super::places::{Origin, Texts};
use super::scope::Scope;
use super::tree::Part;
use super::value::Scalar;
use super::vars::{Val, Vars};
use quorate_base::spec::Value;

/// The result of rendering a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// The text, or the reason why there is none.
    pub text: Result<String, AtLine<TemplateError>>,
    /// The places whose result differs from Jinja's or cannot be meant, for these values.
    pub surprises: Vec<Finding>,
}

/// A compiled expression from the `if` condition of a collect rule.
#[derive(Clone, Debug)]
pub struct Expression(Template);

impl Expression {
    /// Compiles an expression and checks its syntax, its length and its variable names.
    pub fn new(source: &str, scope: Scope) -> Result<Self, String> {
        let compiled = Compiled::plain(source, Origin::Expression, scope).map_err(|it| it.error)?;
        Ok(Expression(Template { compiled, site: None, warning: OnceLock::new() }))
    }

    /// Compiles an expression of a collect rule. The rule of a site has `bindings`.
    pub(crate) fn of_rule(source: &str, bindings: Option<&Arc<Bindings>>) -> Result<Self, String> {
        let Some(bindings) = bindings else { return Expression::new(source, Scope::Export) };
        Ok(Expression(
            Template::bound(source, Origin::Expression, bindings).map_err(|it| it.error)?,
        ))
    }

    /// Finds the mistakes that need no values.
    pub fn findings(&self, scope: Scope) -> Vec<Finding> {
        self.0.findings(scope)
    }

    /// See [`Template::warning`].
    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.0.warning()
    }

    /// Evaluates the expression. If the result is not a boolean, returns an error with the reason.
    pub fn truth(&self, vars: &Vars<'_>) -> Result<bool, String> {
        let expr = self.0.compiled.single().ok_or("expected an expression")?;
        match self.0.evaluate(vars, |run| run.value(expr)).map_err(|error| error.to_string())? {
            Val::None => Ok(false),
            value if let Some(Scalar::Bool(truth)) = value.scalar() => Ok(truth),
            other => Err(format!("`if` returned {}, expected true or false", other.named())),
        }
    }
}

/// A text with `{{ … }}` in it.
#[derive(Clone, Debug)]
pub struct Template {
    compiled: Compiled,
    /// Only the rule of a site has this.
    site: Option<(Arc<Bindings>, Texts)>,
    warning: OnceLock<&'static str>,
}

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
        Ok(Template {
            compiled: Compiled::plain(source, Origin::Field, scope)?,
            site: None,
            warning: OnceLock::new(),
        })
    }

    /// Compiles a template of a collect rule. The rule of a site has `bindings`.
    pub fn of_rule(
        source: &str,
        scope: Scope,
        bindings: Option<&Arc<Bindings>>,
    ) -> Result<Self, String> {
        let Some(bindings) = bindings else { return Ok(Template::new(source, scope)?) };
        Template::bound(source, Origin::Field, bindings).map_err(|found| found.to_string())
    }

    fn bound(
        source: &str,
        origin: Origin<'_>,
        bindings: &Arc<Bindings>,
    ) -> Result<Self, AtLine<CompileError>> {
        let (compiled, texts) = bindings.compile(source, origin)?;
        Ok(Template { compiled, site: Some((bindings.clone(), texts)), warning: OnceLock::new() })
    }

    /// The source of a template whose result is exactly `text`.
    pub fn quote(text: &str) -> String {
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
        let bound = self.site.as_ref().map(|(bindings, _)| bindings.bound());
        Run::new(self.compiled.dialect, bound, Budget::standalone()).reading(vars)
    }

    /// The first warning of any evaluation so far.
    pub fn warning(&self) -> Option<&'static str> {
        self.warning.get().copied()
    }

    /// The start that tells a bare name of the site from a name of the export, in a message.
    fn missing_root(&self, path: &str) -> Option<&'static str> {
        let name = path.split(['.', '[']).next()?;
        let bound = self.site.as_ref()?.0.bound();
        let is_exported = [Scope::Lists, Scope::Export].iter().any(|it| it.names().contains(&name));
        let is_read = self.compiled.reads.iter().any(|read| read.root == name);
        let root = if bound.params.contains_key(name) { "params." } else { "vars." };
        (is_read && !is_exported && bound.get(name).is_none()).then_some(root)
    }

    /// Runs `work`, and keeps its warning. An error in a file names its place.
    fn evaluate<'v, T>(
        &'v self,
        vars: &'v Vars<'v>,
        work: impl FnOnce(&mut Run<'v>) -> Result<T, TemplateError>,
    ) -> Result<T, TemplateError> {
        let mut run = self.run(vars)?;
        let result = work(&mut run);
        if let Some(warning) = run.first_warning {
            self.warning.get_or_init(|| warning);
        }
        result.map_err(|mut error| {
            if let TemplateError::Undefined(name) = &mut error {
                name.insert_str(0, self.missing_root(name).unwrap_or_default());
            }
            let place = self.site.as_ref().map(|(_, texts)| texts.at_line(run.line));
            let Some((text, line)) = place.filter(|(text, _)| !text.path.is_empty()) else {
                return error;
            };
            let placed = |words| format!("{words} ({}:{line})", text.path);
            match error {
                TemplateError::Undefined(name) => TemplateError::Undefined(placed(name)),
                TemplateError::Other(why) => TemplateError::Other(placed(why)),
                TemplateError::Limit(why) => TemplateError::Limit(placed(why)),
                other => other,
            }
        })
    }

    /// Finds the mistakes that need no values.
    pub fn findings(&self, scope: Scope) -> Vec<Finding> {
        lint::findings(&self.compiled, scope)
    }

    /// The findings that need no lint.
    pub fn parser_warnings(&self) -> &[Finding] {
        &self.compiled.warnings
    }

    /// Like [`Template::text`], but also returns the line of an error, and warnings.
    pub fn render(&self, vars: &Vars<'_>) -> Rendered {
        let mut run = match self.run(vars) {
            Ok(run) => run,
            Err(error) => {
                return Rendered { text: Err(AtLine { line: 1, error }), surprises: Vec::new() };
            }
        };
        let text =
            run.text(&self.compiled, false).map_err(|error| AtLine { line: run.line, error });
        let finding = |(line, message)| Finding::warning(line, message);
        Rendered { text, surprises: run.surprises.into_iter().map(finding).collect() }
    }

    /// Identifies the branches that an evaluation takes.
    pub fn branches(&self, vars: &Vars<'_>) -> Vec<String> {
        let Ok(mut run) = self.run(vars) else { return Vec::new() };
        run.branches = Some(Default::default());
        drop(run.text(&self.compiled, false));
        run.branches.into_iter().flatten().collect()
    }

    /// Whether the result may depend on the host.
    pub fn reads_me(&self) -> bool {
        lint::reads_me(&self.compiled)
    }

    /// Whether the template contains no expression.
    pub fn is_literal(&self) -> bool {
        self.compiled.parts.iter().all(|(_, part)| matches!(part, Part::Text(_)))
    }

    /// Evaluates the template. If the template is exactly one `{{ … }}`, the result has the type of
    /// that expression. Otherwise the result is a string.
    pub fn value(&self, vars: &Vars<'_>) -> Result<Value, TemplateError> {
        let Some(expr) = self.compiled.single() else {
            return self.text(vars).map(Value::Str);
        };
        self.evaluate(vars, |run| {
            let value = run.value(expr)?;
            run.keep(&value, &mut Some(0))?.into_field().ok_or(TemplateError::Omitted)
        })
    }

    /// Renders the template as a string.
    pub fn text(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        self.evaluate(vars, |run| run.text(&self.compiled, false))
    }

    /// Renders the template as a path. Each inserted value must be a single path segment, unless it
    /// comes from the `subpath` filter.
    pub fn path(&self, vars: &Vars<'_>) -> Result<String, TemplateError> {
        self.evaluate(vars, |run| run.text(&self.compiled, true))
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
