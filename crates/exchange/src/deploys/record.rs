//! Defines how a deploy is recorded in the store. Also builds the store keys for deploys:
//! `deploy/ID`, `deploy-data/ID/NNNN` and `deployer`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::confirmation::PreviewRecord;
use super::export_move::ExportMove;
use super::health::DeployHealth;
use crate::generation::GENERATION;
use quorate_base::store::PREFIX;

/// The default of `--return-after`. If a host cannot reach the store for this long after applying a
/// deploy, it goes back to its previous deploy. The default is long enough to outlast a leader
/// election or the restart of a voter.
const RETURN_AFTER_SECONDS: u32 = 120;

/// An etcd transaction holds at most 1.5 MiB, and a deploy can be larger. So the data of a deploy
/// is stored in pieces of this size.
pub const PIECE_BYTES: usize = 500 << 10;

/// The record at the key `deploy/ID`. It describes a deploy, whose files are stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployRecord {
    /// The format version: the [`GENERATION`] of the program that has stored the deploy. An agent
    /// does not read the record of a later generation, and so keeps its running deploy.
    pub v: u32,
    /// The SHA-256 of the deploy's data (the encoded directory), as hex digits.
    pub sha256: String,
    /// The same without the sealed secrets, which change with the hosts. Records of older versions
    /// lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_sha256: Option<String>,
    /// The size of the deploy's data, in bytes.
    pub size: u64,
    /// The number of files.
    #[serde(default)]
    pub files: u64,
    /// The target hosts, as names or patterns. `None` means all hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Vec<String>>,
    /// The user who ran `quorate deploy`, as `user@host`; for display only.
    pub by: String,
    /// The time when the deploy was stored, in seconds since 1970; for display only.
    pub at: u64,
    /// The user's description of the deploy, as passed to `quorate deploy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The state of the git checkout, if the directory is in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub git: Option<Checkout>,
    /// Set when the deploy was rolled back. No host switches to it from then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<RolledBack>,
    /// The value of `--return-after`, in seconds. See [`DeployRecord::return_limit`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub return_after: Option<u32>,
    /// The deploys that the hosts had before this one. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Before>,
    /// Some hosts on which the deploy has failed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed: BTreeSet<String>,
    /// The hosts among `failed` that have converged on this deploy later.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recovered: BTreeSet<String>,
    /// The step of `--steps` that the deploy has reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u32>,
    /// The number of its steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
    /// The patterns of each step that has named its hosts. A rollback reverses this order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub order: Vec<Vec<String>>,
    /// How many resources a host may undo for this deploy, if that is more than usual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_undo: Option<usize>,
    /// No agent of this generation reads this, but `--json` prints the record, and its keys stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional_digests: bool,
    /// What the user has confirmed. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undocmds: Option<PreviewRecord>,
    /// The collecting hosts that had a problem before this deploy. When an interrupted rollout
    /// continues, the problems of all others count as new.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub troubled_collectors: BTreeSet<String>,
    /// Whether the deploy has broken a service. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "DeployHealth::is_empty")]
    pub health: DeployHealth,
    /// The exports that the deploy moves to another host. Records before generation 3 lack it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<ExportMove>,
}

/// The deploy that each host had at one moment. The number 0 stands for no deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Before {
    /// The newest deploy for all hosts.
    pub all: u64,
    /// The hosts that had another deploy.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, u64>,
}

/// The state of a git checkout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkout {
    /// The commit.
    pub commit: String,
    /// The branch, if one is checked out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// Whether the directory has changes that are not committed.
    #[serde(default)]
    pub changed: bool,
    /// The first line of the commit's message. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The commit's author date, in seconds since 1970, which an amend or a rebase keeps. Records
    /// before generation 3 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authored: Option<u64>,
}

impl Checkout {
    /// The start of the commit's hash, and its subject.
    pub fn title(&self) -> String {
        match &self.subject {
            Some(subject) => format!("{:.10} \"{subject}\"", self.commit),
            None => format!("{:.10}", self.commit),
        }
    }
}

/// Who rolled a deploy back, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolledBack {
    /// The user who ran the rollback, as `user@host`.
    pub by: String,
    /// Seconds since 1970.
    pub at: u64,
    /// The highest number of a deploy at that time. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub highest: Option<u64>,
    /// Whether a failed step has caused the rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
    /// What the user has confirmed. If a rollback takes back several deploys, the oldest one has
    /// this. Records of older versions lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undocmds: Option<PreviewRecord>,
    /// The hosts of each step that has not begun. They keep the deploy until then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<Vec<String>>,
}

/// The deploy that a host runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningDeploy {
    /// The deploy's number.
    pub id: u64,
    /// The SHA-256 of the deploy's data. The deploy's number alone is ambiguous, since a restored
    /// store can reuse numbers.
    pub sha256: String,
}

impl DeployRecord {
    /// Creates a record for a deploy with this digest and size.
    pub fn new(sha256: &str, size: u64, files: u64, by: &str, at: u64) -> Self {
        DeployRecord {
            v: GENERATION,
            sha256: sha256.to_owned(),
            files_sha256: None,
            size,
            files,
            on: None,
            by: by.to_owned(),
            at,
            message: None,
            git: None,
            rolled_back: None,
            return_after: None,
            before: None,
            failed: BTreeSet::new(),
            recovered: BTreeSet::new(),
            step: None,
            steps: None,
            order: Vec::new(),
            allow_undo: None,
            optional_digests: true,
            undocmds: None,
            troubled_collectors: BTreeSet::new(),
            health: DeployHealth::default(),
            moves: Vec::new(),
        }
    }

