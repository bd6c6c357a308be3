//! Builds the report of `quorate cluster status`. The report lists every host and etcd member, and
//! the current membership change. It also explains why a host has not changed its role yet.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::etcd::flags::Version;
use super::leader::explanation::{Explanation, WaitingHost};
use super::member_id::{parse_id, show_id};
use super::records::keys::{self, ChangeRecord};
use super::time;
use super::topology::MemberStatus;
use super::topology::records::Records;
use super::topology::status::{ClusterStatus, ClusterView, MemberView, Role, votes_of};
use quorate_base::ident::counted;

pub mod text;

/// The cluster status report, in format version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The format version ([`super::records::keys::VERSION`]).
    pub v: u32,
    /// The time when the report was made, in seconds since 1970.
    pub at: u64,
    /// The host whose agent was asked. Empty on a machine without an agent.
    pub host: String,
    /// The role of the reporting host.
    pub role: Role,
    /// Why the host is waiting, blocked or otherwise not in its normal role.
    pub reason: Option<String>,
    /// The instance ID of the host's state directory.
    pub instance: String,
    /// The version of the host's etcd program.
    pub etcd: Option<String>,
    /// The state of the cluster; `None` until the host has seen a cluster.
    pub cluster: Option<Cluster>,
}

/// The part of a report that describes the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The UUID of the cluster.
    pub uuid: String,
    /// The time when the cluster was created, in seconds since 1970.
    pub created: Option<u64>,
    /// How many times the cluster was recovered from a lost quorum.
    pub epoch: Option<u64>,
    /// The desired number of voters. `None` until the agent has read the number from the store.
    pub desired: Option<u16>,
    /// The number of voters.
    pub voters: usize,
    /// How many voters answer.
    pub up: usize,
    /// More than half of the voters follow one leader.
    pub quorum: bool,
    /// How many more voters can fail before the quorum is lost; `None` if there is no quorum.
    pub tolerance: Option<usize>,
    /// The host whose etcd is the leader.
    pub leader: Option<String>,
    /// The host whose agent is the controller, and therefore decides on membership changes.
    pub decides: Option<String>,
    /// The current membership change.
    pub pending: Option<ChangeRecord>,
    /// One entry for each host that has an agent or an etcd member. Voters come first, then
    /// learners, then hosts with other roles.
    pub hosts: Vec<HostReport>,
    /// A warning for the operator about the whole cluster, for example that no member answers.
    pub note: Option<String>,
    /// Whether reading the store succeeded. After a failure, the report lists only the etcd
    /// members.
    pub readable: bool,
    /// A summary of what the hosts may write to the store. `None` while authentication is disabled.
    #[serde(default)]
    pub protected: Option<String>,
    /// The members whose etcd is known not to enforce permissions. Empty while authentication is
    /// disabled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfixed: Vec<String>,
    /// The members whose etcd has a known way to bypass permissions, including those in `unfixed`.
    /// Empty while authentication is disabled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vulnerable: Vec<String>,
    /// The voters that lack the program for restoring a snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cannot_restore: Vec<String>,
    /// When each offline host was last seen, in seconds since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_seen: BTreeMap<String, u64>,
}

/// Returns a warning if the etcd of a member lets hosts bypass their permissions.
pub fn permission_warning(hosts: &[HostReport]) -> Option<String> {
    let name = |host: &HostReport| Some(format!("{} (etcd {})", host.host, host.etcd_version()?));
    let names: Vec<String> =
        hosts.iter().filter(|host| host.is_unfixed()).filter_map(name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "because of CVE-2026-33343, any host may be able to bypass its permissions through {}; \
             install etcd 3.4.44, 3.5.30, 3.6.11 or a later patch release on every member",
            names.join(", ")
        )
    })
}

