//! The filters, methods and functions of language 3 for lists.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::rc::Rc;

use super::{
    flag, further, maps, or_none, present, restring, site2, size, text, texts, unknown, whole,
};
use crate::eval::{Found, Run, STEP, defined, expected, wrong};
use crate::numeral::Number;
use crate::pipes::{Given, Kind, Pipe, pipe};
use crate::tree::Op;
use crate::vars::{Key, Val};
use crate::{TemplateError, Use};

type Items<'v> = Result<Vec<Val<'v>>, TemplateError>;

const BY: &[&str] = &["case_sensitive", "attribute"];

pub(super) static FILTERS: &[Pipe] = &[
    pipe("batch", &["linecount"], 1, |run, of, given| {
        let length = Some(size(&given[0], 0)?).filter(|length| *length > 0);
        let length = length.ok_or_else(|| wrong("`batch` needs a number above 0"))?;
        let rows = run.items(of)?.chunks(length).map(|row| Val::List(row.into())).collect();
        run.weighed(Val::List(rows))
    }),
    pipe("difference", &["b"], 1, shared::<false>),
    pipe("first", &[], 0, |run, of, _| Ok(or_undefined(run.items(of)?.first()))),
    pipe("flatten", &["levels", "skip_nulls"], 0, |run, of, given| {
        let mut flat = Vec::new();
        let skips = flag(run, &given[1], true)?;
        flatten(run, of, whole(&given[0], i64::MAX)?, skips, &mut flat).map(|()| list(flat))
    }),
    pipe("groupby", &["attribute"], 1, group),
    pipe("intersect", &["b"], 1, shared::<true>),
    pipe("join", &["d", "attribute"], 0, join),
    pipe("last", &[], 0, |run, of, _| Ok(or_undefined(run.items(of)?.last()))),
    pipe("length", &[], 0, |run, of, _| match (of.list_length(), of.as_str()) {
        (Some(length), _) => Ok(Val::count(length)),
        (_, Some(_)) => Ok(Val::count(run.str(of)?.chars().count())),
        _ => Ok(Val::count(run.items(of)?.len())),
    }),
    pipe("list", &[], 0, |run, of, _| Ok(list(run.items(of)?.to_vec()))),
    pipe("map", &["filter", "*", "**"], 0, map),
    pipe("max", BY, 0, |run, of, given| extreme(run, of, given, Ordering::Greater)),
    pipe("min", BY, 0, |run, of, given| extreme(run, of, given, Ordering::Less)),
    pipe("product", &["*"], 0, product),
    pipe("reject", &["test", "*", "**"], 0, select::<false>),
    pipe("rejectattr", &["attribute", "test", "*", "**"], 1, select::<false>),
    pipe("reverse", &[], 0, |run, of, _| match of.as_str() {
        Some(_) => restring(run, of, |text| text.chars().rev().collect()),
        None => Ok(Val::List(run.items(of)?.iter().rev().cloned().collect())),
    }),
    pipe("select", &["test", "*", "**"], 0, select::<true>),
    pipe("selectattr", &["attribute", "test", "*", "**"], 1, select::<true>),
    pipe("sort", &["reverse", "case_sensitive", "attribute"], 0, sort),
    pipe("sum", &["attribute", "start"], 0, |run, of, given| {
        run.items(of)?.iter().try_fold(given[1].clone().unwrap_or(Val::Int(0)), |sum, item| {
            attribute(run, item, &given[0]).and_then(|item| run.operate(Op::Plus, &sum, &item))
        })
    }),
    pipe("symmetric_difference", &["b"], 1, |run, of, given| {
        let common = shared::<true>(run, of, given)?;
        union(run, of, given).and_then(|all| shared::<false>(run, &all, &[Some(common)]))
    }),
    pipe("union", &["b"], 1, union),
    pipe("unique", BY, 0, unique),
    pipe("zip", &["*"], 0, |run, of, given| {
        let lists = [of].into_iter().chain(further(&given[0])).map(|list| run.items(list));
        let lists = lists.collect::<Result<Vec<_>, _>>()?;
        let row = |at: usize| lists.iter().map(|list| list.get(at).cloned()).collect();
        run.weighed(Val::List((0..).map_while(row).map(Val::Tuple).collect()))
    }),
];

