//! Tests what the agent does for etcd 3.6 and 3.7. Debian has neither, so stand-ins play them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_cluster::etcd::flags::Version;
use serde_json::json;
use support::etcd::etcd;
use support::host::{Host, healthy};
use support::{Agent, Said, wait_with};

/// Starts an agent whose real etcd claims to have this version.
fn start_as(host: &Host, version: &str) -> Agent {
    let path = host.path(&format!("etcd-{version}"));
    let text = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && exec echo 'etcd Version: {version}'\n\
         exec '{}' \"$@\"\n",
        etcd().display()
    );
    fs::write(&path, text).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a script");
    let mut command = host.command(&host.words(&[]));
    command.env("QUORATE_ETCD", path);
    host.spawn(command)
}

// tier: long
#[test]
#[ignore = "needs etcd of bookworm"]
fn etcd_3_7_starts_only_after_3_6_has_renewed_the_log() {
    let version = Version::from_output(&Said::run(Command::new(etcd()).arg("--version")).out);
    if version >= Version::parse("3.6.0") {
        return support::skip("one test needs an etcd before 3.6");
    }
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    agent.stop(Signal::SIGTERM);

    let mut agent = start_as(&host, "3.7.1");
    agent.until(|now| now.reason.as_ref().is_some_and(|it| it.contains("the agent with etcd 3.6")));
    assert!(host.etcds().is_empty());
    agent.stop(Signal::SIGTERM);

    let mut agent = start_as(&host, "3.6.14");
    let is_ready = |line: &str| line.ends_with("is ready for an upgrade to 3.7");
    wait_with(|| agent.log(), || agent.log().lines().any(is_ready).then_some(()));
    agent.stop(Signal::SIGTERM);

    healthy(&[&start_as(&host, "3.7.1")], 1);
    assert!(host.archived().is_empty());
}

/// From 3.6 on, a peer port lists the members over HTTP, and answers no other request.
#[test]
fn peer_port_without_the_client_api_gets_the_hint() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = format!("http://{}", listener.local_addr().unwrap());
    let client = Host::new("h1").client_url();
    let body =
        json!([{"id": 1, "name": "h1-0123abcd", "peerURLs": [seed], "clientURLs": [client]}]);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            if stream.read(&mut request).is_ok_and(|n| request[..n].starts_with(b"GET /members ")) {
                drop(write!(stream, "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 2\r\n\r\n{body}"));
            }
        }
    });

    let mut agent = support::PROGRAM.command();
    let host = Host::new("h2");
    agent.args(["run", "--hostname", "h2", "--no-server", "--seeds", &seed, "--prefix"]);
    agent.arg(host.state()).arg("empty");
    let hint = format!("{seed} is the peer port of h1; use its client URL: --seeds {client}");
    host.refused_as(agent, 3, &hint);
}
