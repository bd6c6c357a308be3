//! Evaluates expressions and templates with limited time and memory.
//!
//! Each evaluation starts with a budget of work units. Each step has a fixed cost, plus a cost for
//! each byte and list item that it reads or creates. The cost is subtracted before the step runs,
//! and the evaluation fails if the budget is used up. The budget grows with the input.
//!
//! Existing values are never copied. In a plain file, a list or map literal cannot contain
//! variables, so `[x, x]` is an error. Otherwise a template could repeat `set x = [x, x]` and
//! double the size of `x` each time. The templates of a site pay for the whole size of such a list.

mod budget;
mod limits;
mod lookup;
mod older;
mod operators;
pub(crate) mod pattern;
mod print;
mod site3;
mod statements;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

pub(crate) use self::budget::Budget;
pub(crate) use self::operators::{finite, overflow};
use self::pattern::Pattern;
use super::tree::Expr;
use super::value::{Float, Scalar};
use super::vars::{Entries, Exports, Key, Map, Val, Vars};
use super::{Bound, Dialect, TemplateError, Use, Value};

/// How many units of [`Budget`] one evaluation step costs. Reading or creating one list item costs
/// the same.
pub(crate) const STEP: usize = 32;
/// The cost of scanning one byte, for example in a substring search. The unit is the same as for
/// [`Budget`].
pub(crate) const SLOW: usize = 4;

/// The approximate memory overhead of each item in a list or map, in bytes. These bytes count
/// towards the size of an input or a result.
const ITEM_BYTES: usize = 64;
const PARTLY_OMITTED: &str = "`omit` leaves a whole field unset, not a part of it";

/// How deeply the lists and maps that a template creates can be nested.
const DEPTH_MAX: usize = 64;

/// The value of an expression, or the reason why it has none.
pub(crate) type Found<'v> = Result<Val<'v>, TemplateError>;

pub(crate) fn wrong(why: impl Into<String>) -> TemplateError {
    TemplateError::Other(why.into())
}

/// The error for a value of another type. It never shows the value, which may be secret.
pub(crate) fn expected(what: &str, found: &Val<'_>) -> TemplateError {
    match found {
        Val::Undefined(name) => TemplateError::Undefined(name.to_string()),
        Val::Omit => wrong(PARTLY_OMITTED),
        _ => wrong(format!("expected {what}, found {}", found.named())),
    }
}

/// Fails for a name without a value, and for a hidden value.
pub(crate) fn defined(value: &Val<'_>) -> Result<(), TemplateError> {
    match value {
        Val::Undefined(_) | Val::Hidden => Err(expected("a value", value)),
        _ => Ok(()),
    }
}

/// The error for an operation on values of these types.
pub(crate) fn mismatch(left: &str, right: &str) -> String {
    format!("this comparison or calculation does not work with {left} and {right}")
}

/// The locals of a file, a turn of a loop, a macro or a namespace.
struct Frame<'v> {
    /// The frame whose locals this one sees too.
    parent: Option<usize>,
    /// The frame at the top of the same file.
    top: usize,
    names: Vec<(&'v str, Val<'v>)>,
}

impl Frame<'_> {
    fn top() -> Self {
        Frame { parent: None, top: 0, names: Vec::new() }
    }
}

/// One evaluation.
pub(crate) struct Run<'v> {
    pub(super) budget: Budget<'v>,
    vars: Option<&'v Vars<'v>>,
    pub(super) dialect: Dialect,
    bound: Option<Bound<'v>>,
    exports: Val<'v>,
    lists: Option<Val<'v>>,
    /// The locals. The first frame is the top of the template.
    frames: Vec<Frame<'v>>,
    /// The index of the frame that gets new locals.
    frame: usize,
    /// How many frames stay to the end, because a macro or a namespace refers to the last of them.
    pinned: usize,
    /// How many macros, and how many statements and expressions, are being evaluated.
    calls: usize,
    depth: usize,
    /// The arguments of the current filter, as the template has them.
    arguments: &'v [Option<Expr>],
    /// The regular expressions that were compiled last.
    pub(super) patterns: Vec<Rc<Pattern>>,
    /// The text that the template has written so far.
    out: String,
    /// Whether the template renders a file path. If so, each inserted value must be a single path
    /// segment, unless it comes from the `subpath` filter.
    path: bool,
    /// The line of the template that is being evaluated.
    pub(super) line: usize,
    /// The lines whose result differs from Jinja's or cannot be meant, each with a warning.
    pub(super) surprises: BTreeSet<(usize, &'static str)>,
    /// The first of them, apart from those that only compare an older dialect with Jinja.
    pub(super) first_warning: Option<&'static str>,
    /// If set, gets a text for each condition and its result.
    pub(super) branches: Option<BTreeSet<String>>,
    /// The line and the result of each condition in a site's template.
    pub(super) trail: BTreeSet<(usize, bool)>,
}

