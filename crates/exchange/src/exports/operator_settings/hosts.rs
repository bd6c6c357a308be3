//! What operators have set for the whole cluster: the settings of all hosts, and the export policy.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::policy;
use crate::exports::{HostInfo, Policy};
use quorate_base::ident::HostName;
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::{Change, Entry, Snapshot};

/// The format version of a [`CachedSite`].
const VERSION: u64 = 1;

/// The export policy and the host settings that administrators have set for the whole cluster.
/// Contains only what this host has read from the store so far.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OperatorSettings {
    /// Whether all settings have been read at least once. While this is false, the host does not
    /// collect or publish exports.
    pub complete: bool,
    /// The policy on exports.
    pub policy: Policy,
    /// The store revision at which the policy was set, or 0.
    pub policy_revision: i64,
    /// The labels and status of each host, such as whether the host is decommissioned.
    pub hosts: BTreeMap<HostName, HostInfo>,
    /// The store revision at which etcd began to authenticate all writers. `None` if authentication
    /// is off.
    pub proved: Option<i64>,
    /// Whether the store is known to have no record that enables or disables authentication.
    pub lacks_auth_choice: bool,
}

impl OperatorSettings {
    /// The decommissioned hosts.
    pub fn decommissioned(&self) -> BTreeSet<HostName> {
        let gone = self.hosts.iter().filter(|(_, info)| info.decommissioned);
        gone.map(|(host, _)| host.clone()).collect()
    }

    /// Whether a host is decommissioned.
    pub fn is_decommissioned(&self, host: &HostName) -> bool {
        self.hosts.get(host).is_some_and(|info| info.decommissioned)
    }

    /// What changes of labels and of the policy have withdrawn or brought back, unless the deploy
    /// with this number has taken that into its own record.
    pub fn withdrawals_since(&self, deploy: u64) -> impl Iterator<Item = (&String, bool)> {
        let records = self.hosts.values().filter_map(|info| info.withdrawals.as_ref());
        let current = records.filter(move |record| record.after_deploy >= deploy);
        current.flat_map(|record| &record.exports).map(|(path, has_left)| (path, *has_left))
    }

    /// All that people have withdrawn: `by_deploys`, as far as [`Self::withdrawals_since`] has not
    /// brought it back, what that has withdrawn itself, and the names of the removed hosts.
    pub fn withdrawn(&self, by_deploys: &BTreeSet<String>, deploy: u64) -> BTreeSet<String> {
        let mut all = by_deploys.clone();
        for (path, has_left) in self.withdrawals_since(deploy) {
            if has_left {
                all.insert(path.clone());
            } else {
                all.remove(path);
            }
        }
        all.extend(self.decommissioned().iter().map(HostName::to_string));
        all
    }

    /// The labels of a host.
    pub fn labels(&self, host: &HostName) -> BTreeMap<String, String> {
        self.hosts.get(host).map(|info| info.labels.clone()).unwrap_or_default()
    }
}

/// An up-to-date copy of the store records that hold the [`OperatorSettings`].
#[derive(Debug, Default)]
pub struct SettingsRecords {
    entries: BTreeMap<String, Entry>,
    hosts: bool,
    policy: bool,
}

/// An on-disk copy of the host settings and the export policy. The copy lets the agent start while
/// the store is unreachable. Each entry has a key, a value and a revision.
#[derive(Serialize, Deserialize)]
struct CachedSite {
    v: u64,
    entries: Vec<(String, String, i64)>,
}

impl SettingsRecords {
    /// Encodes the records so that the agent can save them on disk. Returns `None` until both the
    /// host settings and the policy have been read from the store.
    pub fn keep(&self) -> Option<Vec<u8>> {
        if !(self.hosts && self.policy) {
            return None;
        }
        let entry = |entry: &Entry| {
            // JSON strings must be valid UTF-8, so invalid bytes are replaced. Values that quorate
            // has written are always UTF-8.
            let value = String::from_utf8_lossy(&entry.value).into_owned();
            (entry.key.clone(), value, entry.revision)
        };
        let kept = CachedSite { v: VERSION, entries: self.entries.values().map(entry).collect() };
        serde_json::to_vec(&kept).ok()
    }

