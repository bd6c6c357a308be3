//! Evaluates expressions and templates with limited time and memory.
//!
//! Each evaluation starts with a budget of work units. Each step has a fixed cost, plus a cost for
//! each byte and list item that it reads or creates. The cost is subtracted before the step runs,
//! and the evaluation fails if the budget is used up. The budget is sized to keep any evaluation
//! within 64 MiB and 50 ms, whatever the input.
//!
//! Existing values are never copied. Expressions cannot compare or concatenate lists and maps. A
//! list or map literal cannot contain variables, so `[x, x]` is an error. Otherwise a template
//! could repeat `set x = [x, x]` and double the size of `x` each time. The templates of a site
//! (`language: 2`) may do both, and pay for the whole size of the result.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::filters::plain as filters;
use super::parse::{Expr, Line, Loop, Op, Part};
use super::vars::{Exports, Map, Scalar, Val, Vars};
use super::{Bound, TemplateError};
use crate::spec::Value;

/// The limit on the work for evaluating one template or expression. One unit is the work of copying
/// or comparing one byte.
const BUDGET: usize = 16 << 20;
/// How many units of [`BUDGET`] one evaluation step costs. Reading or creating one list item costs
/// the same.
pub(super) const STEP: usize = 32;
/// The cost of scanning one byte, for example in a substring search. The unit is the same as for
/// [`BUDGET`].
pub(super) const SLOW: usize = 4;

/// The maximum size of a field value or of JSON output, in bytes.
pub(super) const RESULT_BYTES_MAX: usize = 1 << 20;
/// The approximate memory overhead of each item in a list or map, in bytes. These bytes count
/// towards the size limit of a result.
const ITEM_BYTES: usize = 64;
const TOO_MUCH: &str = "the output is larger than 1 MiB";

/// How deeply the lists and maps that a template creates can be nested.
const DEPTH_MAX: usize = 64;

/// The value of an expression, or the reason why it has none.
pub(super) type Found<'v> = Result<Val<'v>, TemplateError>;

pub(super) fn wrong(why: impl Into<String>) -> TemplateError {
    TemplateError::Other(why.into())
}

/// The error for an operation on values of these types.
pub(super) fn mismatch(left: &str, right: &str) -> String {
    format!("this comparison or calculation does not work with {left} and {right}")
}

/// One evaluation.
pub(super) struct Run<'v> {
    pub(super) left: usize,
    vars: Option<&'v Vars<'v>>,
    /// The values of the site. Only with them does the evaluation follow the rules of language 2.
    pub(super) bound: Option<Bound<'v>>,
    exports: Val<'v>,
    /// The names defined by `set` and `for`. If a name appears more than once, its last value is
    /// used.
    named: Vec<(&'v str, Val<'v>)>,
    /// The text that the template has written so far.
    out: String,
    /// Whether the template renders a file path. If so, each inserted value must be a single path
    /// segment, unless it comes from the `subpath` filter.
    path: bool,
    /// The line of the template that is being evaluated.
    pub(super) line: usize,
    /// The lines whose result differs from Jinja's or cannot be meant, each with a warning.
    pub(super) surprises: BTreeSet<(usize, &'static str)>,
    /// If set, gets a text for each condition and its result.
    pub(super) branches: Option<BTreeSet<String>>,
    /// The line and the result of each condition in a site's template.
    pub(super) trail: BTreeSet<(usize, bool)>,
}

impl<'v> Run<'v> {
    /// Starts an evaluation that reads neither exports nor a [`Vars`].
    pub(super) fn with(bound: Option<Bound<'v>>, budget: usize) -> Self {
        Run {
            left: budget,
            vars: None,
            bound,
            exports: Val::Items(&[]),
            named: Vec::new(),
            out: String::new(),
            path: false,
            line: 1,
            surprises: BTreeSet::new(),
            branches: None,
            trail: BTreeSet::new(),
        }
    }

    pub(super) fn new(vars: &'v Vars<'v>, bound: Option<Bound<'v>>) -> Result<Self, TemplateError> {
        let mut run = Run { vars: Some(vars), ..Run::with(bound, BUDGET) };
        if let Exports::All(all) = &vars.exports {
            run.pay(all.len().saturating_mul(STEP))?;
            run.exports = Val::List(all.iter().map(|one| Val::Map(Map::Export(one))).collect());
        }
        Ok(run)
    }

