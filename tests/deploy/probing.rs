//! Tests health checks in a cluster, and deploys that wait for them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use quorate::facts::{Ability, FactsRecord};
use quorate::store::Change;
use support::web_server::WebServer;

use crate::deploy::sites::{site, store_facts};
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

#[test]
#[ignore = "needs etcd"]
fn health_keys_are_not_stored_for_an_older_agent() {
    let mut cluster = pair();
    cluster.stop("h2");
    let is_old = |ability: &Ability| ![Ability::Health, Ability::Headers].contains(ability);
    let abilities = Ability::OWN.into_iter().filter(is_old).collect();
    store_facts(&cluster, "h2", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });

    let refusal = "the agent on h2 does not know `every`";
    for resources in [
        "probe: [{name: p, path: /, every: 1s, hosts: [h1]}]",
        "exec: [{name: 'true', lock: web}]",
        "value: [{name: v, any: x, export: {lifetime: 3s}, hosts: [h1]}]",
    ] {
        deploy(&cluster, "", resources, &[]).exits(1).says(refusal);
    }
    cluster.write("site.yaml", "graph: g\nresources: {probe: [{name: p, path: /, every: 1s}]}\n");
    cluster.deploy(&[]).exits(1).says(refusal);

    let refusal = "the agent on h2 does not know `headers` of a probe";
    let probe = "probe: [{name: p, url: 'http://127.0.0.1:1', headers: {Host: shop}}]";
    deploy(&cluster, "", &probe.replace("p,", "p, hosts: [h1],"), &[]).exits(1).says(refusal);
    cluster.write("site.yaml", &format!("graph: g\nresources: {{{probe}}}\n"));
    cluster.deploy(&[]).exits(1).says(refusal);

    assert!(cluster.stored()[0].is_empty());
    deploy(&cluster, "", "probe: [{name: p, path: /}]", &[]).exits(0);
}
