//! The cluster at one moment: its records, its members, and the status that each member reports.
//! The controller bases its decisions on this view. The status output also shows this view.
//! Durations, such as how long a member has been down, are tracked in [`super::leader::clocks`].

pub mod last_members;
pub mod records;
pub mod status;

use self::records::{Records, Versioned};
use super::etcd::flags::{self, Version};
use super::records::keys::{
    self, Endpoint, EndpointsRecord, HostRecord, LeaveRecord, MemberRecord, PerHost,
};

/// How many log entries a member may lag behind the leader. A member that lags further does not
/// count as up or ready.
const BEHIND: u64 = 5_000;

/// A placeholder for the leader's ID. It means that a leader exists, but the member's answer does
/// not include the leader's ID.
pub const SOMEBODY: u64 = u64::MAX;

/// The status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
    /// The ID of the leader. It is 0 if there is no leader, and [`SOMEBODY`] if there is a leader
    /// whose ID is unknown.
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

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The status of the etcd member that runs on this host.
    pub own: MemberStatus,
    /// The records that the cluster keeps in the store, such as its desired size. All were read at
    /// the same store revision.
    pub records: Records,
    /// The members.
    pub members: Vec<Member>,
}

impl Topology {
    /// Finds the name of the host on which an etcd member runs. Looks first for a nomination: the
    /// record in which the controller asked a host to start this member. If there is no nomination,
    /// the function uses the member's name. If that name is empty, it uses the member's peer URL.
    pub fn host_of(&self, id: u64) -> String {
        let mut orders = self.records.nominations.iter();
        if let Some((host, _)) = orders.find(|(_, order)| order.record.member == id) {
            return host.clone();
        }
        let Some(member) = self.members.iter().find(|m| m.id == id) else { return String::new() };
        if !member.name.is_empty() {
            return flags::host_of(&member.name).to_owned();
        }
        let has = |one: &HostRecord| one.peer.iter().any(|url| member.peer.contains(url));
        let found = self.records.hosts.iter().find(|(_, one)| has(&one.record));
        found.map(|(host, _)| host.clone()).unwrap_or_default()
    }

    /// The client URL of a member. Before the member has started, etcd lists no client URL for it.
    /// In that case, the URL comes from the [`HostRecord`] of the member's host.
    pub fn url_of(&self, member: &Member) -> Option<String> {
        if let Some(url) = member.client.first() {
            return Some(url.clone());
        }
        self.agent(&self.host_of(member.id))?.client.first().cloned()
    }

    /// The agent that runs on a host.
    pub fn agent(&self, host: &str) -> Option<&HostRecord> {
        self.records.hosts.get(host).map(|one| &one.record)
    }

    /// Whether the member is healthy. A healthy member reports the expected cluster ID and member
    /// ID. It has the same leader and raft term as this host's member, and does not lag far behind.
    pub fn is_fit(&self, member: &Member) -> bool {
        member.status.as_ref().is_some_and(|p| {
            p.cluster == self.own.cluster
                && p.member == member.id
                && p.leader == self.own.leader
                && p.term == self.own.term
                && p.applied.saturating_add(BEHIND) >= self.own.applied
        })
    }

    /// Returns a new record of the voters' client URLs, if the stored record is outdated. The new
    /// list is never empty: with an empty list, clients could not find the cluster.
    pub fn new_endpoints(&self) -> Option<EndpointsRecord> {
        let serves = |m: &&Member| !m.learner && !m.client.is_empty();
        let endpoint = |m: &Member| Endpoint {
            host: self.host_of(m.id),
            member: m.id,
            urls: m.client.clone(),
        };
        let mut list: Vec<Endpoint> = self.members.iter().filter(serves).map(endpoint).collect();
        list.sort();
        let epoch = self.records.cluster.as_ref().map_or(0, |cluster| cluster.epoch);
        let kept = self.records.endpoints.as_ref().map(|one| &one.record);
        let same = kept.is_some_and(|kept| kept.list == list && kept.epoch == epoch);
        let seq = kept.map_or(0, |kept| kept.seq).saturating_add(1);
        let new = EndpointsRecord { v: keys::VERSION, epoch, seq, list };
        (!same && !new.list.is_empty()).then_some(new)
    }

