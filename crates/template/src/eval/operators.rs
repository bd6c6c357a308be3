//! Compares and calculates as Python does, for language 3.

use std::cmp::Ordering;
use std::rc::Rc;

use super::{Found, Run, SLOW, STEP, defined, expected, mismatch, wrong};
use crate::numeral::Number;
use crate::tree::Op;
use crate::vars::{Entries, Val};
use crate::{TemplateError, filters, numeral};

impl<'v> Val<'v> {
    /// The value as a number. A boolean is 0 or 1.
    pub(crate) fn as_number(&self) -> Option<Number> {
        match self {
            Val::Bool(value) | Val::Word(value) => Some(Number::Whole((*value).into())),
            Val::Int(number) => Some(Number::Whole(*number)),
            Val::Float(number) => Some(Number::Fraction(*number)),
            _ => None,
        }
    }

    /// The number that Ansible reads where this is a text such as `0.50` or `0644`.
    pub(crate) fn numeral(&self) -> Option<Number> {
        if let Val::Unquoted(text) = self { numeral::parse(text) } else { None }
    }

    pub(crate) fn number(&self) -> Result<Number, TemplateError> {
        self.as_number()
            .or_else(|| self.numeral())
            .ok_or_else(|| expected("a number, as `| float` gives it", self))
    }

    pub(crate) fn whole(&self) -> Result<i64, TemplateError> {
        let Some(Number::Whole(number)) = self.as_number().or_else(|| self.numeral()) else {
            return Err(expected("a whole number, as `| int` gives it", self));
        };
        Ok(number)
    }

