//! The store keys that describe the cluster, and the JSON records under these keys.
//! [`crate::leader::writes`] shows which host writes which record.
//!
//! Hosts may run different quorate versions. Parsing returns `None` for a record that this version
//! cannot read. Use `#[serde(default)]` only for fields that older versions did not write.
//!
//! The clocks of hosts differ, so a deadline is never stored as a time of day. Instead, a record
//! stores a number of seconds. A host starts counting when it first sees the record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::timers::Timers;
use crate::member_id::{hex, show_id};
use crate::tls::succession::Trust;
use quorate_base::ident::encode_segment;
use quorate_base::store::PREFIX;
use quorate_base::store::host_settings::{self, HostSettings};

/// The format version of the records.
pub const VERSION: u32 = 1;

/// The key of the [`ClusterRecord`].
pub fn cluster() -> String {
    format!("{PREFIX}cluster")
}

/// The store key that holds the desired number of voters.
pub fn size() -> String {
    format!("{PREFIX}size")
}

/// The key of the [`ControllerRecord`], which names the current controller.
pub fn controller() -> String {
    format!("{PREFIX}controller")
}

/// The key of the current membership change.
pub fn change() -> String {
    format!("{PREFIX}change")
}

/// The key under which the controller explains why it is making no membership change right now.
pub fn decision() -> String {
    format!("{PREFIX}decision")
}

/// The key prefix under which the store keeps the history of membership changes.
pub fn histories() -> String {
    format!("{PREFIX}history/")
}

/// The store key for one entry in the history of membership changes. `seq` is padded with zeros, so
/// that the keys sort by age.
pub fn history(seq: i64) -> String {
    format!("{PREFIX}history/{seq:020}")
}

/// The key that lists the client URLs of the voters.
pub fn endpoints() -> String {
    format!("{PREFIX}endpoints")
}

/// The key prefix under which the store keeps a record for each join token.
pub fn tokens() -> String {
    format!("{PREFIX}token/")
}

/// The store key for the join token with this ID.
pub fn token(id: &str) -> String {
    format!("{}{}", tokens(), encode_segment(id))
}

/// The key prefix under which the store keeps a hash of each member's public key.
pub fn members() -> String {
    format!("{PREFIX}member/")
}

/// The store key for the member `id`. The record stored there holds the SHA-256 of the member's
/// public key.
pub fn member(id: u64) -> String {
    format!("{}{}", members(), show_id(id))
}

/// The key prefix of the records of revoked certificates.
pub fn revocations() -> String {
    format!("{PREFIX}revoked/")
}

/// The store key that marks a certificate as revoked. The parameter `key` is the SHA-256 of the
/// certificate's public key.
pub fn revoked(key: &str) -> String {
    format!("{}{key}", revocations())
}

/// The kinds of record that the store can hold for each host. Their keys have the form `KIND/HOST`,
/// as in `away/h1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PerHost {
    /// A running agent's claim to its name.
    Host,
    /// A host's offer to run etcd. A host that makes this offer is called a spare.
    Volunteer,
    /// A nomination: the controller asks a host to start etcd as a new member.
    Nominate,
    /// A request to remove a host's etcd server from the cluster.
    Leave,
    /// A planned absence of a host.
    Away,
    /// How long a host must wait after a failed join before it may try again.
    Quarantine,
    /// A person's command to a host's agent, such as a restart.
    Order,
    /// The public keys of the certificates that were issued to a host.
    Issued,
    /// An operator's [`HostSettings`], such as labels.
    Site,
    /// When an offline host was last seen.
    LastSeen,
}

impl PerHost {
    fn word(self) -> &'static str {
        match self {
            PerHost::Host => "host",
            PerHost::Volunteer => "volunteer",
            PerHost::Nominate => "nominate",
            PerHost::Leave => "leave",
            PerHost::Away => "away",
            PerHost::Quarantine => "quarantine",
            PerHost::Order => "order",
            PerHost::Issued => "issued",
            PerHost::Site => host_settings::SEGMENT,
            PerHost::LastSeen => "last-seen",
        }
    }

    /// The prefix of all keys of this kind.
    pub fn all(self) -> String {
        format!("{PREFIX}{}/", self.word())
    }

    /// The store key for this kind of record about `host`.
    pub fn of(self, host: &str) -> String {
        format!("{PREFIX}{}/{}", self.word(), encode_segment(host))
    }

    /// The host that a key belongs to. Returns `None` for a name with control characters, which no
    /// host can have.
    pub fn host(self, key: &str) -> Option<String> {
        let host = quorate_base::ident::decode_segment(key.strip_prefix(&self.all())?)?;
        (!host.contains(char::is_control)).then_some(host)
    }
}

