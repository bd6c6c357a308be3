//! Finds the exports with which a `gather` template still works, after a change has made it fail.
//! One faulty export must not hold back the changes of all others, above all their withdrawals.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exchange::{Address, Export};

/// How often the template is tried in one step. If that is not enough, the exports that were not
/// tried keep their last versions too.
const ATTEMPTS_MAX: usize = 64;

/// Returns `current`, but with the version from `last` for each export that makes the template
/// fail. A new export that does so is left out.
///
/// The template `works` with `last`, and does not with `current`. Returns `None` if it also fails
/// without any change of an export, for example because the rule was edited.
pub(super) fn without_faults(
    current: &[Arc<Export>],
    last: &[Arc<Export>],
    works: impl Fn(&[Arc<Export>]) -> bool,
) -> Option<Vec<Arc<Export>>> {
    let last: BTreeMap<&Address, &Arc<Export>> = last.iter().map(|it| (&it.address, it)).collect();
    let mut usable = BTreeMap::new();
    let mut changed = Vec::new();
    for export in current {
        let before = last.get(&export.address).copied();
        if let Some(before) = before {
            usable.insert(&export.address, before);
        }
        if before != Some(export) {
            changed.push(export);
        }
    }
    if !works(&list(&usable)) {
        return None;
    }

    // Halve each group of changes that fails, so that a few faults cost a few attempts.
    let mut groups = vec![changed.as_slice()];
    for _ in 0..ATTEMPTS_MAX {
        let Some(group) = groups.pop() else { break };
        let mut tried = usable.clone();
        tried.extend(group.iter().map(|export| (&export.address, *export)));
        if works(&list(&tried)) {
            usable = tried;
        } else if group.len() > 1 {
            let (first, second) = group.split_at(group.len() / 2);
            groups.extend([second, first]);
        }
    }
    Some(list(&usable))
}

fn list(exports: &BTreeMap<&Address, &Arc<Export>>) -> Vec<Arc<Export>> {
    exports.values().map(|export| Arc::clone(export)).collect()
}
