//! The cluster as one host sees it: the keys `role` and `cluster` of its status.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Lenient;

/// The present role of this host in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The agent runs standalone. Its store is in its own process.
    Standalone,
    /// The host uses the cluster but never runs etcd (`--no-server`).
    Client,
    /// The host can run etcd but is not a member: a spare.
    Volunteer,
    /// The host's etcd is starting.
    Starting,
    /// The host's etcd is a learner.
    Learner,
    /// The host's etcd is a voter.
    Voter,
    /// The host's etcd is a voter, but currently has no leader.
    Waiting,
    /// The host is leaving the cluster.
    Leaving,
    /// The host was removed from the cluster.
    Removed,
    /// A person has to solve the problem that `reason` describes.
    Blocked,
}

impl Role {
    /// The name of the role in JSON, in metrics and in the fields of log lines.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Standalone => "standalone",
            Role::Client => "client",
            Role::Volunteer => "volunteer",
            Role::Starting => "starting",
            Role::Learner => "learner",
            Role::Voter => "voter",
            Role::Waiting => "waiting",
            Role::Leaving => "leaving",
            Role::Removed => "removed",
            Role::Blocked => "blocked",
        }
    }

    /// How a text for people shows the role called `name`.
    pub fn shown(name: &str) -> &str {
        if name == Role::Volunteer.as_str() { "spare" } else { name }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// One etcd member as the status shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberView {
    /// The member's host name; empty if unknown.
    pub host: String,
    /// The member id, 16 lower-case hex digits.
    pub id: String,
    /// `voter` or `learner`.
    pub role: Lenient<Role>,
    /// The member answers with the right cluster ID and member ID, and reports that it has a
    /// leader.
    pub up: bool,
    /// The member answers with the right cluster ID and member ID. Unlike `up`, this field does not
    /// require the member to have a leader.
    pub answers: bool,
    /// The time at which this host last saw the member start or stop answering. The time is in
    /// seconds since 1970, and is used only for display. It is 0 if it is unknown.
    pub since: u64,
    /// The member is the leader.
    pub leader: bool,
    /// The advertised client URLs.
    pub client: Vec<String>,
    /// The peer URLs.
    pub peer: Vec<String>,
}

/// The cluster as this host sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterView {
    /// The UUID that the cluster got when it was created.
    pub uuid: String,
    /// The host whose etcd is the leader.
    pub leader: Option<String>,
    /// The desired size; `None` until it has been read from the store.
    pub desired: Option<u16>,
    /// More than half of the voters answer and follow one leader.
    pub quorum: bool,
    /// A human-readable remark, such as the reason why the cluster has no quorum.
    pub note: Option<String>,
    /// All members. Voters come first, and each group is sorted by host name.
    pub members: Vec<MemberView>,
}

impl ClusterView {
    /// All voters.
    pub fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.role == Role::Voter)
    }

    /// Whether the cluster is fully healthy: it has a quorum, and all members are voters that are
    /// up. The field `note`, which reports problems, must also be `None`.
    pub fn is_well(&self) -> bool {
        let well = |member: &MemberView| member.role == Role::Voter && member.up;
        self.quorum && self.note.is_none() && self.members.iter().all(well)
    }

    /// Records when each member last changed its state ([`MemberView::since`]). The parameter
    /// `earlier` is the previous view of the cluster. If a member is new, or has started or stopped
    /// answering, its timestamp is set to the current time. All other members keep their timestamps
    /// from the previous view.
    pub fn remember(&mut self, earlier: &ClusterView, now: u64) {
        for member in &mut self.members {
            let known = earlier.members.iter().find(|old| old.id == member.id);
            let same = known.filter(|old| old.answers == member.answers);
            member.since = same.map_or(now, |old| old.since);
        }
    }
}
