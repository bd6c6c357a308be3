//! Decides whether the whole cluster has converged: all online hosts have converged with the same
//! exports.
//!
//! A host can report convergence before the newest exports have reached it. To detect this, each
//! host also reports a digest of the exports that it has received. A host that collects nothing
//! need not follow the exports, and then has no digest.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::collector::CollectedList;
use super::collector::kept::KeepCause;
use super::records::set_sum::Sum;
use crate::generation::{self, GENERATION};
use crate::locks::turns::TurnReport;
use crate::questions::Willingness;
use quorate_base::ident::{HostName, Lenient};
use quorate_protocol::snapshot::FileReport;
pub use quorate_protocol::status::{
    DeployStatus, FAILED_MAX, Missing, Obstacle, Pause, Problem, RejectedDeploy, WHY_MAX,
};

/// The version of the record format.
const VERSION: u64 = 1;

/// The convergence state that a host reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConvergenceRecord {
    v: u64,
    /// The number of graphs that the agent has run since it started. The number is used only for
    /// display.
    pub generation: u64,
    /// The digest of the exports that the host has received.
    pub exports: String,
    /// The host follows no exports, so `exports` means nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ignores_exports: bool,
    /// True if the host has converged: it has no pending or running resources.
    pub converged: bool,
    /// The [`GENERATION`] of the host's agent.
    #[serde(default = "generation::first")]
    pub agent_generation: u32,
    /// The deploy that the host runs.
    #[serde(default)]
    pub deploy: DeployStatus,
    /// Whether the agent answers questions.
    #[serde(default)]
    pub answers: Lenient<Willingness>,
    /// The topics of the host's collect rules.
    #[serde(default)]
    pub collects: BTreeSet<String>,
    /// The answers to the requests that are in the store now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acks: Vec<Ack>,
    /// Set while the `wait` of a rule delays a change: the longest such delay, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_wait: Option<u64>,
    /// Nothing has failed, and all that is left to do waits for the `min` of a rule with `block`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocked: bool,
    /// Until the host has converged: the first resources that have failed under its deploy, and
    /// that nothing is going to retry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub final_failures: Vec<String>,
    /// How many exports the host rejects, or cannot publish.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unapplied_exports: usize,
    /// The lists of its rules to which several hosts belong.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lists: Vec<CollectedList>,
    /// Absent on a host without restart locks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turns: Option<TurnReport>,
    /// The last drain that has failed since the agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_drain: Option<FailedDrain>,
    /// Whether the host has ever converged without a failure on the deploy that it runs. Absent if
    /// the agent does not know, as after its restart or a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_worked: Option<bool>,
    /// The first [`NAMES_MAX`] roles of the host in its site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The same for its groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The hosts whose exports it uses. Absent without rules, or if they exceed [`NAMES_MAX`].
    /// During a pause, no host leaves this list, because its entries stay on the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collects_from: Option<Vec<String>>,
    /// The same for the channels, kinds and names of the exports that its rules select.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selects: Option<BTreeSet<String>>,
    /// The first of the files that it makes from exports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileReport>,
    /// Whether a `pkg` has been running for some time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_installing: bool,
    /// Whether it withholds an export with `while`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// Not stored. It tells the publisher whether the record can be written at once.
    #[serde(skip)]
    pub coverage: DigestCoverage,
}

/// What a host knows about its digest. Equal digests prove that a deploy has ended only if each
/// covers the last write of its own host, and no export still waits for its lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestCoverage {
    /// The revision of the host's own publisher record in the digest.
    pub own_revision: Option<i64>,
    /// Whether the lease of an export has yet to arrive. The digest does not cover leases.
    pub awaits_lease: bool,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// A drain has ended, and a collector may still apply its export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedDrain {
    /// In milliseconds since 1970. It only tells one failure from the next.
    pub at_ms: u64,
    pub text: String,
}

/// The maximum number of roles, groups or exporting hosts in a record. Without a limit, hosts that
/// all collect from each other would write N × N names after each change.
pub const NAMES_MAX: usize = 32;

impl ConvergenceRecord {
    /// Creates a record in the current format.
    pub fn new(generation: u64, exports: &str, converged: bool) -> Self {
        let exports = exports.to_owned();
        ConvergenceRecord {
            v: VERSION,
            generation,
            exports,
            ignores_exports: false,
            converged,
            agent_generation: GENERATION,
            deploy: DeployStatus::default(),
            answers: Willingness::Yes.into(),
            collects: BTreeSet::new(),
            acks: Vec::new(),
            rule_wait: None,
            blocked: false,
            final_failures: Vec::new(),
            unapplied_exports: 0,
            lists: Vec::new(),
            turns: None,
            failed_drain: None,
            has_worked: None,
            roles: Vec::new(),
            groups: Vec::new(),
            collects_from: None,
            selects: None,
            files: Vec::new(),
            is_installing: false,
            drained: false,
            coverage: DigestCoverage::default(),
        }
    }

    /// Creates the record of a host that follows no exports.
    pub fn without_digest(generation: u64, converged: bool) -> Self {
        let record = ConvergenceRecord::new(generation, &digest_of_sets(Sum::default()), converged);
        ConvergenceRecord { ignores_exports: true, ..record }
    }

    /// The digest of the exports that the host has received, unless it follows none.
    pub fn digest(&self) -> Option<&str> {
        (!self.ignores_exports).then_some(&self.exports)
    }

    /// Returns the record with this deploy status.
    #[must_use]
    pub fn with_deploy(self, deploy: DeployStatus) -> Self {
        ConvergenceRecord { deploy, ..self }
    }

    /// The number of the deploy that the host runs.
    pub fn deploy_id(&self) -> Option<u64> {
        self.deploy.id
    }

