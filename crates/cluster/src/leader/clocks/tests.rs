//! Tests how long the controller waits before it treats a member as dead, overdue or ready. The
//! tests use simulated time.

use super::*;
use crate::records::keys::{
    AwayRecord, ClusterRecord, HostRecord, LeaveRecord, NominateRecord, QuarantineRecord, VERSION,
};
use crate::topology::MemberStatus;
use crate::topology::records::ByHost;
use quorate_base::store::LeaseId;

const CLUSTER: u64 = 7;
const DEAD_AFTER: Duration = Duration::from_secs(60);

fn clocks() -> Clocks {
    Clocks::new(Settings { dead_after: DEAD_AFTER, ideal: 3, strict: false })
}

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(crate) fn name(host: &str) -> String {
    flags::name_of(host, "0a1b2c3d-4e5f")
}

pub(crate) fn voter(id: u64, host: &str) -> Member {
    let url = |port: u64| vec![format!("http://10.0.0.{id}:{port}")];
    Member {
        id,
        name: name(host),
        peer: url(2380),
        client: url(2379),
        learner: false,
        status: None,
    }
}

pub(crate) fn learner(id: u64, host: &str) -> Member {
    Member { learner: true, ..voter(id, host) }
}

/// Returns `member` with its status set as if it had answered.
fn up(member: Member) -> Member {
    Member { status: Some(answer(member.id)), ..member }
}

pub(crate) fn answer(id: u64) -> MemberStatus {
    let version = Version::parse("3.5.30");
    MemberStatus {
        cluster: CLUSTER,
        member: id,
        leader: 1,
        term: 2,
        version,
        ..MemberStatus::default()
    }
}

/// The record of a running agent on `host`.
pub(crate) fn agent(host: &str) -> (String, Versioned<HostRecord>) {
    let record = HostRecord {
        v: VERSION,
        instance: "0a1b2c3d-4e5f".into(),
        machine: String::new(),
        place: String::new(),
        boot: String::new(),
        pid: 1,
        started: 0,
        client: Vec::new(),
        peer: Vec::new(),
        zone: None,
        version: String::new(),
        etcd: None,
        key: String::new(),
        lacks_restore_tool: false,
        members_only: false,
        trust: None,
    };
    (host.to_owned(), Versioned { record, revision: 1, lease: Some(LeaseId(1)) })
}

pub(crate) fn offer(host: &str, revision: i64) -> Versioned<SpareRecord> {
    let record = SpareRecord {
        v: VERSION,
        instance: "0a1b2c3d-4e5f".into(),
        peer: vec![format!("http://{host}:2380")],
        client: vec![format!("http://{host}:2379")],
        since: 0,
        not_before: 0,
        etcd: "3.5.30".into(),
    };
    Versioned { record, revision, lease: None }
}

fn order(host: &str, member: u64) -> (String, Versioned<NominateRecord>) {
    let record = NominateRecord {
        v: VERSION,
        seq: 3,
        member,
        uuid: String::new(),
        token: String::new(),
        initial_cluster: Vec::new(),
        members_only: false,
    };
    (host.to_owned(), Versioned { record, revision: 3, lease: None })
}

/// A cluster of one voter, as its own agent sees it.
pub(crate) fn look() -> Topology {
    let cluster = ClusterRecord {
        v: VERSION,
        uuid: String::new(),
        token: String::new(),
        created: 0,
        epoch: 0,
        timers: None,
    };
    let hosts = ByHost::from([agent("h1")]);
    Topology {
        local_member: answer(1),
        records: Records { revision: 9, cluster: Some(cluster), hosts, ..Records::default() },
        members: vec![up(voter(1, "h1"))],
    }
}

/// A cluster of three voters. The last voter does not answer.
fn look_at_silence(agent_alive: bool) -> Topology {
    let mut seen = look();
    seen.members.extend([up(voter(2, "h2")), voter(3, "h3")]);
    seen.records.hosts.extend([agent("h2")]);
    seen.records.hosts.extend(agent_alive.then(|| agent("h3")));
    seen
}

#[test]
fn removal_reason_distinguishes_lost_data_from_a_request() {
    use crate::leader::decide::{Action, decide};
    let removal = |seen: &Topology| decide(&clocks().observe(seen, seconds(0))).action;
    let asked = |reason: &str| {
        let mut seen = look_at_silence(true);
        let (instance, reason) = (String::new(), reason.to_owned());
        let record = LeaveRecord { v: VERSION, instance, member: 3, reason, deadline: None };
        seen.records.leaves.insert("h3".into(), Versioned { record, revision: 4, lease: None });
        seen
    };
    let mut reinstalled = look_at_silence(true);
    reinstalled.records.hosts.get_mut("h3").unwrap().record.instance = "ffffffff-4e5f".into();
    let lost = Some(Action::Remove { id: 3, why: "it has lost or discarded its etcd data" });
    assert_eq!(removal(&reinstalled), lost);
    assert_eq!(removal(&asked("disk-lost")), lost);
    assert_eq!(
        removal(&asked("leave")),
        Some(Action::Remove { id: 3, why: "it was asked to leave" })
    );
}

