//! The filters of language 3 for numbers.

use super::{or_none, text, whole};
use crate::TemplateError;
use crate::eval::{Found, Run, expected, finite, overflow, wrong};
use crate::numeral::Number;
use crate::pipes::{Given, Pipe, pipe};
use crate::tree::Op;
use crate::vars::Val;

pub(super) static FILTERS: &[Pipe] = &[
    pipe("abs", &[], 0, |run, of, _| {
        let sign = if of.number()?.fraction().is_sign_negative() { -1 } else { 1 };
        run.operate(Op::Times, of, &Val::Int(sign))
    }),
    pipe("float", &["default"], 0, |run, of, given| match fraction(run, of)? {
        Some(number) => finite(number),
        None => Ok(fallback(run, &given[0], Val::Float(0.0))),
    }),
    pipe("int", &["default", "base"], 0, integer),
    pipe("pow", &["y"], 1, |_, of, given| {
        finite(of.number()?.fraction().powf(or_none(&given[0]).number()?.fraction()))
    }),
    pipe("round", &["precision", "method"], 0, round),
];

/// `-value`
pub(crate) static NEGATIVE: Pipe = pipe("-", &[], 0, |run, of, _| {
    of.number().and_then(|_| run.operate(Op::Times, of, &Val::Int(-1)))
});

fn fallback<'v>(run: &mut Run<'v>, given: &Option<Val<'v>>, zero: Val<'v>) -> Val<'v> {
    given.clone().unwrap_or_else(|| {
        run.surprise("this value is no number, so it becomes 0; give a default, as in `int(0)`");
        zero
    })
}

/// Removes the spaces around a number, and the underscores between its digits.
fn digits(text: &str, base: u32) -> Option<String> {
    let is_digit = |letter: char| letter.is_digit(base);
    let mut gaps = text.match_indices('_');
    gaps.all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
        .then(|| text.trim().replace('_', "").to_ascii_lowercase())
}

fn fraction<'v>(run: &mut Run<'v>, of: &Val<'v>) -> Result<Option<f64>, TemplateError> {
    match of.as_str() {
        _ if of.is_undefined() => Err(expected("a number", of)),
        Some(_) => Ok(digits(run.str(of)?, 10).and_then(|digits| digits.parse().ok())),
        None => Ok(of.as_number().map(Number::fraction)),
    }
}

/// Drops the fraction of a number.
pub(super) fn truncated(number: Number) -> Result<i64, TemplateError> {
    match number {
        Number::Whole(number) => Ok(number),
        Number::Fraction(number) if number.abs() < i64::MAX as f64 => Ok(number as i64),
        Number::Fraction(_) => Err(overflow()),
    }
}

fn integer<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (base, prefix) = match whole(&given[1], 10)? {
        2 => (2, "0b"),
        8 => (8, "0o"),
        16 => (16, "0x"),
        base @ 2..=36 => (base as u32, ""),
        _ => return Err(wrong("the `base` of `int` must be a number from 2 to 36")),
    };
    let rough = fraction(run, of)?.filter(|number| !number.is_nan());
    if let Some(digits) = of.as_str().and_then(|text| digits(text, base)) {
        let rest = digits.strip_prefix(['-', '+']).unwrap_or(&digits);
        let rest = rest.strip_prefix(prefix).unwrap_or(rest);
        if !rest.is_empty() && rest.chars().all(|letter| letter.is_digit(base)) {
            let number = i64::from_str_radix(rest, base).map_err(|_| overflow())?;
            return Ok(Val::Int(if digits.starts_with('-') { -number } else { number }));
        }
    }
    match of.as_number().or(rough.map(Number::Fraction)) {
        Some(number) => truncated(number).map(Val::Int),
        None => Ok(fallback(run, &given[0], Val::Int(0))),
    }
}

fn round<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let precision @ -18..=18 = given[0].as_ref().map_or(Ok(0), Val::whole)? else {
        return Err(wrong("the precision of `round` must be a number from -18 to 18"));
    };
    let unit = 10_i64.pow(precision.unsigned_abs() as u32);
    let scale = if precision < 0 { 1.0 / unit as f64 } else { unit as f64 };
    let fraction = of.number()?.fraction();
    let rounded = match (text(run, &given[1], "common")?, of.number()?) {
        // Adding zero removes the sign of a zero.
        ("ceil", _) => (fraction * scale).ceil() / scale + 0.0,
        ("floor", _) => (fraction * scale).floor() / scale + 0.0,
        ("common", Number::Whole(number)) if precision >= 0 => return Ok(Val::Int(number)),
        ("common", Number::Whole(number)) => {
            let units = number.div_euclid(unit);
            let is_up = 2 * number.rem_euclid(unit) + (units & 1) > unit;
            return (units + i64::from(is_up)).checked_mul(unit).map(Val::Int).ok_or_else(overflow);
        }
        ("common", _) if precision < 0 => (fraction / unit as f64).round_ties_even() * unit as f64,
        // Printing rounds the exact value, as Python does.
        ("common", _) => format!("{fraction:.0$}", precision as usize).parse().unwrap_or(fraction),
        _ => return Err(wrong("the method of `round` must be `common`, `ceil` or `floor`")),
    };
    finite(rounded)
}
