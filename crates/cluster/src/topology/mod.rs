//! The cluster at one moment: its records in the store, its members, and the status of each member.
//!
//! The *controller*, the agent that changes the membership, reads a [`Topology`] before each
//! decision. [`crate::leader::clocks`] then adds durations, such as how long a member has been
//! down, and turns it into the input of a membership decision.
//!
//! etcd knows only *members*, which have IDs, while quorate's records are about *hosts*, which have
//! names. The methods here connect the two, and find the records that no longer match the members.

pub mod last_members;
pub mod records;
pub mod status;

use self::records::{Records, Versioned};
use crate::etcd::flags::{self, Version};
use crate::records::keys::{
    self, Endpoint, EndpointsRecord, HostRecord, LeaveRecord, MemberRecord, PerHost,
};

/// How many log entries a healthy member may lag behind the leader.
const MAX_LOG_LAG: u64 = 5_000;

/// Stands for the leader's ID if a member reports that a leader exists, but not which member it is.
pub const UNKNOWN_LEADER: u64 = u64::MAX;

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The status of the etcd member that runs on this host.
    pub local_member: MemberStatus,
    /// The records that the cluster keeps in the store, such as its desired size. All were read at
    /// the same store revision.
    pub records: Records,
    /// etcd's member list, with voters and learners.
    pub members: Vec<Member>,
}

/// A member of etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's ID.
    pub id: u64,
    /// The member's name; empty until the member has started once.
    pub name: String,
    /// The member's peer URLs.
    pub peer: Vec<String>,
    /// The member's client URLs; empty until it has started once.
    pub client: Vec<String>,
    /// The member is a learner.
    pub learner: bool,
    /// The member's status; `None` if the member did not answer, or was not asked.
    pub status: Option<MemberStatus>,
}

/// The status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// The cluster's ID.
    pub cluster: u64,
    /// The member's ID.
    pub member: u64,
    /// The ID of the leader. It is 0 if there is no leader, and [`UNKNOWN_LEADER`] if there is a
    /// leader whose ID is unknown.
    pub leader: u64,
    /// The raft term.
    pub term: u64,
    /// The index of the member's last raft log entry.
    pub index: u64,
    /// The index of the last log entry that the member has applied.
    pub applied: u64,
    /// The member is a learner.
    pub learner: bool,
    /// The version of the member's etcd.
    pub version: Option<Version>,
    /// The size of the member's data on disk.
    pub db_bytes: u64,
    /// The part of `db_bytes` that is in use.
    pub db_used_bytes: u64,
    /// Whether any member of the cluster has run out of space. If so, the store rejects writes.
    pub full: bool,
}

impl Topology {
    /// Finds the member with this ID.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The record of the agent on `host`, if an agent is running there.
    pub fn agent(&self, host: &str) -> Option<&HostRecord> {
        self.records.hosts.get(host).map(|agent| &agent.record)
    }

    /// Finds the name of the host on which a member runs. The name is empty if it is unknown.
    pub fn host_of(&self, id: u64) -> String {
        // A nomination is the record in which the controller asked a host to start this member.
        for (host, nomination) in &self.records.nominations {
            if nomination.record.member == id {
                return host.clone();
            }
        }

        let Some(member) = self.member(id) else { return String::new() };
        if !member.name.is_empty() {
            // A member's name has the form `HOST-ID`.
            return flags::host_of(&member.name).to_owned();
        }

        // A member has no name before its first start, so only its peer URLs identify it.
        for (host, agent) in &self.records.hosts {
            if agent.record.peer.iter().any(|url| member.peer.contains(url)) {
                return host.clone();
            }
        }
        String::new()
    }

    /// The client URL of a member.
    pub fn url_of(&self, member: &Member) -> Option<String> {
        if let Some(url) = member.client.first() {
            return Some(url.clone());
        }

        // etcd lists no client URL before the member's first start, but the agent's record has one.
        let agent = self.agent(&self.host_of(member.id))?;
        agent.client.first().cloned()
    }

    /// Whether the member answers, and keeps up with the member on this host.
    pub fn is_healthy(&self, member: &Member) -> bool {
        let Some(status) = &member.status else { return false };

        let has_expected_ids =
            status.cluster == self.local_member.cluster && status.member == member.id;
        let has_same_leader =
            status.leader == self.local_member.leader && status.term == self.local_member.term;
        let is_caught_up = status.applied.saturating_add(MAX_LOG_LAG) >= self.local_member.applied;
        has_expected_ids && has_same_leader && is_caught_up
    }

    /// Whether the store has a *leave request* for this member: a request to remove it from the
    /// cluster.
    pub fn has_leave_request(&self, member: u64) -> bool {
        self.records.leaves.values().any(|request| request.record.member == member)
    }

    /// Whether the member's host has asked to leave because its etcd data is lost or unusable.
    pub fn has_discarded_data(&self, member: u64) -> bool {
        let mut requests = self.records.leaves.values().map(|request| &request.record);
        requests.any(|request| request.member == member && request.reason == keys::DISK_LOST)
    }

