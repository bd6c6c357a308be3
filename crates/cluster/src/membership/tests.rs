//! Tests of the state machine: its transitions, and the invariants of every path through it.

use Command::{
    ArchiveAndForgetMember, ArchiveDataOnly, CreateCluster, FindCluster, KillEtcd, LogFailure,
    Offer, RequestRemoval, SaveMemberIds, SaveNomination, SetRole, SpawnEtcd,
    UpdateUrlsViaLocalEtcd, UpdateUrlsViaPeers, UseLocalEtcd,
};
use Event::{
    Done, EtcdExited, Failed, NameClaimChanged, RemovedFromCluster, TimerFired, WriteFailed,
};
use Wording::{EventMessage, NoEtcd, Nothing, Text};

use super::after_exit::TRIES;
use super::*;
use crate::etcd::log::Class;

const ALL_PHASES: [Phase; 4] =
    [Phase::Bootstrapping, Phase::Joining, Phase::Member, Phase::Leaving];
const STARTS: [Command; 2] = [SetRole(Role::Starting, Nothing), SpawnEtcd(Mode::Existing)];
const VOTES: [Command; 2] = [SetRole(Role::Voter, Nothing), UseLocalEtcd];

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn look(ours: bool, led: bool, learner: bool) -> Event {
    Event::Probed { health: Some(Health { has_expected_ids: ours, led, learner }), quorum: true }
}

const LED: Event = Event::Probed {
    health: Some(Health { has_expected_ids: true, led: true, learner: false }),
    quorum: true,
};
const LEARNER: Event = Event::Probed {
    health: Some(Health { has_expected_ids: true, led: true, learner: true }),
    quorum: true,
};

fn mute(quorum: bool) -> Event {
    Event::Probed { health: None, quorum }
}

fn ended(cause: Cause) -> Event {
    EtcdExited { cause, others_have_quorum: true }
}

fn ordered(seq: i64) -> Event {
    Event::Nomination(Some(Nomination { seq, member: 70 + seq as u64 }))
}

fn begun(start: Start, phase: Phase) -> (Membership, Vec<Command>) {
    let mut one = Membership::new(true, false);
    let said = one.step(seconds(0), Event::Begin { start, phase, member: Some(70) });
    (one, said)
}

/// Sends these events to the state machine in order. Returns the commands for the last event.
fn tell(one: &mut Membership, at: u64, events: &[Event]) -> Vec<Command> {
    events.iter().map(|event| one.step(seconds(at), *event)).last().unwrap_or_default()
}

/// A host that has offered to run etcd. The offer is already in the store.
fn spare() -> Membership {
    let (mut one, _) = begun(Start::FindCluster, Phase::None);
    tell(&mut one, 0, &[Done, Done]);
    one
}

/// A host that started etcd at simulated time 0. Its etcd has not reported a leader yet.
fn starting(phase: Phase) -> Membership {
    let founds = phase == Phase::Bootstrapping;
    let (mut one, said) =
        begun(if founds { Start::CreateClusterAgain } else { Start::StartEtcd }, phase);
    let asks = matches!(phase, Phase::Member | Phase::Leaving);
    assert_eq!(said == [UpdateUrlsViaPeers], asks, "{phase:?} {said:?}");
    tell(&mut one, 0, if asks { &[Done, Done] } else { &[Done] });
    assert_eq!(one.probe_timing(), Some(ProbeTiming::Starting), "{phase:?}");
    one
}

/// A host that has been a voter since the start of the simulated time.
fn voter() -> Membership {
    let mut one = starting(Phase::Member);
    tell(&mut one, 0, &[LED, Done, LED, Done]);
    assert_eq!((one.probe_timing(), one.pending_command()), (Some(ProbeTiming::Voting), None));
    one
}

