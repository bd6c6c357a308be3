//! Clusters that lose their leader or other voters, with and without a spare.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::host::{Host, healthy, three, voters};
use crate::support::writer::Writer;
use crate::support::{Agent, LONG, wait_with};

/// How many seconds a cluster of three may take to replace a dead voter. This is the value of
/// `--dead-after` (3 s) plus a margin of 5 s.
const REPLACED: u64 = 3 + 5;

fn position(hosts: &[Host], name: &str) -> usize {
    hosts.iter().position(|host| host.name == name).expect("one of the hosts")
}

/// After the leader fails, writes must resume within 3 seconds. This test checks only that limit.
/// To measure the actual delay, run `cargo xtask bench cluster --rows A7 --rounds 100`.
#[test]
fn writes_resume_within_3_seconds_after_leader_fails() {
    for freezes in [false, true] {
        let (hosts, mut agents) = three();
        let status = agents[0].until(LONG, |s| s["cluster"]["leader"].is_string());
        let leads = position(&hosts, status["cluster"]["leader"].as_str().expect("a leader"));
        let writer = Writer::start(&hosts.each_ref());
        writer.goes_on(50);
        if freezes {
            agents[leads].signal(Signal::SIGSTOP);
            hosts[leads].signal_etcd(Signal::SIGSTOP);
        } else {
            agents[leads].kill();
        }
        writer.goes_on(50);
        let written = writer.end();
        assert!(written.gap < Duration::from_secs(3), "freezes: {freezes}: {written:?}");
        if freezes {
            hosts[leads].signal_etcd(Signal::SIGCONT);
            agents[leads].signal(Signal::SIGCONT);
        }
    }
}

/// The ids of all members that an agent lists.
fn members(agent: &Agent) -> Vec<(String, String)> {
    let status = agent.status();
    let members = status["cluster"]["members"].as_array().cloned().unwrap_or_default();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    members.iter().map(|one| (text(&one["host"]), text(&one["id"]))).collect()
}

/// Removing a dead voter gains nothing if no spare host can replace it. If the voter stays a
/// member, it can return later with its old ID.
#[test]
fn dead_voter_keeps_its_place_without_a_spare() {
    let (hosts, mut agents) = three();
    let before = members(&agents[0]);
    agents[2].kill();
    let killed = Instant::now();
    let dead = |s: &serde_json::Value| {
        voters(s) == 2 && s["cluster"]["quorum"] == true && s["role"] == "voter"
    };
    agents[0].until(LONG, dead);
    // Wait until the cluster considers the killed voter dead. The wait includes 10 s for the killed
    // agent's etcd lease to expire.
    wait_with(LONG, String::new, || {
        (killed.elapsed() > Duration::from_secs(10 + REPLACED)).then_some(())
    });
    assert_eq!(members(&agents[0]), before);
    agents[2] = hosts[2].again(&hosts[0]);
    healthy(&agents.each_ref(), 3);
    assert_eq!(members(&agents[0]), before, "it returns with its id");
}

/// A spare replaces a dead voter, but not a voter that was only away for a moment.
#[test]
fn voter_that_returns_in_time_keeps_its_place() {
    let (hosts, mut agents) = three();
    let spare = Host::new("h4");
    let waiting = spare.start(&[&hosts[0]]);
    waiting.role(LONG, "volunteer");
    let before = members(&agents[0]);
    agents[2].kill();
    agents[0].until(LONG, |s| voters(s) == 2);
    agents[2] = hosts[2].again(&hosts[0]);
    healthy(&agents.each_ref(), 3);
    assert_eq!(members(&agents[0]), before, "it returns with its id");
    waiting.role(LONG, "volunteer");
}

#[test]
fn two_dead_voters_of_five_are_removed_and_rejoin() {
    let hosts = ["h1", "h2", "h3", "h4", "h5"].map(Host::new);
    let start = |n: usize| {
        let seeds = if n == 0 { vec![] } else { vec![&hosts[0]] };
        let mut words = hosts[n].words(&seeds);
        let size = words.iter().position(|word| word == "--ideal-cluster-size").expect("a size");
        words[size + 1] = "5".into();
        hosts[n].start_with(&words)
    };
    let mut agents: Vec<Agent> = (0..5).map(start).collect();
    healthy(&agents.iter().collect::<Vec<_>>(), 5);
    let before = members(&agents[0]);
    agents[3].kill();
    agents[4].kill();
    let killed = Instant::now();
    agents[0].until(LONG, |s| {
        let count = s["cluster"]["members"].as_array().map_or(0, Vec::len);
        count == 3 && voters(s) == 3
    });
    println!("both are out {:?} after they were killed", killed.elapsed());
    // A killed agent's etcd lease normally expires within 10 s. A leader election resets the timers
    // of all leases, so the expiry can take up to 21 s.
    assert!(killed.elapsed() < Duration::from_secs(21 + REPLACED), "{:?}", killed.elapsed());
    agents[3] = start(3);
    agents[4] = start(4);
    healthy(&agents.iter().collect::<Vec<_>>(), 5);
    let after = members(&agents[0]);
    let kept = after.iter().filter(|one| before.contains(one)).count();
    assert_eq!(kept, 3, "the two have new ids: {before:?} {after:?}");
}