    /// Returns a new record of the voters' client URLs, if the stored record is outdated.
    pub fn updated_endpoints_record(&self) -> Option<EndpointsRecord> {
        let mut list = Vec::new();
        for member in &self.members {
            if !member.learner && !member.client.is_empty() {
                let host = self.host_of(member.id);
                list.push(Endpoint { host, member: member.id, urls: member.client.clone() });
            }
        }
        list.sort();

        // With an empty list, clients could not find the cluster.
        if list.is_empty() {
            return None;
        }

        let epoch = self.records.cluster.as_ref().map_or(0, |cluster| cluster.epoch);
        let stored = self.records.endpoints.as_ref().map(|stored| &stored.record);
        if stored.is_some_and(|stored| stored.list == list && stored.epoch == epoch) {
            return None;
        }
        let seq = stored.map_or(0, |stored| stored.seq).saturating_add(1);
        Some(EndpointsRecord { v: keys::VERSION, epoch, seq, list })
    }

    /// Returns the ID and a new [`MemberRecord`] for each healthy member that has no record yet.
    /// The record holds the hash of the member's public key, which its agent provides.
    pub fn missing_member_records(&self) -> Vec<(u64, MemberRecord)> {
        let mut missing = Vec::new();
        for member in &self.members {
            if !self.is_healthy(member) || self.records.members_with_key.contains(&member.id) {
                continue;
            }

            // The agent's key belongs to the member only if both use the same state directory. That
            // directory's instance ID is part of the member's name.
            let host = flags::host_of(&member.name);
            if let Some(agent) = self.agent(host)
                && member.name == flags::name_of(host, &agent.instance)
                && let Some(record) = member_record(host, agent)
            {
                missing.push((member.id, record));
            }
        }
        missing
    }

    /// Whether the public key of every member except `newcomer` is known. Only agents that use
    /// member certificates provide a key. So if all keys are there, etcd can require such
    /// certificates without locking a member out.
    pub fn knows_keys_of_members_except(&self, newcomer: u64) -> bool {
        // The controller writes the missing records only in a round without a change.
        let unrecorded = self.missing_member_records();
        self.members.iter().all(|member| {
            member.id == newcomer
                || self.records.members_with_key.contains(&member.id)
                || unrecorded.iter().any(|(id, _)| *id == member.id)
        })
    }

    /// Returns the store keys that can be deleted: records of former members, and leave requests
    /// for which `has_expired` returns true.
    pub fn stale_keys(
        &self,
        mut has_expired: impl FnMut(&Versioned<LeaveRecord>) -> bool,
    ) -> Vec<String> {
        let is_former_member = |id: u64| self.member(id).is_none();
        let member_hosts: Vec<String> =
            self.members.iter().map(|member| self.host_of(member.id)).collect();

        let mut stale_keys = Vec::new();
        for (host, nomination) in &self.records.nominations {
            if is_former_member(nomination.record.member) {
                stale_keys.push(PerHost::Nominate.of(host));
            }
        }
        for (host, request) in &self.records.leaves {
            if is_former_member(request.record.member) || has_expired(request) {
                stale_keys.push(PerHost::Leave.of(host));
            }
        }
        // An away record announces a planned absence, which matters only for a member's host.
        for host in self.records.away.keys() {
            if !member_hosts.contains(host) {
                stale_keys.push(PerHost::Away.of(host));
            }
        }
        for &id in &self.records.members_with_key {
            if is_former_member(id) {
                stale_keys.push(keys::member(id));
            }
        }
        stale_keys
    }
}

/// Builds the record of the public key of the member on `host`, if its agent reports a key.
pub fn member_record(host: &str, agent: &HostRecord) -> Option<MemberRecord> {
    if agent.key.is_empty() {
        return None;
    }
    Some(MemberRecord { v: keys::VERSION, host: host.into(), key: agent.key.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::clocks::tests::{agent, learner, look, voter};

    #[test]
    fn endpoints_are_those_of_all_voters_and_never_empty() {
        let mut seen = look();
        seen.members.extend([learner(2, "h2"), Member { client: Vec::new(), ..voter(3, "h3") }]);
        let first = seen.updated_endpoints_record().expect("a first list");
        let hosts = |list: &EndpointsRecord| -> Vec<String> {
            list.list.iter().map(|e| e.host.clone()).collect()
        };
        assert_eq!((first.seq, hosts(&first)), (1, vec!["h1".to_owned()]));
        seen.records.endpoints = Some(Versioned { record: first, revision: 4, lease: None });
        assert_eq!(seen.updated_endpoints_record(), None, "the same again");
        seen.members[1].learner = false;
        let second = seen.updated_endpoints_record().expect("h2 votes");
        assert_eq!((second.seq, hosts(&second).len()), (2, 2));
        seen.records.cluster.as_mut().unwrap().epoch = 1;
        assert_eq!(seen.updated_endpoints_record().map(|list| list.epoch), Some(1));
        seen.records.endpoints.as_mut().unwrap().record.seq = u64::MAX;
        assert_eq!(seen.updated_endpoints_record().map(|list| list.seq), Some(u64::MAX));
        seen.members.clear();
        assert_eq!(seen.updated_endpoints_record(), None);
    }

    #[test]
    fn host_of_a_member_is_known_before_its_first_start() {
        let mut seen = look();
        seen.members.push(Member { name: String::new(), ..learner(2, "h2") });
        assert_eq!(seen.host_of(2), "");
        let (host, mut agent) = agent("h2");
        agent.record.peer = seen.members[1].peer.clone();
        seen.records.hosts.insert(host, agent);
        assert_eq!(seen.host_of(2), "h2");
        assert_eq!(seen.host_of(1), "h1");
        assert_eq!(seen.host_of(9), "");
    }
}