#[test]
fn first_host_creates_a_cluster_and_votes() {
    let (mut one, said) = begun(Start::CreateCluster, Phase::None);
    assert_eq!((said, one.pending_command()), (vec![CreateCluster], Some(CreateCluster)));
    let said = one.step(seconds(0), Done);
    assert_eq!(said, [SetRole(Role::Starting, Nothing), SpawnEtcd(Mode::New)]);
    assert_eq!(tell(&mut one, 1, &[Done, mute(false)]), []);
    let said = one.step(seconds(1), LED);
    assert_eq!(said, [SaveMemberIds { mode: Mode::New, votes: true }]);
    assert_eq!(
        (one.probe_timing(), one.step(seconds(1), LED)),
        (None, vec![]),
        "one after the other"
    );
    assert_eq!(one.step(seconds(1), Done), []);
    assert_eq!(one.step(seconds(1), LED), [&VOTES[..], &[UpdateUrlsViaLocalEtcd]].concat());
    // After a restart, etcd runs as a member of the existing cluster and does not create another
    // one.
    let again = one.step(seconds(2), ended(Cause::Unknown));
    assert_eq!(again, [SetRole(Role::Starting, EventMessage)]);
    let until = one.deadline().expect("a pause");
    assert_eq!(one.step(until, TimerFired), [UpdateUrlsViaPeers]);
    assert_eq!(one.step(until, Done), STARTS);
}

#[test]
fn founder_continues_if_etcd_exits_before_the_first_records() {
    let mut one = starting(Phase::Bootstrapping);
    tell(&mut one, 1, &[LED, ended(Cause::Signal)]);
    assert_eq!(
        one.pending_command(),
        None,
        "the records are not written through an etcd that is gone"
    );
    let until = one.deadline().expect("a pause");
    assert_eq!(
        one.step(until, TimerFired),
        [SetRole(Role::Starting, Nothing), SpawnEtcd(Mode::New)]
    );
}

#[test]
fn spare_follows_an_order_once_and_becomes_a_voter() {
    let (mut one, said) = begun(Start::FindCluster, Phase::None);
    assert_eq!(said, [FindCluster]);
    assert_eq!(one.step(seconds(1), Done), [Offer { since: seconds(0), not_before: 0 }]);
    assert!(!one.awaits_nomination() && !one.watches_name_claim());
    assert_eq!(one.step(seconds(1), Done), [SetRole(Role::Volunteer, Nothing)]);
    assert!(one.awaits_nomination() && one.watches_name_claim());
    assert_eq!(one.step(seconds(1), Event::Nomination(None)), []);
    assert_eq!(one.step(seconds(1), ordered(7)), [SaveNomination]);
    assert_eq!(one.step(seconds(1), Done), STARTS);
    assert_eq!(tell(&mut one, 1, &[Done, ordered(7)]), [], "the nomination is unchanged");
    assert_eq!(
        one.step(seconds(2), LEARNER),
        [SaveMemberIds { mode: Mode::Existing, votes: false }]
    );
    assert_eq!(tell(&mut one, 2, &[Done, LEARNER]), [SetRole(Role::Learner, Nothing)]);
    assert_eq!((one.probe_timing(), one.awaits_nomination()), (Some(ProbeTiming::Waiting), false));
    assert_eq!(one.step(seconds(3), LED), [&VOTES[..], &[UpdateUrlsViaLocalEtcd]].concat());
    assert_eq!(one.step(seconds(3), LED), VOTES, "one correction at a time");
    assert_eq!(tell(&mut one, 3, &[Failed, LED]), [&VOTES[..], &[UpdateUrlsViaLocalEtcd]].concat());
    assert_eq!(tell(&mut one, 3, &[Done, LED]), VOTES);
}

#[test]
fn rewritten_offer_keeps_its_age() {
    let mut one = spare();
    assert_eq!(
        one.step(seconds(9), NameClaimChanged),
        [Offer { since: seconds(0), not_before: 0 }]
    );
    assert!(!one.awaits_nomination(), "the offer must be written before a nomination");
    assert_eq!(tell(&mut one, 9, &[Done, ordered(3)]), [SaveNomination]);
}