/// Returns a remark if the version of a member's etcd is unknown, usually because it is down.
pub fn unknown_versions(hosts: &[HostReport]) -> Option<String> {
    let unknown = hosts.iter().filter(|it| it.member.is_some() && it.etcd_version().is_none());
    let names: Vec<&str> = unknown.map(|host| host.host.as_str()).collect();
    (!names.is_empty()).then(|| format!("the version of etcd on {} is unknown", names.join(", ")))
}

/// The part of the status report that describes one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    /// The host name; empty for a member whose host is unknown.
    pub host: String,
    /// The host's role; `None` if that is not known.
    pub role: Option<Role>,
    /// The host's agent; `None` if no agent has registered this host name in the store.
    pub agent: Option<AgentReport>,
    /// The host's etcd; `None` if the host is not a member.
    pub member: Option<MemberReport>,
    /// Remarks that explain the host's role, for example why it is not a voter yet.
    pub why: Vec<String>,
}

impl HostReport {
    /// The version of the running etcd. If it does not say, the version that its agent has found.
    fn etcd_version(&self) -> Option<Version> {
        let running = self.member.as_ref().and_then(|member| member.health.as_ref());
        let running = running.and_then(|health| Version::parse(&health.version));
        running.or_else(|| Version::parse(self.agent.as_ref()?.etcd.as_deref()?))
    }

    /// Whether the host is a member whose etcd is known not to enforce permissions.
    fn is_unfixed(&self) -> bool {
        self.member.is_some() && self.etcd_version().is_some_and(|it| !it.enforces_permissions())
    }

    /// Whether the host is a member whose etcd lacks a security fix.
    fn is_vulnerable(&self) -> bool {
        self.member.is_some() && self.etcd_version().is_some_and(Version::has_known_vulnerability)
    }
}

/// The part of the status report that describes the agent on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentReport {
    /// The agent's version.
    pub version: String,
    /// The time when the agent was started, in seconds since 1970.
    pub started: u64,
    /// The agent's process ID.
    pub pid: u32,
    /// The version of the agent's etcd program; `None` if the agent never runs etcd.
    pub etcd: Option<String>,
}

/// The etcd member that a host runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The etcd member ID, as 16 hex digits.
    pub id: String,
    /// Whether the member answers and reports that it has a leader.
    pub up: bool,
    /// The member is the leader.
    pub leader: bool,
    /// The time when the reporting host last saw the member go up or down, in seconds since 1970.
    /// It is 0 if it is unknown.
    pub since: u64,
    /// The status that the member reports; `None` if it does not answer.
    pub health: Option<Health>,
    /// The URLs for clients.
    pub client: Vec<String>,
    /// This member's peer URLs.
    pub peer: Vec<String>,
}

/// The status that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The version of the member's etcd.
    pub version: String,
    /// The raft term that the member is in.
    pub term: u64,
    /// The index of the member's last log entry.
    pub index: u64,
    /// The index of the last log entry that the member has applied.
    pub applied: u64,
    /// The highest log index among all members, minus this member's `applied` index.
    pub lag: u64,
    /// The size of the member's data. It is 0 if the member tells that only to voters.
    pub db_bytes: u64,
    /// How many bytes of the member's database are in use.
    pub db_used_bytes: u64,
}

impl Health {
    /// Converts a member's status into the form used in the report. `longest` is the highest log
    /// index among all members.
    fn new(status: &MemberStatus, longest: u64) -> Health {
        Health {
            version: status.version.map(|version| version.to_string()).unwrap_or_default(),
            term: status.term,
            index: status.index,
            applied: status.applied,
            // Some members tell their position only to `root`. Such a member is up only in sync.
            lag: if status.index == 0 { 0 } else { longest.saturating_sub(status.applied) },
            db_bytes: status.db_bytes,
            db_used_bytes: status.db_used_bytes,
        }
    }
}