    /// After a host applies this deploy, it waits at most this long for the store to answer.
    ///
    /// A bad deploy can break the host's connection to the store. So the host tests the connection
    /// with a read request. If no answer arrives in time, the host returns to its previous deploy.
    /// `None` disables this test.
    pub fn return_limit(&self) -> Option<Duration> {
        let seconds = self.return_after.unwrap_or(RETURN_AFTER_SECONDS);
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// If `--steps` has not reached its last step: the current step, and the number of steps.
    pub fn unfinished_step(&self) -> Option<(u32, u32)> {
        self.step.zip(self.steps).filter(|(step, steps)| step < steps)
    }

    /// Whether the user has given both deploys the same files.
    pub fn has_files_of(&self, other: &DeployRecord) -> bool {
        self.sha256 == other.sha256
            || (self.files_sha256.is_some() && self.files_sha256 == other.files_sha256)
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record has only text keys, so encoding cannot fail")
    }

    /// Decodes a record. Returns `None` if the record is invalid or of a later generation.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let record: DeployRecord = serde_json::from_slice(bytes).ok()?;
        (1..=GENERATION).contains(&record.v).then_some(record)
    }

    /// The number of pieces in which the deploy's data is stored. Each piece has its own key.
    pub fn pieces(&self) -> u64 {
        self.size.div_ceil(PIECE_BYTES as u64)
    }
}

/// Whether a record that cannot be decoded has a later format version. Otherwise it is damaged.
pub(super) fn is_newer(bytes: &[u8]) -> bool {
    let record: Option<serde_json::Value> = serde_json::from_slice(bytes).ok();
    record.and_then(|record| record.get("v")?.as_u64()).is_some_and(|v| v > GENERATION.into())
}

/// The prefix of all records.
pub fn prefix() -> String {
    format!("{PREFIX}deploy/")
}

/// The key of a record. Leading zeros make the keys sort by number.
pub fn key(id: u64) -> String {
    format!("{}{id:020}", prefix())
}

/// Extracts the deploy number from the key of a deploy record.
pub fn id_of(key: &str) -> Option<u64> {
    let digits = key.strip_prefix(&prefix())?;
    (digits.len() == 20).then(|| digits.parse().ok())?
}

/// The key prefix under which the store keeps the data (the encoded files) of all deploys.
fn all_data() -> String {
    format!("{PREFIX}deploy-data/")
}

/// The key prefix for the data of one deploy, or of all deploys if `id` is `None`.
pub fn data_prefix(id: Option<u64>) -> String {
    id.map_or_else(all_data, |id| format!("{}{id:020}/", all_data()))
}

/// The store key for one piece of the data (the encoded files) of the deploy `id`.
pub fn data_key(id: u64, piece: u64) -> String {
    format!("{}{piece:04}", data_prefix(Some(id)))
}

/// Parses the store key of one piece of a deploy's data. Returns the deploy's number and the
/// piece's index.
pub fn data_of(key: &str) -> Option<(u64, u64)> {
    let (id, piece) = key.strip_prefix(&all_data())?.split_once('/')?;
    Some((id.parse().ok()?, piece.parse().ok()?))
}

/// The lock key that `quorate deploy` holds while it writes.
pub fn deployer_key() -> String {
    format!("{PREFIX}deployer")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_number_and_are_parsed_again() {
        assert!(key(9) < key(10) && key(99) < key(100));
        assert_eq!(id_of(&key(42)), Some(42));
        assert_eq!((id_of(&deployer_key()), id_of(&format!("{}7", prefix()))), (None, None));
        assert_eq!(data_of(&data_key(42, 3)), Some((42, 3)));
        assert!(!data_key(42, 3).starts_with(&prefix()), "hosts watch only the records");
    }

    #[test]
    fn stored_record_keeps_its_subject_and_recovered_hosts() {
        let stored = include_bytes!("../../../../tests/compat/deploy-1-recovered.json");
        assert_eq!(DeployRecord::decode(stored).unwrap().encode(), stored.trim_ascii());
    }

    #[test]
    fn stored_record_keeps_the_order_of_its_steps() {
        let stored = include_bytes!("../../../../tests/compat/deploy-1-order.json");
        let record = DeployRecord::decode(stored).unwrap();
        assert_eq!(record.order, [["db2"], ["db1"], ["web*"]]);
        assert_eq!(record.encode(), stored.trim_ascii());
    }

    #[test]
    fn stored_record_of_generation_2_opens_whole() {
        let stored = include_bytes!("../../../../tests/compat/deploy-2.json");
        assert_eq!(DeployRecord::decode(stored).unwrap().encode(), stored.trim_ascii());
    }

    #[test]
    fn stored_record_of_generation_3_opens_whole() {
        let stored = include_bytes!("../../../../tests/compat/deploy-3.json");
        assert_eq!(DeployRecord::decode(stored).unwrap().encode(), stored.trim_ascii());
    }

    #[test]
    fn stored_record_keeps_its_moves() {
        let stored = include_bytes!("../../../../tests/compat/deploy-3-moves.json");
        let record = DeployRecord::decode(stored).unwrap();
        assert_eq!(record.moves[0].new.from.as_str(), "db2");
        assert_eq!(record.encode(), stored.trim_ascii());
    }

    #[test]
    fn record_of_another_format_is_not_read() {
        let record = DeployRecord::new("ab", 7, 1, "ann@h1", 5);
        assert_eq!(DeployRecord::decode(&record.encode()), Some(record));
        let newer = br#"{"v":4,"sha256":"ab","size":7,"by":"ann@h1","at":5}"#;
        assert_eq!(DeployRecord::decode(newer), None);
        let least = br#"{"v":1,"sha256":"ab","size":7,"by":"ann@h1","at":5,"later":true}"#;
        assert!(DeployRecord::decode(least).is_some(), "unknown keys are for later versions");
    }
}