#[test]
fn useless_etcd_is_stopped_and_the_start_repeated() {
    let late = "this host's etcd did not find a leader in time";
    let back = "the cluster cancelled the join";
    for (phase, at, event, why, next) in [
        (Phase::Joining, 30, TimerFired, Text(late), RequestRemoval("failed")),
        (Phase::Joining, 5, Event::Nomination(None), Text(back), RequestRemoval("failed")),
        (Phase::Joining, 5, ordered(7), Text(back), RequestRemoval("failed")),
        (Phase::Joining, 5, look(false, true, false), EventMessage, RequestRemoval("failed")),
        (Phase::Bootstrapping, 15, TimerFired, Text(late), ArchiveDataOnly("unfounded")),
        (
            Phase::Bootstrapping,
            5,
            look(false, true, false),
            EventMessage,
            ArchiveDataOnly("unfounded"),
        ),
        // A different etcd server is answering on this member's port. That does not prove that the
        // member's data is wrong, so the data is kept.
        (Phase::Member, 5, look(false, true, false), EventMessage, UpdateUrlsViaPeers),
        (Phase::Leaving, 5, look(false, true, false), EventMessage, UpdateUrlsViaPeers),
    ] {
        let mut one = starting(phase);
        assert_eq!(one.step(seconds(at - 1), TimerFired), [], "{phase:?} too early");
        let said = one.step(seconds(at), event);
        let first = match next {
            RequestRemoval(_) => LogFailure(why, Follows::AskAgain),
            ArchiveDataOnly(_) => LogFailure(why, Follows::CreateAgain),
            _ => SetRole(Role::Blocked, why),
        };
        assert_eq!(said, [first, KillEtcd], "{phase:?} {event:?}");
        let mut said = one.step(seconds(at), ended(Cause::Signal));
        if next == UpdateUrlsViaPeers {
            assert_eq!(said, [], "after a pause");
            said = one.step(one.deadline().expect("a pause"), TimerFired);
        }
        assert_eq!(said, [next], "{phase:?} {event:?}");
    }
    for phase in [Phase::Member, Phase::Leaving] {
        let mut one = starting(phase);
        assert_eq!(one.deadline(), None, "a restart has no limit");
        assert_eq!(tell(&mut one, 9_000, &[TimerFired, Event::Nomination(None)]), [], "{phase:?}");
    }
    // A host that failed to create the cluster tries again after a pause, with the same identity.
    let mut one = starting(Phase::Bootstrapping);
    tell(&mut one, 15, &[TimerFired, ended(Cause::Signal), Done]);
    let until = one.deadline().expect("a pause");
    assert_eq!(
        one.step(until, TimerFired),
        [SetRole(Role::Starting, Nothing), SpawnEtcd(Mode::New)]
    );
}

#[test]
fn unlisted_member_archives_its_data_and_joins_again() {
    let removed = SetRole(
        Role::Removed,
        Text("this member was removed from the cluster; data moved to archive/"),
    );
    for phase in [Phase::Member, Phase::Leaving] {
        // The host's etcd starts, but finds no leader. Then the agent learns that the cluster no
        // longer lists this host as a member.
        let mut one = starting(phase);
        assert_eq!(tell(&mut one, 60, &[mute(true), RemovedFromCluster]), [removed, KillEtcd]);
        assert_eq!(
            one.step(seconds(61), RemovedFromCluster),
            [removed],
            "etcd is already stopping"
        );
        assert_eq!(
            one.step(seconds(61), ended(Cause::Signal)),
            [ArchiveAndForgetMember("removed")]
        );
        assert_eq!(one.step(seconds(62), RemovedFromCluster), [], "archiving is under way");
        assert_eq!(one.step(seconds(62), Done), [FindCluster], "the agent keeps running");
        assert_eq!(one.step(seconds(63), RemovedFromCluster), [], "it has no member any more");
        // The agent also handles `RemovedFromCluster` in two other situations: while waiting to
        // restart etcd, and while correcting the member's URLs.
        let mut one = starting(phase);
        tell(&mut one, 5, &[ended(Cause::Unknown)]);
        assert_eq!(
            one.step(seconds(5), RemovedFromCluster),
            [removed, ArchiveAndForgetMember("removed")]
        );
        let (mut one, _) = begun(Start::StartEtcd, phase);
        assert_eq!(
            one.step(seconds(1), RemovedFromCluster),
            [removed, ArchiveAndForgetMember("removed")]
        );
        assert_eq!(one.step(seconds(1), Done), [FindCluster], "the pending command is dropped");
        // While etcd is being spawned, `RemovedFromCluster` is ignored. This does no harm, because
        // the next check of the member list sends `RemovedFromCluster` again.
        let (mut one, _) = begun(Start::StartEtcd, phase);
        assert_eq!(tell(&mut one, 1, &[Done, RemovedFromCluster]), []);
        assert_eq!(tell(&mut one, 2, &[Done, RemovedFromCluster]), [removed, KillEtcd]);
    }
    // `RemovedFromCluster` is ignored while a host creates or joins a cluster. A joining host
    // notices its removal in another way: the controller deletes the record that asked the host to
    // start etcd.
    for phase in [Phase::Bootstrapping, Phase::Joining] {
        assert_eq!(starting(phase).step(seconds(5), RemovedFromCluster), [], "{phase:?}");
    }
    assert_eq!(voter().step(seconds(5), RemovedFromCluster), [], "a serving etcd takes precedence");
    let mut stays_out = Membership::new(true, true);
    let begin = Event::Begin { start: Start::StartEtcd, phase: Phase::Member, member: Some(70) };
    let said = tell(&mut stays_out, 1, &[begin, RemovedFromCluster, Done]);
    assert!(matches!(said[..], [SetRole(Role::Removed, Text(why))] if why.contains("--no-rejoin")));
}

