//! Tracks a membership change from start to end. Each change has a record in the store, called a
//! ticket. When the controller requests a change, etcd's response can be lost. The controller
//! therefore checks the member list to learn whether the change was made.

use std::time::Duration;

use super::decide::{self, Action, DecisionInput, RemovalReason};
use super::writes::ClosingUpdates;
use crate::etcd::flags;
use crate::records::keys::{
    self, ChangeKind, ChangeRecord, HistoryRecord, MemberRecord, NominateRecord, QuarantineRecord,
};
use crate::topology::{Member, Topology, member_record};

/// How many seconds a host must wait after a failed join: the initial value and the maximum. The
/// wait doubles with each failure.
const QUARANTINE: (u64, u64) = (10, 600);
/// The text that marks a membership change as completed in the cluster's history.
pub const DONE: &str = "done";
/// The text that marks a membership change as cancelled in the cluster's history.
pub const CANCELLED: &str = "called off";

/// The next step for a membership change that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TicketOutcome {
    /// The change was made, so its ticket ([`ChangeRecord`]) can be closed. If a member was added,
    /// this variant holds a [`NominateRecord`]. That record asks the new member's host to start
    /// etcd.
    Done(Option<NominateRecord>),
    /// The change is no longer possible or allowed.
    Cancel,
    /// The member list does not show the change yet, so send the request to etcd (possibly again).
    Send,
}

/// Creates the ticket for `action`. A ticket is the record in the store that describes a membership
/// change in progress. Only adding, promoting or removing a member needs a ticket. For any other
/// action, returns `None`.
pub fn new_ticket(
    action: &Action,
    seen: &Topology,
    by: &str,
    now_seconds: u64,
) -> Option<ChangeRecord> {
    let (kind, host, member, why) = match action {
        Action::MoveLeader { .. } => return None,
        Action::AddLearner { host } => {
            (ChangeKind::Add, host.clone(), 0, "the cluster needs more voters")
        }
        Action::Promote { id } => (ChangeKind::Promote, seen.host_of(*id), *id, "it is ready"),
        Action::Remove { id, why } => (ChangeKind::Remove, seen.host_of(*id), *id, *why),
    };
    let peer = seen.records.spares.get(&host).map(|offer| offer.record.peer.clone());
    Some(ChangeRecord {
        v: keys::VERSION,
        seq: seen.records.revision,
        kind,
        host,
        member,
        peer: peer.unwrap_or_default(),
        by: by.to_owned(),
        started: now_seconds,
        why: why.into(),
        deadline: keys::change_deadline(),
    })
}

/// Plans the membership change that follows a learner's promotion to voter. If the cluster still
/// needs more voters, returns the [`ChangeRecord`] for adding the next learner. The function
/// predicts the cluster's state after the promotion, so the controller need not read the cluster
/// again.
pub fn follow_up_change(
    promotion: &ChangeRecord,
    seen: &Topology,
    observation: &DecisionInput,
    now_seconds: u64,
) -> Option<ChangeRecord> {
    if promotion.kind != ChangeKind::Promote {
        return None;
    }
    let action = decide::decide(&observation.after_promotion(promotion.member)).action?;
    if !matches!(action, Action::AddLearner { .. }) {
        return None;
    }
    let next = new_ticket(&action, seen, &promotion.by, now_seconds)?;
    // Each change needs a higher `seq` than the one before. Normally `seq` is the store revision at
    // which the controller read the cluster, say 100. The promotion and the addition of the learner
    // are planned from the same read, so both would get 100. Give the addition 101 instead.
    //
    // The next change will get a `seq` above 101, for the following reason. The controller writes
    // to the store at the start and at the end of the promotion. These two writes raise the
    // revision to at least 102 before the controller reads the cluster again.
    Some(ChangeRecord { seq: promotion.seq + 1, ..next })
}

/// Decides whether the unfinished membership change in `ticket` is done, must be cancelled, or must
/// be sent to etcd. `age` is the time since this controller first saw the change.
pub fn check_ticket(
    seen: &Topology,
    ticket: &ChangeRecord,
    observation: &DecisionInput,
    age: Duration,
) -> TicketOutcome {
    let by_id = seen.members.iter().find(|m| m.id == ticket.member);
    let by_url = seen.members.iter().find(|m| m.peer == ticket.peer);
    match (ticket.kind, by_id, by_url) {
        (ChangeKind::Add, _, Some(member)) => {
            return TicketOutcome::Done(Some(build_nomination(
                seen,
                ticket,
                member.id,
                &seen.members,
            )));
        }
        (ChangeKind::Promote, Some(member), _) if !member.learner => {
            return TicketOutcome::Done(None);
        }
        (ChangeKind::Promote, None, _) => return TicketOutcome::Cancel,
        (ChangeKind::Remove, None, _) => return TicketOutcome::Done(None),
        _ => {}
    }
    // Do not add a host that has withdrawn its offer to run etcd: no agent would start the new
    // member.
    let gone = ticket.kind == ChangeKind::Add && !seen.records.spares.contains_key(&ticket.host);
    let late = age > Duration::from_secs(ticket.deadline);
    if late || gone || !observation.is_still_safe(ticket.kind, ticket.member) {
        return TicketOutcome::Cancel;
    }
    TicketOutcome::Send
}