pub(super) static METHODS: &[Pipe] = &[
    pipe("count", &["value"], 1, |run, of, given| {
        if of.as_str().is_some() {
            return Ok(Val::count(run.str(of)?.matches(text(run, &given[0], "")?).count()));
        }
        let equal = kept(run, of_list(of)?, |run, item| run.equal(item, &or_none(&given[0])))?;
        Ok(Val::count(equal.len()))
    }),
    pipe("cycle", &["*"], 1, |_, of, given| match (of, further(&given[0])) {
        (Val::Loop(at, _), all @ [_, ..]) => Ok(all[*at as usize % all.len()].clone()),
        _ => Err(expected("`loop`", of)),
    }),
    pipe("index", &["value"], 1, index),
];

pub(super) static CHANGES: &[Pipe] = &[
    pipe("append", &["object"], 1, |run, of, given| splice(run, of, None, 0, given[0].as_slice())),
    pipe("extend", &["iterable"], 1, |run, of, given| {
        run.items(&or_none(&given[0])).and_then(|more| splice(run, of, None, 0, &more))
    }),
    pipe("insert", &["index", "object"], 2, |run, of, given| {
        splice(run, of, Some(whole(&given[0], 0)?), 0, given[1].as_slice())
    }),
    pipe("pop", &["key", "default"], 0, |run, of, given| {
        if of.is_map() {
            return maps::pop(run, of, given);
        }
        let at = whole(&given[0], -1)?;
        let item = run.lookup(of_list(of)?, &Val::Int(at))?.ok_or_else(missing)?;
        let both = splice(run, of, Some(at), 1, &[]).and_then(|both| run.items(&both))?;
        Ok(pair(both[0].clone(), item))
    }),
    pipe("remove", &["value"], 1, |run, of, given| {
        index(run, of, given).and_then(|at| splice(run, of, Some(at.whole()?), 1, &[]))
    }),
];

pub(super) static FUNCTIONS: &[Pipe] =
    &[pipe("range", &["start", "stop", "step"], 1, |run, _, given| {
        given.iter().flatten().try_for_each(defined)?;
        site2::range(run, &or_none(&given[0]), &given[1..])
    })];

/// `(a, b)`
pub(crate) static TUPLE: Pipe = pipe("()", &[], 0, |run, of, _| run.items(of).map(Val::Tuple));

/// `list[start:stop:step]`
pub(crate) static SLICE: Pipe = pipe("[:]", &["start", "stop", "step"], 0, slice);

fn list(items: Vec<Val<'_>>) -> Val<'_> {
    Val::List(items.into())
}

pub(super) fn pair<'v>(first: Val<'v>, second: Val<'v>) -> Val<'v> {
    Val::Tuple([first, second].into())
}

pub(super) fn of_list<'o, 'v>(of: &'o Val<'v>) -> Result<&'o Val<'v>, TemplateError> {
    if of.is_list() { Ok(of) } else { Err(expected("a list", of)) }
}

pub(super) fn missing() -> TemplateError {
    wrong("there is no such item; test for it with `in` first")
}

fn or_undefined<'v>(item: Option<&Val<'v>>) -> Val<'v> {
    item.cloned().unwrap_or_else(|| Val::Undefined("the list is empty, so its item".into()))
}

fn index<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    if of.as_str().is_some() {
        return Some(texts::find(run, of, given)?)
            .filter(|at| !matches!(at, Val::Int(-1)))
            .ok_or_else(missing);
    }
    let items = run.items(of_list(of)?)?;
    run.index_of(&items, &or_none(&given[0]))?.map(Val::count).ok_or_else(missing)
}

/// Replaces `removed` items at an index, or adds items at the end.
fn splice<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    at: Option<i64>,
    removed: usize,
    new: &[Val<'v>],
) -> Found<'v> {
    run.weighed(Val::List(new.into()))?;
    // The copy replaces the old list, so it costs only time.
    let old = if let Val::List(old) = of { Rc::clone(old) } else { run.items(of_list(of)?)? };
    run.pay(2 * old.len())?;
    let length = old.len() as i64;
    let at =
        at.map_or(length, |at| if at < 0 { at + length } else { at }).clamp(0, length) as usize;
    let items = old[..at].iter().chain(new).chain(&old[at + removed..]);
    Ok(pair(Val::List(items.cloned().collect()), Val::None))
}

