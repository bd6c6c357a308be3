//! Compares the report's text with the files in `golden/`, for each role of a host in a cluster.
//! `QUORATE_BLESS=1` regenerates these files.

use std::path::PathBuf;

use super::*;
use crate::etcd::flags::Version;
use crate::records::keys::*;
use crate::topology::records::Versioned;
use quorate_base::store::Entry;

/// 2026-11-22 10:40:00 UTC.
const NOW: u64 = 1_795_344_000;

/// The data of a report. Each test changes some fields.
struct Scene {
    host: &'static str,
    status: ClusterStatus,
    members: BTreeMap<String, MemberStatus>,
    records: Option<Records>,
}

fn versioned<T>(record: T) -> Versioned<T> {
    Versioned { record, revision: 1, lease: None }
}

fn id(n: u64) -> String {
    crate::member_id::show_id(0x10 + n)
}

fn host_record(n: u64) -> HostRecord {
    HostRecord {
        v: 1,
        instance: format!("instance-{n}"),
        machine: String::new(),
        boot: String::new(),
        pid: 100 + u32::try_from(n).unwrap(),
        started: NOW - 60 * n - 600,
        client: vec![format!("http://10.0.0.{n}:2379")],
        peer: vec![format!("http://10.0.0.{n}:2380")],
        zone: None,
        version: "0.1.0".into(),
        etcd: Some("3.4.23".into()),
        key: String::new(),
        members_only: false,
        lacks_restore_tool: false,
        trust: None,
        place: String::new(),
    }
}

/// Three healthy voters. `h1` leads, and three voters are desired.
fn three() -> Scene {
    let member = |n: u64| MemberView {
        host: format!("h{n}"),
        id: id(n),
        role: Role::Voter.into(),
        up: true,
        answers: true,
        since: NOW - 3600,
        leader: n == 1,
        client: vec![format!("http://10.0.0.{n}:2379")],
        peer: vec![format!("http://10.0.0.{n}:2380")],
    };
    let answer = |n: u64| MemberStatus {
        version: Version::parse("3.4.23"),
        term: 4,
        index: 1000,
        applied: 1000 - (n - 1),
        db_bytes: 20_480,
        db_used_bytes: 16_384,
        ..MemberStatus::default()
    };
    let mut status = ClusterStatus::new(Role::Voter, "instance-1");
    status.etcd = Some("3.4.23".into());
    status.cluster = Some(ClusterView {
        uuid: "7d2a6f0c-2a53-4c9b-9f6e-0f4a3f1f6f10".into(),
        leader: Some("h1".into()),
        desired: Some(3),
        quorum: true,
        note: None,
        members: (1..=3).map(member).collect(),
    });
    let records = Records {
        cluster: Some(ClusterRecord {
            v: 1,
            uuid: "7d2a6f0c-2a53-4c9b-9f6e-0f4a3f1f6f10".into(),
            token: "t".into(),
            created: NOW - 7200,
            epoch: 0,
            timers: None,
        }),
        size: Some(versioned(SizeRecord {
            v: 1,
            n: 3,
            floor: 1,
            allow_even: false,
            by: "h1".into(),
            at: NOW - 7200,
        })),
        controller: Some(versioned(ControllerRecord {
            v: 1,
            host: "h1".into(),
            instance: "instance-1".into(),
            member: 0x11,
            term: 4,
        })),
        hosts: (1..=3).map(|n| (format!("h{n}"), versioned(host_record(n)))).collect(),
        ..Records::default()
    };
    let members = (1..=3).map(|n| (id(n), answer(n))).collect();
    Scene { host: "h1", status, members, records: Some(records) }
}

impl Scene {
    fn view(&mut self) -> &mut ClusterView {
        self.status.cluster.as_mut().unwrap()
    }

    fn records(&mut self) -> &mut Records {
        self.records.as_mut().unwrap()
    }

    fn says(&mut self, held: &[(&str, &str)]) {
        let one = |(host, reason): &(&str, &str)| WaitingHost {
            host: (*host).into(),
            reason: (*reason).into(),
        };
        let held = held.iter().map(one).collect();
        let seen = crate::leader::decide::DecisionInput::default();
        let explanation = Explanation { v: 1, by: "h1".into(), term: 4, at: NOW, seen, held };
        let (key, value) = (decision(), write(&explanation));
        self.records().decision = Some(Entry { key, value, revision: 1, lease: None });
    }

    /// Adds a spare host named `h{n}`.
    fn add_spare(&mut self, n: u64) {
        let name = format!("h{n}");
        let offer = SpareRecord {
            v: 1,
            instance: format!("instance-{n}"),
            peer: Vec::new(),
            client: Vec::new(),
            since: NOW - 60,
            not_before: 0,
            etcd: "3.4.23".into(),
        };
        self.records().hosts.insert(name.clone(), versioned(host_record(n)));
        self.records().spares.insert(name, versioned(offer));
    }

