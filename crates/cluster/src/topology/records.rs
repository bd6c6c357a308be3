//! The records that the cluster keeps in the store, all at one revision.

use std::collections::{BTreeMap, BTreeSet};

use crate::etcd::users::{self, AuthRecord};
use crate::member_id::parse_id;
use crate::records::keys::{
    self, AwayRecord, ChangeRecord, ClusterRecord, ControllerRecord, EndpointsRecord, HostRecord,
    LeaveRecord, NominateRecord, PerHost, QuarantineRecord, SizeRecord, SpareRecord,
};
use quorate_base::store::host_settings::HostSettings;
use quorate_base::store::{Entry, LeaseId};

/// A record as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The record's value.
    pub record: T,
    /// The store revision at which the record was written.
    pub revision: i64,
    /// The etcd lease of the record's key, or `None` if the key has no lease.
    pub lease: Option<LeaseId>,
}

/// Maps each host name to the record of type `T` about that host.
pub type ByHost<T> = BTreeMap<String, Versioned<T>>;

/// The records that were read from the store. A field is empty if its key prefix was not requested.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The revision of the store at which the records were read.
    pub revision: i64,
    /// The record under the key `cluster`, which identifies the cluster.
    pub cluster: Option<ClusterRecord>,
    /// The desired number of voters.
    pub size: Option<Versioned<SizeRecord>>,
    /// The record that says which host is the controller. The controller is the agent that adds and
    /// removes etcd members.
    pub controller: Option<Versioned<ControllerRecord>>,
    /// The change of membership that is under way.
    pub change: Option<Versioned<ChangeRecord>>,
    /// The record in which the controller explains why it is not changing the membership at the
    /// moment. This is the largest record, so it is kept unparsed until needed.
    pub decision: Option<Entry>,
    /// The client URLs of the voters.
    pub endpoints: Option<Versioned<EndpointsRecord>>,
    /// The record that says whether etcd requires authentication.
    pub auth: Option<AuthRecord>,
    /// The running agents.
    pub hosts: ByHost<HostRecord>,
    /// Hosts that offer to run etcd.
    pub spares: ByHost<SpareRecord>,
    /// The pending requests to remove a host's etcd member from the cluster.
    pub leaves: ByHost<LeaveRecord>,
    /// The records that tell a host to start etcd as a new member.
    pub nominations: ByHost<NominateRecord>,
    /// Planned absences.
    pub away: ByHost<AwayRecord>,
    /// Hosts that failed to join.
    pub quarantined: ByHost<QuarantineRecord>,
    /// The site settings of each host: its labels, and whether it is decommissioned.
    pub site: ByHost<HostSettings>,
    /// When the offline hosts were last seen. Use [`Records::offline`].
    pub last_seen: ByHost<keys::LastSeenRecord>,
    /// The IDs of the members whose public key is recorded in the store (as a hash).
    pub members_with_key: BTreeSet<u64>,
}

impl Records {
    /// The key prefixes of the records that the controller needs for its decisions. The list leaves
    /// out the large record in which the controller explains its last decision
    /// ([`keys::decision`]).
    pub fn for_decisions() -> Vec<String> {
        vec![
            keys::cluster(),
            keys::size(),
            keys::controller(),
            keys::change(),
            keys::endpoints(),
            PerHost::Host.all(),
            PerHost::Volunteer.all(),
            PerHost::Leave.all(),
            PerHost::Nominate.all(),
            PerHost::Away.all(),
            PerHost::Quarantine.all(),
            PerHost::Site.all(),
            PerHost::LastSeen.all(),
            keys::members(),
        ]
    }

    /// The key prefixes that the agent reads to answer a request about the cluster, such as a
    /// status query.
    pub fn for_requests() -> Vec<String> {
        vec![
            keys::cluster(),
            keys::size(),
            keys::controller(),
            keys::change(),
            keys::decision(),
            PerHost::Host.all(),
            PerHost::Volunteer.all(),
            PerHost::Nominate.all(),
            PerHost::Leave.all(),
            PerHost::Away.all(),
            PerHost::LastSeen.all(),
            users::key(),
        ]
    }

    /// The offline hosts that have a time at which they were last seen.
    pub fn offline(&self) -> BTreeMap<String, u64> {
        let offline = self.last_seen.iter().filter(|(host, _)| !self.hosts.contains_key(*host));
        offline.map(|(host, seen)| (host.clone(), seen.record.at)).collect::<BTreeMap<_, _>>()
    }

    /// Parses the entries found below each prefix.
    pub fn parse(prefixes: &[String], lists: &[Vec<Entry>], revision: i64) -> Records {
        let found = |prefix: String| {
            let list = prefixes.iter().position(|one| *one == prefix).and_then(|at| lists.get(at));
            list.map(Vec::as_slice).unwrap_or_default()
        };
        let member = |entry: &Entry| parse_id(entry.key.strip_prefix(&keys::members())?);
        Records {
            revision,
            cluster: one(found(keys::cluster())).map(|found| found.record),
            size: one(found(keys::size())),
            controller: one(found(keys::controller())),
            change: one(found(keys::change())),
            decision: found(keys::decision()).first().cloned(),
            endpoints: one(found(keys::endpoints())),
            auth: one(found(users::key())).map(|found| found.record),
            hosts: by_host(PerHost::Host, found(PerHost::Host.all())),
            spares: by_host(PerHost::Volunteer, found(PerHost::Volunteer.all())),
            leaves: by_host(PerHost::Leave, found(PerHost::Leave.all())),
            nominations: by_host(PerHost::Nominate, found(PerHost::Nominate.all())),
            away: by_host(PerHost::Away, found(PerHost::Away.all())),
            quarantined: by_host(PerHost::Quarantine, found(PerHost::Quarantine.all())),
            site: by_host(PerHost::Site, found(PerHost::Site.all())),
            last_seen: by_host(PerHost::LastSeen, found(PerHost::LastSeen.all())),
            members_with_key: found(keys::members()).iter().filter_map(member).collect(),
        }
    }
}

fn one<T: keys::StoredRecord>(list: &[Entry]) -> Option<Versioned<T>> {
    versioned(list.first()?)
}

fn by_host<T: keys::StoredRecord>(kind: PerHost, list: &[Entry]) -> ByHost<T> {
    list.iter().filter_map(|entry| Some((kind.host(&entry.key)?, versioned(entry)?))).collect()
}

fn versioned<T: keys::StoredRecord>(entry: &Entry) -> Option<Versioned<T>> {
    let record = keys::read(&entry.value)?;
    Some(Versioned { record, revision: entry.revision, lease: entry.lease })
}