/// Returns the time at which the third voter counts as dead. The function checks this once per
/// simulated second.
fn death(seen: &Topology) -> Option<u64> {
    let mut clocks = clocks();
    (0..2_000).find(|n| clocks.observe(seen, seconds(*n)).voters[2].dead)
}

#[test]
fn voter_is_dead_after_it_and_its_agent_were_gone_long_enough() {
    assert_eq!(death(&look_at_silence(false)), Some(60));
    // The voter's agent is still running and could restart etcd, so the controller waits longer.
    assert_eq!(death(&look_at_silence(true)), Some(600));
    // The agent is stopped, but its etcd answers, so the voter is up.
    let mut seen = look_at_silence(false);
    seen.members[2].status = Some(answer(3));
    assert_eq!(death(&seen), None);
}

#[test]
fn time_until_death_starts_after_a_planned_absence() {
    let record = AwayRecord { v: VERSION, seconds: 300, why: String::new() };
    let mut seen = look_at_silence(false);
    seen.records.away.insert("h3".into(), Versioned { record, revision: 4, lease: None });
    assert_eq!(death(&seen), Some(360));
    // The planned absence begins at second 0, but the voter keeps answering until second 290.
    let mut clocks = clocks();
    let mut up = seen.clone();
    up.members[2].status = Some(answer(3));
    clocks.observe(&up, seconds(0));
    clocks.observe(&up, seconds(290));
    let dead = (291..2_000).find(|n| clocks.observe(&seen, seconds(*n)).voters[2].dead);
    assert_eq!(dead, Some(360));
    let dead_late = {
        let mut clocks = self::clocks();
        (0..=500).for_each(|n| drop(clocks.observe(&up, seconds(n))));
        (501..2_000).find(|n| clocks.observe(&seen, seconds(*n)).voters[2].dead)
    };
    assert_eq!(dead_late, Some(560));
}

#[test]
fn new_controller_restarts_the_clocks() {
    let seen = look_at_silence(false);
    let mut first = clocks();
    (0..59).for_each(|n| assert!(!first.observe(&seen, seconds(n)).voters[2].dead));
    let mut second = clocks();
    (59..119).for_each(|n| assert!(!second.observe(&seen, seconds(n)).voters[2].dead));
    assert!(second.observe(&seen, seconds(119)).voters[2].dead);
}

#[test]
fn voter_is_up_with_matching_ids_leader_term_and_log() {
    let good = answer(3);
    for (probe, up) in [
        (good.clone(), true),
        (MemberStatus { cluster: 8, ..good.clone() }, false),
        (MemberStatus { member: 4, ..good.clone() }, false),
        (MemberStatus { leader: 0, ..good.clone() }, false),
        (MemberStatus { term: 1, ..good.clone() }, false),
    ] {
        let mut seen = look_at_silence(true);
        seen.members[2].status = Some(probe.clone());
        assert_eq!(clocks().observe(&seen, seconds(0)).voters[2].up, up, "{probe:?}");
        seen.local_member.applied = 5_000;
        assert_eq!(clocks().observe(&seen, seconds(0)).voters[2].up, up, "{probe:?}");
        seen.local_member.applied = 5_001;
        assert!(!clocks().observe(&seen, seconds(0)).voters[2].up, "too far behind");
    }
}

/// A cluster in which h2 is a learner and reports `status`.
fn look_at_learner(status: Option<MemberStatus>) -> Topology {
    let mut seen = look();
    seen.members.push(Member { status, ..learner(2, "h2") });
    seen.records.hosts.extend([agent("h2")]);
    seen.records.nominations.extend([order("h2", 2)]);
    seen
}

fn ready() -> Option<MemberStatus> {
    Some(MemberStatus { learner: true, ..answer(2) })
}

fn lost(seen: &Topology) -> Option<(u64, RemovalReason)> {
    let mut clocks = clocks();
    (0..200).find_map(|n| Some((n, clocks.observe(seen, seconds(n)).learners[0].lost?)))
}

#[test]
fn learner_is_removed_if_it_is_silent_or_makes_no_progress() {
    assert_eq!(lost(&look_at_learner(ready())), None);
    assert_eq!(lost(&look_at_learner(None)), Some((30, RemovalReason::Silent)));
    let behind = |applied| {
        let mut seen = look_at_learner(Some(MemberStatus { learner: true, applied, ..answer(2) }));
        seen.local_member.applied = 1_000_000;
        seen
    };
    assert_eq!(lost(&behind(10)), Some((60, RemovalReason::Stuck)));
    let mut clocks = clocks();
    for n in 0..500 {
        let seen = behind(n * 10);
        assert_eq!(clocks.observe(&seen, seconds(n)).learners[0].lost, None, "it grows");
    }
}