fn slice<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let items = match of {
        Val::Undefined(_) => return Ok(of.clone()),
        _ => run.items(if of.as_str().is_some() { of } else { of_list(of)? })?,
    };
    let length = items.len() as i64;
    let step = whole(&given[2], 1)?;
    let [first, last] = match step {
        0 => return Err(wrong("the step of a slice is 0; leave it out")),
        1.. => [0, length],
        _ => [length - 1, -1],
    };
    let inside =
        |at: i64| if at < 0 { at + length } else { at }.clamp(first.min(last), first.max(last));
    let end = |given, default| present(given).map_or(Ok(default), |at| at.whole().map(inside));
    let stop = end(&given[1], last)?;
    let places = std::iter::successors(Some(end(&given[0], first)?), |at| at.checked_add(step));
    let chosen = places.take_while(|at| stop.cmp(at) == step.cmp(&0)).map(|at| &items[at as usize]);
    match of.as_str() {
        Some(_) => run.string(&chosen.filter_map(Val::as_str).collect::<String>()),
        None => Ok(of.with_items(chosen.cloned().collect())),
    }
}

/// Follows a path with dots from an item. Without a path, returns the item.
fn attribute<'v>(run: &mut Run<'v>, item: &Val<'v>, path: &Option<Val<'v>>) -> Found<'v> {
    let Some(path) = present(path) else { return Ok(item.clone()) };
    let names = run.spelt(path)?;
    names.split('.').try_fold(item.clone(), |of, name| {
        let key = name.parse::<u32>().map_or(Val::Text(name), |at| Val::Int(at.into()));
        match run.lookup(&of, if path.as_str().is_some() { &key } else { path })? {
            Some(found) => Ok(found),
            None => run.pay(8 * STEP).map(|()| Val::Undefined(run.shown(&names).into())),
        }
    })
}

/// The value by which an item is compared. `by` has the arguments [`BY`].
pub(super) fn key_of<'v>(run: &mut Run<'v>, item: &Val<'v>, by: Given<'_, 'v>) -> Found<'v> {
    let key = attribute(run, item, &by[1])?;
    let folds = key.as_str().is_some() && !flag(run, &by[0], false)?;
    if folds { restring(run, &key, str::to_lowercase) } else { Ok(key) }
}

/// Sorts items by a key. Equal items keep their order.
pub(super) fn sorted<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    reverse: bool,
    mut key: impl FnMut(&mut Run<'v>, &Val<'v>) -> Found<'v>,
) -> Items<'v> {
    let items = run.items(of)?;
    let keys = items.iter().map(|item| key(run, item)).collect::<Items<'v>>()?;
    let ahead = if reverse { Ordering::Greater } else { Ordering::Less };
    let order = merge_sort(0..keys.len(), &mut |a, b| Ok(run.order(&keys[a], &keys[b])? == ahead))?;
    Ok(order.into_iter().map(|at| items[at].clone()).collect())
}

/// The standard library has no sort whose comparison can fail.
fn merge_sort(
    all: std::ops::Range<usize>,
    is_ahead: &mut dyn FnMut(usize, usize) -> Result<bool, TemplateError>,
) -> Result<Vec<usize>, TemplateError> {
    if all.len() < 2 {
        return Ok(all.collect());
    }
    let middle = all.start.midpoint(all.end);
    let mut later = merge_sort(middle..all.end, is_ahead)?.into_iter().peekable();
    let mut merged = Vec::with_capacity(all.len());
    for earlier in merge_sort(all.start..middle, is_ahead)? {
        while let Some(next) = later.peek()
            && is_ahead(*next, earlier)?
        {
            merged.extend(later.next());
        }
        merged.push(earlier);
    }
    merged.extend(later);
    Ok(merged)
}

fn sort<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let paths = match given[2].as_ref().and_then(Val::as_str) {
        Some(paths) => super::strings(run, paths.split(','))?,
        None => vec![or_none(&given[2])],
    };
    let key = |run: &mut Run<'v>, item: &Val<'v>| {
        run.pay(paths.len() * STEP)?;
        let keys =
            paths.iter().map(|path| key_of(run, item, &[given[1].clone(), Some(path.clone())]));
        keys.collect::<Items<'v>>().map(list)
    };
    let reverse = whole(&given[0], 0).map_err(|_| wrong("write `sort(attribute=NAME)`"))?;
    sorted(run, of, reverse != 0, key).map(list)
}

