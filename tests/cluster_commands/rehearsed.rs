//! Tests that a restore or a recovery knows the version, the alarms and the size of its data, and
//! that a rehearsal comes first.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, Client};
use nix::sys::signal::Signal;
use serde_json::json;
use support::etcd::etcd;
use support::process::Process;
use support::{PROGRAM, Said, wait_for};

use crate::cluster_commands::hosts::{Host, hosts, up};

fn snapshot(host: &Host) -> String {
    let saved = host.cluster(&["snapshot", "save", "--json"]).exits(0).json();
    saved["file"].as_str().expect("a path").to_owned()
}

/// Starts the only voter of a cluster.
fn start(host: &mut Host, command: Command, quota: &str) {
    let [client, peer] = [host.client_url(), host.peer_url()];
    host.start_as(
        command,
        &["--client-urls", &client, "--server-urls", &peer, "--etcd-quota", quota],
    );
    host.until("one voter", |report| up(report) == 1);
}

fn with_client<T>(host: &Host, work: impl AsyncFnOnce(Client) -> T) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        work(Client::connect([host.client_url()], None).await.expect("a client")).await
    })
}

/// Writes half a MiB.
fn put(host: &Host, key: &str) -> bool {
    with_client(host, async |mut client| client.put(key, vec![7; 1 << 19], None).await.is_ok())
}

fn has(host: &Host, key: &str) -> bool {
    with_client(host, async |mut client| client.get(key, None).await.expect("a read").count() == 1)
}

fn raise(host: &Host, alarm: AlarmType) {
    let mut options = AlarmOptions::new();
    options.with_member(7);
    with_client(host, async |mut client| {
        client.alarm(AlarmAction::Activate, alarm, Some(options)).await.expect("an alarm");
    });
}

fn script(host: &Host, name: &str, text: &str) -> PathBuf {
    let file = host.path(name);
    fs::write(&file, format!("#!/bin/sh\n{text}\n")).expect("a script");
    fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("a script");
    file
}

/// The real etcd, beside a tool for restores that runs `text`.
fn etcd_with_tool(host: &Host, text: &str) -> PathBuf {
    script(host, "etcdutl", text);
    script(host, "etcd", &format!("exec '{}' \"$@\"", etcd().display()))
}

fn has_copy(place: &Path) -> bool {
    let mut entries = fs::read_dir(place).expect("a directory").flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().contains("rehearsal"))
}

