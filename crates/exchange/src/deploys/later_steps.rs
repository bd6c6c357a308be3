//! What the records of deploys say about a rollback in steps that has not reached every host yet.

use std::collections::{BTreeMap, BTreeSet};

use super::progress::KnownHost;
use super::{DeployRecord, Deploys};
use quorate_base::ident::HostName;

impl DeployRecord {
    /// The hosts of each step of its rollback that has not begun.
    pub fn later_steps(&self) -> &[Vec<String>] {
        self.rolled_back.as_ref().map_or(&[], |back| &back.later)
    }

    /// Whether the deploy was rolled back, and `host` does not wait for a later step.
    pub fn is_rolled_back_for(&self, host: &HostName) -> bool {
        self.rolled_back.is_some()
            && !self.later_steps().iter().flatten().any(|name| name == host.as_str())
    }
}

impl Deploys {
    /// The hosts that still run a rolled-back deploy because their step has not begun.
    pub fn waiting_hosts<'h>(&self, hosts: &'h BTreeMap<HostName, KnownHost>) -> Vec<&'h HostName> {
        let followers = hosts.iter().filter(|(_, host)| host.follows()).map(|(name, _)| name);
        let waits = |name| self.of_host(name).is_some_and(|(_, it)| it.rolled_back.is_some());
        followers.filter(|name| waits(name)).collect()
    }

    /// The newest deploy whose rollback has not reached all of `hosts`.
    pub fn unfinished_rollback(&self, hosts: &BTreeMap<HostName, KnownHost>) -> Option<u64> {
        self.waiting_hosts(hosts).into_iter().filter_map(|it| Some(self.of_host(it)?.0)).max()
    }

    /// Returns a copy in which all steps of all rollbacks have begun.
    #[must_use]
    pub fn with_finished_rollbacks(&self) -> Self {
        self.with(self.keep_waiting(&[]))
    }

    /// The records to write so that only the hosts of `later` still wait, in these steps. A host
    /// that has gone back never waits again.
    pub fn keep_waiting(&self, later: &[Vec<String>]) -> Vec<(u64, DeployRecord)> {
        let mut records = Vec::new();
        for (id, record) in self.iter().filter(|(_, it)| !it.later_steps().is_empty()) {
            let waiting = BTreeSet::from_iter(record.later_steps().iter().flatten());
            let mut later = later.to_vec();
            later.iter_mut().for_each(|step| step.retain(|host| waiting.contains(host)));
            later.retain(|step| !step.is_empty());

            let mut record = record.clone();
            if let Some(back) = &mut record.rolled_back {
                back.later = later;
            }
            records.push((id, record));
        }
        records
    }
}
