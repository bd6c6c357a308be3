//! Tracks which entries in the list of live exports are out of date. When one export changes, the
//! agent can then update that entry instead of rebuilding the whole list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::exchange::{Address, Export, Exports};

/// If more than this many exports have changed, the agent rebuilds the whole export list.
const MANY: usize = 64;

/// The entries of the export list that may be out of date.
#[derive(Debug, Default)]
pub(super) enum ListChanges {
    /// Any entry may be out of date, so the list is rebuilt.
    #[default]
    Anywhere,
    /// Only the entries with these addresses may be out of date.
    At(BTreeSet<Address>),
}

impl ListChanges {
    /// Notes that the export at this store address has appeared, changed or disappeared.
    pub(super) fn note(&mut self, address: Address) {
        let ListChanges::At(addresses) = self else { return };
        addresses.insert(address);
        if addresses.len() > MANY {
            *self = ListChanges::Anywhere;
        }
    }

    /// Brings the list up to date. Clones of the list are not changed.
    pub(super) fn catch_up(&mut self, list: &mut Exports, live: &BTreeMap<Address, Arc<Export>>) {
        let ListChanges::At(addresses) = std::mem::replace(self, ListChanges::At(BTreeSet::new()))
        else {
            *list = Arc::new(live.values().cloned().collect());
            return;
        };
        let list = Arc::make_mut(list);
        for address in addresses {
            let at = list.binary_search_by(|one| one.address.cmp(&address));
            match (at, live.get(&address)) {
                (Ok(at), Some(export)) => list[at] = Arc::clone(export),
                (Ok(at), None) => drop(list.remove(at)),
                (Err(at), Some(export)) => list.insert(at, Arc::clone(export)),
                (Err(_), None) => {}
            }
        }
    }
}