#[test]
#[ignore = "needs etcd"]
fn snapshot_of_a_full_store_is_restored() {
    let mut host = Host::new("h1");
    start(&mut host, PROGRAM.command(), "64");
    assert!((0..10).all(|n| put(&host, &format!("other/{n}"))));
    host.end_with(Signal::SIGTERM);
    start(&mut host, PROGRAM.command(), "4");
    // The agent clears the alarm a few times, before it gives up.
    let file = wait_for("a snapshot with the alarm", || {
        assert!(!put(&host, "other/new"));
        let file = snapshot(&host);
        let found = host.cluster(&["snapshot", "verify", &file, "--json"]).exits(0).json();
        (found["alarms"] == json!(["NOSPACE"])).then_some(file)
    });

    let said = host.cluster(&["snapshot", "restore", &file]).exits(0);
    said.says("fills the quota of 4 MiB").says("--etcd-quota 8");
    host.end_with(Signal::SIGTERM);
    start(&mut host, PROGRAM.command(), "8");
    wait_for("a write", || put(&host, "other/new").then_some(()));
    assert!(has(&host, "other/9"));
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn restore_drops_the_history_that_fills_the_quota() {
    let old = hosts(1, 1).remove(0);
    assert!((0..10).all(|_| put(&old, "other/same")));
    let mut new = Host::new("h2");
    start(&mut new, PROGRAM.command(), "4");

    let said = new.cluster(&["snapshot", "restore", &snapshot(&old)]).exits(0);
    assert!(!said.out.contains("quota"), "{}", said.out);
    assert!(has(&new, "other/same") && put(&new, "other/new"));
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn voter_and_learner_recover_a_full_store() {
    for count in [3, 2] {
        let mut hosts = hosts(1, 3);
        hosts.extend((2..=count).map(|n| Host::new(&format!("h{n}"))));
        let seed = hosts[0].client_url();
        hosts[1..].iter_mut().for_each(|host| host.join(3, Some(&seed)));
        hosts[1].until("its role", |report| match count {
            3 => up(report) == 3,
            _ => report["role"] == "learner" && report["cluster"]["quorum"] == true,
        });
        assert!(put(&hosts[0], "other/old"));

        // A running controller would clear the alarm.
        hosts.iter().for_each(|host| host.signal(Signal::SIGSTOP));
        raise(&hosts[0], AlarmType::Nospace);
        wait_for("the alarm on h2", || {
            let status = with_client(&hosts[1], async |mut client| client.status().await);
            status.ok().filter(|status| status.errors().concat().contains("NOSPACE"))
        });
        hosts.iter_mut().rev().for_each(Host::kill);

        let host = &mut hosts[1];
        host.cluster(&["recover", "--lost-quorum"]).exits(0);
        start(host, PROGRAM.command(), "64");
        assert!(has(host, "other/old") && put(host, "other/new"), "{count} hosts");
    }
}

#[test]
#[ignore = "needs etcd"]
fn restore_clears_and_names_the_alarm_corrupt() {
    let mut host = hosts(1, 1).remove(0);
    raise(&host, AlarmType::Corrupt);
    let file = snapshot(&host);
    host.kill();

    host.cluster(&["snapshot", "restore", &file]).exits(0).says("had the alarm CORRUPT");
    start(&mut host, PROGRAM.command(), "64");
    assert!(put(&host, "other/new"));
}

#[test]
#[ignore = "needs etcd"]
fn snapshot_of_a_newer_etcd_is_refused() {
    let mut host = hosts(1, 1).remove(0);
    host.kill();
    let older = script(&host, "etcd", "echo 'etcd Version: 3.6.14'");
    for words in [["snapshot", "verify"], ["snapshot", "restore"], ["recover", "--snapshot"]] {
        let words = [&words[..], &["tests/compat/snapshot-of-etcd-3.7.db"]].concat();
        host.cluster_by(&older, &words).exits(3).says("format of etcd 3.7, which etcd 3.6.14");
    }
    assert!(host.archived().is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn failed_rehearsal_stops_nothing_and_a_flag_skips_it() {
    let mut host = Host::new("h1");
    let broken = etcd_with_tool(&host, "echo 'Error: out of order' >&2; exit 1");
    let mut agent = Command::new("env");
    agent.arg(format!("QUORATE_ETCD={}", broken.display())).arg(PROGRAM);
    start(&mut host, agent, "64");
    let file = snapshot(&host);
    let before = host.etcds();

    let said = host.cluster(&["snapshot", "restore", &file]).exits(3);
    said.says("no agent was stopped").says("out of order");
    assert_eq!(host.etcds(), before);
    assert!(!has_copy(&host.state()));

    host.cluster(&["snapshot", "restore", &file, "--no-rehearsal"]).exits(3).says("out of order");
    assert_ne!(host.etcds(), before);
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn snapshot_with_authentication_is_verified_anywhere() {
    let mut host = Host::new("h1");
    host.join_secured(None, &[]);
    let report = host.until("one voter", |report| up(report) == 1);
    host.cluster(&["auth", "enable"]).exits(0);
    let file = snapshot(&host);
    assert_eq!(host.cluster(&["snapshot", "verify", "--json"]).exits(0).json()["file"], file);

    let mut other = Host::new("h2");
    let words = ["snapshot", "verify", &file, "--json", "--temp-dir", &other.fill("DIR")];
    let found = other.cluster(&words).exits(0).json();
    assert_eq!(found["cluster"], report["cluster"]["uuid"]);
    assert_eq!([&found["desired"], &found["warnings"]], [&json!(3), &json!([])]);
    assert!(!has_copy(other.folder()));

    start(&mut other, PROGRAM.command(), "64");
    other.cluster(&["snapshot", "restore", &file]).exits(3).says("has no CA of its own");
}

#[test]
#[ignore = "needs etcd"]
fn interrupted_rehearsal_leaves_no_copy() {
    let host = hosts(1, 1).remove(0);
    let mut command = PROGRAM.command();
    command.args(["cluster", "snapshot", "verify", &snapshot(&host)]);
    command.env("QUORATE_ETCD", etcd_with_tool(&host, "exec sleep 1000"));
    let mut process = Process::start(command.env("TMPDIR", host.folder()));

    wait_for("the copy", || has_copy(host.folder()).then_some(()));
    assert_eq!(process.stop(Signal::SIGINT).code(), Some(130));
    assert!(!has_copy(host.folder()));
}

#[test]
#[ignore = "needs etcd, needs root"]
fn rehearsal_without_room_says_so() {
    let host = hosts(1, 1).remove(0);
    let disk = host.path("disk");
    fs::create_dir(&disk).unwrap();
    let on_small_disk = || {
        let mut command = Command::new("unshare");
        command.args([
            "-m",
            "sh",
            "-c",
            r#"mount -t tmpfs -o size=9m none "$TMPDIR" && "$@""#,
            "sh",
        ]);
        command.env("TMPDIR", &disk).env("QUORATE_ETCD", etcd());
        command
    };
    if Said::run(on_small_disk().arg("true")).code != 0 {
        return support::skip("some tests need root");
    }

    let words = ["cluster", "snapshot", "verify", &snapshot(&host)];
    let said = Said::run(on_small_disk().arg(PROGRAM).args(words)).exits(1);
    said.says("no room for the rehearsal's copy").says("but 9 MiB are free").says("--temp-dir");
}
