//! Tests what stops a deploy: an assertion, a probe, or an agent that lacks a form.

use std::fs;

use crate::deploy::undoing::{deploy, pair};

#[test]
#[ignore = "needs etcd"]
fn assertion_stops_a_deploy_and_a_probe_stops_its_steps() {
    let cluster = pair();
    let file = "file: [{name: 'HOME/new', content: x}]";
    let assertion = "assert: [{that: me.host == 'h1', msg: '{{ me.host }} is too small'}]";
    deploy(&cluster, assertion, file, &["--dry-run"]).exits(1).says("h2 is too small");
    deploy(&cluster, assertion, file, &[]).exits(1).says("h2 is too small");
    assert!(!cluster.path("h1", "new").exists());

    let gated = format!("{file}, probe: [{{name: up, path: 'HOME/up', timeout: 1}}]");
    deploy(&cluster, "", &gated, &["--steps", "1,all"]).exits(6).says("probe[up]");
    assert!(!cluster.path("h2", "new").exists());

    for host in ["h1", "h2"] {
        fs::write(cluster.path(host, "up"), "").expect("a file");
    }
    deploy(&cluster, "", &gated, &["--steps", "1,all", "--again"]).exits(0);
    assert!(cluster.path("h2", "new").exists());
}
