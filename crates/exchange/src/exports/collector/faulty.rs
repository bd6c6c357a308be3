//! Finds the exports with which a `gather` template still works, after a change has made it fail.
//! One faulty export must not hold back the changes of all others, above all their withdrawals.
//!
//! A limit is exceeded by all exports together. Leaving some out until the rest fits would give a
//! list that only looks complete, so the rule then applies nothing but withdrawals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::exports::{Address, Export};

/// How often the template is tried in one step. If that is not enough, the exports that were not
/// tried keep their last versions too.
const ATTEMPTS_MAX: usize = 64;

/// Why a list of exports gives no resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A template exceeds one of its limits.
    LimitExceeded,
    /// The kind rejects a result, perhaps for its size.
    InvalidField,
    Other,
}

/// Returns `current`, but with the version from `last` for each export that makes the template
/// fail. A new export that does so is left out.
///
/// An `attempt` has worked with `last`, and fails with `current`. Returns an error if the exports
/// exceed a limit, or if it also fails without any change of an export, as after an edit.
pub(super) fn revert_faulty_exports(
    current: &[Arc<Export>],
    last: &[Arc<Export>],
    attempt: impl Fn(&[Arc<Export>]) -> Result<(), Failure>,
) -> Result<Vec<Arc<Export>>, Failure> {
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
    attempt(&list(&usable))?;

    // Halve each group of changes that fails, so that a few faults cost a few attempts.
    let mut groups = vec![changed.as_slice()];
    for _ in 0..ATTEMPTS_MAX {
        let Some(group) = groups.pop() else { break };
        let mut tried = usable.clone();
        tried.extend(group.iter().map(|export| (&export.address, *export)));
        match (attempt(&list(&tried)), group) {
            (Ok(()), _) => usable = tried,
            (Err(Failure::LimitExceeded), _) => return Err(Failure::LimitExceeded),
            // This export is valid, and only the first for which the field has no room.
            (Err(Failure::InvalidField), [export])
                if attempt(std::slice::from_ref(export)).is_ok() =>
            {
                return Err(Failure::LimitExceeded);
            }
            (Err(_), [] | [_]) => {}
            (Err(_), _) => {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([second, first]);
            }
        }
    }
    Ok(list(&usable))
}

/// Returns `last` without the exports that have left. A host with a new export may only have
/// renamed an old one, so its old ones stay while the policy allows them.
pub(super) fn apply_only_withdrawals(
    current: &[Arc<Export>],
    last: &[Arc<Export>],
    is_allowed: impl Fn(&Address) -> bool,
) -> Vec<Arc<Export>> {
    let present: BTreeSet<&Address> = current.iter().map(|it| &it.address).collect();
    let earlier: BTreeSet<&Address> = last.iter().map(|it| &it.address).collect();
    let renaming: BTreeSet<_> = present.difference(&earlier).map(|it| &it.from).collect();
    let stays = |address: &Address| {
        present.contains(address) || (renaming.contains(&address.from) && is_allowed(address))
    };
    last.iter().filter(|export| stays(&export.address)).cloned().collect()
}

fn list(exports: &BTreeMap<&Address, &Arc<Export>>) -> Vec<Arc<Export>> {
    exports.values().map(|export| Arc::clone(export)).collect()
}
