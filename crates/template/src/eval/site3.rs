//! Evaluates the expressions of language 3.
//!
//! Unlike in Ansible, `range()` and `keys()` return lists, and other templates never see the
//! changes of `append` or `update`.
//!
//! In arithmetic, a string such as `0644` becomes a number, and is read as octal. A list or map
//! prints as in Python. Windows line endings in a template file become LF.

use std::rc::Rc;

use super::{Found, Run, SLOW, STEP, defined, expected, short, wrong};
use crate::pipes::Pipe;
use crate::tree::{Expr, Op};
use crate::value::{Float, Scalar};
use crate::vars::Val;
use crate::{TemplateError, Use, Value};

/// Where a list or a map is stored: a frame, the index of a local in it, and the keys below that.
type Place<'v> = (usize, usize, Vec<Val<'v>>);

impl<'v> Run<'v> {
    pub(super) fn site3_value(&mut self, expr: &'v Expr) -> Found<'v> {
        match expr {
            Expr::Is(value) => Ok(value.into()),
            Expr::Blank => Ok(Val::Blank),
            Expr::Name(name) => self.name(name).and_then(|found| self.or_undefined(found, expr)),
            Expr::Local(name) => self.local(name).and_then(|found| self.or_undefined(found, expr)),
            Expr::Item(of) => self.part(of).and_then(|found| self.or_undefined(found, expr)),
            Expr::Not(of) => self.is_true(of).map(|holds| Val::Bool(!holds)),
            Expr::If(of) => {
                self.is_true(&of[0]).and_then(|holds| self.lazy(&of[if holds { 1 } else { 2 }]))
            }
            Expr::Both(op, sides) => self.operation(*op, sides),
            Expr::Chain(first, links) => self.chain(first, links),
            Expr::Pipe(pipe, of, given) => self.lazy(of).and_then(|of| self.pipe(pipe, &of, given)),
            Expr::Change(pipe, of, given) => self.change(pipe, of, given),
            Expr::List(items) => self.list_of(items),
            Expr::Map(entries) => self.map_of(entries),
            Expr::Macro(definition) => self.pin().map(|frame| Val::Macro(definition, frame)),
            Expr::Call(call) => self.call(&call.0, &call.1),
            Expr::Output(body) => self.output(body),
            Expr::Module(body) => self.module(body),
            Expr::Defined(_) | Expr::Default(_) => self.older_value(expr),
        }
    }

    fn or_undefined(&mut self, found: Option<Val<'v>>, expr: &Expr) -> Found<'v> {
        found.map(Ok).unwrap_or_else(|| {
            let name = expr.to_string();
            self.pay(STEP + name.len()).map(|()| Val::Undefined(name.into()))
        })
    }

    fn part(&mut self, [of, key]: &'v [Expr; 2]) -> Result<Option<Val<'v>>, TemplateError> {
        let of = self.lazy(of)?;
        let key = self.lazy(key)?;
        self.lookup(&of, &key)
    }

    /// The result of `of[key]`.
    pub(crate) fn lookup(
        &mut self,
        of: &Val<'v>,
        key: &Val<'_>,
    ) -> Result<Option<Val<'v>>, TemplateError> {
        match (of, key.scalar()) {
            (Val::Undefined(_), _) => Ok(Some(of.clone())),
            (Val::Blank | Val::Hidden, _) => Err(expected("a list or a map", of)),
            // A key such as `8.2` is kept as its text.
            (_, None) if let (true, Val::Float(number)) = (of.is_map(), key) => {
                self.item(of, Scalar::Text(&Float(*number).to_string()))
            }
            (_, None) => defined(key).map(|()| None),
            (Val::Namespace(frame), Some(Scalar::Text(name))) => {
                Ok(self.position(*frame, name)?.map(|at| self.frames[*frame].names[at].1.clone()))
            }
            (Val::Loop(at, items), Some(Scalar::Text(name))) => Ok(turn(*at as usize, items, name)),
            // The pairs of `groupby` have these names.
            (Val::Tuple(_), Some(Scalar::Text("grouper"))) => self.item(of, Scalar::Int(0)),
            (Val::Tuple(_), Some(Scalar::Text("list"))) => self.item(of, Scalar::Int(1)),
            (_, Some(key @ Scalar::Bool(number))) => match self.item(of, key)? {
                None => self.lookup(of, &Val::Int(number.into())),
                found => Ok(found),
            },
            (_, Some(key @ Scalar::Int(_))) if of.as_str().is_some() => {
                let letters = Val::List(self.items(of)?);
                self.item(&letters, key)
            }
            (_, Some(key)) => self.item(of, key),
        }
    }

    fn operation(&mut self, op: Op, [left, right]: &'v [Expr; 2]) -> Found<'v> {
        let left = self.lazy(left)?;
        let decides = match op {
            Op::Or => self.holds(&left, Use::Fallback)?,
            Op::And => !self.holds(&left, Use::Switch)?,
            _ => return self.value(right).and_then(|right| self.operate(op, &left, &right)),
        };
        if decides { Ok(left) } else { self.lazy(right) }
    }

    fn chain(&mut self, first: &'v Expr, links: &'v [(Op, bool, Expr)]) -> Found<'v> {
        let mut left = self.value(first)?;
        for (op, wanted, right) in links {
            let right = self.value(right)?;
            if self.operate(*op, &left, &right)?.is_true() != *wanted {
                return Ok(Val::Bool(false));
            }
            left = right;
        }
        Ok(Val::Bool(true))
    }

    fn given(
        &mut self,
        arguments: &'v [Option<Expr>],
    ) -> Result<Vec<Option<Val<'v>>>, TemplateError> {
        let mut given = Vec::with_capacity(arguments.len());
        for argument in arguments {
            given.push(argument.as_ref().map(|expr| self.lazy(expr)).transpose()?);
        }
        self.arguments = arguments;
        Ok(given)
    }

    fn pipe(&mut self, pipe: &Pipe, of: &Val<'v>, arguments: &'v [Option<Expr>]) -> Found<'v> {
        let given = self.given(arguments)?;
        (pipe.run)(self, of, &given)
    }