#[test]
fn host_that_failed_to_join_waits_and_ignores_the_old_order() {
    let mut one = spare();
    for (seq, rest) in [(1, 5), (2, 10), (3, 20), (4, 40), (5, 80), (6, 160), (7, 300), (8, 300)] {
        let at = 100 * seq as u64;
        assert_eq!(one.step(seconds(at), ordered(seq)), [SaveNomination]);
        tell(&mut one, at, &[Done, Done]);
        tell(&mut one, at + 30, &[TimerFired, ended(Cause::Signal)]);
        assert_eq!(one.pending_command(), Some(RequestRemoval("failed")));
        assert_eq!(tell(&mut one, at + 31, &[Done]), [ArchiveAndForgetMember("failed")]);
        assert_eq!(tell(&mut one, at + 31, &[Done]), [FindCluster]);
        let said = one.step(seconds(at + 32), Done);
        assert_eq!(said, [Offer { since: seconds(at + 32), not_before: rest }]);
        assert_eq!(tell(&mut one, at + 33, &[Done, ordered(seq)]), [], "failed nomination");
    }
    // After a member has run for a while, its earlier failures no longer count.
    tell(&mut one, 1_000, &[ordered(9), Done, Done, LED, Done, LED, Done]);
    tell(&mut one, 1_061, &[ended(Cause::Logged(Class::Removed)), Done]);
    assert_eq!(one.step(seconds(1_062), Done), [Offer { since: seconds(0), not_before: 0 }]);
}

#[test]
fn member_without_a_leader_waits_for_quorum() {
    let waits = |text| vec![SetRole(Role::Waiting, Text(text))];
    let (few, none) = (
        "waiting for quorum: too few members answer",
        "waiting for quorum: this host's etcd has no leader",
    );
    for (phase, event, said) in [
        (Phase::Member, look(true, false, false), waits(few)),
        (Phase::Joining, look(true, false, true), waits(few)),
        // Here the local etcd does not answer at all. If the other members have no quorum, a host
        // in `Phase::Member` reports "waiting for quorum". Otherwise, it reports nothing.
        (Phase::Member, mute(false), waits(few)),
        (Phase::Member, mute(true), vec![]),
        (Phase::Joining, mute(false), vec![]),
        (Phase::Bootstrapping, mute(false), vec![]),
    ] {
        let mut one = starting(phase);
        assert_eq!(one.step(seconds(3), event), [], "{phase:?} {event:?} too early");
        assert_eq!(one.step(seconds(4), event), said, "{phase:?} {event:?}");
        assert_eq!(one.step(seconds(5), event), [], "{phase:?} {event:?} was just judged");
        assert_eq!(one.step(seconds(8), event), said, "{phase:?} {event:?}");
    }
    let mut one = starting(Phase::Member);
    let said = one.step(seconds(9_000), LED);
    assert_eq!(said, [SaveMemberIds { mode: Mode::Existing, votes: true }]);
    tell(&mut one, 9_000, &[Done, LED]);
    for event in [mute(true), look(true, false, false)] {
        assert_eq!(one.step(seconds(9_010), LED)[0], VOTES[0]);
        assert_eq!(one.step(seconds(9_013), event), [], "{event:?} too early");
        assert_eq!(one.probe_timing(), Some(ProbeTiming::Waiting), "{event:?}");
        assert_eq!(one.step(seconds(9_014), event), waits(none), "{event:?}");
    }
}

