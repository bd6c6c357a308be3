//! Tests the messages that explain why a host has to wait for a membership change. The tests cover
//! every role and every blocked change.

use super::super::{
    Action, DecisionInput, Learner, RemovalReason, SpareHost, UnusableReason, Voter, decide,
    summarize_reasons,
};
use crate::etcd::flags::Version;
use crate::records::keys::ChangeKind;

fn voters(many: u64) -> Vec<Voter> {
    let voter = |id| Voter { id, host: format!("h{id}"), up: true, ..Voter::default() };
    (1..=many).map(voter).collect()
}

fn seen(many: u64) -> DecisionInput {
    DecisionInput {
        desired: 3,
        floor: 1,
        leader: 1,
        voters: voters(many),
        ..DecisionInput::default()
    }
}

fn learner(id: u64) -> Learner {
    Learner { id, host: format!("h{id}"), ready: true, stable: true, ..Learner::default() }
}

fn spare(host: &str) -> SpareHost {
    SpareHost { host: host.into(), ..SpareHost::default() }
}

fn barred(barred: UnusableReason) -> Vec<SpareHost> {
    vec![SpareHost { barred: Some(barred), ..spare("s") }]
}

/// Returns the controller's decision as text. The action comes first, if there is one. Each further
/// line says why a host keeps its present role.
fn outcome(mut seen: DecisionInput, change: impl FnOnce(&mut DecisionInput)) -> String {
    change(&mut seen);
    let decision = decide(&seen);
    let done = match decision.action {
        Some(Action::AddLearner { host }) => Some(format!("add {host}")),
        Some(Action::Promote { id }) => Some(format!("promote {id}")),
        Some(Action::Remove { id, why }) => Some(format!("remove {id}: {why}")),
        Some(Action::MoveLeader { to }) => Some(format!("leader {to}")),
        None => None,
    };
    let held = decision.held.into_iter().map(|(host, reason)| format!("{host} {reason}"));
    done.into_iter().chain(held).collect::<Vec<_>>().join("\n")
}

fn lost_quorum(seen: &mut DecisionInput) {
    seen.voters[1].up = false;
    seen.voters[2].up = false;
    seen.leader = 0;
}

fn down(seen: &mut DecisionInput, voter: usize) {
    seen.voters[voter].up = false;
}

fn dies(seen: &mut DecisionInput, voter: usize) {
    down(seen, voter);
    seen.voters[voter].dead = true;
}

#[test]
fn spare_waits_for_the_removal_of_a_foreign_voter() {
    let text = outcome(DecisionInput { desired: 5, ..seen(4) }, |seen| {
        seen.spares = vec![spare("s")];
        seen.voters[3].stranger = true;
    });
    let reason = "s stays a spare, because the cluster must remove a voter that quorate did \
        not add";
    assert!(text.lines().any(|line| line == reason), "{text}");
}

