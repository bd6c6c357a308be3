//! Tests that a deploy ends as soon as its outcome is known. Each command may wait for longer than
//! a test may take.

use support::{Said, quorate};

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;

fn deploy(cluster: &Cluster, text: &str, flags: &[&str]) -> Said {
    site(cluster, text);
    cluster.deploy(&[&["--wait", "1h"], flags].concat())
}

fn stored_verdict(cluster: &Cluster) -> String {
    let status = cluster.ask(&["status", "--json"]).exits(0);
    let document: serde_json::Value = serde_json::from_str(&status.out).expect("JSON");
    document["verdict"].as_str().expect("a verdict").to_owned()
}

#[test]
#[ignore = "needs etcd"]
fn first_failure_ends_a_deploy_beside_a_slow_command() {
    let cluster = Cluster::new();
    let text = "resources: {exec: [{name: sleep 3600}, {name: 'false', hosts: [h2]}]}";
    deploy(&cluster, text, &[]).exits(6).says("exec[false]").says("deploy 1  failed\n");
    assert_eq!(stored_verdict(&cluster), "failed");
}

#[test]
#[ignore = "needs etcd"]
fn deploy_beside_a_paused_host_is_blocked() {
    let cluster = Cluster::new();
    let state = cluster.host("h2").state().display().to_string();
    quorate(&["pause", "2h", "--prefix", &state]).exits(0);
    let said = deploy(&cluster, "resources: {file: [{name: 'HOME/f', content: x}]}", &[]).exits(6);
    said.says("Run `quorate resume --on h2`").says("deploy 1  blocked");
    assert_eq!(stored_verdict(&cluster), "blocked");

    quorate(&["resume", "--on", "h2", "--prefix", &state]).exits(0);
    cluster.gets("h2", "f", "x");
    cluster.all_converge();
    assert_eq!(stored_verdict(&cluster), "done");
}

#[test]
#[ignore = "needs etcd"]
fn newly_rejected_export_fails_a_deploy() {
    let cluster = Cluster::new();
    let with = |mode: &str, other: &str| {
        format!(
            "resources:
  file:
  - {{name: /entry, hosts: [h2], content: x, mode: '{mode}', hidden: true, export: true}}
  - {{name: 'HOME/other', content: {other}}}
collect: [{{rule: entries, hosts: [h1], kind: file, into: OUT/h1/}}]
"
        )
    };
    deploy(&cluster, &with("0644", "a"), &[]).exits(0);
    let flags = ["--on", "h2", "--confirm", "all"];
    deploy(&cluster, &with("4755", "a"), &flags).exits(6).says("XC06").says("failed");
    assert_eq!(stored_verdict(&cluster), "failed");

    // The next deploy is not to blame for it.
    deploy(&cluster, &with("4755", "b"), &[]).exits(0).says("XC06");
}
