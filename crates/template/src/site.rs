//! The templates of a site. They read variables, parameters, outputs and facts, and
//! all templates of one expansion share a budget.

use std::collections::BTreeSet;

use super::compiled::Compiled;
use super::eval::{Budget, Run, STEP};
use super::parse::literal;
use super::tree::{Expr, Part};
use super::{
    AtLine, Bound, CompileError, Declared, Dialect, Finding, Includes, Origin, Path, Read,
    TemplateError, Texts, Use, Value, lint,
};
use quorate_base::diag::{Diagnostic, Sources};

/// The work that one expansion may do, in the units of [`Run`]. This takes about 3 s.
const EXPANSION_BUDGET: usize = 1 << 30;
/// The part of that work that a template with a small input may do. It bounds its memory.
const TEMPLATE_BUDGET: usize = 1 << 27;
/// The cost of each byte that stays in memory. So the results have at most 256 MiB together.
const KEPT_BYTE: usize = 4;
/// How many findings of one kind a template gets. Finding the place of each reads the whole text.
const FINDINGS_MAX: usize = 100;

/// The form in which the caller needs the result of exactly one `{{ … }}`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// The value keeps its type.
    Value,
    /// Like `Value`, but as in Ansible, a text that spells a boolean, a list or a map becomes one.
    Variable,
    /// A text, or `omit`.
    Content,
    Text,
}

/// The budget of an expansion, and what its templates did.
pub struct Work {
    left: usize,
    /// The budget of [`Work::aside`].
    spare: usize,
    /// The line and the result of each condition since the caller emptied the set.
    pub trail: BTreeSet<(usize, bool)>,
    /// The lines of the last template whose result cannot be meant, each with a warning.
    pub surprises: BTreeSet<(usize, &'static str)>,
    /// The surprises of all templates, with their places.
    pub warnings: Vec<Diagnostic>,
}

impl Default for Work {
    fn default() -> Self {
        Work {
            left: EXPANSION_BUDGET,
            spare: EXPANSION_BUDGET,
            trail: BTreeSet::new(),
            surprises: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }
}

impl Work {
    /// Pays for memory that a result keeps.
    pub fn charge_bytes(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes.saturating_mul(KEPT_BYTE));
    }

    /// Gives a task most of what is left. If the task spends that, the others can still go on.
    pub fn share<T>(&mut self, task: impl FnOnce(&mut Work) -> T) -> T {
        let reserve = self.left / 8;
        self.left -= reserve;
        let result = task(self);
        self.left += reserve;
        result
    }

    /// Runs a task that only compares results. It has its own budget, and leaves no traces.
    pub fn aside<T>(&mut self, task: impl FnOnce(&mut Work) -> T) -> T {
        let mut other = Work { left: self.spare, spare: 0, ..Work::default() };
        let result = task(&mut other);
        self.spare = other.left;
        result
    }

    pub fn is_spent(&self) -> bool {
        self.left == 0
    }
}

fn export_field(expr: &Expr, dialect: Dialect) -> Option<&str> {
    let is_fields = |of: &Expr| match of {
        Expr::Name(name) => name == "fields",
        Expr::Item(of) => match &**of {
            [Expr::Local(_), Expr::Is(Value::Str(key))] => key == "fields",
            [Expr::Name(root), Expr::Is(Value::Str(key))] if dialect == Dialect::Site2 => {
                key == "fields" && !["vars", "params", "outputs", "item"].contains(&&**root)
            }
            _ => false,
        },
        _ => false,
    };
    match expr {
        Expr::Item(of) => match &**of {
            [of, Expr::Is(Value::Str(name))] if is_fields(of) => Some(name),
            _ => None,
        },
        Expr::Pipe(_, _, given) => given
            .iter()
            .flatten()
            .flat_map(|it| match it {
                Expr::List(_) | Expr::Map(_) if dialect == Dialect::Site3 => it.operands(),
                _ => vec![it],
            })
            .find_map(|argument| match argument {
                Expr::Is(Value::Str(path)) => path.strip_prefix("fields.")?.split('.').next(),
                _ => None,
            }),
        _ => None,
    }
}

/// A compiled template or expression of a site.
#[derive(Clone, Debug)]
pub struct SiteTemplate {
    compiled: Compiled,
    pub texts: Texts,
    /// The values of the site that the template reads. [`SiteTemplate::resolve`] finds them.
    pub reads: Vec<Read>,
}

impl SiteTemplate {
    /// Compiles the first of `texts`. An error returns them, because its line refers to them.
    pub fn new(
        mut texts: Texts,
        origin: Origin<'_>,
        dialect: Dialect,
        includes: &mut dyn Includes,
    ) -> Result<Self, (Texts, AtLine<CompileError>)> {
        match Compiled::of_site(&mut texts, origin, dialect, includes) {
            Ok(compiled) => Ok(SiteTemplate { compiled, texts, reads: Vec::new() }),
            Err(error) => Err((texts, error)),
        }
    }