    /// Returns a record for each member whose public key the store does not list yet. The record
    /// holds the hash of that key. The hash comes from the agent on the member's host.
    ///
    /// The result omits a member in these cases:
    ///
    /// - The member is not healthy (see [`Self::is_fit`]).
    /// - The store has no record of an agent on the member's host.
    /// - The member's name does not match the agent's host name and instance ID.
    /// - The agent provides no hash. For example, agents of older quorate versions provide none.
    pub fn to_note(&self) -> Vec<(u64, MemberRecord)> {
        let up = self.members.iter().filter(|member| self.is_fit(member));
        let open = up.filter(|member| !self.records.noted.contains(&member.id));
        open.filter_map(|member| {
            let host = flags::host_of(&member.name);
            let agent = self.agent(host)?;
            let same = member.name == flags::name_of(host, &agent.instance);
            same.then(|| Some((member.id, key_of(host, agent)?)))?
        })
        .collect()
    }

    /// Whether the store has the public key of every member. An agent provides its key only if it
    /// uses member certificates. So `true` means that every member has a member certificate. In
    /// that case, etcd can require member certificates on peer connections without locking any
    /// member out.
    pub fn are_all_noted(&self) -> bool {
        self.members.iter().all(|member| self.records.noted.contains(&member.id))
    }

    /// Returns the store keys that can be deleted: records of former members, and expired leave
    /// requests. The callback `void` tells whether a request has expired.
    pub fn stale(&self, mut void: impl FnMut(&Versioned<LeaveRecord>) -> bool) -> Vec<String> {
        let listed = |id: u64| self.members.iter().any(|m| m.id == id);
        let hosts: Vec<String> = self.members.iter().map(|m| self.host_of(m.id)).collect();
        let Records { nominations, leaves, away, noted, .. } = &self.records;
        let orders = nominations.iter().filter(|(_, order)| !listed(order.record.member));
        let wishes = leaves.iter().filter(|(_, wish)| !listed(wish.record.member) || void(wish));
        let gone = noted.iter().filter(|id| !listed(**id));
        let absent = away.keys().filter(|host| !hosts.contains(host));
        orders
            .map(|(host, _)| PerHost::Nominate.of(host))
            .chain(wishes.map(|(host, _)| PerHost::Leave.of(host)))
            .chain(absent.map(|host| PerHost::Away.of(host)))
            .chain(gone.map(|id| keys::member(*id)))
            .collect()
    }

    /// Whether the store has a leave request for this member.
    pub fn leaves(&self, member: u64) -> bool {
        self.records.leaves.values().any(|wish| wish.record.member == member)
    }

    /// Whether the member's host has reported that the member's etcd data is lost or unusable. A
    /// host reports this by writing a leave request with the reason [`keys::DISK_LOST`].
    pub fn has_discarded(&self, member: u64) -> bool {
        let mut requests = self.records.leaves.values().map(|wish| &wish.record);
        requests.any(|request| request.member == member && request.reason == keys::DISK_LOST)
    }
}

/// Builds the public key record for the member on `host`. Returns `None` if the agent reports no
/// key.
pub fn key_of(host: &str, agent: &HostRecord) -> Option<MemberRecord> {
    let record = MemberRecord { v: keys::VERSION, host: host.into(), key: agent.key.clone() };
    (!agent.key.is_empty()).then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::clocks::tests::{agent, learner, look, voter};

    #[test]
    fn endpoints_are_those_of_all_voters_and_never_empty() {
        let mut seen = look();
        seen.members.extend([learner(2, "h2"), Member { client: Vec::new(), ..voter(3, "h3") }]);
        let first = seen.new_endpoints().expect("a first list");
        let hosts = |list: &EndpointsRecord| -> Vec<String> {
            list.list.iter().map(|e| e.host.clone()).collect()
        };
        assert_eq!((first.seq, hosts(&first)), (1, vec!["h1".to_owned()]));
        seen.records.endpoints = Some(Versioned { record: first, revision: 4, lease: None });
        assert_eq!(seen.new_endpoints(), None, "the same again");
        seen.members[1].learner = false;
        let second = seen.new_endpoints().expect("h2 votes");
        assert_eq!((second.seq, hosts(&second).len()), (2, 2));
        seen.records.cluster.as_mut().unwrap().epoch = 1;
        assert_eq!(seen.new_endpoints().map(|list| list.epoch), Some(1));
        seen.records.endpoints.as_mut().unwrap().record.seq = u64::MAX;
        assert_eq!(seen.new_endpoints().map(|list| list.seq), Some(u64::MAX));
        seen.members.clear();
        assert_eq!(seen.new_endpoints(), None);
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
