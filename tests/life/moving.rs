//! Tests how a cluster handles address changes, different etcd versions, and a crash of all
//! members.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use support::etcd::{etcd, ports};
use support::host::{Host, healthy, three};
use support::writer::Writer;
use support::{Agent, PROGRAM, Role, Said, StatusExt, scaled, wait_with};

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn killed_cluster_accepts_writes_with_two_of_three_hosts() {
    let orders = [[0, 1, 2], [2, 1, 0], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1]];
    restart_killed_cluster(&orders[..scaled(2, 6)]);
}

/// Kills three voters and starts them again, once in each order. Returns the longest time from the
/// start of the second host to the first write.
fn restart_killed_cluster(orders: &[[usize; 3]]) -> Duration {
    let (hosts, agents) = three();
    let mut running = Vec::from(agents);
    let start = |host: &Host| host.again(&hosts[0]);
    let mut slowest = Duration::ZERO;
    for order in orders {
        running.iter_mut().for_each(Agent::kill);
        let [one, two, three] = order.map(|n| &hosts[n]);
        let first = start(one);
        std::thread::sleep(Duration::from_millis(300));
        let began = Instant::now();
        let second = start(two);
        let writer = Writer::start(&[one, two]);
        writer.goes_on(1);
        slowest = slowest.max(began.elapsed());
        writer.end();
        let third = start(three);
        healthy(&[&first, &second, &third], 3);
        running = vec![first, second, third];
    }
    slowest
}

/// Tests a host that learns of its removal only after its agent has started.
///
/// The test removes h3 while h3 is down. Two steps keep h3 from learning of the removal too early.
/// First, h1 and h2 get new peer URLs, so that the etcd of h3 cannot reach them. Second, the test
/// freezes etcd on h1 and h2 while h3 starts, so that the agent of h3 gets no answer.
#[test]
#[ignore = "needs etcd"]
fn member_removed_while_away_rejoins_in_same_process() {
    let (mut hosts, agents) = three();
    let mut agents = Vec::from(agents);
    let old = hosts[2].identity("member");
    agents[2].kill();
    let out = ["cluster", "remove", "h3", "--force", "--prefix"];
    let done = Command::new(PROGRAM).args(out).arg(hosts[0].state()).output().expect("it runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    agents[0].until(|s| {
        let members = s.members();
        members.len() == 2 && members.iter().all(|m| old != m.id)
    });
    for n in [1, 0] {
        assert_eq!(agents[n].stop(Signal::SIGTERM), 0);
        hosts[n].peer = ports(1);
        agents[n] = hosts[n].again(&hosts[0]);
        healthy(&[&agents[0], &agents[1]], 2);
    }
    hosts[0].signal_etcd(Signal::SIGSTOP);
    hosts[1].signal_etcd(Signal::SIGSTOP);
    agents[2] = hosts[2].start(&[&hosts[0]]);
    agents[2].role(Role::Starting);
    hosts[0].signal_etcd(Signal::SIGCONT);
    hosts[1].signal_etcd(Signal::SIGCONT);
    agents[2].until(|s| s.role == Role::Voter && hosts[2].identity("member") != old);
    assert_eq!(hosts[2].archived(), ["removed"]);
    let log = agents[2].log();
    assert!(!log.contains("restarting the agent"), "{log}");
    healthy(&agents.iter().collect::<Vec<_>>(), 3);
}

/// The release of an etcd program, such as `3.5`.
fn release(program: &Path) -> String {
    let said = Said::run(Command::new(program).arg("--version")).exits(0);
    let version = said.out.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    let (release, _patch) = version.and_then(|it| it.rsplit_once('.')).expect("a version");
    release.to_owned()
}

