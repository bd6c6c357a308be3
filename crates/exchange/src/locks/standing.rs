//! What a host tells the other hosts of its locks: whether it is healthy, and how its changes went.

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
    /// The digest without the name of the host, if the definitions have that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neutral_digest: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deploys: BTreeSet<u64>,
    /// The highest deploy of the host's earlier changes. After a rollback, the IDs in `deploys`
    /// would make a change look older than those that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows_deploy: Option<u64>,
}

impl ServiceChange {
    pub fn has_same_definitions(&self, other: &ServiceChange) -> bool {
        self.digest == other.digest
            || (self.neutral_digest.is_some() && self.neutral_digest == other.neutral_digest)
    }

    pub fn is_same(&self, other: &ServiceChange) -> bool {
        self.has_same_definitions(other) || !self.deploys.is_disjoint(&other.deploys)
    }

    /// The highest deploy that the host had seen while it wanted this change.
    pub fn highest_deploy(&self) -> Option<u64> {
        self.deploys.last().copied().max(self.follows_deploy)
    }

    /// Whether a deploy after all those of `other` has brought or kept this change.
    pub fn is_newer_than(&self, other: &ServiceChange) -> bool {
        self.deploys.last().copied() > other.highest_deploy()
    }

    pub fn add_deploy(&mut self, id: u64) {
        // The first deploy stays, because the record of a removed host learns of no later ones.
        if self.deploys.len() >= DEPLOYS_MAX
            && !self.deploys.contains(&id)
            && let Some(second) = self.deploys.iter().nth(1).copied()
        {
            self.deploys.remove(&second);
        }
        self.deploys.insert(id);
        // Every host reads the change of each turn, and only a rollback needs this number.
        self.follows_deploy.take_if(|earlier| *earlier <= id);
    }
}

/// A change with which a host has not passed its probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedChange {
    pub change: ServiceChange,
    /// Whether the host was healthy until then, or broken by an earlier change.
    #[serde(rename = "was_serving")]
    pub was_healthy: bool,
}

/// One service of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceStanding {
    pub lock: String,
    /// Whether the service has ever been healthy on the host; see [`Self::counts`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_member: bool,
    #[serde(rename = "serves")]
    pub is_healthy: bool,
    /// Whether the service fails its probe, although it runs and no change has broken it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_fails_probe: bool,
    /// Whether the service fails its probe, and a change may be the cause.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_broken: bool,
    /// Whether a rule keeps the host from queueing for the lock.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_blocked: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// Whether the host writes this record again whenever another host takes the lock, which shows
    /// that it is alive. An agent before generation 3 does not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub answers_roll_calls: bool,
    /// Whether the probe in the service's `primary` passes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_primary: bool,
    /// For a service with a primary: the host's deploy, once that needs no further turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_deploy: Option<u64>,
    /// The last change with which the service has worked.
    pub passed: Option<ServiceChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailedChange>,
    /// The change that the host has taken, and that has neither passed nor failed. Outside a
    /// running turn, it holds the others back as a failure does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trying: Option<FailedChange>,
    /// An `exec` with only a lock. No other host can rely on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_command: bool,
    /// The host no longer has the service, so only the changes that it has stopped count.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}

impl ServiceStanding {
    /// Whether the host is one of the service's hosts. An earlier agent has no `is_member`.
    pub fn counts(&self) -> bool {
        !self.is_lost && (self.is_member || self.is_healthy || self.passed.is_some())
    }

    /// The changes that this record can hold back.
    pub fn stops(&self) -> impl Iterator<Item = &FailedChange> {
        self.failures.iter().chain(&self.trying)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standing_of_generation_3_promises_an_answer() {
        let new = decode(include_bytes!("../../../../tests/compat/standing-1-answers.json"));
        assert!(new[0].answers_roll_calls && new[0].is_paused);
        let old = decode(include_bytes!("../../../../tests/compat/standing-1-members.json"));
        assert!(!old[0].answers_roll_calls);
    }

    #[test]
    fn stored_sample_says_why_a_member_is_down() {
        let services = decode(include_bytes!("../../../../tests/compat/standing-1-members.json"));
        let states = services.iter().map(|own| (own.counts(), own.only_fails_probe, own.is_broken));
        assert_eq!(Vec::from_iter(states), [(true, true, false), (true, false, true)]);
    }
}