/// Creates the nomination: the record that tells an added host to start etcd. The nomination
/// includes the list of all members.
pub fn build_nomination(
    seen: &Topology,
    ticket: &ChangeRecord,
    id: u64,
    members: &[Member],
) -> NominateRecord {
    let offer = seen.records.spares.get(&ticket.host);
    let instance = offer.map(|offer| offer.record.instance.as_str()).unwrap_or_default();
    let own = flags::name_of(&ticket.host, instance);
    let list = members.iter().map(|m| (m.id, m.peer.as_slice()));
    let cluster = seen.records.cluster.as_ref();
    NominateRecord {
        v: keys::VERSION,
        seq: ticket.seq,
        member: id,
        uuid: cluster.map(|one| one.uuid.clone()).unwrap_or_default(),
        token: cluster.map(|one| one.token.clone()).unwrap_or_default(),
        initial_cluster: flags::initial_cluster(list, (id, &own)),
        members_only: seen.knows_keys_of_members_except(id) && noted(seen, &ticket.host).is_some(),
    }
}

/// Returns the additional updates to the store at the end of a membership change:
///
/// - After a member was added, a [`NominateRecord`] asks its host to start etcd.
/// - After a failed learner was removed, a [`QuarantineRecord`] delays its host's next attempt.
/// - After a promotion, the host's earlier failures are cleared.
pub fn closing_updates(
    seen: &Topology,
    ticket: &ChangeRecord,
    order: Option<NominateRecord>,
) -> ClosingUpdates {
    let failure = RemovalReason::FAILURES.into_iter().any(|lost| lost.why() == ticket.why);
    let quarantine = (ticket.kind == ChangeKind::Remove && failure).then(|| {
        let earlier =
            seen.records.quarantined.get(&ticket.host).map_or(0, |kept| kept.record.fails);
        let doubled = QUARANTINE.0.saturating_mul(1 << earlier.min(20));
        QuarantineRecord {
            v: keys::VERSION,
            seconds: doubled.min(QUARANTINE.1),
            fails: earlier.saturating_add(1),
            why: ticket.why.clone(),
        }
    });
    let absolved = ticket.kind == ChangeKind::Promote;
    let noted = order.as_ref().and_then(|order| Some((order.member, noted(seen, &ticket.host)?)));
    ClosingUpdates { order, noted, quarantine, absolved, next: None }
}

/// Creates the [`MemberRecord`] for a joining host. The record holds a hash of the host's public
/// key.
fn noted(seen: &Topology, host: &str) -> Option<MemberRecord> {
    member_record(host, seen.agent(host)?)
}

