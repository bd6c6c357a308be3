//! Hosts that die, hang, crash, or advertise a wrong address while they join a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use support::etcd::{etcd, ports};
use support::host::{Host, healthy, insist};
use support::writer::Writer;
use support::{Agent, Role, Status, StatusExt, wait_with};

#[test]
#[ignore = "needs etcd"]
fn joining_host_killed_at_any_step_joins_at_next_start() {
    let steps = [
        "claimed",
        "volunteered",
        "nominated",
        "archived",
        "joining",
        "spawned",
        "ready",
        "member",
    ];
    join_after_kills(&steps);
}

/// For each step of joining a cluster, kills a new host at that step and then restarts the host.
/// Returns the longest time from a restart until the host has joined.
pub(crate) fn join_after_kills(steps: &[&str]) -> Duration {
    let seed = Host::new("h1");
    let first = seed.start(&[]);
    healthy(&[&first], 1);
    let mut slowest = Duration::ZERO;
    for step in steps {
        let host = Host::new(&format!("h-{step}"));
        let mut dying = host.start_with_fault(&host.words(&[&seed]), Some(step));
        assert_eq!(dying.exit_code(), 137, "{step}: {}", dying.log());
        let began = Instant::now();
        let mut second = insist(|| host.start(&[&seed]));
        let joined = |s: &Status| {
            let members = s.members().len();
            s.role == Role::Learner && members == 2
        };
        second.until(joined);
        slowest = slowest.max(began.elapsed());
        assert_eq!(second.stop(nix::sys::signal::Signal::SIGINT), 0);
        first.until(|s| s.members().len() == 1);
    }
    slowest
}

/// A host ignores a seed that points to itself, even if the seed uses another name for the host,
/// such as `localhost`.
// tier: quick
#[test]
#[ignore = "needs etcd"]
fn hosts_with_the_same_seed_form_a_cluster() {
    let hosts = ["h1", "h2", "h3"].map(Host::new);
    let seed = hosts[0].client_url().replace("127.0.0.1", "localhost");
    let agents = hosts.each_ref().map(|host| {
        let mut words = host.words(&[]);
        words.splice(0..0, ["--seeds".to_owned(), seed.clone()]);
        host.start_with(&words)
    });
    healthy(&agents.each_ref(), 3);
}

/// Writes a script that stands in for etcd, and returns its path.
fn stand_in(host: &Host, does: &str) -> PathBuf {
    let path = host.folder().join("etcd");
    let text = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && exec '{}' --version\n{does}\n",
        etcd().display()
    );
    fs::write(&path, text).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a script");
    path
}

/// Checks that a broken host does not block other hosts from joining. The function `bad` starts h2
/// with a broken etcd. This etcd never serves clients. The hosts h3 and h4 start later. Returns the
/// time until both are voters, and the longest pause between writes.
fn others_join_in_spite_of(what: &str, bad: impl FnOnce(&Host, &Host) -> Agent) -> [Duration; 2] {
    let [seed, joiner, next, last] = ["h1", "h2", "h3", "h4"].map(Host::new);
    let first = seed.start(&[]);
    healthy(&[&first], 1);
    let writer = Writer::start(&[&seed]);
    let _bad = bad(&joiner, &seed);
    first.until(|s| s.members().len() == 2);
    let began = Instant::now();
    let good = [next.start(&[&seed]), last.start(&[&seed])];
    first.until(|s| {
        let members = s.members();
        let votes =
            |host: &str| members.iter().any(|m| m.host == host && m.role == Role::Voter && m.up);
        votes("h3") && votes("h4")
    });
    let took = began.elapsed();
    healthy(&good.each_ref(), 3);
    let written = writer.end();
    assert_eq!(written.failed, 0, "{what}: {written:?}");
    [took, written.gap]
}

fn with_stand_in(joiner: &Host, seed: &Host, does: &str) -> Agent {
    let mut command = joiner.command(&joiner.words(&[seed]));
    command.env("QUORATE_ETCD", stand_in(joiner, does));
    joiner.spawn(command)
}

#[test]
#[ignore = "needs etcd"]
fn joining_host_that_never_answers_blocks_no_other() {
    join_beside_silent_host();
}

