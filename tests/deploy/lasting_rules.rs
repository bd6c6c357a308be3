//! Tests that a collect rule keeps its order, its refresh and its undo, whatever it has collected.

use std::fs;

use quorate_engine::scheduler::State;
use support::{Said, StatusExt, quorate};

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;
use crate::deploy::undoing::{on_h1, pair};

const GATHER: &str = "gather: {kind: file, name: list, path: OUT/h2/list, \
    content: '{% for e in exports %}{{ e.name }} {% endfor %}'}";

/// h1 exports a file for each word in its label `grants`. h2 has the rule, and `exec[load]` there
/// saves the output of `command`.
fn deploy_grants(cluster: &Cluster, rule: &str, files: &str, command: &str) -> Said {
    let text = format!(
        "rollback: undo
resources:
  file:
  - {{name: '{{{{ item }}}}', for_each: [a, b], if: \"item in me.labels.grants | default('ab')\",
     hosts: [h1], path: 'OUT/h2/d/{{{{ item }}}}', content: x, hidden: true, export: true}}
  {files}
  exec:
  - {{name: load, hosts: [h2], cwd: OUT/h2, cmd: '{command} >loaded', shell: /bin/sh,
     refreshonly: true}}
collect: [{rule}]
"
    );
    site(cluster, &text);
    fs::create_dir_all(cluster.path("h2", "d")).expect("a folder");
    cluster.deploy(&[])
}

fn rule(rest: &str) -> String {
    format!("{{rule: r, hosts: [h2], kind: file, within: OUT/h2/, notify: 'exec[load]', {rest}}}")
}

fn set_grants(cluster: &Cluster, grants: &str) {
    let label = format!("grants={grants}");
    on_h1(cluster, &["host", "label", "h1", &label, "--confirm", "all"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn failed_reload_of_a_removal_survives_a_crash() {
    let mut cluster = pair();
    let removes = rule("gone: remove, allow: [remove]");
    deploy_grants(&cluster, &removes, "", "test ! -e broken && ls d").exits(0);
    cluster.gets("h2", "loaded", "a\nb\n");
    set_grants(&cluster, "a");
    cluster.gets("h2", "loaded", "a\n");

    fs::write(cluster.path("h2", "broken"), "").unwrap();
    set_grants(&cluster, "none");
    cluster.agent("h2").until(|it| it.collected == 0 && it.is("exec[load]", State::Failed));
    cluster.kill("h2");
    fs::remove_file(cluster.path("h2", "broken")).unwrap();
    cluster.start(&["h2"]);
    cluster.gets("h2", "loaded", "");
}

#[test]
#[ignore = "needs etcd"]
fn purge_of_the_last_file_of_a_rule_notifies() {
    let mut cluster = pair();
    let directory = "- {name: OUT/h2/d/, hosts: [h2], state: exists, recurse: true, purge: true}";
    deploy_grants(&cluster, &rule(""), directory, "ls d").exits(0);
    cluster.gets("h2", "loaded", "a\nb\n");
    cluster.stop("h2");
    set_grants(&cluster, "none");
    cluster.start(&["h2"]);
    cluster.gets("h2", "loaded", "");
}

#[test]
#[ignore = "needs etcd"]
fn rollback_restores_and_reloads_a_gathered_file() {
    let mut cluster = pair();
    deploy_grants(&cluster, "", "", "cat list").exits(0);
    fs::write(cluster.path("h2", "list"), "by hand").unwrap();
    deploy_grants(&cluster, &rule(GATHER), "", "cat list").exits(0);
    cluster.gets("h2", "loaded", "a b ");

    cluster.stop("h2");
    fs::remove_file(cluster.host("h2").state().join("collected.json")).unwrap();
    cluster.start(&["h2"]);
    cluster.all_converge();
    set_grants(&cluster, "b");
    cluster.gets("h2", "loaded", "b ");
    cluster.ask(&["rollback"]).exits(0);
    cluster.gets("h2", "loaded", "by hand");
}

/// Each host exports its name. On h2, a file copies the list of the names.
fn peers(expect: &str) -> String {
    format!(
        "resources:
  value: [{{name: '{{{{ me.host }}}}', any: x, export: true}}]
  file: [{{name: OUT/h2/seen, source: OUT/h2/list, hosts: [h2], after: 'rule:peers'}}]
collect: [{{rule: peers, hosts: [h2], kind: value, expect: {{{expect}}}, {GATHER}}}]
"
    )
}

#[test]
#[ignore = "needs etcd"]
fn blocked_resource_starts_when_its_peers_have_joined() {
    let mut cluster = Cluster::of(&["h1", "h2", "h3"]);
    cluster.start(&["h1"]);
    site(&cluster, &peers("min: 3, block: true"));
    cluster.deploy(&[]).exits(0);
    cluster.start(&["h2"]);
    let status = cluster.agent("h2").until(|it| it.messages.concat().contains("but finds 2"));
    let wanted = cluster.fill("file[OUT/h2/seen] is waiting until rule `peers` has 3 exports");
    assert!(!status.converged && status.waits_for.contains(&wanted), "{status:?}");
    cluster.start(&["h3"]);
    cluster.gets("h2", "seen", "h1 h2 h3 ");
}

#[test]
#[ignore = "needs etcd"]
fn repair_needs_neither_store_nor_saved_exports() {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    site(&cluster, &peers("min: 1"));
    let file = cluster.directory().join("site.yaml");
    let graph = ["yaml", file.to_str().unwrap()];
    cluster.start(&["h1"]);
    cluster.start_with("h2", &graph);
    cluster.gets("h2", "seen", "h2 ");
    cluster.kill("h1");

    // An older agent has no list of results.
    for lost in ["collected.json", "results.json"] {
        cluster.kill("h2");
        fs::remove_file(cluster.host("h2").state().join(lost)).unwrap();
        fs::remove_file(cluster.path("h2", "seen")).unwrap();
        cluster.start_with("h2", &graph);
        cluster.gets("h2", "seen", "h2 ");
    }
}

#[test]
fn check_rejects_a_block_that_must_deadlock() {
    let folder = tempfile::tempdir().unwrap();
    let check = |values: &str| {
        let text = format!(
            "language: 3\ngraph: g\ngroups: {{db: ['db*']}}\nresources: {{value: [{values}]}}\n\
             collect: [{{rule: peers, hosts: {{groups: db}}, kind: value, \
             expect: {{min: 3, block: true}}, {}}}]\n",
            GATHER.replace("OUT", "/srv")
        );
        fs::write(folder.path().join("site.yaml"), text).unwrap();
        quorate(&["check", folder.path().to_str().unwrap()])
    };
    let late = "{name: peer, hosts: {groups: db}, any: x, export: true, after: 'rule:peers'}";
    check(late).exits(1).says("value[peer] is published only after rule `peers`");
    check(&late.replace(", after: 'rule:peers'", "")).exits(0);
    check(&format!("{late}, {{name: seed, hosts: ['seed*'], any: x, export: true}}")).exits(0);
    let conditional = "{name: seed, if: \"me.host == 'first'\", any: x, export: true}";
    check(&format!("{late}, {conditional}")).exits(0).says("would deadlock");
}