    /// Decodes the records that were saved on disk. This is the inverse of [`Self::keep`]. If the
    /// bytes cannot be decoded, the result has no records.
    pub fn of_kept(bytes: &[u8]) -> Self {
        match serde_json::from_slice::<CachedSite>(bytes) {
            Ok(kept) if kept.v == VERSION => {
                let entry = |(key, value, revision): (String, String, i64)| {
                    let value = value.into_bytes();
                    (key.clone(), Entry { key, value, revision, lease: None })
                };
                let entries = kept.entries.into_iter().map(entry).collect();
                SettingsRecords { entries, hosts: true, policy: true }
            }
            _ => SettingsRecords::default(),
        }
    }

    /// Removes all entries whose keys start with `prefix`. Then adds all entries of `snapshot`.
    pub fn replace(&mut self, prefix: &str, snapshot: Snapshot) {
        self.entries.retain(|key, _| !key.starts_with(prefix));
        self.entries.extend(snapshot.entries.into_iter().map(|entry| (entry.key.clone(), entry)));
        self.hosts |= prefix == host_settings::prefix();
        self.policy |= prefix == policy::key();
    }

    /// Updates the records with changes that were read from the store.
    pub fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Put(entry) => drop(self.entries.insert(entry.key.clone(), entry)),
                Change::Delete { key } => drop(self.entries.remove(&key)),
            }
        }
    }

    /// Decodes the records into the export policy and the settings of each host.
    pub fn settings(&self) -> OperatorSettings {
        let policy = self.entries.get(&policy::key());
        let host = |(key, entry): (&String, &Entry)| {
            let record = HostSettings::in_effect(&entry.value)?;
            let labels = record.labels().clone();
            let HostSettings { decommissioned, former_labels, withdrawals, .. } = record;
            let authenticated = false;
            let info =
                HostInfo { labels, authenticated, decommissioned, former_labels, withdrawals };
            Some((host_settings::host_of(key)?, info))
        };
        OperatorSettings {
            complete: self.hosts && self.policy,
            policy: policy.map_or(Policy::Absent, |entry| Policy::decode(&entry.value)),
            policy_revision: policy.map_or(0, |entry| entry.revision),
            hosts: self.entries.iter().filter_map(host).collect(),
            proved: None,
            lacks_auth_choice: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::PREFIX;

    fn entry(key: String, value: &[u8]) -> Entry {
        Entry { key, value: value.to_vec(), revision: 1, lease: None }
    }

    #[test]
    fn withdrawals_of_a_label_count_until_the_next_deploy() {
        let stored = include_bytes!("../../../../../tests/compat/host-1-withdrawals.json");
        assert_eq!(HostSettings::decode(stored).unwrap().encode(), stored.trim_ascii());

        let mut records = SettingsRecords::default();
        records.apply(vec![Change::Put(entry(format!("{PREFIX}h/w1"), stored))]);
        let by_deploys = BTreeSet::from(["w1/default/kv".to_owned()]);
        let withdrawn = |deploy| Vec::from_iter(records.settings().withdrawn(&by_deploys, deploy));
        assert_eq!(withdrawn(3), ["w1/default/file/a", "w1/default/file/a -> pool"]);
        assert_eq!(withdrawn(4), ["w1/default/kv"]);
    }

    #[test]
    fn site_is_complete_after_hosts_and_policy_were_read() {
        let mut known = SettingsRecords::default();
        let at = |entries| Snapshot { entries, revision: 7 };
        let web1 = entry(format!("{PREFIX}h/web1"), br#"{"v":1,"labels":{"role":"web"}}"#);
        let odd = entry(format!("{PREFIX}h/odd"), b"?");
        known.replace(&host_settings::prefix(), at(vec![web1, odd]));
        assert!(!known.settings().complete);
        known.replace(&policy::key(), at(Vec::new()));
        let grants = known.settings();
        let host = HostName::parse("web1").unwrap();
        assert!(grants.complete && grants.policy == Policy::Absent);
        assert_eq!(grants.labels(&host)["role"], "web");
        assert_eq!(grants.hosts.len(), 1, "an unreadable record has no effect");
        known.apply(vec![
            Change::Put(entry(policy::key(), b"?")),
            Change::Delete { key: host_settings::key(&host) },
        ]);
        let grants = known.settings();
        assert!(matches!(grants.policy, Policy::Unreadable(_)) && grants.hosts.is_empty());
        let kept = known.keep().unwrap();
        assert_eq!(SettingsRecords::of_kept(&kept).settings(), grants, "a start without the store");
        assert!(
            SettingsRecords::default().keep().is_none()
                && !SettingsRecords::of_kept(b"?").settings().complete
        );
    }
}
