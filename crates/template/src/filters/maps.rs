//! The filters, methods and functions of language 3 for maps.

use std::rc::Rc;

use super::lists::{flatten, kept, key_of, missing, of_list, pair, sorted};
use super::{flag, further, or_none, present, text};
use crate::TemplateError;
use crate::eval::{Found, Run, STEP, defined, expected, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::tree::Op;
use crate::vars::{Entries, Val};

/// These are both filters and methods.
pub(super) static VIEWS: &[Pipe] = &[
    pipe("items", &[], 0, items),
    pipe("keys", &[], 0, |run, of, _| run.items(of_map(of)?).map(Val::List)),
    pipe("values", &[], 0, |run, of, _| {
        Ok(Val::List(run.entries(of)?.into_iter().map(|[_, value]| value).collect()))
    }),
];

pub(super) static FILTERS: &[Pipe] = &[
    pipe("combine", &["*", "recursive", "list_merge"], 0, combine),
    pipe("dict2items", &["key_name", "value_name"], 0, |run, of, given| {
        let mut items = Vec::new();
        for [key, value] in run.entries(of)? {
            let [first, second] = names(given);
            items.push(map([(run.key(first)?, key), (run.key(second)?, value)].into()));
        }
        run.weighed(Val::List(items.into()))
    }),
    pipe("dictsort", &["case_sensitive", "by", "reverse"], 0, dictsort),
    pipe("extract", &["container", "morekeys"], 1, |run, of, given| {
        let mut keys = vec![of.clone()];
        flatten(
            run,
            &Val::List(present(&given[1]).into_iter().cloned().collect()),
            1,
            false,
            &mut keys,
        )?;
        keys.iter().try_fold(or_none(&given[0]), |found, key| {
            Ok(run
                .lookup(&found, key)?
                .unwrap_or_else(|| Val::Undefined("the extracted key".into())))
        })
    }),
    pipe("items2dict", &["key_name", "value_name"], 0, |run, of, given| {
        let mut entries = Entries::new();
        for item in run.items(of_list(of)?)?.iter() {
            let [key, value] = names(given).map(|name| run.lookup(item, &name));
            let why = "an item lacks its key or its value; set `key_name` and `value_name`";
            let (key, value) = key?.zip(value?).ok_or_else(|| wrong(why))?;
            entries.insert(run.key(key)?, value);
        }
        Ok(map(entries))
    }),
];

pub(super) static METHODS: &[Pipe] = &[
    pipe("copy", &[], 0, |run, of, _| match of.list_length() {
        Some(_) => Ok(Val::List(run.items(of)?.to_vec().into())),
        None => run.copy_of_map(of).map(map),
    }),
    pipe("get", &["key", "default"], 1, |run, of, given| {
        Ok(run.lookup(of_map(of)?, &or_none(&given[0]))?.unwrap_or_else(|| or_none(&given[1])))
    }),
];

pub(super) static CHANGES: &[Pipe] = &[pipe("update", &["*", "**"], 0, |run, of, given| {
    let mut entries = run.copy_of_map(of)?;
    entries.extend(dict(run, given)?);
    Ok(pair(map(entries), Val::None))
})];

pub(super) static FUNCTIONS: &[Pipe] = &[
    pipe("dict", &["*", "**"], 0, |run, _, given| dict(run, given).map(map)),
    pipe("namespace", &["*", "**"], 0, |run, _, given| {
        let names = dict(run, given)?.into_iter().map(|(key, value)| match key.0 {
            Val::Text(name) => Ok((name, value)),
            _ => Err(wrong("write `namespace(NAME=VALUE)`")),
        });
        run.namespace(names.collect::<Result<_, _>>()?)
    }),
];

fn map(entries: Entries<'_>) -> Val<'_> {
    Val::Entries(Rc::new(entries))
}

fn of_map<'o, 'v>(of: &'o Val<'v>) -> Result<&'o Val<'v>, TemplateError> {
    if of.is_map() { Ok(of) } else { Err(expected("a map", of)) }
}

fn names<'v>(given: Given<'_, 'v>) -> [Val<'v>; 2] {
    [(0, "key"), (1, "value")].map(|(at, name)| given[at].clone().unwrap_or(Val::Text(name)))
}

fn items<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let pairs = run.entries(of)?.into_iter().map(|[key, value]| pair(key, value));
    run.weighed(Val::List(pairs.collect()))
}