/// Creates the history entry for a completed or cancelled membership change.
pub fn history_entry(ticket: &ChangeRecord, outcome: &str, now_seconds: u64) -> HistoryRecord {
    HistoryRecord { change: ticket.clone(), outcome: outcome.into(), ended: now_seconds }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::clocks::tests::{agent, learner, look, offer, voter};
    use crate::leader::decide::{Learner, SpareHost, Voter};
    use crate::records::keys::PerHost;
    use crate::topology::records::Versioned;

    fn change(kind: ChangeKind, host: &str, member: u64) -> ChangeRecord {
        let action = match kind {
            ChangeKind::Add => Action::AddLearner { host: host.into() },
            ChangeKind::Promote => Action::Promote { id: member },
            ChangeKind::Remove => Action::Remove { id: member, why: RemovalReason::Silent.why() },
        };
        new_ticket(&action, &look(), "h1", 0).expect("a ticket")
    }

    fn calm() -> DecisionInput {
        let voters = vec![Voter { id: 1, up: true, ..Voter::default() }];
        DecisionInput { desired: 3, leader: 1, voters, ..DecisionInput::default() }
    }

    #[test]
    fn change_is_done_once_the_member_list_shows_it() {
        let mut seen = look();
        seen.records.spares.insert("h2".into(), offer("h2", 5));
        let add =
            new_ticket(&Action::AddLearner { host: "h2".into() }, &seen, "h1", 0).expect("one");
        assert_eq!(check_ticket(&seen, &add, &calm(), Duration::ZERO), TicketOutcome::Send);
        seen.members.push(Member { peer: add.peer.clone(), ..learner(2, "") });
        let TicketOutcome::Done(Some(order)) = check_ticket(&seen, &add, &calm(), Duration::ZERO)
        else {
            panic!("the new member is in the list")
        };
        assert_eq!((order.member, order.seq), (2, seen.records.revision));
        let own = &order.initial_cluster[1];
        assert!(own.starts_with("h2-") && own.ends_with(&add.peer[0]), "{own}");

        let promote = change(ChangeKind::Promote, "h2", 2);
        let removed = change(ChangeKind::Remove, "h2", 2);
        seen.members.pop();
        assert_eq!(check_ticket(&seen, &promote, &calm(), Duration::ZERO), TicketOutcome::Cancel);
        assert_eq!(
            check_ticket(&seen, &removed, &calm(), Duration::ZERO),
            TicketOutcome::Done(None)
        );
        seen.members.push(voter(2, "h2"));
        assert_eq!(
            check_ticket(&seen, &promote, &calm(), Duration::ZERO),
            TicketOutcome::Done(None)
        );
    }

    #[test]
    fn new_member_admits_only_members_if_all_have_keys() {
        for (founders_key, is_restricted) in [("key of h1", true), ("", false)] {
            // The founder has no record yet, and the reply to the addition of h2 was lost.
            let mut seen = look();
            for (host, key) in [("h1", founders_key), ("h2", "key of h2")] {
                let (host, mut stored) = agent(host);
                stored.record.key = key.into();
                seen.records.hosts.insert(host, stored);
            }
            seen.records.spares.insert("h2".into(), offer("h2", 5));
            let add =
                new_ticket(&Action::AddLearner { host: "h2".into() }, &seen, "h1", 0).unwrap();
            seen.members.push(Member { peer: add.peer.clone(), ..learner(2, "") });

            let outcome = check_ticket(&seen, &add, &calm(), Duration::ZERO);
            let TicketOutcome::Done(Some(nomination)) = outcome else { panic!("{outcome:?}") };
            assert_eq!(nomination.members_only, is_restricted);
        }
    }

    #[test]
    fn next_member_is_added_right_after_a_promotion() {
        let mut seen = look();
        seen.members.push(learner(2, "h2"));
        seen.records.spares.insert("h3".into(), offer("h3", 5));
        let ready = Learner { id: 2, ready: true, stable: true, ..Learner::default() };
        let spares =
            ["h3", "h4"].map(|host| SpareHost { host: host.into(), ..SpareHost::default() });
        let observation = DecisionInput { learners: vec![ready], spares: spares.into(), ..calm() };
        let promote = ChangeRecord { seq: 7, ..change(ChangeKind::Promote, "h2", 2) };
        let following = follow_up_change(&promote, &seen, &observation, 0).expect("h3 is added");
        assert_eq!((following.kind, &*following.host, following.seq), (ChangeKind::Add, "h3", 8));
        let enough = DecisionInput { spares: Vec::new(), ..observation.clone() };
        assert_eq!(follow_up_change(&promote, &seen, &enough, 0), None);
        let remove = change(ChangeKind::Remove, "h2", 2);
        assert_eq!(follow_up_change(&remove, &seen, &observation, 0), None);
    }

    #[test]
    fn late_unsafe_or_unwanted_change_is_cancelled() {
        let mut seen = look();
        let add = change(ChangeKind::Add, "h2", 0);
        // The spare is no longer available.
        assert_eq!(check_ticket(&seen, &add, &calm(), Duration::ZERO), TicketOutcome::Cancel);
        seen.records.spares.insert("h2".into(), offer("h2", 5));
        let add =
            new_ticket(&Action::AddLearner { host: "h2".into() }, &seen, "h1", 0).expect("one");
        let late = Duration::from_secs(add.deadline + 1);
        assert_eq!(check_ticket(&seen, &add, &calm(), late), TicketOutcome::Cancel);
        let lost = DecisionInput { voters: Vec::new(), ..calm() };
        assert_eq!(check_ticket(&seen, &add, &lost, Duration::ZERO), TicketOutcome::Cancel);
        assert_eq!(check_ticket(&seen, &add, &calm(), Duration::ZERO), TicketOutcome::Send);
    }

    #[test]
    fn pause_doubles_after_each_failed_join() {
        let mut seen = look();
        let removed = change(ChangeKind::Remove, "h2", 2);
        for (fails, seconds) in [(1, 10), (2, 20), (3, 40)] {
            let record = closing_updates(&seen, &removed, None).quarantine.expect("a pause");
            assert_eq!((record.fails, record.seconds), (fails, seconds));
            let kept = Versioned { record, revision: 3, lease: None };
            seen.records.quarantined.insert(removed.host.clone(), kept);
        }
        seen.records.quarantined.get_mut(&removed.host).unwrap().record.fails = u32::MAX;
        assert_eq!(closing_updates(&seen, &removed, None).quarantine.map(|q| q.seconds), Some(600));
        let asked = ChangeRecord { why: "it was asked to leave".into(), ..removed };
        assert_eq!(closing_updates(&seen, &asked, None).quarantine, None);
        assert!(closing_updates(&seen, &change(ChangeKind::Promote, "h2", 2), None).absolved);
        assert!(PerHost::Quarantine.of("h2").ends_with("quarantine/h2"));
    }
}
