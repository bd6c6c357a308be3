//! The tests of language 3, and the filters that choose by a value's type or truth.

use std::cmp::Ordering;

use super::texts::{has_end, is_in_case};
use super::{flag, or_none, present, text};
use crate::eval::{Found, Run, STEP, defined, expected, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::tree::Op;
use crate::usage::switch;
use crate::value::Scalar;
use crate::vars::Val;
use crate::{TemplateError, Use};

pub(super) static FILTERS: &[Pipe] = &[
    pipe("bool", &[], 0, boolean),
    pipe("default", &["default_value", "boolean"], 0, |run, of, given| {
        let lacks = of.is_undefined() || (flag(run, &given[1], false)? && !of.is_true());
        Ok(if lacks { given[0].clone().unwrap_or(Val::Text("")) } else { of.clone() })
    }),
    pipe("mandatory", &["msg"], 0, |run, of, given| match (of, &given[0]) {
        (Val::Undefined(name), Some(message)) => {
            let message = run.spelt(message)?;
            Err(wrong(format!("{name} needs a value: {}", run.shown(&message))))
        }
        _ if of.is_undefined() => Err(expected("a value", of)),
        _ => Ok(of.clone()),
    }),
    pipe("ternary", &["true_val", "false_val", "none_val"], 2, |run, of, given| {
        let holds = run.holds(of, Use::Switch)?;
        run.record_branch(holds);
        let third = present(&given[2]).filter(|_| matches!(of, Val::None));
        Ok(third.cloned().unwrap_or_else(|| or_none(&given[usize::from(!holds)])))
    }),
    pipe("type_debug", &[], 0, |_, of, _| type_name(of).map(Val::Text)),
];

pub(super) static TESTS: &[Pipe] = &[
    pipe("defined", &[], 0, |_, of, _| is(!of.is_undefined())),
    pipe("undefined", &[], 0, |_, of, _| is(of.is_undefined())),
    pipe("none", &[], 0, |_, of, _| is(matches!(of, Val::None))),
    pipe("boolean", &[], 0, |_, of, _| is(matches!(of.scalar(), Some(Scalar::Bool(_))))),
    pipe("true", &[], 0, |_, of, _| is(of.scalar() == Some(Scalar::Bool(true)))),
    pipe("false", &[], 0, |_, of, _| is(of.scalar() == Some(Scalar::Bool(false)))),
    pipe("truthy", &[], 0, |run, of, _| is(run.holds(of, Use::Switch)?)),
    pipe("falsy", &[], 0, |run, of, _| is(!run.holds(of, Use::Switch)?)),
    pipe("integer", &[], 0, |_, of, _| is(matches!(of, Val::Int(_)))),
    pipe("float", &[], 0, |_, of, _| is(matches!(of, Val::Float(_)))),
    pipe("number", &[], 0, |_, of, _| is(of.as_number().is_some())),
    pipe("string", &[], 0, |_, of, _| is(of.as_str().is_some())),
    pipe("mapping", &[], 0, |_, of, _| is(of.is_map())),
    pipe("sequence", &[], 0, |_, of, _| is(has_items(of))),
    pipe("iterable", &[], 0, |_, of, _| defined(of).and(is(has_items(of)))),
    pipe("sameas", &["other"], 1, |_, of, given| same_as(of, &or_none(&given[0]))),
    pipe("eq", &["other"], 1, |run, of, given| gives(run, Op::Equal, of, given, true)),
    pipe("ne", &["other"], 1, |run, of, given| gives(run, Op::Equal, of, given, false)),
    pipe("lt", &["other"], 1, |run, of, given| gives(run, Op::Less, of, given, true)),
    pipe("ge", &["other"], 1, |run, of, given| gives(run, Op::Less, of, given, false)),
    pipe("gt", &["other"], 1, |run, of, given| gives(run, Op::Greater, of, given, true)),
    pipe("le", &["other"], 1, |run, of, given| gives(run, Op::Greater, of, given, false)),
    pipe("in", &["seq"], 1, |run, of, given| gives(run, Op::In, of, given, true)),
    pipe("contains", &["value"], 1, |run, of, given| run.operate(Op::In, &or_none(&given[0]), of)),
    pipe("even", &[], 0, |run, of, _| leaves(run, of, &Val::Int(2), 0)),
    pipe("odd", &[], 0, |run, of, _| leaves(run, of, &Val::Int(2), 1)),
    pipe("divisibleby", &["num"], 1, |run, of, given| leaves(run, of, &or_none(&given[0]), 0)),
    pipe("any", &[], 0, |run, of, _| is(has_item(run, of, true)?)),
    pipe("all", &[], 0, |run, of, _| is(!has_item(run, of, false)?)),
    pipe("subset", &["b"], 1, |run, of, given| subset(run, of, &or_none(&given[0]))),
    pipe("superset", &["b"], 1, |run, of, given| subset(run, &or_none(&given[0]), of)),
    pipe("lower", &[], 0, |run, of, _| is(is_in_case(&run.spelt(of)?, false))),
    pipe("upper", &[], 0, |run, of, _| is(is_in_case(&run.spelt(of)?, true))),
    pipe("abs", &[], 0, |run, of, _| is(run.str(of)?.starts_with('/'))),
    pipe("startingwith", &["prefix"], 1, has_end::<true>),
    pipe("endingwith", &["suffix"], 1, has_end::<false>),
    pipe("version", &["version", "operator", "strict", "version_type"], 1, version),
];

pub(super) fn is<'v>(truth: bool) -> Found<'v> {
    Ok(Val::Bool(truth))
}

fn has_items(of: &Val<'_>) -> bool {
    of.is_list() || of.is_map() || of.as_str().is_some() || matches!(of, Val::Blank)
}

fn boolean<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    match of.as_str().map(switch) {
        Some(Some(truth)) => is(truth),
        Some(None) => {
            run.surprise(
                "`bool` gives false for an unknown word; write true or false, or `| trim`",
            );
            is(false)
        }
        None => is(run.equal(of, &Val::Int(1))?),
    }
}