    /// Records a choice that a filter makes in place of an `if`.
    pub(crate) fn record_branch(&mut self, holds: bool) {
        self.trail.insert((self.line, holds));
    }

    /// An argument of the current filter, for a message. One that is no constant may be secret.
    pub(crate) fn shown(&self, text: &str) -> String {
        let mut all =
            self.arguments.iter().flatten().flat_map(|it| it.operands().into_iter().chain([it]));
        let is_constant = all.any(|it| matches!(it, Expr::Is(Value::Str(own)) if own == text));
        short(if is_constant { text } else { "…" })
    }

    /// Runs a method such as `append`, and stores the changed value under its name.
    fn change(&mut self, pipe: &Pipe, of: &'v Expr, arguments: &'v [Option<Expr>]) -> Found<'v> {
        let (old, place) = self.place(of)?;
        let given = self.given(arguments)?;
        let both = (pipe.run)(self, &old, &given).and_then(|both| self.items(&both))?;
        drop((old, given));
        if let Some((frame, at, keys)) = place {
            let whole = std::mem::replace(&mut self.frames[frame].names[at].1, Val::None);
            let whole = self.replaced(whole, &keys, both[0].clone())?;
            self.frames[frame].names[at].1 =
                if keys.is_empty() { whole } else { self.weighed(whole)? };
        }
        Ok(both[1].clone())
    }

    /// The value of an expression, and its place unless the value is new.
    fn place(&mut self, expr: &'v Expr) -> Result<(Val<'v>, Option<Place<'v>>), TemplateError> {
        match expr {
            Expr::Name(name) | Expr::Local(name) => {
                let value = self.value(expr)?;
                // A variable stays as it is. The rest of this template sees a copy.
                let (frame, at) = self.find(name)?.unwrap_or_else(|| {
                    self.frames[0].names.push((name, value.clone()));
                    (0, self.frames[0].names.len() - 1)
                });
                Ok((value, Some((frame, at, Vec::new()))))
            }
            Expr::Item(of) => {
                let (owner, mut place) = self.place(&of[0])?;
                let key = self.value(&of[1])?;
                let value = self.lookup(&owner, &key).and_then(|it| self.or_undefined(it, expr))?;
                match (owner, key.as_str(), &mut place) {
                    (Val::Namespace(frame), Some(name), _) => {
                        place = self.position(frame, name)?.map(|at| (frame, at, Vec::new()));
                    }
                    (.., Some((.., keys))) => keys.push(key),
                    _ => {}
                }
                Ok((value, place))
            }
            _ => self.value(expr).and_then(|value| unshared(&value).map(|()| (value, None))),
        }
    }

    fn replaced(&mut self, whole: Val<'v>, keys: &[Val<'v>], new: Val<'v>) -> Found<'v> {
        unshared(&whole)?;
        let Some((key, below)) = keys.split_first() else { return Ok(new) };
        if whole.is_map() {
            let mut map = self.copy_of_map(&whole)?;
            drop(whole);
            let slot = map.entry(self.key(key.clone())?).or_insert(Val::None);
            *slot = self.replaced(std::mem::replace(slot, Val::None), below, new)?;
            return Ok(Val::Entries(Rc::new(map)));
        }
        let mut items = self.items(&whole)?.to_vec();
        self.pay(items.len() * SLOW)?;
        drop(whole);
        let at = key.whole()?.checked_rem_euclid(items.len() as i64).unwrap_or(0);
        if let Some(slot) = items.get_mut(at as usize) {
            *slot = self.replaced(std::mem::replace(slot, Val::None), below, new)?;
        }
        Ok(Val::List(items.into()))
    }
}

/// Rejects a change that Ansible would also show under another name.
fn unshared(value: &Val<'_>) -> Result<(), TemplateError> {
    let owners = match value {
        Val::List(items) => Rc::strong_count(items),
        Val::Entries(entries) => Rc::strong_count(entries),
        _ => 1,
    };
    let why = "this list or map has a second name; change a `.copy()`, or keep it in a `namespace`";
    if owners > 1 { Err(wrong(why)) } else { Ok(()) }
}

/// An attribute of `loop`.
fn turn<'v>(at: usize, items: &[Val<'v>], name: &str) -> Option<Val<'v>> {
    Some(match name {
        "index" => Val::count(at + 1),
        "index0" => Val::count(at),
        "revindex" => Val::count(items.len() - at),
        "revindex0" => Val::count(items.len() - at - 1),
        "length" => Val::count(items.len()),
        "first" => Val::Bool(at == 0),
        "last" => Val::Bool(at + 1 == items.len()),
        "previtem" => items.get(at.checked_sub(1)?)?.clone(),
        "nextitem" => items.get(at + 1)?.clone(),
        "depth" => Val::Int(1),
        "depth0" => Val::Int(0),
        _ => return None,
    })
}