pub(crate) fn join_beside_silent_host() -> [Duration; 2] {
    others_join_in_spite_of("silent", |joiner, seed| with_stand_in(joiner, seed, "exec sleep 1000"))
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn joining_host_that_answers_slowly_blocks_no_other() {
    join_beside_slow_host();
}

/// Slows down the etcd of the joining host, by freezing it for 0.9 s of every second. Returns the
/// same durations as [`others_join_in_spite_of`].
pub(crate) fn join_beside_slow_host() -> [Duration; 2] {
    let [seed, joiner, next, last] = ["h1", "h2", "h3", "h4"].map(Host::new);
    let first = seed.start(&[]);
    healthy(&[&first], 1);
    let writer = Writer::start(&[&seed]);
    let freezes = "while kill -STOP $$; do sleep 0.9; kill -CONT $$; sleep 0.1; done";
    let slow = format!("(sleep 0.1; {freezes}) 2>/dev/null &\nexec '{}' \"$@\"", etcd().display());
    let _slow = with_stand_in(&joiner, &seed, &slow);
    first.until(|s| s.members().len() == 2);
    let began = Instant::now();
    let _good = [next.start(&[&seed]), last.start(&[&seed])];
    // Wait for any three voters. The slow host may be one of them, since its etcd still answers.
    first.until(|s| {
        let members = s.members();
        members.iter().filter(|m| m.role == Role::Voter).count() >= 3
    });
    let took = began.elapsed();
    let written = writer.end();
    assert_eq!(written.failed, 0, "{written:?}");
    [took, written.gap]
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn joining_host_that_keeps_crashing_blocks_no_other() {
    others_join_in_spite_of("panics", |joiner, seed| {
        with_stand_in(joiner, seed, "echo 'panic: runtime error: index out of range' >&2; exit 2")
    });
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn joining_host_with_wrong_address_blocks_no_other() {
    others_join_in_spite_of("wrong address", |joiner, seed| {
        let mut words = joiner.words(&[seed]);
        let wrong = format!("http://127.0.0.1:{}", ports(1));
        words.splice(0..0, ["--advertise-client-urls".to_owned(), wrong]);
        joiner.start_with(&words)
    });
}

/// Reads the command line of the host's running etcd, and returns the flags that begin with
/// `start`.
fn flags(host: &Host, start: &str) -> Vec<String> {
    let arguments = host.etcds().into_iter().map(|pid| format!("/proc/{pid}/cmdline"));
    let arguments: Vec<Vec<u8>> = arguments.flat_map(std::fs::read).collect();
    let all = arguments.iter().flat_map(|text| text.split(|b| *b == 0));
    let all = all.map(|flag| String::from_utf8_lossy(flag).into_owned());
    all.filter(|flag| flag.starts_with(start)).collect()
}

#[test]
#[ignore = "needs etcd"]
fn joining_host_adopts_and_keeps_cluster_timers() {
    let (founder, joiner) = (Host::new("h1"), Host::new("h2"));
    let with = |host: &Host, seeds: &[&Host], timers: &[&str]| {
        let timers = timers.iter().map(|word| (*word).to_owned());
        timers.chain(host.words(seeds)).collect::<Vec<_>>()
    };
    let first = founder.start_with(&with(&founder, &[], &["--etcd-heartbeat", "50"]));
    first.role(Role::Voter);
    let mut second = joiner.start_with(&with(&joiner, &[&founder], &["--etcd-heartbeat", "80"]));
    // In a cluster of two, the second host is a learner.
    second.until(|s| s.role == Role::Learner || s.role == Role::Voter);
    // Waits until the host's etcd runs with the cluster's heartbeat and election timeout. The wait
    // is needed because etcd may be down for a moment: the agent can restart it after the member
    // list has changed.
    let taken = |host: &Host| {
        let both =
            || [flags(host, "--heartbeat-interval="), flags(host, "--election-timeout=")].concat();
        let wanted = ["--heartbeat-interval=50", "--election-timeout=500"];
        wait_with(|| format!("{:?}", both()), || (both() == wanted).then_some(()));
    };
    taken(&founder);
    taken(&joiner);
    let log = second.log();
    let said = "ignoring --etcd-heartbeat 80 and --etcd-election 800: every member must use the \
        cluster's values, 50 and 500";
    assert!(log.contains(said), "{log}");
    // Stop the first host. Then restart the second host with timing flags that differ from the
    // cluster's. The second host must still use the cluster's timings.
    drop(first);
    second.kill();
    let second = joiner.start_with(&with(&joiner, &[&founder], &["--etcd-heartbeat", "80"]));
    wait_with(|| second.log(), || joiner.etcds().first().copied());
    taken(&joiner);
}