#[test]
fn each_etcd_exit_has_its_commands() {
    let taken_out = "this member was removed from the cluster; data moved to archive/";
    let mend =
        |class, times| SetRole(Role::Blocked, Wording::RepairNeeded { class: Some(class), times });
    let asks = LogFailure(EventMessage, Follows::AskAgain);
    let (member, joining) = (Phase::Member, Phase::Joining);
    for (class, phase, others, times, said) in [
        (
            Class::Removed,
            member,
            true,
            1,
            vec![SetRole(Role::Removed, Text(taken_out)), ArchiveAndForgetMember("removed")],
        ),
        (Class::StaleList, joining, true, TRIES - 1, vec![SetRole(Role::Starting, EventMessage)]),
        (Class::StaleList, joining, true, TRIES, vec![asks, RequestRemoval("failed")]),
        (
            Class::StaleList,
            member,
            true,
            TRIES,
            vec![LogFailure(EventMessage, Follows::BecomeSpare), ArchiveAndForgetMember("stale")],
        ),
        (Class::Disk, joining, true, 1, vec![asks, RequestRemoval("failed")]),
        (
            Class::Disk,
            member,
            true,
            1,
            vec![LogFailure(EventMessage, Follows::GiveUp), RequestRemoval("disk-lost")],
        ),
        (Class::Disk, member, false, 1, vec![SetRole(Role::Starting, EventMessage)]),
        (Class::Disk, member, false, TRIES, vec![mend(Class::Disk, TRIES)]),
        (Class::Panic, joining, true, TRIES, vec![asks, RequestRemoval("failed")]),
        (Class::Port, member, true, TRIES - 1, vec![SetRole(Role::Starting, EventMessage)]),
        (Class::Port, member, true, TRIES, vec![mend(Class::Port, TRIES)]),
        (Class::Port, joining, true, TRIES, vec![asks, RequestRemoval("failed")]),
        (Class::Version, member, true, 1, vec![mend(Class::Version, 1)]),
        (Class::Version, joining, true, TRIES - 1, vec![SetRole(Role::Starting, EventMessage)]),
    ] {
        let mut one = starting(phase);
        let (mut got, mut ended) = (Vec::new(), Duration::ZERO);
        let mut now = Duration::ZERO;
        for _ in 0..times {
            ended = now;
            got = one
                .step(now, EtcdExited { cause: Cause::Logged(class), others_have_quorum: others });
            now = one.deadline().unwrap_or(now);
            one.step(now, TimerFired);
            // Report `UpdateUrlsViaPeers` and `SpawnEtcd` as done, so that etcd runs again.
            while matches!(one.pending_command(), Some(UpdateUrlsViaPeers | SpawnEtcd(_))) {
                one.step(now, Done);
            }
        }
        assert_eq!(got, said, "{class:?} {phase:?} {others} {times}");
        if matches!(said[..], [SetRole(Role::Blocked, _)]) {
            assert_eq!(now - ended, seconds(60), "{class:?}: time for a repair");
        }
    }
    // A host with damaged data asks to be removed from the cluster, by writing a request to the
    // store. While the store does not answer, the host reports that it is blocked. The host
    // archives its data only after the write has succeeded.
    let mut one = voter();
    tell(&mut one, 1, &[ended(Cause::Logged(Class::Disk))]);
    assert_eq!(
        one.step(seconds(2), Event::ClusterUnreachable),
        [SetRole(Role::Blocked, EventMessage)]
    );
    assert_eq!(one.pending_command(), Some(RequestRemoval("disk-lost")));
    assert_eq!(one.step(seconds(3), Done), [ArchiveAndForgetMember("disk-lost")]);
    assert_eq!(one.step(seconds(3), Done), [FindCluster]);
}

#[test]
fn joiner_starts_again_if_it_cannot_give_its_place_back() {
    let mut one = starting(Phase::Joining);
    tell(&mut one, 31, &[TimerFired, ended(Cause::Signal)]);
    assert_eq!(one.pending_command(), Some(RequestRemoval("failed")));
    assert_eq!(
        one.step(seconds(32), Event::ClusterUnreachable),
        [SetRole(Role::Blocked, EventMessage)]
    );
    let until = one.deadline().expect("a pause");
    assert_eq!(one.step(until, TimerFired), STARTS);
    // The join timed out at second 31, but the host could not cancel it, because the store did not
    // answer. So that timeout does not count as a failed join. At second 71, the join times out
    // again, and the host cancels it. This counts as the first failure, so the host waits only 5 s.
    tell(&mut one, 40, &[Done]);
    tell(&mut one, 71, &[TimerFired, ended(Cause::Signal), Done, Done, Done]);
    assert!(
        matches!(one.pending_command(), Some(Offer { not_before: 5, .. })),
        "{:?}",
        one.pending_command()
    );
}