    /// Renders a template. If `path` is set, each inserted value must be a single path segment.
    pub(super) fn text(&mut self, parts: &'v [Line], path: bool) -> Result<String, TemplateError> {
        self.path = path;
        self.write(parts).map_err(|error| match error {
            TemplateError::Omitted => wrong("`omit` leaves a whole field unset, not a part of it"),
            other => other,
        })?;
        Ok(std::mem::take(&mut self.out))
    }

    /// Records a warning about the current line.
    pub(super) fn surprise(&mut self, warning: &'static str) {
        self.surprises.insert((self.line, warning));
    }

    /// Whether a value counts as true in a condition.
    fn holds(&mut self, value: &Val<'v>) -> bool {
        if let Some(Scalar::Text(text)) = value.scalar()
            && !text.is_empty()
            && filters::switch(text) == Some(false)
        {
            self.surprise("a text such as \"false\", \"no\" or \"0\" counts as true; add `| bool`");
        }
        value.is_true()
    }

    fn is_true(&mut self, test: &'v Expr) -> Result<bool, TemplateError> {
        let holds = self.value(test).map(|value| self.holds(&value))?;
        if let Some(branches) = &mut self.branches {
            branches.insert(format!("{} {test:?} {holds}", self.line));
        }
        if self.vars.is_none() {
            self.trail.insert((self.line, holds));
        }
        Ok(holds)
    }

    pub(super) fn pay(&mut self, price: usize) -> Result<(), TemplateError> {
        let left = self.left.checked_sub(price);
        self.left = left.unwrap_or(0);
        left.map(drop).ok_or_else(|| wrong("evaluation needs too much time or memory"))
    }

    fn write(&mut self, parts: &'v [Line]) -> Result<(), TemplateError> {
        for (line, part) in parts {
            self.line = *line;
            self.pay(STEP)?;
            match part {
                Part::Text(text) => self.push(text)?,
                Part::Put(expr) => {
                    let value = self.value(expr)?;
                    let text = written(scalar(&value)?);
                    self.pay(text.len().saturating_mul(SLOW))?;
                    let is_limited = self.path && !self.is_of_site(expr);
                    if is_limited && !matches!(value, Val::Subpath(_)) && !is_segment(&text) {
                        return Err(TemplateError::Segment(short(&text)));
                    }
                    self.push(&text)?;
                }
                Part::Set(name, expr) => {
                    let value = self.value(expr)?;
                    self.named.push((name, value));
                }
                Part::If(test, then, none) => {
                    let chosen = if self.is_true(test)? { then } else { none };
                    self.write(chosen)?;
                }
                Part::For(all) => self.turns(all)?,
            }
        }
        Ok(())
    }

    /// Whether the expression reads only values of the site, and so nothing from an export.
    fn is_of_site(&self, expr: &Expr) -> bool {
        let Some(bound) = self.bound else { return false };
        match expr {
            Expr::Name(name) => {
                bound.get(name).is_some() && self.named.iter().all(|(own, _)| own != name)
            }
            _ => expr.operands().into_iter().all(|operand| self.is_of_site(operand)),
        }
    }

    /// Sets the variable of a loop, or both variables of `for key, value`.
    fn assign(&mut self, all: &'v Loop, item: &Val<'v>) -> Result<(), TemplateError> {
        let Some(second) = &all.second else {
            self.named.push((&all.name, item.clone()));
            return Ok(());
        };
        match item.is_list().then(|| self.items(item)).transpose()?.as_deref() {
            Some([key, value]) => {
                self.named.extend([(&*all.name, key.clone()), (second, value.clone())]);
                Ok(())
            }
            _ => Err(wrong("a loop with two variables needs pairs; write `| items` after a map")),
        }
    }

    fn push(&mut self, text: &str) -> Result<(), TemplateError> {
        if self.out.len() + text.len() > RESULT_BYTES_MAX {
            return Err(wrong(TOO_MUCH));
        }
        self.pay(text.len())?;
        self.out.push_str(text);
        Ok(())
    }

