//! What a host tells the other hosts of its locks: whether it serves, and how its changes went.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The format version of the record. Later versions must keep the meaning of its keys.
const VERSION: u32 = 1;
/// How many deploys a change remembers.
const DEPLOYS_MAX: usize = 16;

/// What the site declares for a service, whichever deploy brings it.
///
/// Templates give each host other definitions, so a digest alone would not tell that two hosts
/// have the same change. The deploys under which they have wanted it do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceChange {
    /// Covers the definitions without their secrets, because all hosts can read it.
    pub digest: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deploys: BTreeSet<u64>,
}

impl ServiceChange {
    pub fn is_same(&self, other: &ServiceChange) -> bool {
        self.digest == other.digest || !self.deploys.is_disjoint(&other.deploys)
    }

    pub fn add_deploy(&mut self, id: u64) {
        if self.deploys.len() >= DEPLOYS_MAX && !self.deploys.contains(&id) {
            self.deploys.pop_first();
        }
        self.deploys.insert(id);
    }
}

/// A change with which a host has not passed its probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedChange {
    pub change: ServiceChange,
    /// Whether the host had served until then.
    pub was_serving: bool,
}

/// One service of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceStanding {
    pub lock: String,
    pub serves: bool,
    /// Whether the host keeps the lock, because its last turn has failed.
    pub keeps_lock: bool,
    /// Whether a rule keeps the host from queueing for the lock.
    pub is_blocked: bool,
    /// The last change with which the service has worked.
    pub passed: Option<ServiceChange>,
    pub failures: Vec<FailedChange>,
}

/// The services of a host that have a lock.
pub type HostStanding = Vec<ServiceStanding>;

#[derive(Serialize, Deserialize)]
struct StandingRecord {
    v: u32,
    services: HostStanding,
}

pub fn encode_standing(services: &HostStanding) -> Vec<u8> {
    let record = StandingRecord { v: VERSION, services: services.clone() };
    serde_json::to_vec(&record).expect("a record has only text keys, so encoding cannot fail")
}

/// A host with an unreadable record has no services, as far as the others know.
pub(super) fn decode(bytes: &[u8]) -> HostStanding {
    serde_json::from_slice::<StandingRecord>(bytes)
        .map(|record| record.services)
        .unwrap_or_default()
}