    /// Simulates the failure of voter `n`. Its etcd has not answered for seven minutes, and its
    /// agent's record has expired.
    fn lose(&mut self, n: u64) {
        let wanted = id(n);
        let member = self.view().members.iter_mut().find(|m| m.id == wanted).unwrap();
        (member.up, member.answers, member.since) = (false, false, NOW - 420);
        self.members.remove(&wanted);
        self.records().hosts.remove(&format!("h{n}"));
        let note = crate::missing_voters(self.view());
        self.view().note = note;
    }

    fn report(&self) -> Report {
        assemble(&Facts {
            now: NOW,
            host: self.host,
            status: &self.status,
            members: &self.members,
            records: self.records.as_ref(),
        })
    }

    fn is_like(&self, name: &str) {
        let report = self.report();
        let text = text::render(&report);
        let json = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report, "{name}");
        let file = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("src/report/golden")
            .join(format!("{name}.txt"));
        if std::env::var_os("QUORATE_BLESS").is_some() {
            std::fs::write(&file, &text).unwrap();
        }
        assert_eq!(text, std::fs::read_to_string(&file).unwrap(), "{name}");
    }
}

#[test]
fn healthy_cluster_is_reported_with_its_tolerance() {
    three().is_like("voter");
}

#[test]
fn member_that_hides_its_position_has_no_lag() {
    assert_eq!(Health::new(&MemberStatus::default(), 404).lag, 0);
    let behind = MemberStatus { index: 4, applied: 4, ..MemberStatus::default() };
    assert_eq!(Health::new(&behind, 404).lag, 400);
}

#[test]
fn spare_is_reported_with_its_reason() {
    let mut scene = three();
    scene.add_spare(4);
    scene.says(&[("h4", "stays a spare, because the cluster already has 3 voters")]);
    (scene.host, scene.status.role) = ("h4", Role::Volunteer);
    scene.is_like("volunteer");
}

#[test]
fn reasons_of_an_earlier_decider_are_not_repeated() {
    let mut scene = three();
    scene.add_spare(4);
    scene.says(&[("h4", "stays a spare, because the cluster already has 3 voters")]);
    scene.records().controller.as_mut().unwrap().record.term = 5;
    assert!(!text::render(&scene.report()).contains("the cluster already has"));
}

#[test]
fn report_shows_a_starting_host_and_its_change() {
    let mut scene = three();
    scene.add_spare(4);
    scene.records().size.as_mut().unwrap().record.n = 5;
    scene.records().change = Some(versioned(ChangeRecord {
        v: 1,
        seq: 7,
        kind: ChangeKind::Add,
        host: "h4".into(),
        member: 0,
        peer: Vec::new(),
        by: "h1".into(),
        started: NOW - 3,
        why: "the cluster needs more voters".into(),
        deadline: 15,
    }));
    (scene.host, scene.status.role) = ("h4", Role::Starting);
    scene.is_like("starting");
}

#[test]
fn learner_is_reported_with_its_reason() {
    let mut scene = three();
    let third = &mut scene.view().members[2];
    (third.role, third.host) = (Role::Learner.into(), "h3".into());
    scene.says(&[("h3", "stays a learner, because the cluster avoids an even number of voters")]);
    (scene.host, scene.status.role) = ("h3", Role::Learner);
    scene.is_like("learner");
}

#[test]
fn unreachable_voter_is_named_and_lowers_the_tolerance() {
    let mut scene = three();
    scene.lose(3);
    scene.says(&[("h3", "does not answer")]);
    scene.records().away.insert(
        "h3".into(),
        versioned(AwayRecord { v: 1, seconds: 600, why: "the agent was stopped".into() }),
    );
    scene.is_like("one-down");
}

#[test]
fn lost_quorum_is_reported_with_missing_voters_and_remedy() {
    let mut scene = three();
    scene.view().quorum = false;
    scene.view().leader = None;
    scene.view().members.iter_mut().for_each(|m| (m.leader, m.up) = (false, false));
    scene.lose(2);
    scene.lose(3);
    scene.records = None;
    scene.status.role = Role::Waiting;
    scene.status.reason = Some("waiting for quorum: this host's etcd has no leader".into());
    scene.is_like("waiting");
}

#[test]
fn report_explains_each_role_without_a_member() {
    for (role, reason) in [
        (Role::Client, None),
        (Role::Leaving, None),
        (Role::Removed, Some("this member was removed from the cluster; data moved to archive/")),
        (Role::Blocked, Some("etcd ended (exit code 1): bind: address already in use")),
    ] {
        let mut scene = three();
        let mut record = host_record(4);
        if role == Role::Client {
            record.etcd = None;
        }
        scene.records().hosts.insert("h4".into(), versioned(record));
        (scene.host, scene.status.role) = ("h4", role);
        scene.status.etcd = None;
        scene.status.reason = reason.map(str::to_owned);
        scene.is_like(role.as_str());
    }
}

