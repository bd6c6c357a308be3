//! How members stop, leave and get killed.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_base::store::Store;
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use quorate_cluster::records::keys::{self, EndpointsRecord, PerHost};
use support::etcd::etcd;
use support::host::{Host, healthy, kill, three};
use support::writer::Writer;
use support::{Agent, PROGRAM, Role, StatusExt, scaled, timed, wait_for, wait_with};

fn leader(agent: &Agent) -> String {
    let status = agent.until(|s| s.leader().is_some());
    status.leader().expect("a leader").to_owned()
}

/// After creating the cluster, h1 does not read the cluster's state for a few seconds. So h1 does
/// not yet know that other hosts have joined. If h1 is asked to leave (SIGINT) during this time, it
/// must still leave the cluster and release its host name.
#[test]
#[ignore = "needs etcd"]
fn host_that_leaves_at_once_releases_its_name() {
    let hosts = ["h1", "h2", "h3"].map(Host::new);
    let mut agents = hosts.each_ref().map(|host| host.again(&hosts[0]));
    let store = |host: &Host| EtcdStore::new(Endpoints::new(vec![host.client_url()], None, true));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let read = |host: &Host, key: String| {
        let seen = runtime.block_on(async { store(host).range(&key).await }).expect("an answer");
        seen.entries.into_iter().next().map(|entry| entry.value)
    };
    // Read from the store instead of asking h1. A status request would make h1 read the cluster's
    // state. But in this test, h1 must not yet know about the other hosts.
    wait_with(
        || "three voters".into(),
        || {
            let list = read(&hosts[0], keys::endpoints())?;
            let record: EndpointsRecord = keys::read(&list)?;
            (record.list.len() == 3).then_some(())
        },
    );
    assert_eq!(agents[0].stop(Signal::SIGINT), 0);
    assert_eq!(hosts[0].identity("phase"), "none");
    assert_eq!(read(&hosts[1], PerHost::Host.of("h1")), None, "its name is still taken");
    assert!(read(&hosts[1], PerHost::Host.of("h2")).is_some());
}

/// Starts the host's agent, and kills it at a moment that depends on `round`. Returns the time that
/// its etcd outlived the agent.
fn kill_during_start(host: &Host, round: u64) -> Duration {
    let mut agent = host.start(&[]);
    wait_with(|| agent.log(), || (!host.etcds().is_empty()).then_some(()));
    std::thread::sleep(Duration::from_millis(round % 10 * 20));
    agent.kill();
    timed(|| wait_for("its etcd ends", || host.etcds().is_empty().then_some(()))).1
}

/// Calls [`kill_during_start`] `count` times, and returns the longest time.
fn kill_repeatedly(host: &Host, count: u64) -> Duration {
    (0..count).map(|round| kill_during_start(host, round * 3)).max().unwrap_or_default()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn killed_agents_leave_no_etcd_and_lose_no_write() {
    let host = Host::new("h1");
    // These kills hit the creation of the cluster.
    kill_repeatedly(&host, scaled(5, 50));

    // These hit a write, or the start that follows such a kill.
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    let writer = Writer::start(&[&host]);
    for round in 0..scaled(3, 25) {
        writer.goes_on(10);
        kill(&host, &mut agent);
        kill_during_start(&host, round * 3);
        agent = host.start(&[]);
        healthy(&[&agent], 1);
    }
    // This reads each acknowledged key back.
    writer.end();

    // A kill can leave etcd with an empty Raft log, and etcd can then never elect a leader. The
    // agent archives such data with the label `unfounded`. Check that the agent has archived
    // nothing else.
    let archived = host.archived();
    assert!(archived.iter().all(|reason| reason == "unfounded"), "{archived:?}");
}

/// Kills an agent and immediately starts a new one. The start must succeed, although the killed
/// agent's etcd may still be running and holding its ports.
// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn agent_restarted_right_after_a_kill_is_accepted() {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    for _ in 0..scaled(4, 20) {
        wait_with(|| agent.log(), || (!host.etcds().is_empty()).then_some(()));
        healthy(&[&agent], 1);
        agent.kill();
        agent = host.start(&[]);
    }
    healthy(&[&agent], 1);
}

/// The test makes a task panic by setting `QUORATE_FAULT`. Only debug builds read this variable.
#[test]
#[ignore = "needs etcd"]
fn agent_names_a_crashed_task_and_shuts_down() {
    let host = Host::new("h1");
    let mut agent = host.start_with_fault(&host.words(&[]), Some("voter!"));
    let code = agent.exit_code();
    let log = agent.log();
    assert_eq!(code, 1, "{log}");
    assert!(log.contains("task `cluster-status` panicked: a test wanted this"), "{log}");
    assert!(log.contains("this is a bug in quorate, please report it"), "{log}");
    assert_eq!(host.etcds(), Vec::<i32>::new());
    let again = host.start(&[]);
    again.role(Role::Voter);
    assert_eq!(host.archived(), Vec::<String>::new(), "the data are as they were");
}

