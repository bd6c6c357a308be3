//! Tests what stops a deploy: an assertion, a probe, or an agent that lacks a form.

use std::fs;

use quorate::facts::{Ability, FactsRecord};

use crate::deploy::sites::store_facts;
use crate::deploy::undoing::{deploy, pair};

#[test]
#[ignore = "needs etcd"]
fn assertion_stops_a_deploy_and_a_probe_stops_its_steps() {
    let cluster = pair();
    let file = "file: [{name: 'HOME/new', content: x}]";
    let assertion = "assert: [{that: me.host == 'h1', msg: '{{ me.host }} is too small'}]";
    deploy(&cluster, assertion, file, &["plan"]).exits(1).says("h2 is too small");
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

#[test]
#[ignore = "needs etcd"]
fn deploy_names_an_agent_that_lacks_a_form() {
    let mut cluster = pair();
    cluster.stop("h2");
    let abilities = [Ability::Undo].into();
    store_facts(&cluster, "h2", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });

    for (keys, resources) in [
        ("assert: [{that: 1 < 2}]", ""),
        ("", "probe: [{name: up, path: 'HOME'}]"),
        ("", "line: [{name: 'HOME/f', regexp: a, content: a}]"),
        ("vars: {rights: u=rw}", "file: [{name: 'HOME/f', content: a, mode: '{{ vars.rights }}'}]"),
    ] {
        deploy(&cluster, keys, resources, &[]).exits(1).says("the agent on h2 does not know");
    }
    deploy(&cluster, "", "line: [{name: 'HOME/f', content: a}]", &[]).exits(0);
}
