//! Finds the lists of other hosts that rely on the exports of this one.

use std::collections::{BTreeMap, BTreeSet};

use super::collectors::may_apply;
use crate::deploys::progress::KnownHost;
use crate::exports::Address;
use crate::exports::acks::Absence;
use crate::exports::collector::CollectedList;
use quorate_base::ident::HostName;

/// A list that has selected an export of this host, and to which another host belongs too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedList {
    pub collector: HostName,
    pub is_paused: bool,
    pub rule: String,
    /// Its published entries. `None` if it has so many that one more or less does not matter.
    pub entries: Option<Vec<Address>>,
    /// Some of its hosts whose exports are missing.
    pub absent: Vec<HostName>,
}

/// For each export, its lists on the hosts that are online.
pub type SharedLists = BTreeMap<Address, Vec<SharedList>>;

pub fn shared_lists(
    hosts: &BTreeMap<HostName, KnownHost>,
    exports: &BTreeSet<Address>,
) -> SharedLists {
    let mut all = SharedLists::new();
    for export in exports {
        let mut found = Vec::new();
        for (name, host) in hosts.iter().filter(|(_, host)| host.online) {
            let lists = host.record.iter().flat_map(|record| &record.lists);
            for list in lists.filter(|list| has_selected(host, list, export)) {
                found.push(SharedList {
                    collector: name.clone(),
                    is_paused: host.absence() == Some(Absence::Paused),
                    rule: list.rule.clone(),
                    entries: (!list.is_long).then(|| addresses(&list.entries).collect()),
                    absent: addresses(&list.absent).map(|address| address.from).collect(),
                });
            }
        }
        all.insert(export.clone(), found);
    }
    all
}

fn addresses(paths: &[String]) -> impl Iterator<Item = Address> {
    paths.iter().filter_map(|path| Address::from_path(path))
}

fn has_selected(collector: &KnownHost, list: &CollectedList, export: &Address) -> bool {
    if list.is_long {
        // The drain shows whether the list really has the export.
        let has_topic = addresses(&list.entries).any(|entry| entry.topic() == export.topic());
        return has_topic && may_apply(collector, &export.from, &[export.name_in_topic()].into());
    }
    let path = export.path();
    list.entries.contains(&path) || list.absent.contains(&path)
}
