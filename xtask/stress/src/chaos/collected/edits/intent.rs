//! What the operator has asked for so far. It follows from the actions alone.

use std::collections::BTreeSet;

use super::plan::{Action, Edit};
use super::site::Site;
use crate::chaos::recipes::Entries;

#[derive(Debug, Clone, Default)]
pub(super) struct Intent {
    pub(super) site: Site,
    /// The sites that rollbacks return to.
    earlier: Vec<Site>,
    /// The newest release, even if it was rolled back.
    pub(super) last_release: u32,
    mislabelled: BTreeSet<u8>,
    /// The hosts on which the operator has accepted the present drop.
    pub(super) accepted: BTreeSet<u8>,
    pub(super) dead: BTreeSet<u8>,
}

impl Intent {
    pub(super) fn apply(&mut self, action: &Action) {
        match action {
            Action::Deploy(edit, _) => self.edit(edit),
            Action::FailRollout(_) => self.last_release += 1,
            Action::RollBack(_) => self.site = self.earlier.pop().unwrap_or_default(),
            Action::Mislabel(hosts) => self.mislabelled.extend(hosts),
            Action::CorrectLabels => self.mislabelled.clear(),
            Action::Accept(host) => drop(self.accepted.insert(*host)),
            Action::Kill(host) => drop(self.dead.insert(*host)),
            Action::Start(host) => drop(self.dead.remove(host)),
        }
        if self.selects_all() {
            self.accepted.clear();
        }
    }

    fn edit(&mut self, edit: &Edit) {
        self.earlier.push(self.site.clone());
        match edit {
            Edit::Release => {
                self.last_release += 1;
                self.site.release = self.last_release;
            }
            Edit::RenameExport => self.site.export_suffix += 1,
            Edit::RenameRules => self.site.rule_suffix += 1,
            Edit::GroupWithout(hosts) => self.site.outside_group = hosts.iter().copied().collect(),
            Edit::ExtendGroup => self.site.future_hosts = self.site.future_hosts % 9 + 1,
        }
    }

    pub(super) fn selects_all(&self) -> bool {
        self.mislabelled.is_empty() && self.site.outside_group.is_empty()
    }

    /// The entries that the rules select, in a cluster with this number of hosts.
    pub(super) fn selected(&self, hosts: u8) -> Entries {
        let is_selected =
            |host: &u8| !self.mislabelled.contains(host) && !self.site.outside_group.contains(host);
        (1..=hosts).filter(is_selected).map(|host| (host, self.site.release)).collect()
    }
}
