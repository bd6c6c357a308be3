//! The state of the cluster. `quorate status --json` shows this state under the keys `role`,
//! `reason` and `cluster`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::records::Records;
use super::{Member, UNKNOWN_LEADER};
use crate::etcd::flags::host_of;
use crate::member_id::show_id;
use crate::quorum::{Votes, quorum};
use crate::time;
use quorate_base::ident::counted;
pub use quorate_protocol::status::{ClusterView, MemberView, Role};

/// Creates the view of a member that has not been probed yet.
pub fn silent_member(member: &Member) -> MemberView {
    MemberView {
        host: host_of(&member.name).into(),
        id: show_id(member.id),
        role: if member.learner { Role::Learner } else { Role::Voter }.into(),
        client: member.client.clone(),
        peer: member.peer.clone(),
        ..MemberView::default()
    }
}

/// Creates the view from the answers of all members.
pub fn view_of(members: &[Member]) -> ClusterView {
    let leader = leader(members);
    let mut view = ClusterView::default();
    for member in members {
        view.members.push(MemberView {
            up: member.status.as_ref().is_some_and(|status| status.leader != 0),
            answers: member.status.is_some(),
            leader: leader == Some(member.id),
            ..silent_member(member)
        });
    }
    view.members.sort_by_key(|one| (one.role == Role::Learner, one.host.clone()));
    view.leader = view.members.iter().find(|one| one.leader).map(|one| one.host.clone());
    let up = view.voters().filter(|one| one.up).count();
    view.quorum = leader.is_some() && Votes { up, ..votes_of(&view) }.has_quorum();
    view
}

/// Copies the cluster's desired size and UUID from the store's records into the view. Also
/// fills in the leader if it is still unknown.
pub fn add_records(view: &mut ClusterView, records: &Records) {
    if let Some(size) = &records.size {
        view.desired = Some(size.record.n);
    }
    if let Some(cluster) = &records.cluster {
        view.uuid.clone_from(&cluster.uuid);
    }
    // Some members do not report the leader's ID. If the leader is still unknown, use the
    // controller's host, because the controller always runs on the same host as the leader.
    if let Some(controller) = records.controller.as_ref().map(|one| &one.record)
        && view.leader.is_none()
    {
        let id = show_id(controller.member);
        view.members.iter_mut().filter(|one| one.id == id).for_each(|one| one.leader = true);
        view.leader = Some(controller.host.clone());
    }
}

/// The number of voters, and how many of them answer.
pub fn votes_of(view: &ClusterView) -> Votes {
    let up = view.voters().filter(|one| one.answers).count();
    Votes { voters: view.voters().count(), up }
}

/// Returns a note about unreachable voters, or `None` if there is nothing to report. The note
/// says which voters are missing and since when. If too few voters remain to form a quorum, the
/// note also says how many more are needed and how to recover.
pub fn missing_voters(view: &ClusterView) -> Option<String> {
    let Votes { voters, up: present } = votes_of(view);
    let gone: Vec<String> = view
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
    if voters == 0 || (gone.is_empty() && view.quorum) {
        return None;
    }
    if view.quorum {
        return Some(format!("{state} (missing {missing})"));
    }
    if present >= needed {
        return Some(format!("waiting for a leader: {state}, but no leader has been elected yet"));
    }
    Some(format!(
        "waiting for quorum: {state}, {} more needed (missing {missing}); the last known \
         configuration stays applied; if the missing voters will not return, run `quorate \
         cluster recover --lost-quorum`",
        needed - present
    ))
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
        (UNKNOWN_LEADER, Some(only), None) => Some(only.id),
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
    /// Why this host cannot use its store until an operator acts. The JSON has it as a problem.
    #[serde(skip)]
    pub lockout: Option<String>,
}

impl ClusterStatus {
    /// Creates the initial status, which has no information about etcd or the cluster yet.
    pub fn new(role: Role, instance: &str) -> Self {
        ClusterStatus {
            role,
            reason: None,
            instance: instance.into(),
            etcd: None,
            cluster: None,
            lockout: None,
        }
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
        assert_eq!(missing_voters(&view(&[true, true, true], true)), None);
        let one = missing_voters(&view(&[true, true, false], true));
        assert_eq!(one.as_deref(), Some("2 of 3 voters up (missing h3 since 10:33 UTC)"));
        let lost = missing_voters(&view(&[true, false, false], false));
        assert_eq!(
            lost.as_deref(),
            Some(
                "waiting for quorum: 1 of 3 voters up, 1 more needed (missing h2 since 10:32 UTC, \
                 h3 since 10:33 UTC); the last known configuration stays applied; if the missing \
                 voters will not return, run `quorate cluster recover --lost-quorum`"
            )
        );
        let election = missing_voters(&view(&[true, true, false], false));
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