impl<'v> Run<'v> {
    /// Starts an evaluation that reads neither exports nor a [`Vars`].
    pub(super) fn new(dialect: Dialect, bound: Option<Bound<'v>>, budget: Budget<'v>) -> Self {
        Run {
            budget,
            vars: None,
            bound,
            exports: Val::Items(&[]),
            lists: None,
            dialect,
            frames: vec![Frame::top()],
            frame: 0,
            pinned: 1,
            calls: 0,
            depth: 0,
            arguments: &[],
            patterns: Vec::new(),
            out: String::new(),
            path: false,
            line: 1,
            surprises: BTreeSet::new(),
            first_warning: None,
            branches: None,
            trail: BTreeSet::new(),
        }
    }

    pub(super) fn reading(self, vars: &'v Vars<'v>) -> Result<Self, TemplateError> {
        let mut run = Run { vars: Some(vars), ..self };
        if let Exports::All(all, lists) = &vars.exports {
            run.pay(all.len().saturating_mul(STEP))?;
            run.exports = Val::List(all.iter().map(|one| Val::Map(Map::Export(one))).collect());

            let mut named = Entries::new();
            for (name, positions) in lists {
                let entries = positions.iter().map(|at| Val::Map(Map::Export(&all[*at])));
                named.insert(Key(Val::Text(name)), Val::List(entries.collect()));
            }
            run.lists = (!named.is_empty()).then(|| Val::Entries(Rc::new(named)));
        }
        Ok(run)
    }

    /// Records a warning about the current line.
    pub(super) fn surprise(&mut self, warning: &'static str) {
        self.surprises.insert((self.line, warning));
        if self.dialect == Dialect::Site3 {
            self.first_warning.get_or_insert(warning);
        }
    }

    /// Whether a value counts as true in a condition.
    pub(super) fn holds(&mut self, value: &Val<'v>, usage: Use) -> Result<bool, TemplateError> {
        if usage.surprises(value) {
            self.surprise(usage.warning());
            self.first_warning.get_or_insert(usage.warning());
        }
        defined(value).map(|()| value.is_true())
    }

    fn is_true(&mut self, test: &'v Expr) -> Result<bool, TemplateError> {
        let holds = self.value(test).and_then(|value| self.holds(&value, Use::Switch))?;
        if let Some(branches) = &mut self.branches {
            branches.insert(format!("{} {test:?} {holds}", self.line));
        }
        if self.vars.is_none() {
            self.trail.insert((self.line, holds));
        }
        Ok(holds)
    }

