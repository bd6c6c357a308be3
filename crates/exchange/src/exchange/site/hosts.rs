//! Operators can attach labels to a host, and can mark the host as decommissioned. The store keeps
//! these settings in one record per host, under the key `h/HOST`. If a host's record cannot be
//! read, the host has no labels.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::policy;
use crate::exchange::{HostInfo, Policy};
use quorate_base::ident::{HostName, decode_segment, encode_segment};
use quorate_base::store::{Change, Entry, PREFIX, Snapshot};

/// The maximum length of a label's key or value, in bytes.
pub const LABEL_MAX: usize = 128;
/// How many labels a host may have.
pub const LABELS_MAX: usize = 64;
/// The format version of a [`HostRecord`] and of a [`CachedSite`].
const VERSION: u64 = 1;

/// The prefix of the store keys that hold the settings of each host, such as its labels.
pub fn hosts_prefix() -> String {
    format!("{PREFIX}h/")
}

/// Returns the store key that holds a host's settings, such as its labels.
pub fn host_key(host: &HostName) -> String {
    format!("{PREFIX}h/{}", encode_segment(host.as_str()))
}

/// Extracts the host name from a store key that [`host_key`] has built.
pub fn host_of(key: &str) -> Option<HostName> {
    let segment = key.strip_prefix(PREFIX)?.strip_prefix("h/")?;
    HostName::parse(&decode_segment(segment)?).ok()
}

/// The settings that operators have given one host, as saved in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    v: u64,
    /// The host's labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Whether the host is out of service. Its exports are then ignored, even if it still publishes
    /// them.
    #[serde(default, skip_serializing_if = "is_false")]
    pub decommissioned: bool,
    /// Unknown JSON keys from newer versions of quorate. They are kept when the record is
    /// rewritten.
    #[serde(flatten)]
    rest: BTreeMap<String, Json>,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

impl Default for HostRecord {
    fn default() -> Self {
        let (labels, rest) = (BTreeMap::new(), BTreeMap::new());
        HostRecord { v: VERSION, labels, decommissioned: false, rest }
    }
}

impl HostRecord {
    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("maps have text keys and writing to memory cannot fail")
    }

    /// Decodes a record. Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|record: &Self| record.v == VERSION)
    }

    /// Whether the record is empty.
    pub fn is_empty(&self) -> bool {
        *self == HostRecord::default()
    }

    /// Adds, changes or removes labels. If that fails, returns the reason.
    pub fn label(
        &mut self,
        set: &BTreeMap<String, String>,
        unset: &[String],
    ) -> Result<(), String> {
        for (key, value) in set {
            check_label(key, value)?;
            self.labels.insert(key.clone(), value.clone());
        }
        unset.iter().for_each(|key| drop(self.labels.remove(key)));
        match self.labels.len() {
            0..=LABELS_MAX => Ok(()),
            n => Err(format!("a host can have at most {LABELS_MAX} labels, not {n}")),
        }
    }
}

/// Checks the key and the value of a label.
pub fn check_label(key: &str, value: &str) -> Result<(), String> {
    let known = |c: char| {
        c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '/' | '-')
    };
    if !(1..=63).contains(&key.len()) || !key.chars().all(known) {
        return Err(format!(
            "`{key}` is not a valid label key; use 1 to 63 characters of `a` to `z`, digits, `.`, \
             `_`, `/` and `-`"
        ));
    }
    if value.len() > LABEL_MAX {
        return Err(format!("the label `{key}` is longer than {LABEL_MAX} bytes"));
    }
    if value.chars().any(char::is_control) {
        return Err(format!(
            "the label `{key}` contains a line break or another control character"
        ));
    }
    Ok(())
}

/// The export policy and the host settings that administrators have set for the whole cluster.
/// Contains only what this host has read from the store so far.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Site {
    /// Whether all settings have been read at least once. While this is false, the host does not
    /// collect or publish exports.
    pub complete: bool,
    /// The policy on exports.
    pub policy: Policy,
    /// The labels and status of each host, such as whether the host is decommissioned.
    pub hosts: BTreeMap<HostName, HostInfo>,
    /// The store revision at which etcd began to authenticate all writers. `None` if authentication
    /// is off.
    pub proved: Option<i64>,
}

impl Site {
    /// The decommissioned hosts.
    pub fn decommissioned(&self) -> BTreeSet<HostName> {
        let gone = self.hosts.iter().filter(|(_, info)| info.decommissioned);
        gone.map(|(host, _)| host.clone()).collect()
    }