    /// Resolves and checks the names. Returns the errors and warnings.
    pub fn resolve(&mut self, declared: Declared<'_>, sources: &Sources) -> Vec<Diagnostic> {
        let mut all: Vec<Diagnostic> = Vec::new();
        for read in std::mem::take(&mut self.compiled.reads) {
            let Err(found) = declared.resolve(&read, &mut self.reads) else { continue };
            let is_new = all.iter().all(|other| other.message != found.message);
            if found.is_error() || (is_new && all.len() < FINDINGS_MAX) {
                all.push(Diagnostic { span: self.texts.place_of(&read, sources), ..found });
            }
            if all.len() > FINDINGS_MAX {
                break;
            }
        }
        all
    }

    /// Finds the likely mistakes. `is_surprising` says whether some host may have a value at a path
    /// that gets the warning of a use. `exported` are the names that a collect rule adds.
    pub fn findings(
        &self,
        exported: &[&'static str],
        is_printed: bool,
        is_surprising: &dyn Fn(&Path<'_>, Use) -> bool,
    ) -> Vec<Finding> {
        let mut found = lint::of_site(&self.compiled, exported, is_printed, is_surprising);
        found.truncate(FINDINGS_MAX);
        found
    }

    /// The value of the site that the template only passes on, as in `{{ vars.a }}`.
    pub fn alias(&self) -> Option<Path<'_>> {
        lint::alias(&self.compiled)
    }

    /// The names after `fields`, which are fields of an export. `e.fields.any` and
    /// `join(",", "fields.any")` both give `any`.
    pub fn export_fields(&self) -> BTreeSet<&str> {
        let mut parts = Vec::from_iter(&self.compiled.parts);
        let mut exprs = Vec::new();
        let mut names = BTreeSet::new();
        while let Some((_, part)) = parts.pop() {
            match part {
                Part::Text(_) => {}
                Part::Put(expr) | Part::Set(_, expr) => exprs.push(expr),
                Part::If(test, then, none) => {
                    exprs.push(test);
                    parts.extend(then.iter().chain(none));
                }
                Part::For(all) => {
                    exprs.extend(all.filter.iter().chain([&all.list]));
                    parts.extend(all.body.iter().chain(&all.none));
                }
                Part::Scope(_, body) => parts.extend(body),
            }
            while let Some(expr) = exprs.pop() {
                names.extend(export_field(expr, self.compiled.dialect));
                exprs.extend(expr.operands());
                parts.extend(expr.body());
            }
        }
        names
    }

    /// The fixed text at the start and at the end of every result.
    pub fn ends(&self) -> [&str; 2] {
        let Compiled { parts, final_breaks, .. } = &self.compiled;
        [parts.first(), parts.last().filter(|_| *final_breaks == 0)].map(|part| match part {
            Some((_, Part::Text(text))) => text.as_str(),
            _ => "",
        })
    }

    fn result<'v>(&'v self, run: &mut Run<'v>, wanted: Wanted) -> Result<Value, TemplateError> {
        let single = self.compiled.single().filter(|_| wanted != Wanted::Text);
        let value = match single.map(|expr| run.value(expr)).transpose()? {
            None => Value::Str(run.text(&self.compiled, false)?),
            Some(value) if wanted == Wanted::Content && value.as_str().is_none() => {
                Value::Str(run.printed(&value)?.into_owned())
            }
            Some(value) => {
                run.weigh_result(&value)?;
                run.keep(&value, &mut None)?
            }
        };
        let (Value::Str(text), Wanted::Variable) = (&value, wanted) else { return Ok(value) };
        if let [(_, Part::Put(Expr::Pipe(last, ..)))] = &self.compiled.parts[..]
            && last.fixes_text()
        {
            return Ok(value);
        }
        let breaks = self.compiled.final_breaks.min(1);
        Ok(match &text[..text.len() - breaks] {
            word @ ("True" | "False") => Value::Bool(word == "True"),
            text if text.starts_with(['[', '{']) => {
                run.pay(text.len().saturating_mul(4 * STEP))?;
                literal::collection(text).unwrap_or(value)
            }
            _ => value,
        })
    }

    /// Evaluates the template.
    pub fn evaluate(
        &self,
        bound: Bound<'_>,
        wanted: Wanted,
        work: &mut Work,
    ) -> Result<Value, AtLine<TemplateError>> {
        let budget = Budget::of_site(TEMPLATE_BUDGET, work.left, &self.reads);
        let mut run = Run::new(self.compiled.dialect, Some(bound), budget);
        let result = match work.left {
            0 => Err(TemplateError::Limit("the site needs too much time or memory".to_owned())),
            _ => self.result(&mut run, wanted),
        };
        work.left -= run.budget.spent;
        if let Ok(Value::Str(text)) = &result {
            work.charge_bytes(text.len());
        }
        work.trail.append(&mut run.trail);
        work.surprises.clear();
        work.surprises.extend(run.surprises.iter().take(FINDINGS_MAX));
        result.map_err(|error| AtLine { line: run.line, error })
    }
}