fn group<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let by = [None, given[0].clone()];
    let mut groups: Vec<(Val<'v>, Vec<Val<'v>>)> = Vec::new();
    for item in sorted(run, of, false, |run, item| key_of(run, item, &by))? {
        run.pay(4 * STEP)?;
        let key = key_of(run, &item, &by)?;
        match groups.last_mut() {
            Some((last, items)) if run.equal(last, &key)? => items.push(item),
            _ => groups.push((key, vec![item])),
        }
    }
    let pairs =
        groups.into_iter().map(|(_, all)| Ok(pair(attribute(run, &all[0], &by[1])?, list(all))));
    pairs.collect::<Items<'v>>().and_then(|pairs| run.weighed(list(pairs)))
}

fn extreme<'v>(run: &mut Run<'v>, of: &Val<'v>, by: Given<'_, 'v>, wanted: Ordering) -> Found<'v> {
    let items = run.items(of)?;
    let mut best = None;
    for item in items.iter() {
        let key = key_of(run, item, by)?;
        match &best {
            Some((other, _)) if run.order(&key, other)? != wanted => {}
            _ => best = Some((key, item)),
        }
    }
    Ok(or_undefined(best.map(|(_, item)| item)))
}

pub(super) fn join<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let separator = given[0].as_ref().map(|it| run.spelt(it)).transpose()?.unwrap_or_default();
    let mut joined = String::new();
    for (at, item) in run.items(of)?.iter().enumerate() {
        run.pay(2 * separator.len())?;
        let item = attribute(run, item, &given[1])?;
        joined.extend([if at == 0 { "" } else { &separator }, &run.spelt(&item)?]);
    }
    run.string(&joined)
}

pub(super) fn kept<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    mut stays: impl FnMut(&mut Run<'v>, &Val<'v>) -> Result<bool, TemplateError>,
) -> Items<'v> {
    let mut kept = Vec::new();
    for item in run.items(of)?.iter() {
        run.pay(STEP)?;
        kept.extend(stays(run, item)?.then(|| item.clone()));
    }
    Ok(kept)
}

/// Finds the filter or the test that `given` names, and binds the arguments that follow.
fn applied<'v>(
    run: &mut Run<'v>,
    kind: Kind,
    given: Given<'_, 'v>,
) -> Result<impl Fn(&mut Run<'v>, &Val<'v>) -> Found<'v> + use<'v>, TemplateError> {
    run.pay((8 + further(&given[1]).len()) * STEP)?;
    let name = text(run, &given[0], "truthy")?;
    let pipe = Pipe::find(kind, name, run.dialect)
        .ok_or_else(|| wrong(unknown(kind, &run.shown(name))))?;
    let mut arguments: Vec<_> = further(&given[1]).iter().map(|it| (None, it.clone())).collect();
    for [name, value] in given[2].as_ref().map_or(Ok(Vec::new()), |named| run.entries(named))? {
        arguments.push((name.as_str().map(str::to_owned), value));
    }
    let entry = |(name, value): (String, _)| (Key(Val::Made(name.into())), value);
    let given =
        pipe.bind(arguments, list, |it| Val::Entries(Rc::new(it.into_iter().map(entry).collect())));
    let given = given.ok_or_else(|| wrong(pipe.usage(kind)))?;
    Ok(move |run: &mut Run<'v>, item: &Val<'v>| run.nested(|run| (pipe.run)(run, item, &given)))
}

fn map<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    if !run.holds(of, Use::Fallback)? {
        return Ok(list(Vec::new()));
    }
    let filter = given[0].as_ref().map(|_| applied(run, Kind::Filter, given)).transpose()?;
    let path = run.lookup(&or_none(&given[2]), &Val::Text("attribute"))?;
    let default = run.lookup(&or_none(&given[2]), &Val::Text("default"))?;
    let mut made = Vec::new();
    for item in run.items(of)?.iter() {
        made.push(match (&filter, &path) {
            (Some(filter), _) => filter(run, item)?,
            (None, None) => return Err(wrong("write `map(FILTER)` or `map(attribute=NAME)`")),
            (None, path) => {
                let found = attribute(run, item, path)?;
                present(&default).filter(|_| found.is_undefined()).cloned().unwrap_or(found)
            }
        });
    }
    run.weighed(list(made))
}