    /// A tuple if this is one, and a list otherwise.
    pub(crate) fn with_items(&self, items: Rc<[Val<'v>]>) -> Val<'v> {
        if let Val::Tuple(_) = self { Val::Tuple(items) } else { Val::List(items) }
    }
}

pub(crate) fn overflow() -> TemplateError {
    wrong("the number is too large, or divided by zero; check the values")
}

pub(crate) fn finite<'v>(number: f64) -> Found<'v> {
    number.is_finite().then_some(Val::Float(number)).ok_or_else(overflow)
}

/// The numbers of a calculation. Beside a number, a text such as `0.50` is one too.
fn numbers(a: &Val<'_>, b: &Val<'_>) -> (Option<Number>, Option<Number>) {
    match (a.as_number(), b.as_number()) {
        (None, Some(b)) => (a.numeral(), Some(b)),
        (Some(a), None) => (Some(a), b.numeral()),
        both => both,
    }
}

fn are_alike_lists(a: &Val<'_>, b: &Val<'_>) -> bool {
    a.is_list() && b.is_list() && matches!(a, Val::Tuple(_)) == matches!(b, Val::Tuple(_))
}

fn unfit(a: &Val<'_>, b: &Val<'_>) -> TemplateError {
    let help = "; convert one with `| int`, `| string` or `| list`";
    defined(a).and(defined(b)).err().unwrap_or_else(|| wrong(mismatch(a.named(), b.named()) + help))
}

impl<'v> Run<'v> {
    pub(crate) fn equal(&mut self, a: &Val<'v>, b: &Val<'v>) -> Result<bool, TemplateError> {
        self.pay(STEP / 4)?;
        defined(a).and(defined(b))?;
        let mut pairs = Vec::new();
        match (a, b) {
            (Val::None, Val::None) | (Val::Blank, Val::Blank) | (Val::Omit, Val::Omit) => {}
            _ if let Some((a, b)) = a.as_number().zip(b.as_number()) => {
                return Ok(a.order(b).is_eq());
            }
            _ if let Some((a, b)) = a.as_str().zip(b.as_str()) => {
                return self.pay(a.len().min(b.len())).map(|()| a == b);
            }
            _ if are_alike_lists(a, b) && a.list_length() == b.list_length() => {
                pairs.extend(self.items(a)?.iter().cloned().zip(self.items(b)?.iter().cloned()));
            }
            _ if a.is_map() && b.is_map() && self.items(a)?.len() == self.items(b)?.len() => {
                for [key, value] in self.entries(a)? {
                    let Some(other) = self.lookup(b, &key)? else { return Ok(false) };
                    pairs.push((value, other));
                }
            }
            _ => return Ok(false),
        }
        for (a, b) in pairs {
            if !self.equal(&a, &b)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn order(&mut self, a: &Val<'v>, b: &Val<'v>) -> Result<Ordering, TemplateError> {
        self.pay(STEP / 2)?;
        if let (Some(a), Some(b)) = numbers(a, b) {
            return Ok(a.order(b));
        }
        if let Some((a, b)) = a.as_str().zip(b.as_str()) {
            return self.pay(a.len().min(b.len())).map(|()| a.cmp(b));
        }
        if !are_alike_lists(a, b) {
            return Err(unfit(a, b));
        }
        for (a, b) in self.items(a)?.iter().zip(self.items(b)?.iter()) {
            if !self.equal(a, b)? {
                return self.order(a, b);
            }
        }
        Ok(a.list_length().cmp(&b.list_length()))
    }

    /// The index of the first item that equals `wanted`.
    pub(crate) fn index_of(
        &mut self,
        items: &[Val<'v>],
        wanted: &Val<'v>,
    ) -> Result<Option<usize>, TemplateError> {
        for (at, item) in items.iter().enumerate() {
            if self.equal(item, wanted)? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    fn contains(&mut self, all: &Val<'v>, part: &Val<'v>) -> Result<bool, TemplateError> {
        match all.as_str() {
            Some(_) => Ok(self.str(all)?.contains(self.str(part)?)),
            None if all.is_map() && (part.is_list() || part.is_map()) => Err(unfit(part, all)),
            None if all.is_map() => Ok(self.lookup(all, part)?.is_some()),
            None => Ok(self.items(all).and_then(|items| self.index_of(&items, part))?.is_some()),
        }
    }

    pub(crate) fn copy_of_map(&mut self, of: &Val<'v>) -> Result<Entries<'v>, TemplateError> {
        self.entries(of)?.into_iter().map(|[key, value]| Ok((self.key(key)?, value))).collect()
    }

    pub(crate) fn operate(&mut self, op: Op, a: &Val<'v>, b: &Val<'v>) -> Found<'v> {
        let is_text = a.as_str().is_some();
        let (left, right) = match (op, a.numeral(), b.numeral()) {
            // Two texts can be added, but no other calculation works with them.
            (op, Some(left), Some(right)) if op != Op::Plus => (Some(left), Some(right)),
            _ => numbers(a, b),
        };
        match (op, left, right) {
            (Op::Equal, ..) => self.equal(a, b).map(Val::Bool),
            (Op::Less, ..) => Ok(Val::Bool(self.order(a, b)?.is_lt())),
            (Op::Greater, ..) => Ok(Val::Bool(self.order(a, b)?.is_gt())),
            (Op::In, ..) => self.contains(b, a).map(Val::Bool),
            (Op::Join, ..) => {
                let text = [self.spelt(a)?, self.spelt(b)?].concat();
                self.string(&text)
            }
            (_, Some(Number::Whole(a)), Some(Number::Whole(b)))
                if op != Op::Divide && (op != Op::Power || b >= 0) =>
            {
                with_whole_numbers(op, a, b).map(Val::Int).ok_or_else(overflow)
            }
            (_, Some(a), Some(b)) => finite(with_fractions(op, a.fraction(), b.fraction())),
            (Op::Plus, ..) if is_text && b.as_str().is_some() => self.operate(Op::Join, a, b),
            (Op::Plus, ..) if are_alike_lists(a, b) => {
                Ok(a.with_items(self.items(a)?.iter().chain(&*self.items(b)?).cloned().collect()))
            }
            (Op::Times, Some(_), None) => self.operate(op, b, a),
            (Op::Times, _, Some(Number::Whole(times))) if is_text || a.is_list() => {
                let times = usize::try_from(times).unwrap_or(0);
                if let Some(text) = a.as_str() {
                    return self.made(text.len().saturating_mul(times), || text.repeat(times));
                }
                let items = self.items(a)?;
                let count = items.len().saturating_mul(times);
                self.pay(count.saturating_mul(STEP + SLOW))?;
                Ok(a.with_items((0..count).map(|at| items[at % items.len()].clone()).collect()))
            }
            (Op::Rest, ..) if is_text => filters::percent(self, a, b),
            _ => Err(unfit(a, b)),
        }
    }
}

fn with_whole_numbers(op: Op, a: i64, b: i64) -> Option<i64> {
    // Python rounds a quotient down, so a remainder has the sign of the divisor.
    let excess = || a.checked_rem(b).map(|rest| i64::from(rest != 0 && (rest < 0) != (b < 0)));
    match op {
        Op::Plus => a.checked_add(b),
        Op::Minus => a.checked_sub(b),
        Op::Times => a.checked_mul(b),
        Op::Over => excess().map(|excess| a / b - excess),
        Op::Rest => excess().map(|excess| a % b + excess * b),
        _ => a.checked_pow(b.try_into().ok()?),
    }
}

fn with_fractions(op: Op, a: f64, b: f64) -> f64 {
    let rest = a % b;
    let excess = f64::from(rest != 0.0 && (rest < 0.0) != (b < 0.0));
    match op {
        Op::Plus => a + b,
        Op::Minus => a - b,
        Op::Times => a * b,
        Op::Divide => a / b,
        Op::Over => ((a - rest) / b - excess).round().copysign(a / b),
        Op::Rest => (rest + excess * b).copysign(b),
        _ => a.powf(b),
    }
}