/// The input for a report. The reporting agent collects this data.
pub struct Facts<'a> {
    /// Seconds since 1970.
    pub now: u64,
    /// The reporting agent's host.
    pub host: &'a str,
    /// The reporting agent's own status.
    pub status: &'a ClusterStatus,
    /// The status of each member that answers, by id.
    pub members: &'a BTreeMap<String, MemberStatus>,
    /// The records in the store, if they could be read.
    pub records: Option<&'a Records>,
}

/// Creates the report from the facts.
pub fn assemble(facts: &Facts<'_>) -> Report {
    let status = facts.status;
    Report {
        v: keys::VERSION,
        at: facts.now,
        host: facts.host.into(),
        role: status.role,
        reason: status.reason.clone(),
        instance: status.instance.clone(),
        etcd: status.etcd.clone(),
        cluster: status.cluster.as_ref().map(|view| cluster(facts, view)),
    }
}

fn cluster(facts: &Facts<'_>, view: &ClusterView) -> Cluster {
    let records = facts.records.cloned().unwrap_or_default();
    let votes = votes_of(view);
    let readable = facts.records.is_some();
    let unread = "the store does not answer, so only etcd members are shown".to_owned();
    let hosts = hosts(facts, view, &records);
    let protected = protected(view, &records, &hosts);
    let unfixed = hosts.iter().filter(|host| protected.is_some() && host.is_unfixed());
    let unfixed = unfixed.map(|host| host.host.clone()).collect();
    let vulnerable = hosts.iter().filter(|host| protected.is_some() && host.is_vulnerable());
    let vulnerable = vulnerable.map(|host| host.host.clone()).collect();
    Cluster {
        uuid: view.uuid.clone(),
        created: records.cluster.as_ref().map(|one| one.created),
        epoch: records.cluster.as_ref().map(|one| one.epoch),
        desired: records.size.as_ref().map(|one| one.record.n).or(view.desired),
        voters: votes.voters,
        up: votes.up,
        quorum: view.quorum,
        tolerance: view.quorum.then(|| votes.tolerance()),
        leader: view.leader.clone(),
        decides: records.controller.as_ref().map(|one| one.record.host.clone()),
        pending: records.change.as_ref().map(|one| one.record.clone()),
        hosts,
        note: view.note.clone().or_else(|| (!readable).then_some(unread)),
        readable,
        protected,
        unfixed,
        vulnerable,
        cannot_restore: voters_without_restore_tool(view, &records),
        last_seen: records.offline(),
    }
}

fn voters_without_restore_tool(view: &ClusterView, records: &Records) -> Vec<String> {
    let mut names = Vec::new();
    for voter in view.voters() {
        if records.hosts.get(&voter.host).is_some_and(|host| host.record.lacks_restore_tool) {
            names.push(voter.host.clone());
        }
    }
    names.sort_unstable();
    names
}

/// Describes what the hosts may write to the store. Returns `None` if authentication is disabled.
/// Members may write everything: they have etcd's data and the CA's key, so they could bypass any
/// limit.
fn protected(view: &ClusterView, records: &Records, hosts: &[HostReport]) -> Option<String> {
    records.auth.as_ref().filter(|auth| auth.on)?;
    if let Some(warning) = permission_warning(hosts) {
        return Some(format!("not protected: {warning}"));
    }
    let members: Vec<&str> = view.members.iter().map(|one| one.host.as_str()).collect();
    let others = records.hosts.keys().filter(|host| !members.contains(&host.as_str())).count();
    let rights = match others {
        0 => "not restricted: every host is a member, and members may write everything".to_owned(),
        _ => format!(
            "{} may write everything; every other host may write only its own keys and those of \
             `kv` resources",
            counted(members.len(), "member")
        ),
    };
    match unknown_versions(hosts) {
        Some(remark) => Some(format!("{rights} ({remark})")),
        None => Some(rights),
    }
}