fn select<'v, const WANTED: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    if !run.holds(of, Use::Fallback)? {
        return Ok(list(Vec::new()));
    }
    let (path, test) = given.split_at(given.len() - 3);
    let test = applied(run, Kind::Test, test)?;
    let stays = |run: &mut Run<'v>, item: &Val<'v>| {
        let value = attribute(run, item, path.first().unwrap_or(&None))?;
        Ok(test(run, &value)?.is_true() == WANTED)
    };
    kept(run, of, stays).map(list)
}

/// Values without duplicates. Texts and whole numbers are found without a search.
#[derive(Default)]
struct Set<'v> {
    keys: HashSet<Key<'v>>,
    others: Vec<Val<'v>>,
}

impl<'v> Set<'v> {
    /// Adds a value, and returns whether it is new.
    fn add(&mut self, run: &mut Run<'v>, value: &Val<'v>) -> Result<bool, TemplateError> {
        defined(value)?;
        let value = match value.as_number() {
            Some(Number::Whole(number)) => Val::Int(number),
            Some(Number::Fraction(number)) if number as i64 as f64 == number => {
                Val::Int(number as i64)
            }
            _ => value.clone(),
        };
        if value.scalar().is_some() {
            return Ok(self.keys.insert(run.key(value)?));
        }
        let is_new = run.index_of(&self.others, &value)?.is_none();
        self.others.extend(is_new.then_some(value));
        Ok(is_new)
    }
}

fn unique<'v>(run: &mut Run<'v>, of: &Val<'v>, by: Given<'_, 'v>) -> Found<'v> {
    // Ansible minds the case if the list has a list or a map.
    let is_nested =
        |item: &Val<'_>| item.is_map() || (item.is_list() && !matches!(item, Val::Tuple(_)));
    let is_exact = present(&by[1]).is_none() && run.items(of)?.iter().any(is_nested);
    let by = if is_exact { &[Some(Val::Bool(true)), None] } else { by };
    let mut seen = Set::default();
    kept(run, of, |run, item| key_of(run, item, by).and_then(|key| seen.add(run, &key))).map(list)
}

fn union<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let both = [run.items(of)?, run.items(&or_none(&given[0]))?].concat();
    unique(run, &list(both), &[Some(Val::Bool(true)), None])
}

/// The distinct items that another list has too, or that it lacks.
pub(super) fn shared<'v, const WANTED: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    let mut other = Set::default();
    kept(run, &or_none(&given[0]), |run, item| other.add(run, item))?;
    let mut seen = Set::default();
    kept(run, of, |run, item| Ok(seen.add(run, item)? && other.add(run, item)? != WANTED)).map(list)
}

pub(super) fn flatten<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    levels: i64,
    skips_nulls: bool,
    flat: &mut Vec<Val<'v>>,
) -> Result<(), TemplateError> {
    for item in run.items(of)?.iter() {
        run.pay(STEP)?;
        defined(item)?;
        let is_null = matches!(item, Val::None) || matches!(item.as_str(), Some("None" | "null"));
        if item.is_list() && levels > 0 {
            flatten(run, item, levels - 1, skips_nulls, flat)?;
        } else if !(is_null && skips_nulls) {
            flat.push(item.clone());
        }
    }
    Ok(())
}

fn product<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mut rows: Vec<Rc<[Val<'v>]>> = vec![Rc::default()];
    for (done, factor) in [of].into_iter().chain(further(&given[0])).enumerate() {
        let items = run.items(factor)?;
        run.pay(rows.len().saturating_mul(items.len()).saturating_mul((done + 4) * STEP))?;
        let pairs = rows.iter().flat_map(|row| items.iter().map(move |item| (row, item)));
        rows = pairs.map(|(row, item)| row.iter().chain([item]).cloned().collect()).collect();
    }
    run.weighed(Val::List(rows.into_iter().map(Val::Tuple).collect()))
}