    /// The value of an expression.
    pub(super) fn value(&mut self, expr: &'v Expr) -> Found<'v> {
        self.lazy(expr).and_then(|value| defined(&value).map(|()| value))
    }

    /// Like [`Run::value`], but in language 3 the result can be [`Val::Undefined`].
    fn lazy(&mut self, expr: &'v Expr) -> Found<'v> {
        self.pay(STEP)?;
        if self.dialect != Dialect::Site3 {
            return self.older_value(expr);
        }
        self.descend()?;
        let value = self.site3_value(expr);
        self.depth -= 1;
        value
    }

    fn list_of(&mut self, items: &'v [Expr]) -> Found<'v> {
        let items = items.iter().map(|item| self.lazy(item));
        let list = Val::List(items.collect::<Result<_, _>>()?);
        self.weighed(list)
    }

    fn map_of(&mut self, entries: &'v [[Expr; 2]]) -> Found<'v> {
        let mut map = Entries::with_capacity(entries.len());
        for [key, value] in entries {
            if let (Expr::Is(key), Dialect::Site2) = (key, self.dialect) {
                map.insert(Key(key.into()), self.lazy(value)?);
                continue;
            }
            let key = self.value(key)?;
            map.insert(self.key(key)?, self.lazy(value)?);
        }
        if self.dialect == Dialect::Site2 {
            map.sort_by(|a, _, b, _| a.0.scalar().cmp(&b.0.scalar()));
        }
        self.weighed(Val::Entries(Rc::new(map)))
    }

    /// Checks the key of a new entry, and pays for the entry.
    pub(super) fn key(&mut self, key: Val<'v>) -> Result<Key<'v>, TemplateError> {
        let scalar =
            key.scalar().ok_or_else(|| expected("a string or a whole number as key", &key))?;
        self.pay(4 * STEP + written(scalar).len())?;
        Ok(Key(key))
    }

    /// The keys and values of a map.
    pub(super) fn entries(&mut self, of: &Val<'v>) -> Result<Vec<[Val<'v>; 2]>, TemplateError> {
        let mut entries = Vec::new();
        for key in of.keys().ok_or_else(|| expected("a map", of))? {
            self.pay(2 * STEP)?;
            entries.extend(self.item(of, scalar(&key)?)?.map(|value| [key, value]));
        }
        Ok(entries)
    }

    /// Pays for a new value, and limits its depth.
    pub(super) fn weighed(&mut self, value: Val<'v>) -> Found<'v> {
        self.weigh(&value, DEPTH_MAX, self.dialect != Dialect::Site3).map(|()| value)
    }

    /// Pays for every part of a list or a map, and limits its depth.
    fn weigh(
        &mut self,
        value: &Val<'v>,
        depth: usize,
        with_borrowed: bool,
    ) -> Result<(), TemplateError> {
        self.pay(STEP)?;
        match value {
            Val::List(_) | Val::Tuple(_) | Val::Entries(_) => {}
            Val::Items(_) | Val::Values(_) | Val::Map(_) if with_borrowed => {}
            Val::Loop(..) => return Err(expected("an attribute such as `loop.index`", value)),
            _ => return Ok(()),
        }
        let too_deep =
            || TemplateError::Limit(format!("the value is nested deeper than {DEPTH_MAX} levels"));
        let depth = depth.checked_sub(1).ok_or_else(too_deep)?;
        self.values(value)?.iter().try_for_each(|inner| self.weigh(inner, depth, with_borrowed))
    }

    /// Pays for a result, and limits its depth.
    pub(super) fn weigh_result(&mut self, value: &Val<'v>) -> Result<(), TemplateError> {
        self.weigh(value, DEPTH_MAX, true)
    }

    /// The items of a list, or the values of a map.
    pub(super) fn values(&mut self, of: &Val<'v>) -> Result<Rc<[Val<'v>]>, TemplateError> {
        let Some(keys) = of.keys() else { return self.items(of) };
        keys.filter_map(|key| self.item(of, key.scalar()?).transpose()).collect()
    }

    /// Looks up a key in a map, or an index in a list.
    pub(super) fn item(
        &mut self,
        of: &Val<'v>,
        key: Scalar<'_>,
    ) -> Result<Option<Val<'v>>, TemplateError> {
        let counts_back = self.dialect != Dialect::Plain;
        let place = |at: i64, length: usize| {
            let back = || length.checked_add_signed(isize::try_from(at).ok()?);
            usize::try_from(at).ok().or_else(|| back().filter(|_| counts_back)).unwrap_or(length)
        };
        Ok(match (of, key) {
            (Val::Map(map), Scalar::Text(key)) => {
                let fields = if let Map::Fields(fields) = map { fields.len() } else { 0 };
                self.pay((fields + key.len()).saturating_mul(SLOW))?;
                map.get(key)
            }
            (Val::Entries(entries), Scalar::Text(key)) => {
                self.pay(key.len().saturating_mul(SLOW))?;
                entries.get(&Scalar::Text(key)).cloned()
            }
            (Val::Entries(entries), _) => entries.get(&key).cloned(),
            (Val::Map(Map::Dict(map)), _) => map.get(key).map(Val::from),
            (Val::Values(items), Scalar::Int(at)) => {
                items.get(place(at, items.len())).map(Val::from)
            }
            (Val::Items(items), Scalar::Int(at)) => items.get(place(at, items.len())).map(Val::of),
            (Val::List(items) | Val::Tuple(items), Scalar::Int(at)) => {
                items.get(place(at, items.len())).cloned()
            }
            _ => None,
        })
    }

    /// The items of a list, or the keys of a map.
    pub(super) fn items(&mut self, of: &Val<'v>) -> Result<Rc<[Val<'v>]>, TemplateError> {
        match of {
            Val::List(items) | Val::Tuple(items) => {
                // The filters of language 3 rely on this to pay for reading the items.
                self.pay(if self.dialect == Dialect::Site3 { items.len() * STEP } else { 0 })?;
                Ok(Rc::clone(items))
            }
            Val::Values(items) => {
                self.pay(items.len().saturating_mul(STEP))?;
                Ok(items.iter().map(Val::from).collect())
            }
            Val::Blank => Ok(Rc::default()),
            _ if let Some(text) = of.as_str()
                && self.dialect == Dialect::Site3 =>
            {
                self.pay(text.len().saturating_mul(3 * STEP))?;
                Ok(text.split_inclusive(|_| true).map(|letter| Val::Made(letter.into())).collect())
            }
            Val::Items(items) => {
                self.pay(items.len().saturating_mul(STEP))?;
                Ok(items.iter().map(Val::of).collect())
            }
            Val::Map(_) | Val::Entries(_) => {
                let keys = of.keys().into_iter().flatten().map(|key| self.pay(STEP).map(|()| key));
                Ok(keys.collect::<Result<Vec<_>, _>>()?.into())
            }
            other => Err(expected("a list", other)),
        }
    }

    /// Creates a text by calling `make`. The cost is first deducted from the budget. The parameter
    /// `bytes` is the size of the text.
    pub(super) fn made(&mut self, bytes: usize, make: impl FnOnce() -> String) -> Found<'v> {
        self.pay(bytes.saturating_mul(2))?;
        Ok(Val::Made(make().into()))
    }

    /// Makes a deep copy of a value. A list or a map leaves out `omit`. If there is a `size`, it
    /// counts the bytes of the copy, which must fit into a result.
    pub(super) fn keep(
        &mut self,
        value: &Val<'v>,
        size: &mut Option<usize>,
    ) -> Result<Value, TemplateError> {
        Ok(match (value, value.scalar()) {
            (Val::None, _) => Value::None,
            (Val::Hidden, _) => Value::Hidden,
            (Val::Unquoted(text), _) => Value::Unquoted((*text).to_owned()),
            (Val::Word(value), _) => Value::Word(*value),
            (Val::Float(number), _) => Value::Float(Float(*number)),
            (Val::Blank, _) => "".into(),
            (Val::Omit, _) => return Err(TemplateError::Omitted),
            (_, Some(Scalar::Bool(value))) => Value::Bool(value),
            (_, Some(Scalar::Int(value))) => Value::Int(value),
            (_, Some(Scalar::Text(text))) => {
                self.take(size, text.len())?;
                Value::Str(text.to_owned())
            }
            (Val::Map(_) | Val::Entries(_), None) => {
                let mut entries = Vec::new();
                for key in value.keys().into_iter().flatten() {
                    self.take(size, ITEM_BYTES)?;
                    if let Some(inner) =
                        self.item(value, scalar(&key)?)?.filter(|it| !matches!(it, Val::Omit))
                    {
                        entries.push((self.keep(&key, size)?, self.keep(&inner, size)?));
                    }
                }
                Value::Map(entries.into_iter().collect())
            }
            (list, None) => {
                let mut items = Vec::new();
                for item in self.items(list)?.iter().filter(|it| !matches!(it, Val::Omit)) {
                    self.take(size, ITEM_BYTES)?;
                    items.push(self.keep(item, size)?);
                }
                Value::List(items)
            }
        })
    }

    fn take(&mut self, size: &mut Option<usize>, bytes: usize) -> Result<(), TemplateError> {
        if let Some(size) = size {
            *size += bytes;
            self.check_result_size(*size)?;
        }
        self.pay(2 * bytes)
    }
}

/// Converts a value to a scalar, which can be compared and printed. Fails for lists and maps.
pub(crate) fn scalar<'s>(value: &'s Val<'_>) -> Result<Scalar<'s>, TemplateError> {
    value.scalar().ok_or_else(|| expected("text or a number", value))
}

pub(crate) fn written(value: Scalar<'_>) -> Cow<'_, str> {
    match value {
        Scalar::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
        Scalar::Int(value) => Cow::Owned(value.to_string()),
        Scalar::Text(text) => Cow::Borrowed(text),
    }
}

/// Whether a text is a single path segment other than `.` and `..`.
pub(crate) fn is_segment(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.contains(['/', '\0'])
}

/// Text from another host, shortened for a one-line message.
pub(crate) fn short(text: &str) -> String {
    text.chars().take(160).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}