    /// Whether an operator has paused the host.
    pub fn is_paused(&self) -> bool {
        self.deploy.paused.is_some()
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has text keys and writing to memory cannot fail")
    }

    /// Decodes a record. Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let said: ConvergenceRecord = serde_json::from_slice(bytes).ok()?;
        (said.v == VERSION).then_some(said)
    }
}

/// Computes a checksum that identifies the state of one host's exports. The checksums of all hosts
/// are added up and passed to [`digest_of_sets`].
/// - `revision` identifies the version of the host's exports. It is the revision of the host's
///   publisher record, which is rewritten whenever the exports change.
/// - `flags[0]` is true if the host's agent is online and the host is not decommissioned.
/// - `flags[1]` is true if the calling agent has received the host's exports completely.
pub fn sum_of_set(host: &HostName, revision: i64, flags: [bool; 2]) -> Sum {
    Sum::of_parts([host.as_str().as_bytes(), &revision.to_le_bytes(), &flags.map(u8::from)])
}

/// Formats the checksum over all exports as a short text. Hosts compare this text to check that
/// they have seen the same exports.
///
/// To compute `all`, call [`sum_of_set`] for each host and add up the results. The checksum covers
/// the version of each host's exports, not their content. Comparing content is impossible, because
/// each host reads only the resource kinds that it collects.
pub fn digest_of_sets(all: Sum) -> String {
    let mut text = all.text();
    // Every host writes the digest to the store, so shorten it to save space. Half of the checksum
    // is enough to rule out accidental matches.
    text.truncate(32);
    text
}

/// The hosts that keep the cluster from converging. The list is empty if the cluster has converged.
pub fn missing(
    present: &[HostName],
    said: &BTreeMap<HostName, ConvergenceRecord>,
    exports: &str,
) -> Vec<Missing> {
    let why = |host: &HostName| match said.get(host) {
        None => Some(Obstacle::NoReport),
        Some(said) if !said.converged => Some(Obstacle::Busy),
        Some(said) if said.digest().is_some_and(|seen| seen != exports) => {
            Some(Obstacle::OtherExports)
        }
        Some(_) => None,
    };
    let missing = present.iter().filter_map(|host| Some((host, why(host)?)));
    missing.map(|(host, why)| Missing { host: host.to_string(), why: why.into() }).collect()
}

/// A host's answer to a request of `acks`. It has no error texts, because they could contain
/// secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ack {
    /// The revision of the request's key.
    pub request: i64,
    /// Whether all resources of the request have run. The answer then changes no more.
    pub done: bool,
    /// How many resources have failed among them, or block one of them.
    pub failures: usize,
    /// The first of their names. Empty on a host that answers no questions.
    pub failed: Vec<String>,
    /// How many exports and rules the host does not apply, for example because of a guard.
    pub held: usize,
    /// The hosts whose withdrawn exports are still applied. If the request names no exports, these
    /// are the hosts that a guard keeps in a rule for its topics.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub kept: BTreeSet<String>,
    /// Why they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_cause: Option<Lenient<KeepCause>>,
    /// No rule of the host has had the withdrawn exports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unaffected: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str) -> HostName {
        HostName::parse(name).unwrap()
    }

    /// Computes the digest for a cluster in which all exporting hosts are online and all exports
    /// have arrived. Each entry gives a host name and the revision at which that host last
    /// published.
    fn digest(sets: &[(&str, i64)]) -> String {
        let mut all = Sum::default();
        sets.iter().for_each(|(name, at)| all.add(sum_of_set(&host(name), *at, [true, true])));
        digest_of_sets(all)
    }

    #[test]
    fn cluster_converges_when_all_hosts_saw_same_exports() {
        let now = digest(&[("a", 2)]);
        let said = BTreeMap::from([
            (host("done"), ConvergenceRecord::new(1, &now, true)),
            (host("busy"), ConvergenceRecord::new(9, &now, false)),
            (host("late"), ConvergenceRecord::new(1, &digest(&[("a", 1)]), true)),
            (host("plain"), ConvergenceRecord::without_digest(1, true)),
            (host("gone"), ConvergenceRecord::new(1, "", false)),
        ]);
        let present = ["busy", "done", "late", "new", "plain"].map(host);
        let found = missing(&present, &said, &now);
        let expected = serde_json::json!([
            {"host": "busy", "why": "is at work"},
            {"host": "late", "why": "has not seen the same exports"},
            {"host": "new", "why": "has not said anything yet"},
        ]);
        assert_eq!(serde_json::json!(found), expected);
        assert_eq!(missing(&present[1..2], &said, &now), []);
    }

    #[test]
    fn digest_differs_for_different_exports() {
        let sets = [vec![], vec![("a", 1)], vec![("a", 2)], vec![("a", 1), ("b", 1)]];
        let mut digests: Vec<String> = sets.iter().map(|set| digest(set)).collect();
        let a = host("a");
        let flags = [[false, true], [true, false], [false, false]];
        digests.extend(flags.map(|flags| digest_of_sets(sum_of_set(&a, 1, flags))));
        for (at, one) in digests.iter().enumerate() {
            assert!(!digests[..at].contains(one), "{at}");
        }
    }

    #[test]
    fn unreadable_convergence_record_is_ignored() {
        let said = ConvergenceRecord::new(3, "e", true);
        assert_eq!(ConvergenceRecord::decode(&said.encode()), Some(said));
        assert_eq!(ConvergenceRecord::decode(b"{}"), None);
        assert_eq!(
            ConvergenceRecord::decode(br#"{"v":2,"generation":1,"exports":"","converged":true}"#),
            None
        );
    }
}