/// Serializes a record for the store.
pub fn write<T: Serialize>(record: &T) -> Vec<u8> {
    // Serialization fails only for a map whose keys are not strings. No record contains such a map.
    serde_json::to_vec(record).unwrap_or_default()
}

/// A record that the cluster reads from the store.
pub trait StoredRecord: Sized {
    /// Returns `None` if the value is not a record that this quorate version can read.
    fn from_store(value: &[u8]) -> Option<Self>;
}

/// Parses a value with the decoder of its record.
pub fn read<T: StoredRecord>(value: &[u8]) -> Option<T> {
    T::from_store(value)
}

/// Gives a decoder to each of these records, whose field `v` is their format.
macro_rules! decode_by_version {
    ($($record:ty),+) => {$(
        impl $crate::records::keys::StoredRecord for $record {
            fn from_store(value: &[u8]) -> Option<Self> {
                let record: Self = serde_json::from_slice(value).ok()?;
                (record.v <= $crate::records::keys::VERSION).then_some(record)
            }
        }
    )+};
}
pub(crate) use decode_by_version;

decode_by_version!(ClusterRecord, SizeRecord, ControllerRecord, ChangeRecord, EndpointsRecord);
decode_by_version!(HostRecord, SpareRecord, NominateRecord, LeaveRecord, AwayRecord);
decode_by_version!(QuarantineRecord, OrderRecord, MemberRecord, IssuedRecord, RevokedRecord);
decode_by_version!(LastSeenRecord);

impl StoredRecord for HistoryRecord {
    fn from_store(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|record: &Self| record.change.v <= VERSION)
    }
}

impl StoredRecord for HostSettings {
    fn from_store(value: &[u8]) -> Option<Self> {
        HostSettings::in_effect(value)
    }
}

/// The record under the key `cluster`: the identity of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// A random ID, made when the cluster was created.
    pub uuid: String,
    /// etcd's `--initial-cluster-token`, random for each cluster.
    pub token: String,
    /// The time when the cluster was created, in seconds since 1970; for display only.
    pub created: u64,
    /// How many times the cluster was recovered from a lost quorum.
    pub epoch: u64,
    /// The heartbeat interval and election timeout of all members. If `None`, each member uses its
    /// own flags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<Timers>,
}

/// The record under the key `size`: the desired number of voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizeRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The desired size.
    pub n: u16,
    /// The minimum number of voters that must remain after a change.
    #[serde(default = "one")]
    pub floor: u16,
    /// Whether an even number of voters is allowed.
    #[serde(default)]
    pub allow_even: bool,
    /// The host on which a person changed the size.
    pub by: String,
    /// The time when the size was set, in seconds since 1970; for display only.
    pub at: u64,
}

fn one() -> u16 {
    1
}

/// The record under the key `last-seen/H`. The controller keeps it while the host H is offline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeenRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// Seconds since 1970. After a crash, this is late by up to the lease of the host's name.
    pub at: u64,
}

/// The record under the key `host/H`: a running agent's claim to the host name H.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The random ID that identifies the agent's state directory.
    pub instance: String,
    /// A hash of the machine ID.
    pub machine: String,
    /// The kernel's boot ID. It shows whether the machine or only the agent has restarted.
    #[serde(default)]
    pub boot: String,
    /// The inode number of the state directory's lock file. A copy of the directory on the same
    /// machine has a different number.
    #[serde(default)]
    pub place: String,
    /// The process ID of the agent.
    pub pid: u32,
    /// The time when the agent started, in seconds since 1970.
    pub started: u64,
    /// The client URLs of the host's etcd, even if that etcd is not running.
    pub client: Vec<String>,
    /// The peer URLs of the host's etcd, even if that etcd is not running.
    #[serde(default)]
    pub peer: Vec<String>,
    /// The zone of this host. Hosts in one zone can fail together, so voters are spread over zones.
    #[serde(default)]
    pub zone: Option<String>,
    /// The agent's version.
    pub version: String,
    /// The version of the host's etcd program.
    pub etcd: Option<String>,
    /// The host has etcd, but no program that can restore a snapshot.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lacks_restore_tool: bool,
    /// The SHA-256 of the public key in the host's certificate. It is empty if the host has no
    /// certificate, or if an older version of quorate wrote the record.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// The host's etcd accepts only peers that present a member certificate.
    #[serde(default, skip_serializing_if = "is_false")]
    pub members_only: bool,
    /// The CAs that the host trusts, and the issuer of its certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust: Option<Trust>,
}

