//! Clusters that lose their leader or other voters, with and without a spare.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use support::host::{Host, healthy, three};
use support::writer::Writer;
use support::{Agent, Role, Status, StatusExt};

/// How many seconds a cluster of three may take to replace a dead voter. This is the value of
/// `--dead-after` (3 s) plus a margin of 5 s.
pub(crate) const REPLACED: u64 = 3 + 5;

/// The ids of all members that an agent lists.
fn members(agent: &Agent) -> Vec<(String, String)> {
    agent.status().members().iter().map(|member| (member.host.clone(), member.id.clone())).collect()
}

/// Removing a dead voter gains nothing if no spare host can replace it. If the voter stays a
/// member, it can return later with its old ID.
#[test]
#[ignore = "needs etcd"]
fn dead_voter_keeps_its_place_without_a_spare() {
    let (hosts, mut agents) = three();
    let before = members(&agents[0]);
    agents[2].kill();
    let killed = Instant::now();
    let dead = |s: &Status| s.voters() == 2 && s.has_quorum() && s.role == Role::Voter;
    agents[0].until(dead);
    // Wait until the cluster considers the killed voter dead. The wait includes 10 s for the killed
    // agent's etcd lease to expire.
    std::thread::sleep(Duration::from_secs(10 + REPLACED).saturating_sub(killed.elapsed()));
    assert_eq!(members(&agents[0]), before);
    agents[2] = hosts[2].again(&hosts[0]);
    healthy(&agents.each_ref(), 3);
    assert_eq!(members(&agents[0]), before, "it returns with its id");
}

/// A spare replaces a dead voter, but not a voter that was only away for a moment.
#[test]
#[ignore = "needs etcd"]
fn voter_that_returns_in_time_keeps_its_place() {
    let (hosts, mut agents) = three();
    let spare = Host::new("h4");
    let waiting = spare.start(&[&hosts[0]]);
    waiting.role(Role::Volunteer);
    let before = members(&agents[0]);
    agents[2].kill();
    agents[0].until(|s| s.voters() == 2);
    agents[2] = hosts[2].again(&hosts[0]);
    healthy(&agents.each_ref(), 3);
    assert_eq!(members(&agents[0]), before, "it returns with its id");
    waiting.role(Role::Volunteer);
}

#[test]
#[ignore = "needs etcd"]
fn two_dead_voters_of_five_are_removed_and_rejoin() {
    lose_two_of_five();
}

/// Kills two of five voters, and restarts them after their removal. Returns the time until the
/// removal.
pub(crate) fn lose_two_of_five() -> Duration {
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
    agents[0].until(|s| {
        let count = s.members().len();
        count == 3 && s.voters() == 3
    });
    let took = killed.elapsed();
    agents[3] = start(3);
    agents[4] = start(4);
    healthy(&agents.iter().collect::<Vec<_>>(), 5);
    let after = members(&agents[0]);
    let kept = after.iter().filter(|one| before.contains(one)).count();
    assert_eq!(kept, 3, "the two have new ids: {before:?} {after:?}");
    took
}

mod timing {
    use support::assert_within;

    use super::*;

    fn position(hosts: &[Host], name: &str) -> usize {
        hosts.iter().position(|host| host.name == name).expect("one of the hosts")
    }

    /// After the leader fails, writes must resume within 3 seconds. This test checks only that
    /// limit. To measure the actual delay, run `cargo xtask bench cluster`.
    #[test]
    #[ignore = "needs etcd"]
    fn writes_resume_within_3_seconds_after_leader_fails() {
        for freezes in [false, true] {
            let (hosts, mut agents) = three();
            let status = agents[0].until(|s| s.leader().is_some());
            let leads = position(&hosts, status.leader().expect("a leader"));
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
            assert_within(3, "the longest pause between writes", written.gap);
            if freezes {
                hosts[leads].signal_etcd(Signal::SIGCONT);
                agents[leads].signal(Signal::SIGCONT);
            }
        }
    }
}
