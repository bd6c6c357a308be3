//! Tests that no repair undoes a protection, and that a failed repair changes nothing.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use quorate_agent::api::socket::ask_cluster;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::tls::succession::{Stage, Step};
use support::etcd::etcd;
use support::{PROGRAM, wait_for};

use crate::cluster_commands::hosts::{Host, hosts, of, up};

fn founder() -> Host {
    let mut host = Host::new("h1");
    host.join_secured(None, &[]);
    host.until("one voter", |report| up(report) == 1);
    host
}

fn snapshot(host: &Host) -> String {
    let saved = host.cluster(&["snapshot", "save", "--json"]).exits(0).json();
    saved["file"].as_str().expect("a path").to_owned()
}

#[test]
#[ignore = "needs etcd"]
fn etcd_with_tls_has_no_json_gateway() {
    let h1 = founder();
    // The socket serves the same paths as the client port, and needs no certificate.
    let ask = |request: &str| {
        let mut etcd = UnixStream::connect(h1.state().join("sock/client:0")).expect("a socket");
        etcd.write_all(request.as_bytes()).expect("a request");
        io::read_to_string(etcd).expect("an answer")
    };
    let version = ask("GET /version HTTP/1.0\r\n\r\n");
    assert!(version.starts_with("HTTP/1.0 200 "), "{version}");
    let status = ask("POST /v3/maintenance/status HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}");
    assert!(status.starts_with("HTTP/1.0 404 "), "{status}");
}

#[test]
#[ignore = "needs etcd"]
fn restore_keeps_expel_and_authentication() {
    let h1 = founder();
    let seed = h1.secured_url();
    let token = h1.cluster(&["token", "--uses", "9"]).exits(0).out;
    let file = snapshot(&h1);
    let words = ["--no-server", "--seeds", &seed, "--token", token.trim()];
    let mut h2 = Host::new("h2");
    h2.start(&words);
    h1.until("h2 has joined", |report| of(report, "h2")["role"] == "client");
    let enabled = h1.cluster(&["auth", "enable"]).exits(0);
    let status = h1.cluster(&["status", "--json"]).json();
    let is_unfixed = status["cluster"]["unfixed"][0] == "h1";
    assert_eq!(enabled.err.contains("CVE-2026-33343"), is_unfixed, "{}", enabled.all());
    h1.cluster(&["expel", "h2"]).exits(0).says("ended 1 token that h2 knew");
    h2.kill();
    let token_is_rejected = || {
        let h3 = Host::new("h3");
        let run = [&["run", "--hostname", "h3"], &words[..]].concat();
        let state = h3.state().display().to_string();
        let said = support::quorate(&[&run[..], &["--prefix", &state, "empty"]].concat());
        said.exits(3).says("the token is not valid");
    };
    token_is_rejected();
    h1.cluster(&["snapshot", "restore", &file])
        .exits(0)
        .says("kept: h2 was removed, 1 certificate revoked, etcd authentication is enabled.");
    let auth = h1.cluster(&["auth", "status", "--json"]).exits(0).json();
    assert_eq!((&auth["on"], &auth["users"]), (&true.into(), &["h1", "root"].into()), "{auth}");
    h1.ask(&["host", "list"]).says("removed");
    token_is_rejected();
}

#[test]
#[ignore = "needs etcd"]
fn dry_run_of_a_roll_leaves_out_an_expelled_host() {
    let h1 = founder();
    let token = h1.cluster(&["token"]).exits(0).out;
    let mut h2 = Host::new("h2");
    h2.start(&["--no-server", "--seeds", &h1.secured_url(), "--token", token.trim()]);
    h1.until("h2 has joined", |report| of(report, "h2")["role"] == "client");
    let dry_run = || h1.cluster(&["roll", "--allow-gap", "--dry-run"]).exits(0);
    assert_eq!(dry_run().out, "would restart: h2, h1\n");

    h1.cluster(&["expel", "h2"]).exits(0);
    assert_eq!(dry_run().says("leaving out h2, which was removed").out, "would restart: h1\n");
}

#[test]
#[ignore = "needs etcd"]
fn restore_completes_after_the_program_was_removed() {
    let mut host = Host::new("h1");
    let program = host.path("quorate");
    assert!(Command::new("cp").arg(PROGRAM).arg(&program).status().unwrap().success());
    let (client, peer) = (host.client_url(), host.peer_url());
    host.start_as(Command::new(&program), &["--client-urls", &client, "--server-urls", &peer]);
    host.until("one voter", |report| up(report) == 1);
    let file = snapshot(&host);
    fs::remove_file(&program).unwrap();
    host.cluster(&["snapshot", "restore", &file]).exits(0);
    host.until("one voter", |report| up(report) == 1 && report["cluster"]["epoch"] == 1);
}

#[test]
#[ignore = "needs etcd"]
fn failed_restore_and_recovery_change_nothing() {
    let mut hosts = hosts(3, 3);
    let file = snapshot(&hosts[0]);
    hosts.iter_mut().for_each(Host::kill);
    let host = &hosts[0];
    wait_for("etcd has ended", || hosts.iter().all(|it| it.etcds().is_empty()).then_some(()));
    // This etcd damages the data directory that it is given, and exits.
    let broken = host.path("etcd");
    let script = format!(
        "#!/bin/sh\n[ $1 = --version ] && exec {} $1\nfor word do case $word in --data-dir=*) \
         echo >${{word#*=}}/member/snap/db;; esac; done; exit 1\n",
        etcd().display()
    );
    fs::write(&broken, script).unwrap();
    fs::set_permissions(&broken, PermissionsExt::from_mode(0o755)).unwrap();
    for tool in ["etcdctl", "etcdutl"] {
        std::os::unix::fs::symlink(etcd().with_file_name(tool), host.path(tool)).unwrap();
    }
    let read = |name: &str| fs::read(host.state().join(name)).unwrap();
    let state = || ["identity.json", "members.json", "etcd/member/snap/db"].map(read);
    let before = state();
    for words in [["recover", "--lost-quorum"].as_slice(), &["snapshot", "restore", &file]] {
        host.cluster_by(&broken, words).exits(1).says("nothing was changed");
        assert!(state() == before, "{words:?}");
        assert_eq!(fs::read_dir(host.state().join("archive")).unwrap().count(), 0, "{words:?}");
    }
    // Damaged data does not prevent a restore.
    fs::write(host.state().join("etcd/member/snap/db"), "damaged").unwrap();
    host.cluster(&["snapshot", "restore", &file]).exits(0).says("old data cannot be read");
}

#[test]
#[ignore = "needs etcd"]
fn authority_status_names_the_missing_restart() {
    let host = founder();
    let ask = |step| match ask_cluster(&host.state(), &Request::Authority { step }) {
        Ok(Answer::Authority(view)) => Some(view),
        _ => None,
    };
    let status = || host.cluster(&["authority", "status"]).out;
    let restart = || host.cluster(&["roll", "--allow-gap", "--pause", "0"]).exits(0);
    let finished = || wait_for("the stage", || ask(Step::Show).filter(|it| it.waiting.is_empty()));
    ask(Step::Begin).unwrap();
    assert_eq!(finished().restarts, ["h1"]);
    restart();
    for stage in [Stage::Issue, Stage::Done] {
        wait_for("the next stage", || ask(Step::Go(stage)));
        finished();
    }
    assert!(status().ends_with("h1 must restart: run `quorate cluster roll`\n"), "{}", status());
    restart();
    assert_eq!(status(), "the CA was replaced\n");
}