    fn turns(&mut self, all: &'v Loop) -> Result<(), TemplateError> {
        let (list, outer) = (self.value(&all.list)?, self.named.len());
        let mut items = self.items(&list)?;
        if let Some(filter) = &all.filter {
            let mut kept = Vec::new();
            for item in items.iter() {
                self.assign(all, item)?;
                if self.is_true(filter)? {
                    self.pay(STEP)?;
                    kept.push(item.clone());
                }
                self.named.truncate(outer);
            }
            items = kept.into();
        }
        for (at, item) in items.iter().enumerate() {
            self.pay(STEP)?;
            self.assign(all, item)?;
            self.named.push(("loop", Val::Map(Map::Turn(at, items.len()))));
            self.write(&all.body)?;
            self.named.truncate(outer);
        }
        if items.is_empty() { self.write(&all.none) } else { Ok(()) }
    }

    /// The value of an expression.
    pub(super) fn value(&mut self, expr: &'v Expr) -> Found<'v> {
        self.pay(STEP)?;
        match expr {
            Expr::Is(value) => Ok(Val::of(value)),
            Expr::Name(name) => self.name(name),
            Expr::Item(of) => {
                let (of, key) = (self.value(&of[0])?, self.value(&of[1])?);
                let found = self.item(&of, scalar(&key)?)?;
                found.ok_or_else(|| TemplateError::Undefined(expr.to_string()))
            }
            Expr::Not(of) => Ok(Val::Bool(!self.is_true(of)?)),
            Expr::If(of) => {
                let [test, then, none] = &**of;
                let chosen = if self.is_true(test)? { then } else { none };
                self.value(chosen)
            }
            Expr::Both(op @ (Op::And | Op::Or), of) => {
                let left = self.value(&of[0])?;
                // `a or b` also serves as a fallback for an empty text, so it gets no warning.
                let decides = if *op == Op::Or { left.is_true() } else { !self.holds(&left) };
                if decides { Ok(left) } else { self.value(&of[1]) }
            }
            Expr::Both(op, of) => {
                let (left, right) = (self.value(&of[0])?, self.value(&of[1])?);
                self.both(*op, &left, &right)
            }
            Expr::Defined(of) => match self.value(of) {
                Err(TemplateError::Undefined(_)) => Ok(Val::Bool(false)),
                found => found.map(|_| Val::Bool(true)),
            },
            Expr::Default(of) => match self.value(&of[0]) {
                Err(TemplateError::Undefined(_)) => self.value(&of[1]),
                found => found,
            },
            Expr::Pipe(pipe, of, given) => {
                let of = self.value(of)?;
                let given = given.iter().map(|one| one.as_ref().map(|one| self.value(one)));
                let given = given.map(Option::transpose).collect::<Result<Vec<_>, _>>()?;
                (pipe.run)(self, &of, &given)
            }
            Expr::List(items) => {
                let items = items.iter().map(|item| self.value(item));
                let list = Val::List(items.collect::<Result<_, _>>()?);
                self.weigh(&list, DEPTH_MAX).map(|()| list)
            }
            Expr::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| Ok((&**key, self.value(value)?)));
                let map = Val::Entries(Rc::new(entries.collect::<Result<_, TemplateError>>()?));
                self.weigh(&map, DEPTH_MAX).map(|()| map)
            }
        }
    }

    /// Pays for every part of a new list or map, and limits its depth.
    pub(super) fn weigh(&mut self, value: &Val<'v>, depth: usize) -> Result<(), TemplateError> {
        self.pay(STEP)?;
        if value.scalar().is_some() {
            return Ok(());
        }
        let too_deep = || wrong(format!("the value is nested deeper than {DEPTH_MAX} levels"));
        let depth = depth.checked_sub(1).ok_or_else(too_deep)?;
        self.values(value)?.iter().try_for_each(|inner| self.weigh(inner, depth))
    }

    /// Pays for a result, and limits its depth.
    pub(super) fn weigh_result(&mut self, value: &Val<'v>) -> Result<(), TemplateError> {
        self.weigh(value, DEPTH_MAX)
    }

    /// The items of a list, or the values of a map.
    pub(super) fn values(&mut self, of: &Val<'v>) -> Result<Rc<[Val<'v>]>, TemplateError> {
        let Some(keys) = of.keys() else { return self.items(of) };
        keys.filter_map(|key| self.item(of, Scalar::Text(key)).transpose()).collect()
    }

    fn name(&mut self, name: &'v str) -> Found<'v> {
        self.pay(self.named.len().saturating_mul(SLOW))?;
        if let Some((_, value)) = self.named.iter().rev().find(|(own, _)| *own == name) {
            return Ok(value.clone());
        }
        match self.bound.map(|bound| bound.get(name)) {
            Some(Some(value)) => return Ok(value),
            Some(None) if name == "omit" => return Err(TemplateError::Omitted),
            _ => {}
        }
        let found = self.vars.and_then(|vars| match (name, &vars.exports) {
            ("me", _) => Some(Val::Map(Map::Me(vars.me))),
            ("exports", Exports::All(_)) => Some(self.exports.clone()),
            (_, Exports::One(one)) => Map::Export(one).get(name),
            _ => None,
        });
        found.ok_or_else(|| TemplateError::Undefined(name.to_owned()))
    }

    /// Looks up a key in a map, or an index in a list.
    pub(super) fn item(
        &mut self,
        of: &Val<'v>,
        key: Scalar<'_>,
    ) -> Result<Option<Val<'v>>, TemplateError> {
        let counts_back = self.bound.is_some();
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
                entries.get(key).cloned()
            }
            (Val::Items(items), Scalar::Int(at)) => items.get(place(at, items.len())).map(Val::of),
            (Val::List(items), Scalar::Int(at)) => items.get(place(at, items.len())).cloned(),
            _ => None,
        })
    }

    /// The items of a list, or the keys of a map.
    pub(super) fn items(&mut self, of: &Val<'v>) -> Result<Rc<[Val<'v>]>, TemplateError> {
        match of {
            Val::List(items) => Ok(Rc::clone(items)),
            Val::Items(items) => {
                self.pay(items.len().saturating_mul(STEP))?;
                Ok(items.iter().map(Val::of).collect())
            }
            Val::Map(_) | Val::Entries(_) => {
                let keys = of
                    .keys()
                    .into_iter()
                    .flatten()
                    .map(|key| self.pay(STEP).map(|()| Val::Text(key)));
                Ok(keys.collect::<Result<Vec<_>, _>>()?.into())
            }
            one => Err(wrong(format!("expected a list, found {}", one.named()))),
        }
    }

    /// The result of an operation on two values.
    pub(super) fn both(&mut self, op: Op, a: &Val<'v>, b: &Val<'v>) -> Found<'v> {
        let number = |made: Option<i64>| {
            made.map(Val::Int).ok_or_else(|| wrong("integer overflow or division by zero"))
        };
        if op == Op::In && !matches!(b.scalar(), Some(Scalar::Text(_))) {
            return self.is_in(a, b).map(Val::Bool);
        }
        let joins = op == Op::Plus && self.bound.is_some();
        if joins && a.is_list() && b.is_list() {
            let parts = [self.items(a)?, self.items(b)?];
            self.pay((parts[0].len() + parts[1].len()).saturating_mul(STEP))?;
            return Ok(Val::List(parts.concat().into()));
        }
        let (left, right) = (scalar(a)?, scalar(b)?);
        let is_text = matches!((left, right), (Scalar::Text(_), Scalar::Text(_)));
        let op = if joins && is_text { Op::Join } else { op };
        if let (Op::Over | Op::Rest, Scalar::Int(a), Scalar::Int(b @ ..0)) = (op, left, right)
            && a.checked_rem(b) != Some(0)
        {
            self.surprise("Jinja rounds differently when it divides by a negative number");
        }
        match (op, left, right) {
            (Op::Equal, Scalar::Text(a), Scalar::Text(b)) if a.len() != b.len() => {
                Ok(Val::Bool(false))
            }
            (Op::Equal | Op::Less, Scalar::Text(x), Scalar::Text(y)) => {
                self.pay(x.len().min(y.len()))?;
                Ok(Val::Bool(if op == Op::Less { x < y } else { x == y }))
            }
            (Op::Equal, a, b) => Ok(Val::Bool(a == b)),
            (Op::Less, Scalar::Int(a), Scalar::Int(b)) => Ok(Val::Bool(a < b)),
            (Op::In, Scalar::Text(part), Scalar::Text(whole)) => {
                self.pay((part.len() + whole.len()).saturating_mul(SLOW))?;
                Ok(Val::Bool(whole.contains(part)))
            }
            (Op::StartingWith | Op::EndingWith, Scalar::Text(text), Scalar::Text(part)) => {
                self.pay(part.len())?;
                let starts = op == Op::StartingWith;
                Ok(Val::Bool(if starts { text.starts_with(part) } else { text.ends_with(part) }))
            }
            (Op::Join, a, b) => {
                let (a, b) = (written(a), written(b));
                self.made(a.len() + b.len(), || format!("{a}{b}"))
            }
            (Op::Plus, Scalar::Int(a), Scalar::Int(b)) => number(a.checked_add(b)),
            (Op::Minus, Scalar::Int(a), Scalar::Int(b)) => number(a.checked_sub(b)),
            (Op::Times, Scalar::Int(a), Scalar::Int(b)) => number(a.checked_mul(b)),
            (Op::Over, Scalar::Int(a), Scalar::Int(b)) => number(a.checked_div_euclid(b)),
            (Op::Rest, Scalar::Int(a), Scalar::Int(b)) => number(a.checked_rem_euclid(b)),
            _ => Err(wrong(mismatch(a.named(), b.named()))),
        }
    }

    fn is_in(&mut self, one: &Val<'v>, all: &Val<'v>) -> Result<bool, TemplateError> {
        if all.is_map() {
            return Ok(self.item(all, scalar(one)?)?.is_some());
        }
        for item in self.items(all)?.iter() {
            self.pay(STEP)?;
            if item.scalar().is_some() && self.both(Op::Equal, one, item)?.is_true() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Creates a text by calling `make`. The cost is first deducted from the budget. The parameter
    /// `bytes` is the size of the text.
    pub(super) fn made(&mut self, bytes: usize, make: impl FnOnce() -> String) -> Found<'v> {
        self.pay(bytes.saturating_mul(2))?;
        Ok(Val::Made(make().into()))
    }

    /// Makes a deep copy of `value` as an owned [`Value`]. Fails if the copy would exceed
    /// [`RESULT_BYTES_MAX`].
    pub(super) fn kept(&mut self, value: &Val<'v>) -> Result<Value, TemplateError> {
        self.keep(value, &mut RESULT_BYTES_MAX.clone())
    }

    /// Like [`Run::kept`], for a result of at most `room` bytes.
    pub(super) fn keep(
        &mut self,
        value: &Val<'v>,
        room: &mut usize,
    ) -> Result<Value, TemplateError> {
        Ok(match (value, value.scalar()) {
            (_, Some(Scalar::Bool(value))) => Value::Bool(value),
            (_, Some(Scalar::Int(value))) => Value::Int(value),
            (_, Some(Scalar::Text(text))) => {
                self.take(room, text.len())?;
                Value::Str(text.to_owned())
            }
            (Val::Map(_) | Val::Entries(_), None) => {
                let mut entries = BTreeMap::new();
                for key in value.keys().into_iter().flatten() {
                    self.take(room, ITEM_BYTES + key.len())?;
                    if let Some(one) = self.item(value, Scalar::Text(key))? {
                        entries.insert(key.to_owned(), self.keep(&one, room)?);
                    }
                }
                Value::Map(entries)
            }
            (list, None) => {
                let mut items = Vec::new();
                for item in self.items(list)?.iter() {
                    self.take(room, ITEM_BYTES)?;
                    items.push(self.keep(item, room)?);
                }
                Value::List(items)
            }
        })
    }

    fn take(&mut self, room: &mut usize, bytes: usize) -> Result<(), TemplateError> {
        *room = room.checked_sub(bytes).ok_or_else(|| wrong(TOO_MUCH))?;
        self.pay(2 * bytes)
    }
}

/// Converts a value to a scalar, which can be compared and printed. Fails for lists and maps.
pub(super) fn scalar<'s>(value: &'s Val<'_>) -> Result<Scalar<'s>, TemplateError> {
    let why = || wrong(format!("expected text or a number, found {}", value.named()));
    value.scalar().ok_or_else(why)
}

pub(super) fn written(value: Scalar<'_>) -> Cow<'_, str> {
    match value {
        Scalar::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
        Scalar::Int(value) => Cow::Owned(value.to_string()),
        Scalar::Text(text) => Cow::Borrowed(text),
    }
}

/// Whether a text is a single path segment other than `.` and `..`.
pub(super) fn is_segment(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.contains(['/', '\0'])
}

/// Text from another host, shortened for a one-line message.
pub(super) fn short(text: &str) -> String {
    text.chars().take(160).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}
