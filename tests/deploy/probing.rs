//! Tests health checks in a cluster, and deploys that wait for them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use quorate_base::store::Change;
use support::web_server::WebServer;

use crate::deploy::sites::site;
use crate::deploy::undoing::{deploy, on_h1, pair};

#[test]
#[ignore = "needs etcd"]
fn store_gets_changes_of_health_but_no_answers() {
    let cluster = pair();
    let server = WebServer::plain();
    let probe = format!("probe: [{{name: p, url: 'http://{}', every: 100ms}}]", server.address);
    deploy(&cluster, "", &probe, &[]).exits(0);
    assert_eq!(cluster.written_during(|| server.await_requests(20)).1, [""; 0]);

    let revision = cluster.revision();
    server.answer(500, "private words");
    cluster.until("both fail", |states| states.values().all(|state| state == "failed"));
    server.answer(503, "other private words");
    assert_eq!(cluster.written_during(|| server.await_requests(20)).1, [""; 0]);
    on_h1(&cluster, &["deploy", "status", "--check"]).exits(6).says("probe[p]");
    on_h1(&cluster, &["status", "--on", "all"]).exits(1).says("private words");
    for change in cluster.changes("/", revision) {
        if let Change::Put(entry) = change {
            assert!(!String::from_utf8_lossy(&entry.value).contains("private"), "{}", entry.key);
        }
    }

    let unrelated = format!("{probe}, file: [{{name: 'HOME/f', content: x}}]");
    deploy(&cluster, "", &unrelated, &["--steps", "1,all", "--healthy-for", "1"]).exits(0);
    server.answer(200, "");
    cluster.all_converge();
    on_h1(&cluster, &["deploy", "status", "--check"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn step_that_becomes_unhealthy_is_rolled_back() {
    let cluster = pair();
    deploy(&cluster, "", "file: [{name: 'HOME/f', content: old}]", &[]).exits(0);
    for host in ["h1", "h2"] {
        fs::write(cluster.path(host, "up"), "").unwrap();
    }
    site(
        &cluster,
        "resources: {file: [{name: 'HOME/f', content: new}], \
         probe: [{name: p, path: 'HOME/up', every: 100ms}]}\n",
    );

    let mut command = cluster.command(&["--steps", "1,all", "--healthy-for", "1m"]);
    command.arg(cluster.directory()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut rollout = command.spawn().unwrap();
    let mut lines = BufReader::new(rollout.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("watching")));
    fs::remove_file(cluster.path("h1", "up")).unwrap();
    let rest: String = lines.collect();
    assert_eq!(rollout.wait().unwrap().code(), Some(6), "{rest}");
    assert!(rest.contains("probe[p] failed: unhealthy") && !rest.contains("step 2/2"), "{rest}");
    cluster.all_have("f", "old");

    fs::write(cluster.path("h1", "up"), "").unwrap();
    let said = cluster.deploy(&["--again", "--steps", "1,all", "--healthy-for", "1s"]).exits(0);
    assert_eq!(said.err.matches("watching").count(), 2, "{}", said.err);
    cluster.all_have("f", "new");
}