mod timing {
    use support::assert_within;

    use super::*;

    fn stops_in_time(what: &str, agent: &mut Agent, signal: Signal, wanted: i32, seconds: u64) {
        let (code, took) = timed(|| agent.stop(signal));
        assert_eq!(code, wanted, "{what}");
        assert_within(seconds, what, took);
    }

    /// Sends SIGINT to one agent of each role, such as client or leader. Then restarts the three
    /// former voters, which must form a healthy cluster again.
    #[test]
    #[ignore = "needs etcd"]
    fn every_role_leaves_within_3_seconds() {
        let (hosts, agents) = three();
        let [client, spare] = ["c1", "h4"].map(Host::new);
        let mut as_client = client.client(&[&hosts[0]], &["empty"]);
        as_client.role(Role::Client);
        let mut volunteer = spare.start(&[&hosts[0]]);
        volunteer.role(Role::Volunteer);
        let writer = Writer::start(&hosts.each_ref());
        stops_in_time("client", &mut as_client, Signal::SIGINT, 0, 3);
        stops_in_time("volunteer", &mut volunteer, Signal::SIGINT, 0, 3);
        let first = leader(&agents[0]);
        let (mut followers, mut leads) = (Vec::new(), Vec::new());
        for (host, agent) in hosts.iter().zip(agents) {
            let half = if host.name == first { &mut leads } else { &mut followers };
            half.push((host, agent));
        }
        let (gone, mut follower) = followers.remove(0);
        stops_in_time("follower", &mut follower, Signal::SIGINT, 0, 3);
        assert_eq!(gone.identity("phase"), "none");
        assert_eq!(gone.archived(), ["left"]);
        let (last, mut rest) = followers.remove(0);
        healthy(&[&rest], 2);
        writer.goes_on(50);
        let (led, mut leads) = leads.remove(0);
        stops_in_time("leader", &mut leads, Signal::SIGINT, 0, 3);
        healthy(&[&rest], 1);
        let written = writer.end();
        assert_within(2, "the longest pause between writes", written.gap);
        stops_in_time("the last", &mut rest, Signal::SIGINT, 0, 3);
        assert_eq!(last.identity("phase"), "member");
        // Restart the hosts with their old commands, in any order. A host remembers its cluster
        // even after leaving, so no host creates a second cluster.
        let again = |host: &Host| host.again(&hosts[0]);
        let back = [again(gone), again(led), again(last)];
        healthy(&back.each_ref(), 3);
        let writer = Writer::start(&hosts.each_ref());
        writer.end();
    }

    /// In this test, the first host is still the leader when it leaves the cluster.
    #[test]
    #[ignore = "needs etcd"]
    fn writes_continue_after_first_host_leaves() {
        let (hosts, [mut founder, mut second, mut third]) = three();
        let writer = Writer::start(&[&hosts[1], &hosts[2]]);
        writer.goes_on(20);
        stops_in_time("the founder", &mut founder, Signal::SIGINT, 0, 3);
        healthy(&[&second, &third], 2);
        let written = writer.end();
        assert_within(2, "the longest pause between writes", written.gap);
        stops_in_time("the second", &mut second, Signal::SIGINT, 0, 3);
        stops_in_time("the last", &mut third, Signal::SIGINT, 0, 3);
        let phases = hosts.each_ref().map(|host| host.identity("phase"));
        assert_eq!(phases, ["none", "none", "member"]);
    }

    /// Sends SIGTERM to each of three voters in turn, including the leader. Then restarts one host
    /// alone, and sends it SIGINT while it waits for a quorum.
    #[test]
    #[ignore = "needs etcd"]
    fn every_role_stops_within_3_seconds_and_stays_a_member() {
        let (hosts, mut agents) = three();
        for (host, agent) in hosts.iter().zip(&mut agents) {
            stops_in_time(&host.name, agent, Signal::SIGTERM, 0, 3);
            assert_eq!(host.identity("phase"), "member");
            assert!(host.etcds().is_empty());
        }
        let mut alone = hosts[1].start(&[&hosts[0]]);
        alone.role(Role::Waiting);
        stops_in_time("without a quorum", &mut alone, Signal::SIGINT, 0, 3);
        assert_eq!(hosts[1].identity("phase"), "member");
        let again =
            [hosts[2].start(&[&hosts[0]]), hosts[0].start(&[]), hosts[1].start(&[&hosts[0]])];
        healthy(&again.each_ref(), 3);
    }

