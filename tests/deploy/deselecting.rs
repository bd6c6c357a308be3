//! Tests that a collected resource goes when a person deselects it. h1 collects from h2 and h3.

use support::wait_for;

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;
use crate::deploy::undoing::{deploy, on_h1, pair};

const EXPORTS: &str = "file: [{name: '@@/{{ me.host }}', content: x, hosts: [h2, h3]}]";
const FILES: &str = "hosts: [h1], kind: file, into: 'HOME/'";
const LIST: &str = "hosts: [h1], kind: file, gather: {kind: file, name: list, path: 'HOME/list', \
                    content: '{% for e in exports %}{{ e.host }} {% endfor %}'}";

fn loses(cluster: &Cluster, file: &str) {
    wait_for("the undo", || cluster.file("h1", file).is_none().then_some(()));
}

fn rules(rules: &[&str]) -> String {
    format!("collect: [{{{}}}]", rules.join("}, {"))
}

#[test]
#[ignore = "needs etcd"]
fn narrower_or_removed_rule_takes_its_resources() {
    let cluster = Cluster::new();
    deploy(&cluster, &rules(&[FILES, LIST]), EXPORTS, &[]).exits(0);
    cluster.gets("h1", "list", "h2 h3 ");
    let reordered = deploy(&cluster, &rules(&[LIST, FILES]), EXPORTS, &[]).exits(0).all();
    assert!(!reordered.contains("undo"), "{reordered}");

    let narrower = format!("{FILES}, where: {{host: h2}}");
    deploy(&cluster, &rules(&[LIST, &narrower]), EXPORTS, &[]).exits(0).says("undoes    file[/h3]");
    loses(&cluster, "h3");
    assert!(cluster.file("h1", "h2").is_some());

    deploy(&cluster, "", EXPORTS, &[]).exits(0).says("file[list]").says("file[/h2]");
    loses(&cluster, "h2");
    loses(&cluster, "list");
}

#[test]
#[ignore = "needs etcd"]
fn rule_that_forgets_leaves_its_resources() {
    let cluster = pair();
    let removing = format!("rule: r, {FILES}, gone: remove, allow: [remove]");
    deploy(&cluster, &rules(&[&removing, LIST]), EXPORTS, &[]).exits(0);
    cluster.gets("h1", "h2", "x");
    let forgetting = [FILES, LIST].map(|rule| format!("{rule}, gone: forget"));
    deploy(&cluster, &rules(&[&forgetting[0], &forgetting[1]]), EXPORTS, &[]).exits(0);
    deploy(&cluster, "", EXPORTS, &[]).exits(0);
    assert!(cluster.file("h1", "h2").is_some() && cluster.file("h1", "list").is_some());
}

#[test]
#[ignore = "needs etcd"]
fn role_of_a_rule_can_be_forgotten_and_is_held_for_a_label() {
    let cluster = pair();
    let role = format!("collect: [{{kind: file, into: '{}/'}}]", cluster.path("h1", "").display());
    cluster.write("roles/peers/role.yaml", &role);
    on_h1(&cluster, &["host", "label", "h1", "role=peer"]).exits(0);
    let roles = "roles: [{role: peers, hosts: {labels: {role: peer}}}]";
    deploy(&cluster, roles, EXPORTS, &[]).exits(0);
    cluster.gets("h1", "h2", "x");

    on_h1(&cluster, &["host", "label", "h1", "role-"]).exits(0);
    let is_held = || on_h1(&cluster, &["undo"]).all().contains("a label has changed");
    wait_for("the hold", || is_held().then_some(()));

    site(&cluster, &format!("forget: ['role:peers']\nresources: {{{EXPORTS}}}\n"));
    cluster.deploy(&[]).exits(0);
    assert!(!is_held() && cluster.file("h1", "h2").is_some());
}

#[test]
#[ignore = "needs etcd"]
fn label_and_policy_ask_before_they_overrule_a_guard() {
    let cluster = Cluster::new();
    on_h1(&cluster, &["host", "label", "h2", "h3", "role=web"]).exits(0);
    let exports = EXPORTS.replace("[h2, h3]", "{labels: {role: web}}");
    let guarded = format!("rule: pool, expect: {{min: 2}}, {LIST}");
    deploy(&cluster, &rules(&[FILES, &guarded]), &exports, &[]).exits(0);
    cluster.gets("h1", "list", "h2 h3 ");

    on_h1(&cluster, &["host", "label", "h2", "role-"]).exits(1).says("shrinks");
    on_h1(&cluster, &["host", "label", "h2", "role-", "--confirm", "all"]).exits(0);
    cluster.gets("h1", "list", "h3 ");
    loses(&cluster, "h2");

    cluster.write("policy.txt", "rules: [{deny: {}}]");
    let policy = cluster.directory().join("policy.txt");
    let set = ["exports", "policy", "set", policy.to_str().unwrap()];
    on_h1(&cluster, &set).exits(1).says("empties");
    on_h1(&cluster, &[&set[..], &["--confirm", "all"]].concat()).exits(0);
    cluster.gets("h1", "list", "");
    loses(&cluster, "h3");
}