#[test]
fn member_without_its_data_is_given_up() {
    let (mut one, _) = begun(Start::StartEtcd, Phase::Member);
    tell(&mut one, 1, &[Done]);
    assert!(matches!(one.pending_command(), Some(SpawnEtcd(_))));
    let gone = EtcdExited { cause: Cause::Logged(Class::Amnesia), others_have_quorum: true };
    let said = one.step(seconds(1), gone);
    assert_eq!(said, [LogFailure(EventMessage, Follows::GiveUp), RequestRemoval("disk-lost")]);
}

#[test]
fn each_start_has_its_first_command() {
    for (start, phase, said) in [
        (Start::CreateCluster, Phase::None, vec![CreateCluster]),
        (Start::CreateClusterAgain, Phase::Bootstrapping, vec![STARTS[0], SpawnEtcd(Mode::New)]),
        (Start::StartEtcd, Phase::Joining, STARTS.to_vec()),
        (Start::StartEtcd, Phase::Member, vec![UpdateUrlsViaPeers]),
        (Start::StartEtcd, Phase::Leaving, vec![UpdateUrlsViaPeers]),
        (Start::ArchiveData, Phase::Member, vec![ArchiveAndForgetMember("removed")]),
        (Start::ReplaceLostMember, Phase::Member, vec![RequestRemoval("disk-lost")]),
        (Start::FinishLeaving, Phase::Leaving, vec![RequestRemoval("disk-lost")]),
        (Start::FindCluster, Phase::None, vec![FindCluster]),
    ] {
        assert_eq!(begun(start, phase).1, said, "{start:?}");
    }
}

#[test]
fn moved_member_waits_only_briefly_for_new_peer_urls() {
    let (mut one, said) = begun(Start::StartEtcd, Phase::Member);
    assert_eq!((said, one.deadline()), (vec![UpdateUrlsViaPeers], Some(seconds(2))));
    assert_eq!(one.step(seconds(2), TimerFired), STARTS);
    assert_eq!(one.pending_command(), Some(STARTS[1]));
}

