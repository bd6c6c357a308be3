//! The filters of plain files, which language 2 has too.
//!
//! An evaluation may do only a limited amount of work, called its budget. Before a filter reads or
//! creates data, it subtracts the cost from the budget. A filter never increases the nesting depth
//! of lists: for example, it cannot turn a flat list into a list of lists. Each item in a result is
//! a text, a number or an item of the input.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::eval::{Found, Run, SLOW, STEP, is_segment, scalar, short, written, wrong};
use crate::pipes::{Given, Kind, Pipe, pipe};
use crate::tree::Op;
use crate::usage::switch;
use crate::value::Scalar;
use crate::vars::Val;
use crate::{Dialect, TemplateError, Use, Value};

/// All filters except `default`. The parser treats `default` separately, because that filter
/// accepts undefined values.
pub(super) static FILTERS: &[Pipe] = &[
    pipe("basename", &[], 0, |run, of, _| remade(run, of, basename)),
    pipe("bool", &[], 0, boolean),
    pipe("dirname", &[], 0, |run, of, _| remade(run, of, dirname)),
    pipe("first", &[], 0, |run, of, _| end(run, of, "first", <[Val<'_>]>::first)),
    pipe("int", &["default"], 0, integer),
    pipe("join", &["separator", "attribute"], 0, join),
    pipe("last", &[], 0, |run, of, _| end(run, of, "last", <[Val<'_>]>::last)),
    pipe("length", &[], 0, length),
    pipe("lower", &[], 0, |run, of, _| remade(run, of, str::to_lowercase)),
    pipe("map", &["filter", "attribute", "default"], 0, map),
    pipe("rejectattr", &["attribute", "test", "value"], 1, |run, of, by| {
        select(run, of, by, false)
    }),
    pipe("replace", &["from", "to"], 2, replace),
    pipe("selectattr", &["attribute", "test", "value"], 1, |run, of, by| select(run, of, by, true)),
    pipe("sort", &["attribute", "reverse"], 0, sort),
    pipe("tojson", &[], 0, tojson),
    pipe("trim", &["characters"], 0, trim),
    pipe("unique", &["attribute"], 0, unique),
    pipe("upper", &[], 0, |run, of, _| remade(run, of, str::to_uppercase)),
];

/// The filters for paths, which all dialects have.
pub(super) static PATHS: &[Pipe] =
    &[pipe("slug", &[], 0, |run, of, _| remade(run, of, slug)), pipe("subpath", &[], 0, subpath)];

/// Converts an optional argument of a filter to a string. Fails if the argument is a list or a map.
pub(super) fn text<'g>(given: &'g Option<Val<'_>>) -> Result<Option<Cow<'g, str>>, TemplateError> {
    given.as_ref().map(|one| scalar(one).map(written)).transpose()
}

/// Applies the function `make` to a filter's input text, and returns the new text. Used by filters
/// such as `lower`.
pub(super) fn remade<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    make: impl FnOnce(&str) -> String,
) -> Found<'v> {
    let text = written(scalar(of)?);
    run.pay(STEP + text.len().saturating_mul(3 * SLOW))?;
    run.made(text.len(), || make(&text))
}

fn boolean<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let text = written(scalar(of)?);
    run.pay(text.len())?;
    let why = "the filter `bool` accepts only true, false, yes, no, on, off, 1 and 0";
    switch(text.trim()).map(Val::Bool).ok_or_else(|| wrong(why))
}

/// Converts a value to a whole number. Any other text is an error unless a default is given,
/// because Jinja's silent 0 would hide a mistyped label.
fn integer<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let text = match scalar(of)? {
        Scalar::Bool(value) => return Ok(Val::Int(value.into())),
        Scalar::Int(value) => return Ok(Val::Int(value)),
        Scalar::Text(text) => text,
    };
    run.pay(text.len().saturating_mul(SLOW))?;
    let (whole, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let number = whole.parse().ok().filter(|_| fraction.bytes().all(|byte| byte.is_ascii_digit()));
    // A list as the default would let `map` nest lists.
    given[0].as_ref().map(scalar).transpose()?;
    let why = "the filter `int` got a string that is not a number; give a default, as in `int(0)`";
    number.map(Val::Int).or_else(|| given[0].clone()).ok_or_else(|| wrong(why))
}

pub(super) fn basename(text: &str) -> String {
    text.rsplit('/').next().unwrap_or_default().to_owned()
}

fn dirname(text: &str) -> String {
    match text.trim_end_matches('/').rsplit_once('/') {
        Some(("", _)) => "/".to_owned(),
        Some((directory, _)) => directory.to_owned(),
        None => ".".to_owned(),
    }
}

/// Converts a text to a single path segment. All characters except letters, digits, `.`, `_` and
/// `-` become dashes.
fn slug(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-');
    let slug: String = text.chars().map(|c| if plain(c) { c } else { '-' }).collect();
    match slug.as_str() {
        "" | "." | ".." => "-".repeat(slug.len().max(1)),
        _ => slug,
    }
}

/// The `subpath` filter: checks a relative path and marks it as safe. A path template accepts a
/// value with slashes only if the value has this mark.
fn subpath<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let text = written(scalar(of)?);
    run.pay(text.len().saturating_mul(SLOW))?;
    match text.split('/').all(is_segment) {
        true => Ok(Val::Subpath((&*text).into())),
        false => Err(TemplateError::Segment(short(&text))),
    }
}

fn trim<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let Some(characters) = text(&given[0])? else {
        return remade(run, of, |text| text.trim().to_owned());
    };
    run.pay(written(scalar(of)?).len().saturating_mul(characters.len()))?;
    remade(run, of, |text| text.trim_matches(|one| characters.contains(one)).to_owned())
}

fn replace<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (Some(from), Some(to)) = (&given[0], &given[1]) else { return Ok(of.clone()) };
    let (text, from, to) = (written(scalar(of)?), written(scalar(from)?), written(scalar(to)?));
    run.pay((text.len() + from.len()).saturating_mul(SLOW))?;
    let (mut made, mut done) = (String::new(), 0);
    for (at, found) in text.match_indices(&*from) {
        run.pay(STEP + (at - done + to.len()) * 2)?;
        made.extend([&text[done..at], &*to]);
        done = at + found.len();
    }
    run.made(made.len() + text.len() - done, || made + &text[done..])
}