#[test]
fn learner_without_order_or_agent_is_removed_at_once() {
    let mut seen = look_at_learner(ready());
    seen.records.nominations.clear();
    assert_eq!(lost(&seen), Some((0, RemovalReason::Foreign)));
    let mut seen = look_at_learner(None);
    seen.records.hosts.remove("h2");
    assert_eq!(lost(&seen), Some((0, RemovalReason::Gone)));
    let mut seen = look_at_learner(ready());
    seen.records.hosts.remove("h2");
    assert_eq!(lost(&seen), None, "etcd outlives its agent");
    let record = LeaveRecord {
        v: VERSION,
        instance: String::new(),
        member: 2,
        reason: "leave".into(),
        deadline: None,
    };
    seen.records.leaves.insert("h2".into(), Versioned { record, revision: 4, lease: None });
    assert_eq!(lost(&seen), Some((0, RemovalReason::Leaving)));
}

#[test]
fn learner_may_vote_at_once_only_while_all_voters_are_up() {
    let stable = |seen: &Topology, from: u64, until: u64| {
        let mut clocks = clocks();
        // In its first 10 s, a controller treats every ready learner as stable (fit to become a
        // voter). To avoid that case, start the controller long before the learner appears.
        clocks.observe(&look(), seconds(0));
        (from..until).find(|n| clocks.observe(seen, seconds(*n)).learners[0].stable)
    };
    let mut seen = look_at_learner(ready());
    assert_eq!(stable(&seen, 100, 200), Some(100));
    seen.members.push(voter(3, "h3"));
    assert_eq!(stable(&seen, 100, 200), Some(110));
    // A new controller does not wait for the learner to become stable.
    assert!(clocks().observe(&seen, seconds(100)).learners[0].stable);
}

#[test]
fn voter_without_an_agent_is_foreign_after_a_minute() {
    let strange = |member: Member, ordered: bool| {
        let mut seen = look();
        seen.records.nominations.extend(ordered.then(|| order("h2", member.id)));
        seen.members.push(member);
        let mut clocks = clocks();
        (0..200).find(|n| clocks.observe(&seen, seconds(*n)).voters[1].stranger)
    };
    assert_eq!(strange(voter(2, "h2"), false), None, "made by an agent");
    assert_eq!(strange(Member { name: "h2".into(), ..voter(2, "h2") }, false), Some(60));
    assert_eq!(strange(Member { name: String::new(), ..voter(2, "h2") }, false), Some(60));
    assert_eq!(strange(Member { name: String::new(), ..voter(2, "h2") }, true), None);
}

#[test]
fn spare_is_unusable_until_its_record_permits_it() {
    let until = |change: &dyn Fn(&mut Records)| {
        let mut seen = look();
        seen.records.hosts.extend([agent("h2")]);
        seen.records.spares.insert("h2".into(), offer("h2", 5));
        change(&mut seen.records);
        let mut clocks = clocks();
        (0..200).find(|n| {
            let spares = clocks.observe(&seen, seconds(*n)).spares;
            spares.first().is_some_and(|s| s.barred.is_none())
        })
    };
    assert_eq!(until(&|_| {}), Some(0));
    let offer = |of: &mut Records, change: &dyn Fn(&mut SpareRecord)| {
        change(&mut of.spares.get_mut("h2").unwrap().record);
    };
    assert_eq!(until(&|of| offer(of, &|it| it.not_before = 20)), Some(20));
    assert_eq!(
        until(&|of| {
            let why = String::new();
            let record = QuarantineRecord { v: VERSION, seconds: 40, fails: 2, why };
            of.quarantined.insert("h2".into(), Versioned { record, revision: 6, lease: None });
        }),
        Some(40)
    );
    // Three unusable spares: one has an older etcd than the voters, one has an address that is in
    // use, and one has no running agent.
    assert_eq!(until(&|of| offer(of, &|it| it.etcd = "3.4.23".into())), None);
    assert_eq!(until(&|of| offer(of, &|it| it.peer = voter(1, "h1").peer)), None);
    assert_eq!(until(&|of| drop(of.hosts.remove("h2"))), None);
}

#[test]
fn planned_absence_from_the_store_lasts_a_week_at_most() {
    let record = AwayRecord { v: VERSION, seconds: u64::MAX, why: String::new() };
    let (mut seen, mut clocks) = (look_at_silence(false), clocks());
    seen.records.away.insert("h3".into(), Versioned { record, revision: 4, lease: None });
    (0..100).for_each(|n| assert!(!clocks.observe(&seen, seconds(n)).voters[2].dead));
    assert!(clocks.observe(&seen, seconds(LONGEST_ABSENCE + 60)).voters[2].dead);
}
