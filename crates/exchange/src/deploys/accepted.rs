//! The key that was last accepted for each reader of secrets. Unlike a deploy, this record is never
//! rolled back or removed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Deploys;
use quorate_base::ident::HostName;
use quorate_base::seal::PublicKey;

/// The format version of the record.
const VERSION: u32 = 1;

/// The record at the key `deploy/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedKeys {
    v: u32,
    /// The last deploy of an older quorate whose keys were taken over.
    pub taken_over: u64,
    keys: BTreeMap<String, String>,
}

impl Default for AcceptedKeys {
    fn default() -> Self {
        AcceptedKeys { v: VERSION, taken_over: 0, keys: BTreeMap::new() }
    }
}

impl AcceptedKeys {
    /// The key in the store. Deployers may write below this prefix, and hosts may not.
    pub fn key() -> String {
        super::prefix() + "keys"
    }

    /// Returns `None` if the record is invalid or has another format version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|record: &Self| record.v == VERSION)
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts, so encoding cannot fail")
    }

    /// The deploys whose keys are only in their own files, the oldest first.
    pub fn to_take_over(&self, deploys: &Deploys) -> Vec<u64> {
        let older = deploys.iter().filter(|(_, record)| record.files_sha256.is_none());
        older.map(|(id, _)| id).filter(|id| *id > self.taken_over).collect()
    }

    /// The accepted key of a host.
    pub fn of(&self, host: &HostName) -> Option<PublicKey> {
        PublicKey::parse(self.keys.get(host.as_str())?)
    }

    /// All hosts that have ever been readers.
    pub fn hosts(&self) -> impl Iterator<Item = HostName> {
        self.keys.keys().filter_map(|name| HostName::parse(name).ok())
    }

    /// Accepts these keys, in place of the earlier ones of their hosts.
    pub fn accept(&mut self, keys: impl IntoIterator<Item = (HostName, PublicKey)>) {
        self.keys.extend(keys.into_iter().map(|(host, key)| (host.to_string(), key.to_string())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_record_of_version_1_opens() {
        let stored = include_bytes!("../../../../tests/compat/accepted-keys-1.json");
        let record = AcceptedKeys::decode(stored).unwrap();
        assert!(record.of(&HostName::parse("h2").unwrap()).is_some());
        assert_eq!(record.encode(), stored.trim_ascii());
    }
}