/// Upgrades from the etcd program in the variable `QUORATE_ETCD` to the one in `QUORATE_ETCD_NEXT`.
/// `cargo xtask test` sets both.
#[test]
#[ignore = "needs etcd of bookworm and trixie"]
fn rolling_etcd_upgrade_loses_no_write() {
    let Some(next) = std::env::var_os("QUORATE_ETCD_NEXT") else {
        return support::skip(
            "QUORATE_ETCD_NEXT names no newer etcd; run `cargo xtask test rolling`",
        );
    };
    let next = Path::new(&next).canonicalize().expect("QUORATE_ETCD_NEXT is a program");
    assert_ne!(release(&etcd()), release(&next), "this would be no upgrade");
    let (hosts, agents) = three();
    let mut agents = Vec::from(agents);
    let writer = Writer::start(&hosts.each_ref());
    let before: Vec<_> = hosts.iter().map(|host| host.identity("member")).collect();
    for n in [2, 1, 0] {
        assert_eq!(agents[n].stop(Signal::SIGTERM), 0);
        let seeds = [&hosts[0]];
        let words = hosts[n].words(if n == 0 { &[] } else { &seeds });
        let mut command = Command::new(PROGRAM);
        command.arg("run").args(words).env("QUORATE_ETCD", &next);
        agents[n] = hosts[n].spawn(command);
        healthy(&agents.iter().collect::<Vec<_>>(), 3);
        let runs = hosts[n].etcds().into_iter().map(|pid| format!("/proc/{pid}/exe"));
        let runs: Vec<PathBuf> = runs.flat_map(std::fs::read_link).collect();
        assert_eq!(runs, std::slice::from_ref(&next), "h{}", n + 1);
        writer.goes_on(20);
    }
    let written = writer.end();
    assert_eq!(written.failed, 0, "{written:?}");
    let after: Vec<_> = hosts.iter().map(|host| host.identity("member")).collect();
    assert_eq!(after, before, "they are the same members");
    // A new host must be able to join the upgraded cluster.
    let fourth = Host::new("h4");
    let mut command = Command::new(PROGRAM);
    command.arg("run").args(fourth.words(&[&hosts[0]])).env("QUORATE_ETCD", &next);
    let fourth = fourth.spawn(command);
    assert_eq!(agents[2].stop(Signal::SIGINT), 0);
    healthy(&[&agents[0], &agents[1], &fourth], 3);
    let second = agents.remove(1);
    older_ones_are_left_out(&hosts, &agents[0], second);
}

/// Starts a host with the old etcd version after the cluster has been upgraded. Checks that this
/// host does not become a member, even when a voter leaves and needs a replacement.
fn older_ones_are_left_out(hosts: &[Host; 3], decides: &Agent, mut leaves: Agent) {
    let fifth = Host::new("h5");
    let fifth_agent = fifth.start(&[&hosts[0]]);
    assert_eq!(leaves.stop(Signal::SIGINT), 0);
    let explained = || {
        let mut command = Command::new(PROGRAM);
        command.args(["cluster", "explain", "--prefix"]).arg(hosts[0].state());
        String::from_utf8_lossy(&command.output().expect("an answer").stdout).into_owned()
    };
    let reason = format!("h5: has etcd {}.", release(&etcd()));
    let barred = |text: String| text.contains(&reason).then_some(());
    wait_with(explained, || barred(explained()));
    fifth_agent.role(Role::Volunteer);
    decides.until(|status| status.voters() == 2);
}

mod timing {
    use support::assert_within;

    use super::*;

    // tier: long
    #[test]
    #[ignore = "needs etcd"]
    fn killed_cluster_accepts_writes_within_10_seconds() {
        assert_within(10, "the first write", restart_killed_cluster(&[[2, 1, 0]]));
    }

    #[test]
    #[ignore = "needs etcd"]
    fn member_is_listed_at_its_new_address_after_a_move() {
        let (mut hosts, agents) = three();
        let mut agents = Vec::from(agents);
        let writer = Writer::start(&hosts.each_ref());
        for n in [2, 1, 0] {
            let id = hosts[n].identity("member");
            assert_eq!(agents[n].stop(Signal::SIGTERM), 0);
            (hosts[n].client, hosts[n].peer) = (ports(1), ports(1));
            let (client, peer) = (hosts[n].client_url(), hosts[n].peer_url());
            let began = Instant::now();
            agents[n] = hosts[n].again(&hosts[0]);
            for other in &agents {
                other.until(|s| {
                    let members = s.members();
                    let moved = members.iter().find(|m| id == m.id);
                    moved.is_some_and(|m| m.peer == [&*peer] && m.client == [&*client])
                });
            }
            assert_within(6, "the new address is listed", began.elapsed());
            healthy(&agents.iter().collect::<Vec<_>>(), 3);
            assert_eq!(hosts[n].identity("member"), id, "it is the same member");
            writer.goes_on(20);
        }
        let written = writer.end();
        assert_eq!(written.failed, 0, "{written:?}");
        assert_within(2, "the longest pause between writes", written.gap);
    }
}
