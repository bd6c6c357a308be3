//! A copy of the keys that the view shows. It knows whether it is up to date.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use quorate_agent::api::host_list::HostList;
use quorate_base::facts;
use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::{Change, Entry, Snapshot};
use quorate_cluster::records::keys::{self as records, PerHost};
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::deploys::{self, DeployRecord};
use quorate_exchange::exports::Exports;
use quorate_exchange::exports::requests::listing::{self, ListFilter, StoredSettings};
use quorate_exchange::exports::roster::{export_prefixes, roster_of};
use quorate_protocol::snapshot::{EXPORTS_MAX, ExportReport};

/// Why the copy may be out of date. Each variant has a sentence for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    NoQuorum(String),
    Lost(String),
}

pub(super) enum Update {
    /// An event of the watch on this prefix.
    Keys(String, FollowEvent),
    /// The store has stopped answering, or answers again.
    Contact(Option<Outage>),
}

#[derive(Default)]
pub(super) struct Mirror {
    entries: BTreeMap<String, Entry>,
    /// The prefixes whose watches are running.
    current: BTreeSet<String>,
    is_unanswered: bool,
    /// Lasts until the store answers and all watches have caught up.
    pub(super) outage: Option<Outage>,
    /// The record of a deploy at each step that this view has seen. The store keeps only the last.
    steps: BTreeMap<(u64, u32), DeployRecord>,
    exports: OnceCell<Exports>,
    export_reports: OnceCell<Vec<ExportReport>>,
}

impl Mirror {
    /// The keys to watch. They leave out the files of deploys and the bodies of large exports.
    pub(super) fn prefixes() -> Vec<String> {
        let cluster = [records::endpoints(), records::controller(), PerHost::Volunteer.all()];
        let others = [facts::prefix(), deploys::prefix()];
        [&HostList::prefixes()[..], &export_prefixes(), &cluster, &others].concat()
    }

    pub(super) fn apply(&mut self, update: Update) {
        match update {
            Update::Keys(prefix, event) => self.apply_event(prefix, event),
            Update::Contact(None) => self.is_unanswered = false,
            Update::Contact(outage) => {
                self.is_unanswered = true;
                self.outage = outage;
            }
        }
        if self.outage.is_some() && self.is_current() {
            self.outage = None;
        }
    }

    fn apply_event(&mut self, prefix: String, event: FollowEvent) {
        let changes = match event {
            FollowEvent::Lost(error) => {
                self.current.remove(&prefix);
                self.outage.get_or_insert(Outage::Lost(error.to_string()));
                return;
            }
            FollowEvent::Reset(snapshot) => {
                for entry in self.below(&prefix).entries {
                    self.delete(&entry.key);
                }
                snapshot.entries.into_iter().map(Change::Put).collect()
            }
            FollowEvent::Changes(batch) => batch.changes,
        };

        for change in changes {
            match change {
                Change::Put(entry) => self.put(entry),
                Change::Delete { key } => self.delete(&key),
            }
        }
        if export_prefixes().contains(&prefix) {
            self.exports.take();
            self.export_reports.take();
        }
        self.current.insert(prefix);
    }

    fn put(&mut self, entry: Entry) {
        if let Some(id) = deploys::id_of(&entry.key)
            && let Some(record) = DeployRecord::decode(&entry.value)
        {
            self.steps.insert((id, record.step.unwrap_or(1)), record);
        }
        self.entries.insert(entry.key.clone(), entry);
    }

    fn delete(&mut self, key: &str) {
        if let Some(deleted) = deploys::id_of(key) {
            self.steps.retain(|(id, _), _| *id != deleted);
        }
        self.entries.remove(key);
    }

    pub(super) fn is_current(&self) -> bool {
        !self.is_unanswered && self.current.len() == Mirror::prefixes().len()
    }

    pub(super) fn value(&self, key: &str) -> Option<&[u8]> {
        Some(&self.entries.get(key)?.value)
    }

    pub(super) fn below(&self, prefix: &str) -> Snapshot {
        let later = self.entries.range(prefix.to_owned()..).map(|(_, entry)| entry);
        let entries = later.take_while(|entry| entry.key.starts_with(prefix)).cloned().collect();
        Snapshot { entries, revision: 0 }
    }

    pub(super) fn settings(&self, host: &HostName) -> HostSettings {
        self.value(&host_settings::key(host)).and_then(HostSettings::in_effect).unwrap_or_default()
    }

    /// All hosts that are in service, including those that are offline.
    pub(super) fn hosts(&self) -> BTreeMap<HostName, KnownHost> {
        let mut hosts = HostList::new(HostList::prefixes().map(|prefix| self.below(&prefix))).hosts;
        // Only the facts remain of an offline host that runs its own graph file.
        for entry in self.below(&facts::prefix()).entries {
            if let Some(host) = facts::host_of(&entry.key) {
                hosts.entry(host).or_default();
            }
        }
        hosts.retain(|host, _| !self.settings(host).decommissioned);
        hosts
    }

    pub(super) fn exports(&self) -> &Exports {
        let read = || roster_of(export_prefixes().map(|prefix| self.below(&prefix))).exports();
        self.exports.get_or_init(read)
    }

    pub(super) fn export_reports(&self) -> &[ExportReport] {
        self.export_reports.get_or_init(|| {
            let prefixes = export_prefixes();
            let [records, publishers, presences, hosts] = prefixes.map(|it| self.below(&it));
            let site =
                StoredSettings { records, publishers, presences, hosts, ..Default::default() };
            let listing = listing::list(&site, ListFilter { in_full: true, ..Default::default() });
            let reports = listing.rows.iter().filter_map(|row| ExportReport::of_row(&json!(row)));
            reports.take(EXPORTS_MAX).collect()
        })
    }

    /// The step in which a deploy has reached a host, unless that was before this view began.
    pub(super) fn step_of(&self, id: u64, host: &HostName) -> Option<u32> {
        let mut seen = self.steps.range((id, 1)..=(id, u32::MAX));
        let (&(_, step), _) = seen.find(|(_, record)| record.is_for(host))?;
        (step == 1 || self.steps.contains_key(&(id, step - 1))).then_some(step)
    }
}
