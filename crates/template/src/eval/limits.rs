//! Limits the work of an evaluation and the size of its result. Both limits grow with the input,
//! which is the exports and the values of the site that the template reads.
//!
//! Few evaluations reach the smallest limits, so the input is measured only when one does.

use super::budget::BASE_WORK;
use super::{ITEM_BYTES, Run};
use crate::vars::{Map, Val};
use crate::{Read, TemplateError};

/// The size of a result for a small input.
const BASE_RESULT_BYTES: usize = 1 << 20;
/// Each such part of the input adds the base limits once more. That pays for a few hundred loops
/// over all exports.
const INPUT_BYTES_PER_SHARE: usize = 16 << 10;
/// Other hosts choose the input, so the limits must stop growing. The largest result is the largest
/// content of a file.
const SHARES_MAX: usize = 16;

impl<'v> Run<'v> {
    pub(crate) fn pay(&mut self, price: usize) -> Result<(), TemplateError> {
        self.budget.spent = self.budget.spent.saturating_add(price);
        if self.budget.spent <= self.budget.work_max { Ok(()) } else { self.extend_budget() }
    }

    #[cold]
    fn extend_budget(&mut self) -> Result<(), TemplateError> {
        let earned = self.shares() * BASE_WORK;
        let budget = &mut self.budget;
        budget.work_max = earned.clamp(budget.work_max, budget.ceiling);
        if budget.spent <= budget.work_max {
            return Ok(());
        }
        budget.spent = budget.work_max;
        Err(TemplateError::Limit("evaluation needs too much time or memory".to_owned()))
    }

    pub(super) fn check_result_size(&mut self, bytes: usize) -> Result<(), TemplateError> {
        if bytes <= BASE_RESULT_BYTES {
            return Ok(());
        }
        let limit = self.shares() * BASE_RESULT_BYTES;
        if bytes <= limit {
            return Ok(());
        }
        Err(TemplateError::Limit(format!("the output is larger than {} MiB", limit >> 20)))
    }

    fn shares(&mut self) -> usize {
        if let Some(shares) = self.budget.shares {
            return shares;
        }
        let mut bytes = 0;
        for value in self.input() {
            add_size(&value, &mut bytes);
        }
        *self.budget.shares.insert(SHARES_MAX.min(1 + bytes / INPUT_BYTES_PER_SHARE))
    }

    fn input(&self) -> Vec<Val<'v>> {
        let mut input = Vec::from_iter(self.exported("exports").or(self.exported("fields")));
        let Some(bound) = self.bound else { return input };
        input.extend(bound.get("item"));

        for root in ["vars", "params", "outputs"] {
            for (name, value) in bound.below(root).into_iter().flatten() {
                let covers = |read: &Read| {
                    read.root == root && read.keys.first().is_none_or(|key| key == name)
                };
                if self.budget.reads.is_none_or(|reads| reads.iter().any(covers)) {
                    input.push(Val::from(&**value));
                }
            }
        }
        input
    }
}

/// Adds the size of a borrowed value to `bytes`, until more would earn nothing.
fn add_size(value: &Val<'_>, bytes: &mut usize) {
    if *bytes >= SHARES_MAX * INPUT_BYTES_PER_SHARE {
        return;
    }
    *bytes += ITEM_BYTES + value.as_str().map_or(0, str::len);
    match value {
        Val::List(items) => items.iter().for_each(|item| add_size(item, bytes)),
        Val::Items(items) => items.iter().for_each(|item| add_size(&Val::of(item), bytes)),
        Val::Values(items) => items.iter().for_each(|item| add_size(&item.into(), bytes)),
        Val::Map(Map::Dict(map)) => map.iter().for_each(|(_, item)| add_size(&item.into(), bytes)),
        Val::Map(map) => {
            for item in map.keys().filter_map(|key| map.get(key.as_str()?)) {
                add_size(&item, bytes);
            }
        }
        _ => {}
    }
}
