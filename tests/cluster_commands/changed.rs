//! Tests the commands `cluster size`, `leave`, `remove`, `move-leader`, `away` and `history`.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use support::wait_with;

use super::hosts::{Host, hosts, of, up, writer};

#[test]
#[ignore = "needs etcd"]
fn size_rejects_impossible_and_explains_even_numbers() {
    let hosts = hosts(3, 3);
    let ask = |words: &[&str]| hosts[0].cluster(words);
    let none = ask(&["size", "0"]);
    assert_eq!(none.code, 2, "{}", none.all());
    assert!(none.err.contains("a cluster needs at least 1 voter"), "{}", none.err);
    let many = ask(&["size", "9"]);
    assert_eq!(many.code, 2, "{}", many.all());
    assert!(many.err.contains("9 voters are slower than 7"), "{}", many.err);
    let dry = ask(&["size", "1", "--dry-run"]);
    assert_eq!(dry.code, 0, "{}", dry.all());
    assert!(
        dry.out.contains("3 voters, failure tolerance 1; afterwards 1 voter, failure tolerance 0"),
        "{}",
        dry.out
    );
    let even = ask(&["size", "4", "--dry-run"]);
    assert!(
        even.out.contains("note: 4 voters tolerate 1 failure, the same as 3"),
        "{}",
        even.all()
    );
    let now = ask(&["size"]);
    assert_eq!(now.out, "desired size 3\n3 voters, failure tolerance 1\n");
    let json = ask(&["size", "5", "--dry-run", "--json"]).json();
    assert_eq!((&json["wanted"], &json["begun"]), (&5.into(), &false.into()), "{json}");
    assert!(json["notes"][0].as_str().unwrap().starts_with("2 more hosts are needed"), "{json}");
}

