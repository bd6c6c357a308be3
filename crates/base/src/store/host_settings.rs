//! The record `h/HOST`: the labels that operators have given a host, and whether they have taken it
//! out of service. The membership, the CA and the exchange all read it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use thiserror::Error;

use super::PREFIX;
use crate::ident::{HostName, decode_segment, encode_segment};

/// The maximum length of a label's value, in bytes.
const LABEL_BYTES_MAX: usize = 128;
/// How many labels a host may have.
const LABELS_MAX: usize = 64;
/// How many earlier sets of labels a record keeps, for the collecting hosts that were offline.
const FORMER_LABELS_MAX: usize = 8;
const VERSION: u64 = 1;

/// The part of a key between [`PREFIX`] and the host.
pub const SEGMENT: &str = "h";

/// The prefix of the keys of all hosts.
pub fn prefix() -> String {
    format!("{PREFIX}{SEGMENT}/")
}

/// The key of one host.
pub fn key(host: &HostName) -> String {
    prefix() + &encode_segment(host.as_str())
}

/// The inverse of [`key`].
pub fn host_of(key: &str) -> Option<HostName> {
    HostName::parse(&decode_segment(key.strip_prefix(&prefix())?)?).ok()
}

/// The settings of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSettings {
    v: u64,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    /// Whether the host is out of service. It gets no certificate, and its exports are ignored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub decommissioned: bool,
    /// The labels that operators have replaced, the newest last. A restored or empty store also
    /// changes the labels, but leaves no such trace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_labels: Vec<BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawals: Option<HostWithdrawals>,
    /// The keys of newer versions of quorate. They are kept when the record is rewritten.
    #[serde(flatten)]
    rest: BTreeMap<String, Json>,
}

/// What changes of labels and of the export policy have done to the exports of a host. The next
/// deploy takes these entries into its own record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostWithdrawals {
    /// The newest deploy at that time, or 0.
    pub after_deploy: u64,
    /// As in the record of a deploy: true for an export that has left, and false if it is back.
    pub exports: BTreeMap<String, bool>,
}

/// Why a host cannot have a label.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum LabelError {
    /// The key has the wrong form.
    #[error(
        "`{0}` is not a valid label key; use 1 to 63 characters of `a` to `z`, digits, `.`, `_`, \
         `/` and `-`"
    )]
    InvalidKey(String),
    /// The value of this key is too long.
    #[error("the label `{0}` is longer than {LABEL_BYTES_MAX} bytes")]
    TooLong(String),
    /// The value of this key is not printable.
    #[error("the label `{0}` contains a line break or another control character")]
    ControlCharacter(String),
    /// The host would have this many labels.
    #[error("a host can have at most {LABELS_MAX} labels, not {0}")]
    TooMany(usize),
}

impl Default for HostSettings {
    fn default() -> Self {
        HostSettings {
            v: VERSION,
            labels: BTreeMap::new(),
            decommissioned: false,
            former_labels: Vec::new(),
            withdrawals: None,
            rest: BTreeMap::new(),
        }
    }
}

impl HostSettings {
    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("maps have text keys and writing to memory cannot fail")
    }

    /// Decodes a record in order to change it. Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|record: &Self| record.v == VERSION)
    }

    /// The settings that a reader must obey. A record of an unknown format gives no labels, but its
    /// lockout counts, so that a downgrade lets nobody in.
    pub fn in_effect(bytes: &[u8]) -> Option<Self> {
        HostSettings::decode(bytes).or_else(|| {
            let record: Json = serde_json::from_slice(bytes).ok()?;
            let lockout = HostSettings { decommissioned: true, ..HostSettings::default() };
            (record["decommissioned"] == true).then_some(lockout)
        })
    }

    /// Whether the record is empty.
    pub fn is_empty(&self) -> bool {
        *self == HostSettings::default()
    }

    /// The host's labels.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.labels
    }

    /// Adds, changes or removes labels. After an error, the record must not be stored.
    pub fn label(
        &mut self,
        set: &BTreeMap<String, String>,
        unset: &[String],
    ) -> Result<(), LabelError> {
        for (key, value) in set {
            check_label(key, value)?;
            self.labels.insert(key.clone(), value.clone());
        }
        for key in unset {
            self.remove_label(key);
        }
        if self.labels.len() > LABELS_MAX {
            return Err(LabelError::TooMany(self.labels.len()));
        }
        Ok(())
    }

    /// Remembers that an operator has replaced the labels `former`.
    pub fn note_former_labels(&mut self, former: BTreeMap<String, String>) {
        if former == self.labels {
            return;
        }
        self.former_labels.retain(|older| *older != former);
        self.former_labels.push(former);
        if self.former_labels.len() > FORMER_LABELS_MAX {
            self.former_labels.remove(0);
        }
    }

    /// Adds to the withdrawals, or replaces those that a deploy has taken over since.
    pub fn note_withdrawals(&mut self, new: HostWithdrawals) {
        match &mut self.withdrawals {
            Some(old) if old.after_deploy == new.after_deploy => old.exports.extend(new.exports),
            other => *other = Some(new),
        }
    }

    /// Returns whether the host had the label.
    pub fn remove_label(&mut self, key: &str) -> bool {
        self.labels.remove(key).is_some()
    }
}

/// Checks the key and the value of a label.
pub fn check_label(key: &str, value: &str) -> Result<(), LabelError> {
    let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '/' | '-');
    if !(1..=63).contains(&key.len()) || !key.chars().all(is_allowed) {
        return Err(LabelError::InvalidKey(key.to_owned()));
    }
    if value.len() > LABEL_BYTES_MAX {
        return Err(LabelError::TooLong(key.to_owned()));
    }
    if value.chars().any(char::is_control) {
        return Err(LabelError::ControlCharacter(key.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_record_keeps_fields_of_newer_versions() {
        let host = HostName::parse("web1").unwrap();
        assert_eq!(host_of(&key(&host)), Some(host));
        let text = r#"{"v":1,"labels":{"role":"web"},"newer":[1]}"#;
        let mut record = HostSettings::decode(text.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(record.encode()).unwrap(), text);
        record.label(&BTreeMap::from([("dc".into(), "a".into())]), &["role".into()]).unwrap();
        assert_eq!(record.labels, BTreeMap::from([("dc".into(), "a".into())]));
        assert!(HostSettings::decode(b"{\"v\":2,\"labels\":{}}").is_none());
        for (key, value) in [("", "x"), ("Role", "x"), ("a", "b\n"), ("a", &*"x".repeat(129))] {
            let set = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            assert!(HostSettings::default().label(&set, &[]).is_err(), "{key:?} {value:?}");
        }
    }

    #[test]
    fn record_of_an_unknown_format_keeps_only_its_lockout() {
        let newer = br#"{"v":2,"labels":{"a":"b"},"decommissioned":true}"#;
        let settings = HostSettings::in_effect(newer).unwrap();
        assert!(settings.decommissioned && settings.labels.is_empty());
        assert_eq!(HostSettings::in_effect(br#"{"v":2,"labels":{"a":"b"}}"#), None);
    }
}
