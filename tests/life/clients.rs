//! Tests how an agent behaves when it runs no etcd. Either the user chose this, or etcd is not
//! installed. Also tests such an agent while it cannot reach its cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_protocol::verdict::Purpose;
use support::host::{Host, healthy};
use support::{PROGRAM, Role, Said, StatusExt, wait_with};

#[test]
#[ignore = "needs etcd"]
fn host_without_etcd_is_a_client_and_says_what_to_install() {
    let (seed, host) = (Host::new("h1"), Host::new("h2"));
    let first = seed.start(&[]);
    healthy(&[&first], 1);
    let without = |words: &[String]| {
        let mut command = host.command(words);
        command.env("PATH", "/nowhere").env_remove("QUORATE_ETCD");
        command
    };
    let advice = "install etcd 3.4 or later (on Debian 12+ or Ubuntu 24.04+: apt install \
        etcd-server) or set its path in QUORATE_ETCD";
    let sentence = format!("no etcd program was found on PATH; {advice}");
    host.refused_as(without(&host.words(&[])), 3, &sentence);
    assert!(!host.state().exists(), "a refused start made a folder");
    let agent = host.spawn(without(&host.words(&[&seed])));
    let status = agent.until(|s| s.role == Role::Client && s.reason() == sentence);
    assert_eq!(status.etcd, Some(None));
    healthy(&[&first, &agent], 1);
}

#[test]
#[ignore = "needs etcd"]
fn running_client_names_a_cluster_that_replaced_its_own() {
    let seed = Host::new("h1");
    let host = Host::new("h2");
    let mut first = seed.start(&[]);
    let client = host.client(&[&seed], &["empty"]);
    healthy(&[&first, &client], 1);

    support::host::kill(&seed, &mut first);
    fs::remove_dir_all(seed.state()).unwrap();
    let _replacement = seed.start(&[]);
    let next_step = "stop the agent, run `quorate cluster rejoin`, and start it again";
    client.until(|status| {
        let note = status.cluster.as_ref().and_then(|cluster| cluster.note.as_deref());
        note.is_some_and(|note| note.ends_with(next_step))
    });
    assert!(client.log().contains(next_step), "{}", client.log());

    client.until(|status| status.verdict().fails(Purpose::Status));
    let status = Said::run(PROGRAM.command().args(["status", "--prefix"]).arg(host.state()));
    status.exits(1).says(next_step);
}

/// `QUORATE_ETCD` selects the etcd program. That program must exist, print its version, and be new
/// enough.
#[test]
#[ignore = "needs etcd"]
fn named_etcd_must_exist_answer_and_support_learners() {
    let host = Host::new("h1");
    let program = |name: &str, does: &str| {
        let file = host.folder().join(name);
        fs::write(&file, format!("#!/bin/sh\n{does}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        file
    };
    let advice = "install etcd 3.4 or later (on Debian 12+ or Ubuntu 24.04+: apt install \
        etcd-server) or set its path in QUORATE_ETCD";
    for (program, why) in [
        (
            program("old-etcd", "echo 'etcd Version: 3.3.27'"),
            "is version 3.3.27, but quorate needs 3.4.0 or later",
        ),
        (program("mute-etcd", ""), "does not print its version"),
        (program("stuck-etcd", "exec sleep 60"), "did not print its version within 10 s"),
        ("/nowhere/etcd".into(), "does not start: *"),
    ] {
        let mut command = host.command(&host.words(&[]));
        command.env("QUORATE_ETCD", &program);
        let sentence = format!("{} {why}; {advice}", program.display());
        host.refused_as(command, 3, &sentence);
        assert!(!host.state().exists(), "a refused start made a folder");
    }
}

#[test]
#[ignore = "needs etcd"]
fn disconnected_client_keeps_files_and_collects_afterwards() {
    collect_after_outage();
}

/// Returns the time from the end of the outage until the client has collected a new export.
pub(crate) fn collect_after_outage() -> Duration {
    let (seed, host) = (Host::new("h1"), Host::new("c1"));
    let exports = seed.folder().join("a.yaml");
    let export = |content: &str| {
        let text = format!(
            "graph: a\nresources:\n  file:\n  - name: \"@@x\"\n    path: /nowhere/x\n    \
             content: {content}\n"
        );
        let draft = seed.folder().join("draft");
        fs::write(&draft, text).expect("a file");
        fs::rename(draft, &exports).expect("a file");
    };
    export("one");
    let graph = host.folder().join("c.yaml");
    let dir = host.folder().display();
    let text = format!(
        "graph: c\nresources:\n  file:\n  - name: {dir}/own\n    content: kept\n  - name: d\n    \
         path: {dir}/got/\n    state: exists\ncollect:\n- kind: file\n  pattern: {dir}/got/\n"
    );
    fs::write(&graph, text).expect("a file");
    let first = seed
        .start_with(&seed.words_for(&[], &["yaml", exports.to_str().expect("a path in UTF-8")]));
    healthy(&[&first], 1);
    let client = host.client(&[&seed], &["yaml", graph.to_str().expect("a path in UTF-8")]);
    let read = |name: &str| fs::read_to_string(host.folder().join(name)).ok();
    let collected = |text: &str| {
        let what = || format!("`{text}` is collected: {:?}\n{}", read("got/x"), client.log());
        let is = || read("got/x").filter(|got| got.trim() == text);
        wait_with(what, is)
    };
    collected("one");
    // Freeze the etcd of the seed, which is the only host that the client knows.
    seed.signal_etcd(Signal::SIGSTOP);
    std::thread::sleep(Duration::from_secs(6));
    fs::remove_file(host.folder().join("own")).expect("a file");
    wait_with(|| format!("the file is back\n{}", client.log()), || read("own"));
    assert_eq!(read("got/x").as_deref().map(str::trim), Some("one"), "collected files stay");
    seed.signal_etcd(Signal::SIGCONT);
    let healed = std::time::Instant::now();
    export("two");
    collected("two");
    healed.elapsed()
}

#[test]
#[ignore = "needs etcd"]
fn removed_member_stays_out_with_no_rejoin_flag() {
    let (hosts, [first, second, mut third]) = support::host::three();
    let fourth = Host::new("h4");
    let spare = fourth.start(&[&hosts[0]]);
    spare.role(Role::Volunteer);
    third.kill();
    spare.role(Role::Voter);
    healthy(&[&first, &second, &spare], 3);
    let mut words = hosts[2].words(&[&hosts[0]]);
    words.insert(0, "--no-rejoin".into());
    let third = hosts[2].start_with(&words);
    let reason = "this host was removed from the cluster, and its old data is in archive/. To \
        rejoin as a new member, start the agent without `--no-rejoin`.";
    third.until(|s| s.role == Role::Removed && s.reason() == reason);
    assert_eq!(hosts[2].archived(), ["removed"]);
    assert!(hosts[2].etcds().is_empty());
}