    /// Whether a host is decommissioned.
    pub fn is_decommissioned(&self, host: &HostName) -> bool {
        self.hosts.get(host).is_some_and(|info| info.decommissioned)
    }

    /// The labels of a host.
    pub fn labels(&self, host: &HostName) -> BTreeMap<String, String> {
        self.hosts.get(host).map(|info| info.labels.clone()).unwrap_or_default()
    }
}

/// An up-to-date copy of the store records that are needed to build a [`Site`].
#[derive(Debug, Default)]
pub struct SiteRecords {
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

impl SiteRecords {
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
                SiteRecords { entries, hosts: true, policy: true }
            }
            _ => SiteRecords::default(),
        }
    }

    /// Removes all entries whose keys start with `prefix`. Then adds all entries of `snapshot`.
    pub fn replace(&mut self, prefix: &str, snapshot: Snapshot) {
        self.entries.retain(|key, _| !key.starts_with(prefix));
        self.entries.extend(snapshot.entries.into_iter().map(|entry| (entry.key.clone(), entry)));
        self.hosts |= prefix == hosts_prefix();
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

    /// Decodes the records into a [`Site`], which holds the export policy and the settings of each
    /// host.
    pub fn grants(&self) -> Site {
        let policy = self.entries.get(&policy::key());
        let host = |(key, entry): (&String, &Entry)| {
            let record = HostRecord::decode(&entry.value)?;
            let HostRecord { labels, decommissioned, .. } = record;
            Some((host_of(key)?, HostInfo { labels, decommissioned, authenticated: false }))
        };
        Site {
            complete: self.hosts && self.policy,
            policy: policy.map_or(Policy::Absent, |entry| Policy::decode(&entry.value)),
            hosts: self.entries.iter().filter_map(host).collect(),
            proved: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: String, value: &[u8]) -> Entry {
        Entry { key, value: value.to_vec(), revision: 1, lease: None }
    }

    #[test]
    fn host_record_keeps_fields_of_newer_versions() {
        let host = HostName::parse("web1").unwrap();
        assert_eq!(host_of(&host_key(&host)), Some(host));
        let text = r#"{"v":1,"labels":{"role":"web"},"newer":[1]}"#;
        let mut record = HostRecord::decode(text.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(record.encode()).unwrap(), text);
        record.label(&BTreeMap::from([("dc".into(), "a".into())]), &["role".into()]).unwrap();
        assert_eq!(record.labels, BTreeMap::from([("dc".into(), "a".into())]));
        assert!(HostRecord::decode(b"{\"v\":2,\"labels\":{}}").is_none());
        for (key, value) in [("", "x"), ("Role", "x"), ("a", "b\n"), ("a", &*"x".repeat(129))] {
            let set = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            assert!(HostRecord::default().label(&set, &[]).is_err(), "{key:?} {value:?}");
        }
    }

    #[test]
    fn site_is_complete_after_hosts_and_policy_were_read() {
        let mut known = SiteRecords::default();
        let at = |entries| Snapshot { entries, revision: 7 };
        let web1 = entry(format!("{PREFIX}h/web1"), br#"{"v":1,"labels":{"role":"web"}}"#);
        let odd = entry(format!("{PREFIX}h/odd"), b"?");
        known.replace(&hosts_prefix(), at(vec![web1, odd]));
        assert!(!known.grants().complete);
        known.replace(&policy::key(), at(Vec::new()));
        let grants = known.grants();
        let host = HostName::parse("web1").unwrap();
        assert!(grants.complete && grants.policy == Policy::Absent);
        assert_eq!(grants.labels(&host)["role"], "web");
        assert_eq!(grants.hosts.len(), 1, "an unreadable record has no effect");
        known.apply(vec![
            Change::Put(entry(policy::key(), b"?")),
            Change::Delete { key: host_key(&host) },
        ]);
        let grants = known.grants();
        assert!(matches!(grants.policy, Policy::Unreadable(_)) && grants.hosts.is_empty());
        let kept = known.keep().unwrap();
        assert_eq!(SiteRecords::of_kept(&kept).grants(), grants, "a start without the store");
        assert!(
            SiteRecords::default().keep().is_none()
                && !SiteRecords::of_kept(b"?").grants().complete
        );
    }
}