fn length<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let length = match of.scalar() {
        Some(Scalar::Text(text)) => {
            run.pay(text.len())?;
            text.chars().count()
        }
        _ => run.items(of)?.len(),
    };
    Ok(Val::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}

fn end<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    name: &str,
    get: impl for<'a> FnOnce(&'a [Val<'v>]) -> Option<&'a Val<'v>>,
) -> Found<'v> {
    let items = run.items(of)?;
    let found = get(&items).cloned();
    found.ok_or_else(|| TemplateError::Undefined(format!("the list is empty, so its {name} item")))
}

/// Looks up an attribute of an item. The name can be a path with dots. Without a name, returns the
/// item itself.
fn attribute<'v>(
    run: &mut Run<'v>,
    item: &Val<'v>,
    by: &Option<Val<'v>>,
) -> Result<Option<Val<'v>>, TemplateError> {
    let mut found = Some(item.clone());
    let Some(path) = text(by)? else { return Ok(found) };
    run.pay(STEP + path.len())?;
    for name in path.split('.') {
        let Some(of) = &found else { break };
        found = run.item(of, Scalar::Text(name))?;
    }
    Ok(found)
}

/// Looks up an attribute of `item`, and fails if the attribute is missing. The parameter `by` holds
/// the attribute's name, as in [`attribute`].
fn needed<'v>(run: &mut Run<'v>, item: &Val<'v>, by: &Option<Val<'v>>) -> Found<'v> {
    let found = attribute(run, item, by)?;
    let path = text(by)?.unwrap_or_default();
    found.ok_or_else(|| TemplateError::Undefined(short(&path)))
}

fn join<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let separator = text(&given[0])?.unwrap_or_default();
    let mut joined = String::new();
    for (at, item) in run.items(of)?.iter().enumerate() {
        let item = needed(run, item, &given[1])?;
        let item = written(scalar(&item)?);
        let between = if at == 0 { "" } else { &*separator };
        run.pay(STEP + 2 * (between.len() + item.len()))?;
        joined.extend([between, &*item]);
    }
    run.made(joined.len(), || joined)
}

/// Replaces each item with one of its attributes, or with the result of a filter applied to the
/// item.
fn map<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let name = text(&given[0])?;
    let filter = name.as_ref().and_then(|name| Pipe::find(Kind::Filter, name, run.dialect));
    let filter = filter.filter(|filter| filter.needs == 0);
    if filter.is_none() && name.is_some() {
        return Err(wrong("the filter that you passed to `map` is unknown, or needs arguments"));
    }
    // The argument `default` replaces each missing attribute. Reject a list or map as the default.
    // Otherwise each call of `map` could turn every item into a whole list, and repeated calls
    // would make the data grow exponentially.
    given[2].as_ref().map(scalar).transpose()?;
    let mut made = Vec::new();
    for item in run.items(of)?.iter() {
        run.pay(STEP)?;
        let item = match &given[2] {
            None => needed(run, item, &given[1])?,
            Some(default) => attribute(run, item, &given[1])?.unwrap_or_else(|| default.clone()),
        };
        made.push(match filter {
            Some(filter) => (filter.run)(run, &item, &[const { None }; 3])?,
            None => item,
        });
    }
    let made = Val::List(made.into());
    // Filters of a site, such as `items`, can nest lists.
    if run.dialect == Dialect::Site2 {
        run.weigh_result(&made)?;
    }
    Ok(made)
}