/// The record under the key `volunteer/H`: the offer of host H to run etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpareRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The random ID that identifies the agent's state directory.
    pub instance: String,
    /// The peer URLs that the host would advertise as a member.
    pub peer: Vec<String>,
    /// The client URLs that the host would advertise as a member.
    pub client: Vec<String>,
    /// The time when the host first made its offer, in seconds since 1970; used only to sort
    /// spares.
    pub since: u64,
    /// How many seconds the controller should wait before it adds this host as a member.
    #[serde(default)]
    pub not_before: u64,
    /// The version of the host's etcd program.
    pub etcd: String,
}

/// The record under the key `controller`: the agent that currently changes the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The host that runs the controller. This host is also the etcd leader.
    pub host: String,
    /// The random ID that identifies the state directory on the controller's host.
    pub instance: String,
    /// The etcd member ID of the leader.
    #[serde(with = "hex")]
    pub member: u64,
    /// The raft term of the leader.
    pub term: u64,
}

/// The kind of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeKind {
    /// A learner is added.
    Add,
    /// A learner becomes a voter.
    Promote,
    /// A member is removed.
    Remove,
}

impl ChangeKind {
    /// Returns the words that describe the change in a message, such as "removing" in "removing
    /// h3".
    pub fn describe_action(self) -> &'static str {
        match self {
            ChangeKind::Add => "adding",
            ChangeKind::Promote => "promoting the learner",
            ChangeKind::Remove => "removing",
        }
    }
}

/// The membership change that is in progress, also called the ticket. The store holds at most one
/// such record, under the key `change`. So changes happen one at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The number of the change. Later changes have higher numbers.
    pub seq: i64,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The host that is being added, promoted or removed.
    pub host: String,
    /// The ID of the affected member; 0 when adding a member, which has no ID yet.
    #[serde(with = "hex")]
    pub member: u64,
    /// The peer URLs of an added host.
    pub peer: Vec<String>,
    /// The host that was the controller when this change began.
    pub by: String,
    /// The time when the change began, in seconds since 1970; for display only.
    pub started: u64,
    /// The reason for the change, as text. The controller relies on the exact wording to recognise
    /// a removal after a failed join (see `RemovalReason::FAILURES`).
    pub why: String,
    /// After this number of seconds, a controller cancels the change.
    #[serde(default = "change_deadline")]
    pub deadline: u64,
}

/// How many seconds a membership change may take before the controller cancels it.
pub fn change_deadline() -> u64 {
    15
}

/// The record under the key `nominate/H`: it tells host H to start etcd as a new member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NominateRecord {
    /// The format version of this record ([`VERSION`]).
    pub v: u32,
    /// The sequence number of the membership change that added the new member.
    pub seq: i64,
    /// The member's id.
    #[serde(with = "hex")]
    pub member: u64,
    /// The UUID of the cluster.
    pub uuid: String,
    /// The cluster's `--initial-cluster-token`.
    pub token: String,
    /// `name=url` of every member, from etcd's response to the `MemberAdd` request.
    pub initial_cluster: Vec<String>,
    /// Whether the new etcd server accepts only peers whose certificate marks them as cluster
    /// members. True only if every member has such a certificate.
    #[serde(default, skip_serializing_if = "is_false")]
    pub members_only: bool,
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// The record under the key `member/ID`: the SHA-256 of a member's public key, recorded when its
/// host joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The member's host.
    pub host: String,
    /// The SHA-256 of the member's public key.
    pub key: String,
}

/// The record under the key `issued/H`: the public keys of the certificates issued to host H.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The public keys of the host's certificates, as SHA-256 hashes.
    pub keys: BTreeSet<String>,
    /// For each of these keys whose login a deployer has created, the key of that deployer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub creators: BTreeMap<String, String>,
}

/// The record under the key `revoked/KEY`: a revoked certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The host that had the certificate.
    pub host: String,
    /// The time when the certificate was revoked, in seconds since 1970; for display only.
    pub at: u64,
}

/// The value of [`LeaveRecord::reason`] for a host whose etcd data is lost or unusable.
pub const DISK_LOST: &str = "disk-lost";

/// The record under the key `leave/H`: a request to remove host H from etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The random ID that identifies the agent's state directory.
    pub instance: String,
    /// The member that has to leave.
    #[serde(with = "hex")]
    pub member: u64,
    /// The reason for removing the member, as one of these values:
    /// - `leave`: the host is leaving the cluster on purpose.
    /// - `failed`: the host failed to join.
    /// - [`DISK_LOST`]: the host's etcd data is lost or unusable.
    /// - `requested on HOST`: an operator asked for the removal.
    pub reason: String,
    /// How many seconds the request is valid, counted from when the controller first sees it. If
    /// `None`, the request is valid until the member has left.
    #[serde(default)]
    pub deadline: Option<u64>,
}