#[test]
fn spare_gets_a_reason_for_staying_a_spare() {
    let old = Version { major: 3, minor: 4, patch: 23 };
    let new = Version { major: 3, minor: 5, patch: 30 };
    let waits = |s: &mut DecisionInput| s.spares = vec![spare("s")];
    let with = |why: UnusableReason| move |s: &mut DecisionInput| s.spares = barred(why);
    let busy = |s: &mut DecisionInput| {
        s.spares = vec![spare("s")];
        s.ticket = Some((ChangeKind::Remove, "h9".into()));
    };
    let quarantined =
        |fails| UnusableReason::Quarantined { fails, why: RemovalReason::Silent.why().into() };
    let joining = |s: &mut DecisionInput| {
        s.spares = vec![spare("s")];
        s.learners = vec![Learner { ready: false, ..learner(9) }];
    };
    let lost = |s: &mut DecisionInput| {
        s.spares = vec![spare("s")];
        lost_quorum(s);
    };
    let strict = |s: &mut DecisionInput| {
        (s.spares, s.strict, s.desired) = (vec![spare("s"), spare("t")], true, 5);
        down(s, 2);
    };
    for (got, want) in [
        (outcome(seen(3), waits), "s stays a spare, because the cluster already has 3 voters"),
        (outcome(seen(1), waits), "add s"),
        (
            outcome(DecisionInput { desired: 5, ..seen(3) }, waits),
            "s stays a spare: 4 voters would tolerate the same number of failures as the current 3 \
             voters. If you add another host, the cluster grows to 5 voters",
        ),
        (
            outcome(seen(3), busy),
            "s is waiting for another membership change to finish (removing h9)",
        ),
        (
            outcome(seen(3), lost),
            "s is waiting for the cluster to have a quorum (1 of 3 voters answer)\n\
             h2 does not answer\nh3 does not answer",
        ),
        (
            outcome(seen(1), joining),
            "s can join only after h9 has joined\n\
            h9 is waiting for its etcd to become ready",
        ),
        (
            outcome(seen(3), strict),
            "s cannot join until all voters answer (--etcd-strict)\n\
            t cannot join until all voters answer (--etcd-strict)\n\
            h3 does not answer",
        ),
        (
            outcome(seen(1), with(quarantined(1))),
            "s failed to join once (the new member did not become ready in time); will retry \
             after a delay",
        ),
        (
            outcome(seen(1), with(quarantined(3))),
            "s failed to join 3 times (the new member did not become ready in time); will retry \
             after a delay",
        ),
        (
            outcome(seen(1), with(UnusableReason::Resting)),
            "s is pausing before its next attempt to join",
        ),
        (outcome(seen(1), with(UnusableReason::Leaving)), "s is leaving the cluster"),
        (
            outcome(seen(1), with(UnusableReason::Version { has: old, oldest: new })),
            "s has etcd 3.4.23, which cannot join a cluster that runs etcd 3.5.30",
        ),
        (
            outcome(seen(1), with(UnusableReason::Address { host: "h1".into() })),
            "s cannot join: h1 already uses the same peer URL",
        ),
    ] {
        assert_eq!(got, want);
    }
}

#[test]
fn learner_gets_a_reason_for_its_missing_vote() {
    let joins = |learner: Learner| move |s: &mut DecisionInput| s.learners = vec![learner];
    let lost = |lost| Learner { lost: Some(lost), ready: false, ..learner(9) };
    for (got, want) in [
        (outcome(seen(2), joins(learner(9))), "promote 9"),
        (
            outcome(seen(1), joins(learner(9))),
            "h9 stays a learner, because the cluster avoids an even number of voters",
        ),
        (
            outcome(seen(2), joins(Learner { ready: false, stable: false, ..learner(9) })),
            "h9 is waiting for its etcd to become ready",
        ),
        (
            outcome(seen(2), joins(Learner { stable: false, ..learner(9) })),
            "h9 must run stably for 10 s before it becomes a voter, because another voter is \
             unhealthy",
        ),
        (
            outcome(seen(3), joins(learner(9))),
            "remove 9: it is a learner, and the cluster already has enough voters",
        ),
        (
            outcome(seen(2), |s| {
                s.learners = vec![learner(9)];
                s.voters[0].up = false;
            }),
            "h9 is waiting for the cluster to have a quorum (1 of 2 voters answer)\n\
             h1 does not answer",
        ),
        (
            outcome(seen(1), joins(lost(RemovalReason::Foreign))),
            "remove 9: it was not added by quorate",
        ),
        (
            outcome(seen(1), joins(lost(RemovalReason::Gone))),
            "remove 9: its agent stopped during the join",
        ),
        (outcome(seen(1), joins(lost(RemovalReason::Leaving))), "remove 9: it was asked to leave"),
        (
            outcome(seen(1), joins(lost(RemovalReason::Silent))),
            "remove 9: the new member did not become ready in time",
        ),
        (
            outcome(seen(1), joins(lost(RemovalReason::Stuck))),
            "remove 9: the new member does not catch up",
        ),
        (
            outcome(seen(1), |s| {
                s.learners = vec![lost(RemovalReason::Stuck)];
                s.ticket = Some((ChangeKind::Remove, "h9".into()));
            }),
            "h9 will be removed: the new member does not catch up",
        ),
    ] {
        assert_eq!(got, want);
    }
}