fn select<'v>(run: &mut Run<'v>, of: &Val<'v>, by: Given<'_, 'v>, wanted: bool) -> Found<'v> {
    let test = text(&by[1])?;
    let is_equality =
        run.dialect == Dialect::Site2 && matches!(test.as_deref(), Some("equalto" | "=="));
    let op = if is_equality { Some(Op::Equal) } else { test.as_deref().and_then(Op::test) };
    let name = || short(test.as_deref().unwrap_or("defined"));
    if op.is_none() && !matches!(test.as_deref(), None | Some("defined")) {
        return Err(wrong(format!(
            "the test `{}` is not supported; use `defined`, `startingwith`, `endingwith` or `in`",
            name()
        )));
    }
    if op.is_some() != by[2].is_some() {
        let needs = if op.is_some() { "needs an" } else { "takes no" };
        return Err(wrong(format!("the test `{}` {needs} argument", name())));
    }
    let mut kept = Vec::new();
    for item in run.items(of)?.iter() {
        run.pay(STEP)?;
        let holds = match (attribute(run, item, &by[0])?, op, &by[2]) {
            (None, ..) => false,
            (Some(found), Some(op), Some(value)) => run.both(op, &found, value)?.is_true(),
            (Some(found), ..) => test.is_some() || run.holds(&found, Use::Switch)?,
        };
        if holds == wanted {
            kept.push(item.clone());
        }
    }
    Ok(Val::List(kept.into()))
}

/// Pairs each item with its sort key. Also subtracts the cost of sorting the items from the
/// evaluation's budget.
fn keyed<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    by: &Option<Val<'v>>,
) -> Result<Vec<(Val<'v>, Val<'v>)>, TemplateError> {
    let items = run.items(of)?;
    let times = 1 + items.len().max(1).ilog2() as usize;
    run.pay(4 * STEP)?;
    let one = |item: &Val<'v>| {
        let key = needed(run, item, by)?;
        run.pay((STEP + written(scalar(&key)?).len()).saturating_mul(times))?;
        Ok((key, item.clone()))
    };
    items.iter().map(one).collect()
}

fn sort<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mut all = keyed(run, of, &given[0])?;
    all.sort_by(|(a, _), (b, _)| a.scalar().cmp(&b.scalar()));
    if !all.iter().filter_map(|(key, _)| folded(key)).is_sorted() {
        run.surprise("`sort` puts capital letters first, but Jinja ignores the case");
    }
    if super::flag(run, &given[1], false)? {
        all.reverse();
    }
    Ok(Val::List(all.into_iter().map(|(_, item)| item).collect()))
}

fn unique<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (all, mut seen) = (keyed(run, of, &given[0])?, BTreeSet::new());
    let new = all.iter().filter(|(key, _)| seen.insert(key.scalar()));
    let new = Val::List(new.map(|(_, item)| item.clone()).collect());
    let mut texts = BTreeSet::new();
    let mut keys = seen.iter().flatten().filter_map(|key| match key {
        Scalar::Text(text) => Some(text.to_ascii_lowercase()),
        _ => None,
    });
    if !keys.all(|text| texts.insert(text)) {
        run.surprise("`unique` keeps strings that differ only in case, but Jinja drops them");
    }
    Ok(new)
}

/// A text in lower case, as Jinja compares it in `sort`.
fn folded(key: &Val<'_>) -> Option<String> {
    match key.scalar()? {
        Scalar::Text(text) => Some(text.to_ascii_lowercase()),
        _ => None,
    }
}

fn tojson<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let text = json(run, of)?.to_string();
    run.pay(4 * STEP + text.len().saturating_mul(SLOW))?;
    Ok(Val::Made(text.into()))
}

pub(super) fn json<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
) -> Result<serde_json::Value, TemplateError> {
    fn convert(value: Value) -> serde_json::Value {
        match value {
            Value::Bool(value) => value.into(),
            Value::Int(value) => value.into(),
            Value::List(items) => items.into_iter().map(convert).collect(),
            Value::Map(map) => map.into_iter().map(|(k, v)| (k.into_text(), convert(v))).collect(),
            text => text.into_text().into(),
        }
    }
    run.keep(of, &mut Some(0)).map(convert)
}