fn hosts(facts: &Facts<'_>, view: &ClusterView, records: &Records) -> Vec<HostReport> {
    let longest = facts.members.values().map(|one| one.index).max().unwrap_or_default();
    let mut hosts: Vec<HostReport> = Vec::new();
    for member in &view.members {
        let name = named(member, records);
        let mut host = blank(&name, records);
        host.role = member.role.known();
        host.member = Some(MemberReport {
            id: member.id.clone(),
            up: member.up,
            leader: member.leader,
            since: member.since,
            health: facts.members.get(&member.id).map(|status| Health::new(status, longest)),
            client: member.client.clone(),
            peer: member.peer.clone(),
        });
        hosts.push(host);
    }
    for name in records.hosts.keys().chain(records.spares.keys()) {
        if hosts.iter().all(|one| one.host != *name) {
            hosts.push(blank(name, records));
        }
    }
    if !facts.host.is_empty() && hosts.iter().all(|one| one.host != facts.host) {
        hosts.push(blank(facts.host, records));
    }
    let held =
        Explanation::current(records).map(|explanation| explanation.held).unwrap_or_default();
    for host in &mut hosts {
        if host.host == facts.host && host.member.is_none() {
            host.role = Some(facts.status.role);
        }
        host.why = reasons(host, facts, records, &held);
    }
    hosts.sort_by_key(|one| (one.role.map_or(9, rank), one.host.clone()));
    hosts
}

/// Returns the host name of a member. The function looks for the member's nomination (the record
/// that asked its host to start etcd). If there is none, the host name is taken from the etcd
/// member name.
fn named(member: &MemberView, records: &Records) -> String {
    let ordered =
        records.nominations.iter().find(|(_, order)| show_id(order.record.member) == member.id);
    ordered.map_or_else(|| member.host.clone(), |(host, _)| host.clone())
}

fn rank(role: Role) -> u8 {
    match role {
        Role::Voter => 0,
        Role::Learner => 1,
        Role::Starting => 2,
        Role::Volunteer => 3,
        _ => 4,
    }
}

/// Builds a host's entry in the report from the records in the store. The field `member` stays
/// empty.
fn blank(name: &str, records: &Records) -> HostReport {
    let agent = records.hosts.get(name).map(|one| &one.record).map(|record| AgentReport {
        version: record.version.clone(),
        started: record.started,
        pid: record.pid,
        etcd: record.etcd.clone(),
    });
    let client = agent.as_ref().is_some_and(|agent| agent.etcd.is_none());
    let role = if records.nominations.contains_key(name) {
        Some(Role::Starting)
    } else if client {
        Some(Role::Client)
    } else {
        records.spares.contains_key(name).then_some(Role::Volunteer)
    };
    HostReport { host: name.into(), role, agent, ..HostReport::default() }
}

/// Returns remarks that explain a host's role, for example why the host is not a voter yet. The
/// list starts with the remarks from the controller.
fn reasons(
    host: &HostReport,
    facts: &Facts<'_>,
    records: &Records,
    held: &[WaitingHost],
) -> Vec<String> {
    let mut why: Vec<String> = Vec::new();
    let held = held.iter().filter(|one| one.host == host.host);
    why.extend(held.map(|one| one.reason.clone()));
    if let Some(leave) = records.leaves.get(&host.host).map(|one| &one.record)
        && host.member.as_ref().is_some_and(|member| parse_id(&member.id) == Some(leave.member))
    {
        why.push(format!("will be removed ({})", leave.reason));
    }
    if let Some(away) = records.away.get(&host.host).map(|one| &one.record) {
        let span = time::span(away.seconds);
        why.push(format!("planned absence of {span} ({})", away.why));
    }
    let up = host.member.as_ref().is_some_and(|member| member.up);
    if facts.records.is_some() && up && host.agent.is_none() {
        why.push("its etcd answers, but its agent is not connected to the cluster".to_owned());
    }
    if host.role == Some(Role::Client) {
        why.push("client (--no-server, or no etcd program)".to_owned());
    }
    if host.host == facts.host {
        why.extend(facts.status.reason.clone());
    }
    why
}

#[cfg(test)]
mod tests;
