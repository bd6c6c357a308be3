//! Evaluates the expressions of plain files and of language 2.

use super::{Found, Run, SLOW, STEP, mismatch, scalar, written, wrong};
use crate::tree::{Expr, Op};
use crate::value::Scalar;
use crate::vars::Val;
use crate::{Dialect, TemplateError};

impl<'v> Run<'v> {
    pub(super) fn older_value(&mut self, expr: &'v Expr) -> Found<'v> {
        match expr {
            Expr::Is(value) => Ok(value.into()),
            Expr::Name(name) => {
                self.name(name)?.ok_or_else(|| TemplateError::Undefined(name.clone()))
            }
            Expr::Item(of) => {
                let (of, key) = (self.value(&of[0])?, self.value(&of[1])?);
                let found = self.item(&of, scalar(&key)?)?;
                found.ok_or_else(|| TemplateError::Undefined(expr.to_string()))
            }
            Expr::Both(Op::And | Op::Or, _) => self.site3_value(expr),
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
            // The other expressions mean the same in language 3.
            _ => self.site3_value(expr),
        }
    }

    /// The result of an operation on two values.
    pub(crate) fn both(&mut self, op: Op, a: &Val<'v>, b: &Val<'v>) -> Found<'v> {
        let number = |made: Option<i64>| {
            made.map(Val::Int).ok_or_else(|| wrong("integer overflow or division by zero"))
        };
        if op == Op::In && !matches!(b.scalar(), Some(Scalar::Text(_))) {
            return self.is_in(a, b).map(Val::Bool);
        }
        let joins = op == Op::Plus && self.dialect == Dialect::Site2;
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
}
