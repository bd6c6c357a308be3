//! The state of the cluster. `quorate status --json` shows this state under the keys `role`,
//! `reason` and `cluster`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::records::Records;
use super::{Member, SOMEBODY};
use crate::etcd::flags::host_of;
use crate::member_id::show_id;
use crate::quorum::{Votes, quorum};
use crate::time;
use quorate_base::ident::{Lenient, counted};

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
    /// The name of the role, as the status shows it.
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

    /// How a status shows the role called `name`. Scripts match the name, so it stays in front of
    /// the book's word.
    #[doc(hidden)]
    pub fn shown(name: &str) -> &str {
        if name == Role::Volunteer.as_str() { "volunteer (spare)" } else { name }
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

impl MemberView {
    /// Creates the view of a member that has not been probed yet.
    pub fn silent(member: &Member) -> MemberView {
        MemberView {
            host: host_of(&member.name).into(),
            id: show_id(member.id),
            role: if member.learner { Role::Learner } else { Role::Voter }.into(),
            up: false,
            answers: false,
            since: 0,
            leader: false,
            client: member.client.clone(),
            peer: member.peer.clone(),
        }
    }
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
    /// Creates the view from the answers of all members.
    pub fn of(members: &[Member]) -> ClusterView {
        let leader = leader(members);
        let mut view = ClusterView::default();
        for member in members {
            view.members.push(MemberView {
                up: member.status.as_ref().is_some_and(|status| status.leader != 0),
                answers: member.status.is_some(),
                leader: leader == Some(member.id),
                ..MemberView::silent(member)
            });
        }
        view.members.sort_by_key(|one| (one.role == Role::Learner, one.host.clone()));
        view.leader = view.members.iter().find(|one| one.leader).map(|one| one.host.clone());
        let up = view.voters().filter(|one| one.up).count();
        view.quorum = leader.is_some() && Votes { up, ..view.votes() }.has_quorum();
        view
    }

    /// Copies the cluster's desired size and UUID from the store's records into this view. Also
    /// fills in the leader if it is still unknown.
    pub fn add_records(&mut self, records: &Records) {
        if let Some(size) = &records.size {
            self.desired = Some(size.record.n);
        }
        if let Some(cluster) = &records.cluster {
            self.uuid.clone_from(&cluster.uuid);
        }
        // Some members do not report the leader's ID. If the leader is still unknown, use the
        // controller's host, because the controller always runs on the same host as the leader.
        if let Some(controller) = records.controller.as_ref().map(|one| &one.record)
            && self.leader.is_none()
        {
            let id = show_id(controller.member);
            self.members.iter_mut().filter(|one| one.id == id).for_each(|one| one.leader = true);
            self.leader = Some(controller.host.clone());
        }
    }

    /// All voters.
    pub fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|one| one.role == Role::Voter)
    }

    /// The number of voters, and how many of them answer.
    pub fn votes(&self) -> Votes {
        let up = self.voters().filter(|one| one.answers).count();
        Votes { voters: self.voters().count(), up }
    }

    /// Whether the cluster is fully healthy: it has a quorum, and all members are voters that are
    /// up. The field `note`, which reports problems, must also be `None`.
    pub fn is_well(&self) -> bool {
        let well = |one: &MemberView| one.role == Role::Voter && one.up;
        self.quorum && self.note.is_none() && self.members.iter().all(well)
    }

    /// Records when each member last changed its state ([`MemberView::since`]). The parameter
    /// `earlier` is the previous view of the cluster. If a member is new, or has started or stopped
    /// answering, its timestamp is set to the current time. All other members keep their timestamps
    /// from the previous view.
    pub fn remember(&mut self, earlier: &ClusterView, now: u64) {
        for member in &mut self.members {
            let known = earlier.members.iter().find(|one| one.id == member.id);
            let same = known.filter(|one| one.answers == member.answers);
            member.since = same.map_or(now, |one| one.since);
        }
    }

    /// Returns a note about unreachable voters, or `None` if there is nothing to report. The note
    /// says which voters are missing and since when. If too few voters remain to form a quorum, the
    /// note also says how many more are needed and how to recover.
    pub fn missing(&self) -> Option<String> {
        let Votes { voters, up: present } = self.votes();
        let gone: Vec<String> = self
            .voters()
            .filter(|one| !one.answers)
            .map(|one| match one.since {
                0 => one.host.clone(),
                since => format!("{} since {}", one.host, time::clock(since)),
            })
            .collect();
        let needed = quorum(voters);
        let missing = gone.join(", ");
        let state = format!("{present} of {} up", counted(voters, "voter"));
        if voters == 0 || (gone.is_empty() && self.quorum) {
            return None;
        }
        if self.quorum {
            return Some(format!("{state} (missing {missing})"));
        }
        if present >= needed {
            return Some(format!(
                "waiting for a leader: {state}, but no leader has been elected yet"
            ));
        }
        Some(format!(
            "waiting for quorum: {state}, {} more needed (missing {missing}); the last known \
             configuration stays applied; if the missing voters will not return, run `quorate \
             cluster recover --lost-quorum`",
            needed - present
        ))
    }
}