    /// Freezes the etcd of every host, so that a stopping agent keeps waiting for answers. Sending
    /// the agent more signals must end that wait.
    // tier: alone
    #[test]
    #[ignore = "needs etcd"]
    fn second_signal_skips_waits_and_third_ends_everything() {
        let (hosts, [mut first, mut second, _third]) = three();
        for host in &hosts {
            host.signal_etcd(Signal::SIGSTOP);
        }
        let heard = |agent: &Agent, times: usize| {
            wait_with(
                || agent.log(),
                || (agent.log().matches("stopping").count() >= times).then_some(()),
            );
        };
        first.signal(Signal::SIGINT);
        heard(&first, 1);
        stops_in_time("second", &mut first, Signal::SIGINT, 130, 2);
        second.signal(Signal::SIGINT);
        heard(&second, 1);
        second.signal(Signal::SIGINT);
        std::thread::sleep(Duration::from_millis(100));
        stops_in_time("third", &mut second, Signal::SIGINT, 137, 1);
        for host in &hosts[..2] {
            assert!(host.etcds().is_empty(), "{} left an etcd", host.name);
        }
        hosts[2].signal_etcd(Signal::SIGCONT);
        let again = [hosts[0].start(&[]), hosts[1].start(&[&hosts[0]])];
        // A host may have left the cluster after the first signal. In that case, it joins again.
        healthy(&again.each_ref(), 3);
    }

    /// A terminal sends Ctrl-C to all its foreground processes. The agent must react to the signal,
    /// but etcd must keep running until another member is the leader.
    #[test]
    #[ignore = "needs etcd"]
    fn etcd_survives_ctrl_c_until_leadership_has_moved() {
        let hosts = ["h1", "h2", "h3"].map(Host::new);
        // Use `exec` to replace the shell with the agent. Otherwise, some shells stay as the parent
        // process and also receive the Ctrl-C. The test would then see the shell's exit code, 130.
        let line: Vec<String> =
            std::iter::once(format!("exec {PROGRAM} run")).chain(hosts[0].words(&[])).collect();
        let mut at_terminal = Command::new("script")
            .args(["-qefc", &line.join(" ")])
            .arg(hosts[0].folder().join("typescript"))
            .env("QUORATE_ETCD", etcd())
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("script, of util-linux");
        let others = [hosts[1].start(&[&hosts[0]]), hosts[2].start(&[&hosts[0]])];
        healthy(&others.each_ref(), 3);
        assert_eq!(leader(&others[0]), "h1", "the founder leads");
        let writer = Writer::start(&[&hosts[1], &hosts[2]]);
        writer.goes_on(20);
        let mut keys = at_terminal.stdin.take().expect("a terminal");
        keys.write_all(b"\x03").expect("a key");
        keys.flush().expect("a key");
        let status =
            wait_with(|| "the agent ends".into(), || at_terminal.try_wait().expect("a child"));
        let said = std::fs::read(hosts[0].folder().join("typescript")).expect("a transcript");
        let said = String::from_utf8_lossy(&said).into_owned();
        assert_eq!(status.code(), Some(0), "{said}");
        assert!(said.contains("left the cluster"), "{said}");
        assert!(!said.contains("etcd ended"), "{said}");
        let written = writer.end();
        assert_within(2, "the longest pause between writes", written.gap);
        healthy(&others.each_ref(), 2);
        assert!(others[0].try_status().is_some_and(|s| s.voters() == 2));
    }

    // tier: long
    #[test]
    #[ignore = "needs etcd"]
    fn etcd_of_killed_agent_ends_within_a_second() {
        assert_within(1, "the slowest etcd", kill_repeatedly(&Host::new("h1"), 10));
    }

    #[test]
    #[ignore = "needs etcd"]
    fn effect_of_signals_on_membership_is_configurable() {
        let (hosts, [_first, mut second, third]) = three();
        assert_eq!(second.stop(Signal::SIGTERM), 0);
        for (flags, signal, phase) in [
            (["--on-int", "stay"], Signal::SIGINT, "member"),
            (["--on-term", "leave"], Signal::SIGTERM, "none"),
        ] {
            let mut words = hosts[1].words(&[&hosts[0]]);
            words.splice(0..0, flags.map(str::to_owned));
            let mut agent = hosts[1].start_with(&words);
            healthy(&[&agent, &third], 3);
            agent.role(Role::Voter);
            stops_in_time(phase, &mut agent, signal, 0, 3);
            assert_eq!(hosts[1].identity("phase"), phase);
        }
    }
}