/// The record under the key `away/H`: a planned absence of host H.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwayRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// The planned duration of the absence in seconds.
    pub seconds: u64,
    /// The reason, as text for people.
    pub why: String,
}

/// The record under the key `endpoints`: the client URLs of the voters. The list is never empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointsRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// How many times the cluster had been recovered when this record was written (see
    /// [`ClusterRecord::epoch`]).
    pub epoch: u64,
    /// A sequence number that increases each time this record is updated.
    pub seq: u64,
    /// One entry for each voter, sorted by host name.
    pub list: Vec<Endpoint>,
}

/// One voter in [`EndpointsRecord`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// The voter's host.
    pub host: String,
    /// The voter's ID.
    #[serde(with = "hex")]
    pub member: u64,
    /// The voter's client URLs.
    pub urls: Vec<String>,
}

/// The record under the key `quarantine/H`: how long host H must wait after a failed join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// How many seconds the host has to wait before it may try to join again.
    pub seconds: u64,
    /// How many times in a row the host failed to join.
    pub fails: u32,
    /// The reason, as text for people.
    pub why: String,
}

/// The record under the key `order/H`: an operator's command to the agent of host H.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRecord {
    /// The format version ([`VERSION`]).
    pub v: u32,
    /// What the agent has to do: `leave` or `restart`.
    pub what: String,
    /// The host on which a person ran the command.
    pub by: String,
    /// The time when the command was given, in seconds since 1970; for display only.
    pub at: u64,
}

/// The record under the key `history/SEQ`: a finished membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// The membership change, as it was recorded while it was in progress.
    pub change: ChangeRecord,
    /// How the membership change ended: `done` if it was made, or `called off` if it was cancelled.
    pub outcome: String,
    /// The time when the membership change ended, in seconds since 1970; for display only.
    pub ended: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_keys_are_taken_apart_again() {
        for host in ["h1", "h1.example", "a/b", "ü"] {
            let key = PerHost::Volunteer.of(host);
            assert_eq!(PerHost::Volunteer.host(&key).as_deref(), Some(host));
            assert_eq!(PerHost::Host.host(&key), None);
        }
        assert_eq!(PerHost::Host.of("h1"), "/quorate/1/host/h1");
        assert_eq!(PerHost::Host.host(&PerHost::Host.of("h1\u{1b}[2J\n")), None);
    }

    #[test]
    fn member_ids_are_hex_text_since_json_numbers_lose_digits() {
        let record = LeaveRecord {
            v: VERSION,
            instance: "i".into(),
            member: 0x8e9e_05c5_2164_694d,
            reason: "leave".into(),
            deadline: None,
        };
        let text = String::from_utf8(write(&record)).unwrap();
        assert!(text.contains("\"8e9e05c52164694d\""), "{text}");
        assert_eq!(read(text.as_bytes()), Some(record));
        assert_eq!(read::<LeaveRecord>(b"{}"), None);
    }

    #[test]
    fn records_of_earlier_versions_are_read() {
        let host: HostRecord = read(
            br#"{"v":1,"instance":"i","machine":"","pid":7,"started":1,"client":["http://a:1"],
                "version":"0.1.0","etcd":null}"#,
        )
        .expect("a host record without boot, peer and zone");
        assert_eq!((host.boot.as_str(), host.peer.len(), host.zone), ("", 0, None));
        let size: SizeRecord = read(br#"{"v":1,"n":3,"by":"h1","at":0}"#).expect("a size");
        assert_eq!((size.floor, size.allow_even), (1, false));
        let change: ChangeRecord = read(
            br#"{"v":1,"seq":4,"kind":"add","host":"h2","member":"0000000000000000","peer":[],
                "by":"h1","started":0,"why":""}"#,
        )
        .expect("a change without a deadline");
        assert_eq!(change.deadline, 15);
        let leave: LeaveRecord =
            read(br#"{"v":1,"instance":"i","member":"0000000000000007","reason":"leave"}"#)
                .expect("a wish without a deadline");
        assert_eq!(leave.deadline, None);
        let offer: SpareRecord =
            read(br#"{"v":1,"instance":"i","peer":[],"client":[],"since":3,"etcd":"3.4.23"}"#)
                .expect("an offer for now");
        assert_eq!(offer.not_before, 0);
    }

    #[test]
    fn record_of_a_newer_format_is_not_read() {
        assert!(read::<AwayRecord>(br#"{"v":1,"seconds":5,"why":""}"#).is_some());
        assert_eq!(read::<AwayRecord>(br#"{"v":2,"seconds":5,"why":""}"#), None);
    }

    #[test]
    fn history_keys_sort_by_age() {
        assert!(history(9) < history(10));
        assert!(history(10).starts_with(&histories()));
    }
}