/// Returns the leader's ID. If the members disagree, the most frequently reported ID wins.
fn leader(members: &[Member]) -> Option<u64> {
    let mut named: BTreeMap<u64, usize> = BTreeMap::new();
    for status in members.iter().filter_map(|one| one.status.as_ref()) {
        *named.entry(status.leader).or_default() += usize::from(status.leader != 0);
    }
    let (leader, _) =
        named.into_iter().max_by_key(|(_, count)| *count).filter(|(id, _)| *id != 0)?;
    let mut voters = members.iter().filter(|one| !one.learner);
    match (leader, voters.next(), voters.next()) {
        (SOMEBODY, Some(only), None) => Some(only.id),
        _ => Some(leader),
    }
}

/// The status of this host in its cluster. The fields become keys in the output of
/// `quorate status --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterStatus {
    /// The role of this host.
    pub role: Role,
    /// Why the host is waiting, blocked or otherwise not in its normal role, in one sentence.
    pub reason: Option<String>,
    /// The ID that identifies this agent. It is stored in the state directory.
    pub instance: String,
    /// The version of the etcd program, if this host runs or could run one.
    pub etcd: Option<String>,
    /// The state of the cluster; `None` until this host has seen a cluster.
    pub cluster: Option<ClusterView>,
}

impl ClusterStatus {
    /// Creates the initial status, which has no information about etcd or the cluster yet.
    pub fn new(role: Role, instance: &str) -> Self {
        ClusterStatus { role, reason: None, instance: instance.into(), etcd: None, cluster: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(answers: &[bool], quorum: bool) -> ClusterView {
        let member = |(n, answers): (usize, &bool)| MemberView {
            host: format!("h{}", n + 1),
            id: n.to_string(),
            role: Role::Voter.into(),
            up: *answers && quorum,
            answers: *answers,
            since: 37_860 + n as u64 * 60,
            leader: false,
            client: Vec::new(),
            peer: Vec::new(),
        };
        let members = answers.iter().enumerate().map(member).collect();
        ClusterView { quorum, members, ..ClusterView::default() }
    }

    #[test]
    fn missing_voters_are_reported_with_a_remedy() {
        assert_eq!(view(&[true, true, true], true).missing(), None);
        let one = view(&[true, true, false], true).missing();
        assert_eq!(one.as_deref(), Some("2 of 3 voters up (missing h3 since 10:33 UTC)"));
        let lost = view(&[true, false, false], false).missing();
        assert_eq!(
            lost.as_deref(),
            Some(
                "waiting for quorum: 1 of 3 voters up, 1 more needed (missing h2 since 10:32 UTC, \
                 h3 since 10:33 UTC); the last known configuration stays applied; if the missing \
                 voters will not return, run `quorate cluster recover --lost-quorum`"
            )
        );
        let election = view(&[true, true, false], false).missing();
        assert_eq!(
            election.as_deref(),
            Some("waiting for a leader: 2 of 3 voters up, but no leader has been elected yet")
        );
    }

    #[test]
    fn cluster_is_well_if_all_members_vote_and_answer() {
        assert!(view(&[true, true, true], true).is_well());
        assert!(!view(&[true, true, false], true).is_well());
        assert!(!view(&[true, true, true], false).is_well());
        let learning = |mut view: ClusterView| {
            view.members[0].role = Role::Learner.into();
            view
        };
        assert!(!learning(view(&[true, true], true)).is_well());
        let noted = ClusterView { note: Some("full".into()), ..view(&[true], true) };
        assert!(!noted.is_well());
    }

    #[test]
    fn member_keeps_its_time_of_loss_until_it_answers() {
        let mut next = view(&[true, false], true);
        let mut earlier = next.clone();
        earlier.members[1].since = 7;
        next.remember(&earlier, 99);
        assert_eq!((next.members[0].since, next.members[1].since), (37_860, 7));
        next.members[1].answers = true;
        next.remember(&earlier, 99);
        assert_eq!(next.members[1].since, 99);
    }
}