#[test]
fn leaving_voter_gets_a_reason_for_its_delay() {
    let leaves = |s: &mut DecisionInput, n: usize| s.voters[n].leaving = true;
    for (got, want) in [
        (outcome(seen(3), |s| leaves(s, 2)), "remove 3: it was asked to leave"),
        (
            outcome(DecisionInput { leader: 0, ..seen(3) }, |s| leaves(s, 2)),
            "h3 cannot leave yet: waiting for the cluster to elect a leader",
        ),
        (outcome(seen(3), |s| leaves(s, 0)), "leader 3"),
        (
            outcome(seen(1), |s| leaves(s, 0)),
            "h1 cannot be removed: it is the only voter and holds the data",
        ),
        (
            outcome(DecisionInput { floor: 3, ..seen(3) }, |s| leaves(s, 2)),
            "h3 cannot leave yet: the cluster was created with a --min-cluster-size of 3",
        ),
        (
            outcome(seen(3), |s| {
                leaves(s, 2);
                down(s, 1);
            }),
            "h2 does not answer\nh3 cannot leave yet: too few other voters answer",
        ),
        (
            outcome(seen(3), |s| {
                leaves(s, 2);
                lost_quorum(s);
            }),
            "h2 does not answer\nh3 cannot leave yet: waiting for the cluster to have a quorum \
             (1 of 3 voters answer)",
        ),
        (
            outcome(seen(5), |s| {
                s.desired = 5;
                leaves(s, 1);
                leaves(s, 2);
            }),
            "remove 2: it was asked to leave\nh3 cannot leave yet: members are removed one at a \
             time",
        ),
    ] {
        assert_eq!(got, want);
    }
}

#[test]
fn reasons_cover_voters_that_are_down_unknown_or_too_many() {
    for (got, want) in [
        (outcome(seen(3), |s| down(s, 2)), "h3 does not answer"),
        (outcome(seen(3), |s| dies(s, 2)), "h3 is dead, and no other host can replace it"),
        (
            outcome(DecisionInput { floor: 3, ..seen(3) }, |s| dies(s, 2)),
            "h3 is dead, and no host can replace it. It cannot be removed yet: \
             the cluster was created with a --min-cluster-size of 3",
        ),
        (
            outcome(seen(3), |s| {
                dies(s, 2);
                s.spares = vec![spare("s")];
            }),
            "add s\nh3 is dead, and will be replaced",
        ),
        (
            outcome(seen(3), |s| {
                dies(s, 2);
                s.learners = vec![Learner { ready: false, ..learner(9) }];
            }),
            "h9 is waiting for its etcd to become ready\nh3 is dead; h9 is joining to replace it",
        ),
        (
            outcome(seen(3), |s| {
                dies(s, 2);
                s.ticket = Some((ChangeKind::Add, "h9".into()));
            }),
            "h3 is dead, and cannot be replaced yet: waiting for another membership change to \
             finish (adding h9)",
        ),
        (
            outcome(seen(3), |s| {
                down(s, 2);
                s.voters[2].stranger = true;
                s.floor = 3;
            }),
            "h3 is a voter that quorate did not add. It cannot be removed yet: \
             the cluster was created with a --min-cluster-size of 3",
        ),
        (
            outcome(seen(3), |s| {
                down(s, 2);
                s.voters[2].stranger = true;
            }),
            "remove 3: it was not added by quorate",
        ),
        (
            outcome(DecisionInput { desired: 1, floor: 3, ..seen(3) }, |_| {}),
            "h3 stays a voter, although the desired cluster size is 1: the cluster was created \
             with a --min-cluster-size of 3",
        ),
        (
            outcome(DecisionInput { desired: 1, ..seen(3) }, |_| {}),
            "remove 3: the cluster has too many voters",
        ),
    ] {
        assert_eq!(got, want);
    }
}

#[test]
fn hosts_with_the_same_reason_share_a_line() {
    let held = |hosts: usize| -> Vec<(String, String)> {
        let waits = (1..=hosts).map(|n| (format!("h{n}"), "waits".to_owned()));
        std::iter::once(("h0".into(), "is dead".into())).chain(waits).collect()
    };
    assert_eq!(summarize_reasons(&[]), Vec::<String>::new());
    assert_eq!(summarize_reasons(&held(1)), ["h0 is dead", "h1 waits"]);
    assert_eq!(
        summarize_reasons(&held(3)),
        ["h0 is dead", "h1 waits; the same applies to h2 and h3"]
    );
    assert_eq!(
        summarize_reasons(&held(199)),
        ["h0 is dead", "h1 waits; the same applies to h2, h3 and 196 more"]
    );
}

#[test]
fn log_line_of_a_removal_calls_the_host_it() {
    let logged = |reason: RemovalReason| RemovalReason::for_log(reason.why());
    assert_eq!(logged(RemovalReason::Silent), "it did not become ready in time");
    assert_eq!(logged(RemovalReason::Stuck), "it did not catch up with the leader");
    assert_eq!(logged(RemovalReason::Leaving), "it was asked to leave");
}
