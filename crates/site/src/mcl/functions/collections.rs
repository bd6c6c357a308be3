//! The functions for lists and maps. Their items keep their own origins.

use super::{Call, Row};
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::value::Value;

pub(super) const CONCAT: &[Row] = &[("list.concat", "([]T) []T", concat)];

pub(super) const ROWS: &[Row] = &[
    ("len", "(S) int", |_, args| args[0].length().map(Value::count)),
    ("contains", "(D, []D) bool", |call, args| {
        call.read(&args.to_vec().into())?;
        Ok(args[1].list()?.iter().any(|item| item.order(&args[0]).is_eq()).into())
    }),
    ("list.lookup", "([]T, int) T", |_, args| args[0].item(&args[1])),
    ("map.lookup", "(map{K: V}, K) V", |call, args| args[0].item(&call.read(&args[1])?)),
    ("map.keys", "(map{K: V}) []K", |call, args| column(call, &args[0], |entry| &entry.0)),
    ("map.values", "(map{K: V}) []V", |call, args| column(call, &args[0], |entry| &entry.1)),
    ("iter.map", "([]T, func(T) U) []U", |call, args| {
        let mut all = Vec::new();
        for item in args[0].list()? {
            all.push(call.apply(&args[1], &[item])?);
        }
        Ok(all.into())
    }),
    ("iter.filter", "([]T, func(T) bool) []T", filter),
    ("iter.reduce", "([]T, func(T, T) T) T", |call, args| {
        let empty = || Fault::missing("iter.reduce: the list has no first item");
        let (first, rest) = args[0].list()?.split_first().ok_or_else(empty)?;
        reduce(call, first, rest, &args[1])
    }),
    ("iter.reduce", "(T, []T, func(T, T) T) T", |call, args| {
        reduce(call, &args[0], args[1].list()?, &args[2])
    }),
    ("iter.flatten", "([][]T) []T", |call, args| concat(call, args[0].list()?)),
    ("iter.zip", "([]T, []U, func(T, U) V) []V", |call, args| {
        let mut all = Vec::new();
        for (first, second) in args[0].list()?.iter().zip(args[1].list()?) {
            all.push(call.apply(&args[2], &[first, second])?);
        }
        Ok(all.into())
    }),
    ("iter.range", "(int) []int", |call, args| range(call, 0, args[0].int()?, 1)),
    ("iter.range", "(int, int) []int", |call, args| range(call, args[0].int()?, args[1].int()?, 1)),
    ("iter.range", "(int, int, int) []int", |call, args| {
        range(call, args[0].int()?, args[1].int()?, args[2].int()?)
    }),
];

fn concat(call: &mut Call<'_, '_>, lists: &[Value]) -> Outcome {
    lists.iter().for_each(|list| call.origins.add(&list.origins));
    let lists: Vec<&[Value]> = lists.iter().map(Value::list).collect::<Outcome<_>>()?;
    call.pay_items(lists.iter().map(|list| 1 + list.len()).sum())?;
    Ok(lists.concat().into())
}

fn column(call: &mut Call<'_, '_>, map: &Value, part: fn(&(Value, Value)) -> &Value) -> Outcome {
    call.pay_items(map.length()?)?;
    Ok(Vec::from_iter(map.entries()?.iter().map(part).cloned()).into())
}

fn filter(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let items = args[0].list()?;
    // All tests come first, so that one evaluation finds all their queries.
    let mut tests = Vec::new();
    for item in items {
        tests.push(call.apply(&args[1], &[item])?);
    }
    let tests = call.read(&tests.into())?;
    let kept = items.iter().zip(tests.list()?).filter(|(_, test)| matches!(test.bool(), Ok(true)));
    Ok(Vec::from_iter(kept.map(|(item, _)| item.clone())).into())
}

fn reduce(call: &mut Call<'_, '_>, first: &Value, rest: &[Value], function: &Value) -> Outcome {
    rest.iter().try_fold(first.clone(), |all, item| call.apply(function, &[&all, item]))
}

fn range(call: &mut Call<'_, '_>, from: i64, before: i64, step: i64) -> Outcome {
    if step == 0 {
        return Err(call.misused("the step cannot be 0"));
    }
    let distance = if (from < before) == (step > 0) { from.abs_diff(before) } else { 0 };
    let count = usize::try_from(distance.div_ceil(step.unsigned_abs())).unwrap_or(usize::MAX);
    call.pay_items(count)?;
    let numbers = std::iter::successors(Some(from), |last| last.checked_add(step));
    Ok(Vec::from_iter(numbers.take(count).map(Value::from)).into())
}