#[test]
fn waiting_agent_reports_its_reason_before_it_has_a_cluster() {
    let mut scene = three();
    scene.status.cluster = None;
    scene.status.role = Role::Volunteer;
    scene.status.reason = Some("waiting for an answer from http://10.0.0.9:2379".into());
    scene.is_like("none-seen");
}

#[test]
fn missing_agent_and_leaving_member_are_reported() {
    let mut scene = three();
    scene.records().hosts.remove("h2");
    scene.records().leaves.insert(
        "h3".into(),
        versioned(LeaveRecord {
            v: 1,
            instance: "i".into(),
            member: 0x13,
            reason: "leave".into(),
            deadline: None,
        }),
    );
    scene.records().cluster.as_mut().unwrap().epoch = 1;
    scene.is_like("agent-missing");
}

#[test]
fn text_from_other_hosts_cannot_control_the_terminal() {
    let mut scene = three();
    scene.says(&[("h2", "\u{1b}[2Jgone\nfake     line")]);
    let text = text::render(&scene.report());
    assert!(!text.contains('\u{1b}') && !text.contains("\nfake"), "{text:?}");
}

#[test]
fn protection_is_claimed_only_if_every_etcd_is_fixed() {
    let mut scene = three();
    scene.add_spare(4);
    let auth = crate::etcd::users::AuthRecord::new(true, "h1", NOW, [].into());
    assert!(scene.report().cluster.unwrap().unfixed.is_empty(), "authentication is disabled");
    scene.records().auth = Some(auth);
    scene.members.get_mut(&id(1)).unwrap().version = Version::parse("3.5.30");
    scene.members.get_mut(&id(2)).unwrap().version = Version::parse("3.5.29");
    scene.members.remove(&id(3));
    scene.records().hosts.remove("h3");
    let found = scene.report().cluster.unwrap();
    assert_eq!(found.unfixed, ["h2"]);
    assert_eq!(
        found.protected.unwrap(),
        "not protected: because of CVE-2026-33343, any host may be able to bypass its permissions \
         through h2 (etcd 3.5.29); install etcd 3.4.44, 3.5.30, 3.6.11 or a \
         later patch release on every member"
    );
    let fixed = scene.members[&id(1)].clone();
    scene.members.insert(id(2), fixed);
    let protected = scene.report().cluster.unwrap().protected.unwrap();
    assert!(protected.starts_with("3 members may write everything; every other"));
    assert!(protected.ends_with("(the version of etcd on h3 is unknown)"), "{protected}");
}

#[test]
fn status_names_members_with_a_vulnerable_etcd() {
    let mut scene = three();
    scene.add_spare(4);
    for (member, version) in [(1, "3.5.37"), (2, "3.5.30"), (3, "3.5.37")] {
        scene.members.get_mut(&id(member)).unwrap().version = Version::parse(version);
    }
    assert!(!text::render(&scene.report()).contains("warning"), "authentication is disabled");

    scene.records().auth = Some(crate::etcd::users::AuthRecord::new(true, "h1", NOW, [].into()));
    let text = text::render(&scene.report());
    assert!(text.contains("\nwarning    etcd on h2 has known vulnerabilities"), "{text}");
    let reported = scene.report().cluster.unwrap();
    assert_eq!(reported.vulnerable, ["h2"]);
    assert!(reported.unfixed.is_empty());

    scene.members.get_mut(&id(2)).unwrap().version = Version::parse("3.5.37");
    assert!(!text::render(&scene.report()).contains("warning"));
}

#[test]
fn unknown_size_and_downtime_are_not_shown_as_zero() {
    let mut report = three().report();
    let hosts = &mut report.cluster.as_mut().unwrap().hosts;
    hosts[1].member.as_mut().unwrap().health = Some(Health::default());
    let down = hosts[2].member.as_mut().unwrap();
    *down = MemberReport { up: false, leader: false, since: 0, health: None, ..down.clone() };

    let text = text::render(&report);
    assert!(!text.contains("0 bytes") && text.contains(" down  "), "{text}");
}

#[test]
fn only_voters_without_a_restore_tool_get_a_warning() {
    let mut scene = three();
    scene.add_spare(4);
    for host in ["h2", "h4"] {
        scene.records().hosts.get_mut(host).unwrap().record.lacks_restore_tool = true;
    }

    let text = text::render(&scene.report());
    assert!(text.contains("\nwarning    h2 could not restore a snapshot, because"), "{text}");
}