#[test]
fn pauses_between_starts_double_until_etcd_is_healthy() {
    let mut one = starting(Phase::Joining);
    let mut now = Duration::ZERO;
    let mut pauses = Vec::new();
    for n in 0..8 {
        let cause = if n % 2 == 0 { Cause::Unknown } else { Cause::Signal };
        one.step(now, ended(cause));
        let until = one.deadline().expect("a pause");
        pauses.push((until - now).as_millis());
        now = until;
        one.step(now, TimerFired);
        one.step(now, Done);
    }
    assert_eq!(pauses, [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    for event in [LED, Done, LED] {
        one.step(now, event);
    }
    now += seconds(61);
    one.step(now, ended(Cause::Signal));
    assert_eq!(one.deadline(), Some(now + machine::FIRST_RESTART_PAUSE));
}

#[test]
fn removed_member_stays_out_with_no_rejoin() {
    let said_of = |mut one: Membership, event| {
        one.step(seconds(1), event);
        assert_eq!(one.pending_command(), Some(ArchiveAndForgetMember("removed")));
        (one.step(seconds(1), Done), one.pending_command())
    };
    for (no_rejoin, pending_command) in [(false, Some(FindCluster)), (true, None)] {
        let begin = |start| Event::Begin { start, phase: Phase::Member, member: Some(70) };
        let (said, next) = said_of(Membership::new(true, no_rejoin), begin(Start::ArchiveData));
        assert_eq!(next, pending_command, "{said:?}");
        let mut served = Membership::new(true, no_rejoin);
        tell(&mut served, 0, &[begin(Start::StartEtcd), Done, Done, LED, Done, LED]);
        let (said, next) = said_of(served, ended(Cause::Logged(Class::Removed)));
        assert_eq!(next, pending_command, "{said:?}");
        assert_eq!(matches!(said[..], [SetRole(Role::Removed, Text(_))]), no_rejoin, "{said:?}");
    }
    // If a host was removed while it was joining, it tries to join again, even with `--no-rejoin`.
    let joiner =
        Event::Begin { start: Start::ArchiveData, phase: Phase::Joining, member: Some(70) };
    assert_eq!(said_of(Membership::new(true, true), joiner).1, Some(FindCluster));
}

#[test]
fn host_without_etcd_is_a_client() {
    let mut one = Membership::new(false, false);
    let begin = Event::Begin { start: Start::FindCluster, phase: Phase::None, member: None };
    assert_eq!(one.step(seconds(0), begin), [FindCluster]);
    assert_eq!(
        one.step(seconds(1), Event::ClusterUnreachable),
        [SetRole(Role::Client, EventMessage)]
    );
    assert_eq!(one.step(seconds(1), Event::Blocked), [SetRole(Role::Blocked, EventMessage)]);
    assert_eq!(one.pending_command(), Some(FindCluster), "the search continues");
    assert_eq!(one.step(seconds(2), Done), [SetRole(Role::Client, NoEtcd)]);
    assert_eq!(one.step(seconds(3), ordered(3)), []);
    let (mut one, _) = begun(Start::FindCluster, Phase::None);
    assert_eq!(
        one.step(seconds(1), Event::ClusterUnreachable),
        [SetRole(Role::Volunteer, EventMessage)]
    );
}

#[test]
fn failed_write_is_repeated_before_other_commands() {
    let blocked = SetRole(Role::Blocked, EventMessage);
    let found = begun(Start::CreateCluster, Phase::None).0;
    let archive = begun(Start::ArchiveData, Phase::Member).0;
    let mut follow = spare();
    follow.step(seconds(0), ordered(7));
    let mut clear = starting(Phase::Bootstrapping);
    clear.step(seconds(0), look(false, true, false));
    clear.step(seconds(0), ended(Cause::Signal));
    for mut one in [found, archive, follow, clear] {
        let refused = one.pending_command().expect("a command that writes to the disk");
        assert_eq!(one.step(seconds(1), WriteFailed), [blocked], "{refused:?}");
        assert_eq!(one.deadline(), Some(seconds(11)), "{refused:?}");
        assert_eq!(one.step(seconds(10), TimerFired), [], "{refused:?}");
        assert_eq!(one.step(seconds(11), TimerFired), [refused]);
        assert_eq!(one.step(seconds(11), WriteFailed), [blocked], "{refused:?}");
        assert_eq!(one.step(seconds(21), TimerFired), [refused]);
        assert_ne!(one.step(seconds(21), Done), [refused]);
        assert_ne!(one.step(seconds(31), TimerFired), [refused]);
    }
    let (mut one, _) = begun(Start::StartEtcd, Phase::Joining);
    assert_eq!(one.step(seconds(1), WriteFailed), [blocked]);
    assert_eq!(one.step(seconds(11), TimerFired), STARTS);
    // If the cluster ID and member ID cannot be saved, etcd must not keep running.
    let mut one = starting(Phase::Joining);
    assert_eq!(tell(&mut one, 1, &[LED, WriteFailed]), [blocked, KillEtcd]);
    assert_eq!(one.step(seconds(2), ended(Cause::Signal)), []);
    assert_eq!(one.deadline(), Some(seconds(12)));
    assert_eq!(one.step(seconds(12), TimerFired), STARTS);
}

/// Drives the state machine with random events that are possible in its current state.
struct Walk {
    one: Membership,
    child: bool,
    killed: bool,
    rests: bool,
    accepted: bool,
    dice: u64,
}

impl Walk {
    fn roll(&mut self, below: u64) -> u64 {
        self.dice ^= self.dice << 13;
        self.dice ^= self.dice >> 7;
        self.dice ^= self.dice << 17;
        self.dice % below
    }

    fn event(&mut self) -> Event {
        let classes = [
            Class::Removed,
            Class::StaleList,
            Class::Disk,
            Class::Panic,
            Class::Version,
            Class::Port,
        ];
        loop {
            let others = self.roll(2) == 0;
            let flag = self.roll(3) > 0;
            match self.roll(13) {
                0..=3 if self.one.pending_command().is_some() => return Done,
                4 if self.one.pending_command() == Some(UpdateUrlsViaLocalEtcd) => return Failed,
                4 if matches!(
                    self.one.pending_command(),
                    Some(FindCluster | RequestRemoval(_))
                ) =>
                {
                    return Event::ClusterUnreachable;
                }
                4 if self.one.pending_command().is_some_and(Self::on_disk) => return WriteFailed,
                5 if self.one.watches_name_claim() => return NameClaimChanged,
                6 if self.one.awaits_nomination() => {
                    return if flag {
                        ordered(self.roll(9) as i64)
                    } else {
                        Event::Nomination(None)
                    };
                }
                7 | 8 if self.one.probe_timing().is_some() => {
                    let learner = self.roll(3) == 0;
                    return if flag {
                        look(self.roll(9) > 0, others, learner)
                    } else {
                        mute(others)
                    };
                }
                9 if self.child && (self.killed || self.roll(3) == 0) => {
                    let cause = match self.roll(8) as usize {
                        n @ 0..6 => Cause::Logged(classes[n]),
                        6 => Cause::Unknown,
                        _ => Cause::Signal,
                    };
                    return EtcdExited { cause, others_have_quorum: others };
                }
                10 | 11 => return TimerFired,
                12 => return RemovedFromCluster,
                _ => {}
            }
        }
    }

    fn on_disk(command: Command) -> bool {
        matches!(
            command,
            CreateCluster
                | SaveNomination
                | SpawnEtcd(_)
                | SaveMemberIds { .. }
                | ArchiveDataOnly(_)
                | ArchiveAndForgetMember(_)
        )
    }

    /// Sends an event to the state machine. Checks that each returned command is valid in the
    /// current state.
    fn happen(&mut self, now: Duration, event: Event) {
        let before = self.one.pending_command();
        match (event, before) {
            (Done, Some(SpawnEtcd(_))) => (self.child, self.killed) = (true, false),
            (Done, Some(SaveMemberIds { .. })) => self.accepted = true,
            (EtcdExited { .. }, _) => self.child = false,
            _ => {}
        }
        let commands = self.one.step(now, event);
        let started = commands.iter().filter(|c| c.has_outcome()).count();
        assert!(started <= 1, "{commands:?} at once");
        for command in commands {
            match command {
                SpawnEtcd(mode) => {
                    assert!(!self.child, "a second child");
                    assert!(mode == Mode::Existing || !self.accepted, "cluster created twice");
                }
                CreateCluster | SaveNomination | ArchiveDataOnly(_) | ArchiveAndForgetMember(_) => {
                    assert!(!self.child, "{command:?} while the child runs");
                    self.accepted &= command != CreateCluster;
                }
                SaveMemberIds { .. } | UpdateUrlsViaLocalEtcd => {
                    assert!(self.child, "{command:?} without a child")
                }
                KillEtcd => {
                    assert!(self.child && !self.killed, "nothing to kill");
                    self.killed = true;
                }
                SetRole(Role::Client, _) => self.rests = true,
                _ => {}
            }
        }
        // The state machine must never get stuck. Either it has stopped on purpose, or it is
        // waiting for some event.
        let one = &self.one;
        let waits = one.pending_command().is_some()
            || one.deadline().is_some()
            || one.probe_timing().is_some();
        assert!(waits || one.awaits_nomination() || self.killed || self.rests, "stuck: {one:?}");
    }
}

#[test]
fn random_events_never_start_two_etcds_or_block_the_host() {
    for seed in 1..4_000_u64 {
        let phase = ALL_PHASES[seed as usize % 4];
        let start = match (phase, seed % 3) {
            (Phase::Bootstrapping, 0) => Start::CreateClusterAgain,
            (Phase::Bootstrapping, _) => Start::CreateCluster,
            (Phase::Member, 0) => Start::ReplaceLostMember,
            (Phase::Member, 1) => Start::ArchiveData,
            _ => Start::StartEtcd,
        };
        let phase = if start == Start::CreateCluster { Phase::None } else { phase };
        let accepted = matches!(phase, Phase::Member | Phase::Leaving | Phase::Joining);
        let dice = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let one = Membership::new(true, false);
        let mut walk = Walk { one, child: false, killed: false, rests: false, accepted, dice };
        let mut now = Duration::ZERO;
        walk.happen(now, Event::Begin { start, phase, member: Some(70) });
        for _ in 0..200 {
            if walk.rests {
                break;
            }
            let event = walk.event();
            let due = walk.one.deadline().filter(|_| event == TimerFired);
            now = due.unwrap_or(now + Duration::from_millis(walk.roll(3_000))).max(now);
            walk.happen(now, event);
        }
    }
}
