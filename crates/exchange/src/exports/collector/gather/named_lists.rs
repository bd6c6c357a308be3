//! A rule with `gather` can have named lists, which its template reads as `lists.NAME`. Each list
//! is compiled as a rule of its own, so it selects its exports and has its own guard.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exports::collector::context::Context;
use crate::exports::collector::rule_set::Rule;
use crate::exports::{Address, Export};
use quorate_template::FullRule;

/// The exports that one named list applies.
pub(super) struct SelectedList<'a> {
    pub(super) rule: &'a Arc<FullRule>,
    exports: BTreeMap<&'a Address, &'a Arc<Export>>,
}

impl SelectedList<'_> {
    pub(super) fn has(&self, export: &Export) -> bool {
        self.exports.contains_key(&export.address)
    }
}

/// The named lists of `owner`. `selected` holds the exports of each rule of the context.
pub(super) fn lists_of_rule<'a>(
    context: &'a Context<'_>,
    owner: &FullRule,
    selected: &'a [Vec<Arc<Export>>],
) -> Vec<SelectedList<'a>> {
    let mut lists = Vec::new();
    if owner.lists.is_empty() {
        return lists;
    }
    for (rule, exports) in context.rules.all.iter().zip(selected) {
        if let Rule::Full(rule) = rule
            && rule.declared.list_of.as_ref() == Some(&owner.id)
        {
            let exports = exports.iter().map(|export| (&export.address, export)).collect();
            lists.push(SelectedList { rule: &rule.declared, exports });
        }
    }
    lists
}

/// The exports that are in any of the lists, each of them once.
pub(super) fn exports_of_lists(lists: &[SelectedList<'_>]) -> Vec<Arc<Export>> {
    let by_address: BTreeMap<_, _> = lists.iter().flat_map(|list| &list.exports).collect();
    by_address.into_values().map(|export| Arc::clone(export)).collect()
}