/// Makes entries from a map or a list of pairs, and from named arguments.
fn dict<'v>(run: &mut Run<'v>, given: Given<'_, 'v>) -> Result<Entries<'v>, TemplateError> {
    let mut entries = Entries::new();
    for source in further(&given[0]).iter().chain(&given[1]) {
        let pairs = if source.is_map() { items(run, source, &[])? } else { source.clone() };
        for item in run.items(&pairs)?.iter() {
            let [key, value] = &*run.items(item)? else { return Err(expected("a pair", item)) };
            entries.insert(run.key(key.clone())?, value.clone());
        }
    }
    Ok(entries)
}

pub(super) fn pop<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mut entries = run.copy_of_map(of)?;
    let value = entries.shift_remove(&run.key(or_none(&given[0]))?).or_else(|| given[1].clone());
    Ok(pair(map(entries), value.ok_or_else(missing)?))
}

fn dictsort<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let side = match text(run, &given[1], "key")? {
        "key" => 0,
        "value" => 1,
        _ => return Err(wrong("`dictsort` sorts by `key` or by `value`")),
    };
    let by = [given[0].clone(), Some(Val::Int(side))];
    let reverse = flag(run, &given[2], false)?;
    let pairs = items(run, of, &[])?;
    Ok(Val::List(sorted(run, &pairs, reverse, |run, pair| key_of(run, pair, &by))?.into()))
}

fn combine<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mut all = Vec::new();
    flatten(
        run,
        &Val::List([of].into_iter().chain(further(&given[0])).cloned().collect()),
        1,
        true,
        &mut all,
    )?;
    all.iter().try_for_each(|map| all_defined(run, map))?;
    let recursive = flag(run, &given[1], false)?;
    let lists = text(run, &given[2], "replace")?;
    let last = all.pop().unwrap_or_else(|| map(Entries::new()));
    all.iter().rev().try_fold(last, |new, old| merged(run, old, &new, recursive, lists))
}

fn all_defined<'v>(run: &mut Run<'v>, value: &Val<'v>) -> Result<(), TemplateError> {
    run.pay(STEP)?;
    match value {
        Val::List(items) => items.iter().try_for_each(|item| all_defined(run, item)),
        Val::Entries(map) => map.values().try_for_each(|value| all_defined(run, value)),
        _ => defined(value),
    }
}

fn merged<'v>(
    run: &mut Run<'v>,
    old: &Val<'v>,
    new: &Val<'v>,
    recursive: bool,
    lists: &str,
) -> Found<'v> {
    if run.equal(old, new)? {
        return run.copy_of_map(new).map(map);
    }
    let mut entries = run.copy_of_map(old)?;
    for (key, new) in run.copy_of_map(new)? {
        let value = match entries.get(&key) {
            Some(old) if recursive && old.is_map() && new.is_map() => {
                merged(run, old, &new, true, lists)?
            }
            Some(old) if old.is_list() && new.is_list() => merged_lists(run, old, &new, lists)?,
            _ => new,
        };
        entries.insert(key, value);
    }
    Ok(map(entries))
}

fn merged_lists<'v>(run: &mut Run<'v>, old: &Val<'v>, new: &Val<'v>, how: &str) -> Found<'v> {
    match how {
        "replace" => Ok(new.clone()),
        "keep" => Ok(old.clone()),
        "append" => run.operate(Op::Plus, old, new),
        "prepend" => run.operate(Op::Plus, new, old),
        "append_rp" | "prepend_rp" => {
            let rest = kept(run, old, |run, item| Ok(!run.operate(Op::In, item, new)?.is_true()))?;
            merged_lists(run, &Val::List(rest.into()), new, how.trim_end_matches("_rp"))
        }
        _ => Err(wrong("`list_merge` takes replace, keep, append, prepend, append_rp, prepend_rp")),
    }
}

/// The entries of a map, sorted by their keys on demand.
pub(super) fn ordered<'v>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    sorts: bool,
) -> Result<Vec<[Val<'v>; 2]>, TemplateError> {
    let mut entries = run.entries(of)?;
    if sorts && entries.len() > 1 {
        let bytes: usize =
            entries.iter().map(|[key, _]| 8 + key.as_str().map_or(0, str::len)).sum();
        run.pay(bytes.saturating_mul(entries.len().ilog2() as usize))?;
        // Python cannot compare texts with numbers, and then keeps the order.
        if entries.iter().all(|[key, _]| key.as_str().is_some()) {
            entries.sort_by(|[a, _], [b, _]| a.as_str().cmp(&b.as_str()));
        } else if entries.iter().all(|[key, _]| key.as_str().is_none()) {
            entries.sort_by_key(|[key, _]| key.whole().ok());
        }
    }
    Ok(entries)
}