#[test]
#[ignore = "needs etcd"]
fn size_exits_with_4_after_timeout_and_continues() {
    let hosts = hosts(3, 1);
    // Pause both spares. The cluster still lists them as spares, but they cannot become voters.
    hosts[1].signal(Signal::SIGSTOP);
    hosts[2].signal(Signal::SIGSTOP);
    let said = hosts[0].cluster(&["size", "3", "--wait", "1"]);
    assert_eq!(said.code, 4, "{}", said.all());
    assert!(said.err.contains("not finished after 1 s, but the change continues"), "{}", said.err);
    hosts[1].signal(Signal::SIGCONT);
    hosts[2].signal(Signal::SIGCONT);
    hosts[0].until("three voters", |report| up(report) == 3);
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn leave_works_for_own_host_and_for_another_one() {
    let mut hosts = hosts(4, 3);
    let report = hosts[3].cluster(&["status", "--json"]).json();
    let voter = (1..3).find(|n| of(&report, &hosts[*n].name)["role"] == "voter").unwrap();
    let name = hosts[voter].name.clone();
    let said = hosts[0].cluster(&["leave", &name]);
    assert_eq!(said.code, 0, "{}", said.all());
    assert!(said.out.ends_with(&format!("done: {name} has left\n")), "{}", said.out);
    assert_eq!(hosts[voter].end(), Some(0), "its agent ends");
    assert!(!hosts[voter].state().join("etcd").exists(), "its data is archived");
    let report = hosts[0].until("the spare has taken its place", |report| up(report) == 3);
    assert_eq!(*of(&report, &name), Value::Null);
    let said = hosts[0].cluster(&["leave", "--json"]);
    assert_eq!(said.code, 0, "{}", said.all());
    assert_eq!((&said.json()["host"], &said.json()["begun"]), (&"h1".into(), &true.into()));
    assert_eq!(hosts[0].end(), Some(0));
    assert!(!hosts[0].state().join("etcd").exists());
}

#[test]
#[ignore = "needs etcd"]
fn leave_is_rejected_if_it_would_end_the_quorum() {
    let hosts = hosts(1, 1);
    let said = hosts[0].cluster(&["leave"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(
        said.err.contains("h1 is the only voter, so removing it would lose the data"),
        "{}",
        said.err
    );
    let said = hosts[0].cluster(&["leave", "h7"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert_eq!(said.err, "error: no host is named h7; known hosts: h1\n");
    for words in [["remove", "h7"], ["move-leader", "h7"]] {
        assert_eq!(hosts[0].cluster(&words).code, 3);
    }
}

#[test]
#[ignore = "needs etcd"]
fn remove_needs_dead_member_or_force_and_a_quorum() {
    let mut hosts = hosts(3, 3);
    let leader = hosts[0].cluster(&["status", "--json"]).json()["cluster"]["leader"].clone();
    let follower = hosts.iter().position(|one| leader != one.name.as_str()).unwrap();
    let asked = (follower + 1) % 3;
    let name = hosts[follower].name.clone();
    let said = hosts[asked].cluster(&["remove", &name]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(
        said.err.contains(&format!("{name} is still running; run `quorate cluster leave {name}`")),
        "{}",
        said.err
    );
    hosts[follower].kill();
    hosts[asked].until("the host is unreachable", |report| up(report) == 2);
    let early = hosts[asked].cluster(&["remove", &name]);
    assert_eq!(early.code, 3, "{}", early.all());
    let shown = hosts[asked].cluster(&["remove", &name, "--force", "--dry-run"]);
    assert_eq!(shown.code, 0, "{}", shown.all());
    assert!(shown.out.contains(&format!("removes {name}")), "{}", shown.out);
    let shown = hosts[asked].cluster(&["remove", &name, "--force", "--dry-run", "--json"]).json();
    assert_eq!((&shown["host"], &shown["begun"]), (&name.as_str().into(), &false.into()));
    let remove = || hosts[asked].cluster(&["remove", &name]);
    let done = wait_with(|| remove().all(), || Some(remove()).filter(|said| said.code == 0));
    assert!(done.out.ends_with(" was removed from the cluster\n"), "{}", done.all());
    let report = hosts[asked].until("two voters", |report| report["cluster"]["voters"] == 2);
    assert_eq!(report["cluster"]["tolerance"], 0, "{report}");
    let last = (follower + 2) % 3;
    hosts[last].kill();
    hosts[asked].until("no quorum", |report| report["cluster"]["quorum"] == false);
    let name = hosts[last].name.clone();
    let said = hosts[asked].cluster(&["remove", &name, "--force"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.contains("waiting for quorum: 1 of 2 voters up"), "{}", said.err);
}

#[test]
#[ignore = "needs etcd"]
fn move_leader_accepts_each_voter_and_no_spare() {
    let hosts = hosts(4, 3);
    let report = hosts[0].cluster(&["status", "--json"]).json();
    let voters = hosts.iter().filter(|one| of(&report, &one.name)["role"] == "voter");
    let voters: Vec<&Host> = voters.collect();
    for host in voters.iter().chain(&voters) {
        let said = hosts[3].cluster(&["move-leader", &host.name]);
        assert_eq!(said.code, 0, "{}", said.all());
        // Wait until all voters know the new leader. Until then, a voter may count as down. The
        // next `move-leader` would fail if its target counted as down.
        hosts[3].until("it leads, and all voters are up", |report| {
            report["cluster"]["leader"] == host.name.as_str() && report["cluster"]["up"] == 3
        });
    }
    let said = hosts[3].cluster(&["move-leader", &voters[0].name, "--json"]);
    assert!(said.json()["done"].as_str().unwrap().contains(&voters[0].name), "{}", said.all());
    let spare = hosts.iter().find(|one| of(&report, &one.name)["role"] == "volunteer").unwrap();
    let said = hosts[0].cluster(&["move-leader", &spare.name]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.contains("is not an etcd member, and cannot lead"), "{}", said.err);
}

#[test]
#[ignore = "needs etcd"]
fn host_that_is_away_keeps_its_place_until_its_time_ends() {
    let mut hosts = hosts(4, 3);
    let report = hosts[0].cluster(&["status", "--json"]).json();
    let voter = (1..4).find(|n| of(&report, &hosts[*n].name)["role"] == "voter").unwrap();
    let name = hosts[voter].name.clone();
    assert_eq!(hosts[0].cluster(&["away", &name, "ages"]).code, 2);
    assert_eq!(hosts[0].cluster(&["away", "h9", "1h"]).code, 3);
    let said = hosts[0].cluster(&["away", &name, "1h"]);
    assert_eq!(said.out, format!("{name} may be away for 60 min before it counts as dead\n"));
    hosts[voter].kill();
    let why = "planned absence of 60 min";
    let is_away = |report: &Value| {
        let host = of(report, &name);
        host["agent"].is_null() && host["why"].to_string().contains(why)
    };
    // The killed agent holds an etcd lease that reserves its host name. Wait until this lease
    // expires. Normally, the cluster would then replace the host. But the `cluster away` command
    // above announced that the host may be absent for an hour. So the host must stay a member.
    hosts[0].until("its claim is gone", is_away);
    std::thread::sleep(Duration::from_secs(5));
    let report = hosts[0].cluster(&["status", "--json"]).json();
    assert!(is_away(&report) && !of(&report, &name)["member"].is_null(), "{report}");
    let said = hosts[0].cluster(&["away", &name, "0", "--json"]);
    assert_eq!(said.json()["done"], format!("planned absence of {name} cancelled"));
    hosts[0]
        .until("it is replaced", |report| up(report) == 3 && of(report, &name)["member"].is_null());
}

mod timing {
    use support::assert_within;

    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn cluster_size_changes_without_losing_writes() {
        let hosts = hosts(7, 1);
        let writer = writer(&hosts);
        for n in ["3", "5", "7", "5", "3", "1"] {
            let started = std::time::Instant::now();
            let said = hosts[1].cluster(&["size", n]);
            assert_eq!(said.code, 0, "{}", said.all());
            println!("size {n}: {:?}\n{}", started.elapsed(), said.out);
            let voters = if n == "1" { "voter" } else { "voters" };
            assert!(said.out.ends_with(&format!("done: {n} {voters}\n")), "{}", said.all());
            // Each agent updates its view of the cluster only once a second. So wait until the
            // status shows the new size.
            hosts[0].until("the size", |report| {
                [up(report).to_string(), report["cluster"]["voters"].to_string()] == [n, n]
            });
        }
        let written = writer.end();
        assert_eq!(written.failed, 0, "{written:?}");
        // The pause usually lasts about 0.1 s.
        assert_within(2, "the longest pause between writes", written.gap);
        let history = hosts[3].cluster(&["history", "--json", "--limit", "200"]).json();
        let changes = history["changes"].as_array().unwrap();
        let done = |kind: &str| {
            let of_kind = |one: &&Value| one["change"]["kind"] == kind && one["outcome"] == "done";
            changes.iter().filter(of_kind).count()
        };
        assert_eq!((done("promote"), done("remove")), (6, 6), "{history}");
        let text = hosts[3].cluster(&["history", "--limit", "1"]);
        assert_eq!(text.out.lines().count(), 1, "{}", text.out);
        assert!(text.out.contains(": the cluster has too many voters (by h"), "{}", text.out);
    }
}
