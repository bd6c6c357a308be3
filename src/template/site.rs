//! The templates of a site (`language: 2`). They read variables, parameters, outputs and facts, and
//! all templates of one expansion share a budget.

use std::collections::BTreeSet;

use super::eval::{Run, wrong};
use super::parse::{self, Expr, Line, Part};
use super::vars::{Map, Val};
use super::{AtLine, CompileError, TemplateError};
use crate::spec::{Bindings, Named, Value};

/// The work that one expansion may do, in the units of [`Run`]. This takes about 3 s.
const EXPANSION_BUDGET: usize = 1 << 30;
/// The part of that work that one template may do. It bounds the memory of the template.
const TEMPLATE_BUDGET: usize = 1 << 27;
/// The cost of each byte that stays in memory. So the results have at most 256 MiB together.
const KEPT_BYTE: usize = 4;

/// The values that the template of a site can read.
#[derive(Clone, Copy)]
pub(crate) struct Bound<'a> {
    pub(crate) vars: &'a Named,
    pub(crate) params: &'a Named,
    pub(crate) outputs: &'a Named,
    pub(crate) me: &'a Named,
    pub(crate) item: Option<&'a Value>,
}

impl<'a> Bound<'a> {
    pub(crate) fn of(bindings: &'a Bindings) -> Self {
        let Bindings { vars, params, outputs, me, item, .. } = bindings;
        Bound { vars, params, outputs, me, item: item.as_ref() }
    }

    /// The values below a name such as `vars`.
    pub(crate) fn below(self, root: &str) -> Option<&'a Named> {
        match root {
            "vars" => Some(self.vars),
            "params" => Some(self.params),
            "outputs" => Some(self.outputs),
            "me" => Some(self.me),
            _ => None,
        }
    }

    pub(super) fn get(self, name: &str) -> Option<Val<'a>> {
        match name {
            "item" => self.item.map(Val::of),
            _ => self.below(name).map(|named| Val::Map(Map::Named(named))),
        }
    }
}

/// A name that a template reads, with the literal keys after it: `me.facts.ip` has two keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) root: String,
    pub(crate) keys: Vec<String>,
    /// Where the name starts in the template's source, in bytes.
    pub(crate) offset: usize,
    /// Whether the template only asks if the name has a value, as in `vars.a is defined`.
    pub(crate) is_only_tested: bool,
}

/// The budget of an expansion, and what its templates did.
pub(crate) struct Work {
    left: usize,
    /// The line and the result of each condition since the caller emptied the set.
    pub(crate) trail: BTreeSet<(usize, bool)>,
    /// The lines of the last template whose result cannot be meant, each with a warning.
    pub(crate) surprises: BTreeSet<(usize, &'static str)>,
}

impl Default for Work {
    fn default() -> Self {
        Work { left: EXPANSION_BUDGET, trail: BTreeSet::new(), surprises: BTreeSet::new() }
    }
}

impl Work {
    /// Pays for memory that a result keeps.
    pub(crate) fn keep(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes.saturating_mul(KEPT_BYTE));
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.left == 0
    }
}

fn export_field(expr: &Expr) -> Option<&str> {
    let is_fields = |of: &Expr| match of {
        Expr::Name(name) => name == "fields",
        Expr::Item(of) => match &**of {
            [Expr::Name(root), Expr::Is(Value::Str(key))] => {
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
        Expr::Pipe(_, _, given) => given.iter().flatten().find_map(|argument| match argument {
            Expr::Is(Value::Str(path)) => path.strip_prefix("fields.")?.split('.').next(),
            _ => None,
        }),
        _ => None,
    }
}

/// A compiled template or expression of a site.
#[derive(Clone, Debug)]
pub(crate) struct SiteTemplate {
    parts: Vec<Line>,
    pub(crate) reads: Vec<Read>,
}

impl SiteTemplate {
    /// Compiles a text with `{{ … }}` in it. The caller checks the names in `reads`.
    pub(crate) fn new(source: &str) -> Result<Self, AtLine<CompileError>> {
        parse::of_site(source, false).map(|(parts, reads)| SiteTemplate { parts, reads })
    }

    /// Compiles an expression, as in `if`.
    pub(crate) fn expression(source: &str) -> Result<Self, AtLine<CompileError>> {
        parse::of_site(source, true).map(|(parts, reads)| SiteTemplate { parts, reads })
    }

    /// The names after `fields`, which are fields of an export. `e.fields.any` and
    /// `join(",", "fields.any")` both give `any`.
    pub(crate) fn export_fields(&self) -> BTreeSet<&str> {
        let (mut parts, mut exprs) = (Vec::from_iter(&self.parts), Vec::new());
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
            }
        }
        let mut names = BTreeSet::new();
        while let Some(expr) = exprs.pop() {
            names.extend(export_field(expr));
            exprs.extend(expr.operands());
        }
        names
    }

    /// The fixed text at the start and at the end of every result.
    pub(crate) fn ends(&self) -> [&str; 2] {
        [self.parts.first(), self.parts.last()].map(|part| match part {
            Some((_, Part::Text(text))) => text.as_str(),
            _ => "",
        })
    }

    /// Evaluates the template. Exactly one `{{ … }}` keeps its type, unless `as_text` is set.
    pub(crate) fn evaluate(
        &self,
        bound: Bound<'_>,
        as_text: bool,
        work: &mut Work,
    ) -> Result<Value, AtLine<TemplateError>> {
        let budget = work.left.min(TEMPLATE_BUDGET);
        let mut run = Run::with(Some(bound), budget);
        let result = match self.parts.as_slice() {
            _ if budget == 0 => Err(wrong("the site needs too much time or memory")),
            [(_, Part::Put(expr))] if !as_text => run.value(expr).and_then(|value| {
                run.weigh_result(&value)?;
                run.keep(&value, &mut usize::MAX.clone())
            }),
            parts => run.text(parts, false).map(Value::Str),
        };
        work.left -= budget - run.left;
        if let Ok(Value::Str(text)) = &result {
            work.keep(text.len());
        }
        work.trail.append(&mut run.trail);
        work.surprises = std::mem::take(&mut run.surprises);
        result.map_err(|error| AtLine { line: run.line, error })
    }
}