fn type_name(of: &Val<'_>) -> Result<&'static str, TemplateError> {
    Ok(match of {
        Val::None => "NoneType",
        Val::Bool(_) | Val::Word(_) => "bool",
        Val::Int(_) => "int",
        Val::Float(_) => "float",
        Val::Tuple(_) => "tuple",
        Val::Undefined(_) => "AnsibleUndefined",
        _ if of.is_list() => "list",
        _ if of.is_map() => "dict",
        _ if of.as_str().is_some() => "str",
        _ => return Err(expected("a value", of)),
    })
}

fn same_as<'v>(a: &Val<'v>, b: &Val<'v>) -> Found<'v> {
    match a {
        _ if type_name(a)? != type_name(b)? || a.scalar() != b.scalar() => is(false),
        Val::None | Val::Bool(_) | Val::Word(_) | Val::Int(-5..=256) | Val::Text("") => is(true),
        // For other values, the result depends on where Python has stored them.
        _ => Err(wrong("`sameas` can test only for true, false and none; write `==`")),
    }
}

fn gives<'v>(
    run: &mut Run<'v>,
    op: Op,
    of: &Val<'v>,
    given: Given<'_, 'v>,
    wanted: bool,
) -> Found<'v> {
    is(run.operate(op, of, &or_none(&given[0]))?.is_true() == wanted)
}

fn leaves<'v>(run: &mut Run<'v>, of: &Val<'v>, divisor: &Val<'v>, wanted: i64) -> Found<'v> {
    let rest = run.operate(Op::Rest, of, divisor)?;
    is(run.equal(&rest, &Val::Int(wanted))?)
}

fn has_item<'v>(run: &mut Run<'v>, of: &Val<'v>, truth: bool) -> Result<bool, TemplateError> {
    for item in run.items(of)?.iter() {
        if run.holds(item, Use::Switch)? == truth {
            return Ok(true);
        }
    }
    Ok(false)
}

fn subset<'v>(run: &mut Run<'v>, part: &Val<'v>, whole: &Val<'v>) -> Found<'v> {
    is(!super::lists::shared::<false>(run, part, &[Some(whole.clone())])?.is_true())
}

fn version<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let scheme =
        if flag(run, &given[2], false)? { "strict" } else { text(run, &given[3], "loose")? };
    let left = version_parts(run, of, scheme)?;
    let right = version_parts(run, &or_none(&given[0]), scheme)?;
    let differing = left.iter().zip(&right).find(|(a, b)| a.scalar() != b.scalar());
    let order = match differing {
        Some((a, b)) if a.as_str().is_some() != b.as_str().is_some() => {
            return Err(wrong("one version has a word where the other has a number; remove it"));
        }
        Some((a, b)) => a.scalar().cmp(&b.scalar()),
        None => left.len().cmp(&right.len()),
    };
    let holds: fn(Ordering) -> bool = super::site2::comparison(text(run, &given[1], "==")?)?;
    is(holds(order))
}

/// The numbers of a version, its words in small letters, and whatever stands between them.
fn version_parts<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    scheme: &str,
) -> Result<Vec<Val<'v>>, TemplateError> {
    let version = run.spelt(of)?;
    if !of.is_true() {
        return Err(wrong("the version is empty; give it a value"));
    }
    run.pay(version.len().saturating_mul(2 * STEP))?;
    let class = |byte: &u8| (byte.is_ascii_digit(), byte.is_ascii_lowercase());
    let mut parts = Vec::new();
    for part in
        version.split('.').flat_map(|it| it.as_bytes().chunk_by(|a, b| class(a) == class(b)))
    {
        let part = String::from_utf8_lossy(part);
        parts.push(part.parse().map_or_else(|_| Val::Made(part.into()), Val::Int));
    }
    let is_numeric = version.split('.').all(|part| part.parse::<u32>().is_ok());
    match (scheme, parts.len()) {
        ("loose", _) => {}
        ("strict", 2..=3) | ("semver" | "semantic", 3) | ("pep440", ..=8) if is_numeric => {
            parts.resize(8, Val::Int(0));
        }
        _ => {
            return Err(wrong(
                "`strict` and `version_type` need a version like 1.2.3; remove them",
            ));
        }
    }
    Ok(parts)
}
