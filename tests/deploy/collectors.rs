//! Tests that a deploy in steps minds the hosts that collect its exports. h1 collects from h2 and
//! h3, and its reload appends the list to the file `loaded`.

use std::fs;

use quorate::ident::HostName;
use quorate_base::store::{Change, Op, Store as _, Txn};
use quorate_exchange::exports::acks::{self, Request};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;
use support::wait_for;

use crate::deploy::cluster::Cluster;
use crate::deploy::undoing::on_h1;

const STEPS: [&str; 2] = ["--steps", "1,all"];
const SITE: &str = "\
language: 3
graph: g
resources:
  value: [{name: backend, hosts: [h2, h3], any: p80, export: true}]
  exec:
  - {name: reload, hosts: [h1], refreshonly: true, shell: /bin/sh,
     cmd: 'cd OUT/h1 && sh hook && echo $(cat list) >>loaded'}
collect:
- {rule: pool, hosts: [h1], kind: value, where: {name: backend}, notify: 'exec[reload]',
   gather: {kind: file, name: list, path: OUT/h1/list,
            content: '{% for e in exports %}{{ e.host }}:{{ e.fields.any }} {% endfor %}'}}
";

/// Deploys `site`, and then moves the backends to another port in the directory.
fn farm(site: &str) -> Cluster {
    deploy_farm(Cluster::new(), site)
}

fn deploy_farm(cluster: Cluster, site: &str) -> Cluster {
    hook(&cluster, "");
    cluster.write("site.yaml", site);
    cluster.deploy(&["--steps", "all"]).exits(0);
    assert!(loaded(&cluster).ends_with("h2:p80 h3:p80\n"));
    fs::write(cluster.path("h1", "loaded"), "").expect("a file");
    cluster.write("site.yaml", &site.replace("p80", "p81"));
    cluster
}

/// Sets what h1 runs before each reload.
fn hook(cluster: &Cluster, script: &str) {
    fs::create_dir_all(cluster.path("h1", "")).expect("a folder");
    fs::write(cluster.path("h1", "hook"), script).expect("a file");
}

fn loaded(cluster: &Cluster) -> String {
    cluster.file("h1", "loaded").unwrap_or_default()
}

fn with_key(key: &str) -> String {
    SITE.replace("rule: pool,", &format!("rule: pool, {key},"))
}

fn h3_was_spared(cluster: &Cluster) -> bool {
    !cluster.agent("h3").log().contains("deploy applied | id=2")
}

#[test]
#[ignore = "needs etcd"]
fn each_step_is_loaded_even_if_the_rule_waits_long() {
    let cluster = farm(&with_key("wait: {quiet: 7s}"));
    let said = cluster.deploy(&["--steps", "1,all", "--wait", "5"]).exits(0);
    said.says("h1        applied the exports");
    assert_eq!(loaded(&cluster), "h2:p81 h3:p80\nh2:p81 h3:p81\n");
    assert!(!h3_was_spared(&cluster));
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn each_step_of_a_rollback_is_loaded() {
    let cluster = farm(&with_key("wait: {quiet: 2s}"));
    cluster.deploy(&[]).exits(0);
    cluster.ask(&["rollback", "--steps", "1,all"]).exits(0);
    assert!(loaded(&cluster).ends_with("h2:p80 h3:p81\nh2:p80 h3:p80\n"), "{}", loaded(&cluster));
}

#[test]
#[ignore = "needs etcd"]
fn failed_reload_on_a_collector_stops_the_rollout() {
    let cluster = farm(SITE);
    hook(&cluster, "! grep p81 list");
    let answer = cluster.deploy(&["--steps", "1,all", "--json"]).exits(6).json();
    assert_eq!(answer["collectors"][0]["state"], "failed", "{answer}");
    assert_eq!(answer["errors"][0]["host"], "h1", "{answer}");
    assert!(h3_was_spared(&cluster));
    assert_eq!(loaded(&cluster), "h2:p80 h3:p80\n");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn hanging_reload_stops_the_rollout() {
    let cluster = farm(SITE);
    hook(&cluster, "while test -s hook; do sleep 0.1; done");
    let said = cluster.deploy(&["--steps", "1,all", "--wait", "4"]);
    hook(&cluster, "");
    said.exits(6).says("collects the exports, but is not ready yet");
    assert!(h3_was_spared(&cluster));
}

#[test]
#[ignore = "needs etcd"]
fn collector_with_its_own_graph_file_stops_the_rollout() {
    let mut cluster = Cluster::of(&["h1", "h2", "h3"]);
    hook(&cluster, "");
    let file = cluster.path("h1", "own.yaml");
    fs::write(&file, cluster.fill(SITE)).unwrap();
    cluster.start_with("h1", &["yaml", file.to_str().unwrap()]);
    cluster.start(&["h2", "h3"]);
    cluster.until("all report", |all| all.values().eq(["own-file", "converged", "converged"]));
    let cluster = deploy_farm(cluster, SITE);
    hook(&cluster, "! grep p81 list");
    cluster.deploy(&STEPS).exits(6).says("collects the exports, but 1 resource failed;");
    assert!(h3_was_spared(&cluster));
}

#[test]
#[ignore = "needs etcd"]
fn earlier_failure_of_a_collector_fails_no_step() {
    let cluster = farm(SITE);
    hook(&cluster, "false");
    cluster.deploy(&[]).exits(6);
    cluster.write("site.yaml", &SITE.replace("p80", "p82"));
    cluster
        .deploy(&STEPS)
        .exits(0)
        .says("but was already failing: 1 resource failed: exec[reload]");
}

#[test]
#[ignore = "needs etcd"]
fn continued_rollout_is_blamed_for_its_first_step() {
    let cluster = farm(SITE);
    hook(&cluster, "! grep p81 list");
    cluster.deploy(&["--on", "h2"]).exits(6).says("exec[reload] failed");
    cluster.deploy(&STEPS).exits(6).says("deploy 2  rolled back");
    assert!(h3_was_spared(&cluster));
}

#[test]
#[ignore = "needs etcd"]
fn paused_and_offline_collectors_fail_no_step() {
    let mut cluster = Cluster::of(&["h1", "h2", "h3", "h4"]);
    cluster.start(&["h1", "h2", "h3", "h4"]);
    cluster.all_converge();
    let rule =
        "- {hosts: [h4], kind: value, gather: {kind: file, name: f, path: OUT/f, content: x}}\n";
    let mut cluster = deploy_farm(cluster, &format!("{SITE}{rule}"));
    cluster.stop("h4");
    on_h1(&cluster, &["pause", "1h"]).exits(0);
    wait_for("the pause", || cluster.ask(&["status"]).out.contains("paused by").then_some(()));
    let said = cluster.deploy(&["--steps", "1,2"]).exits(0);
    said.says("h1        collects the exports, but is paused")
        .says("h4        collects the exports, but is offline");
}

#[test]
#[ignore = "needs etcd"]
fn confirmed_loss_overrules_the_guard_and_fails_no_step() {
    let site = with_key("expect: {min: 2}");
    let cluster = farm(&site);
    cluster.write("site.yaml", &site.replace("[h2, h3]", "[h3]"));
    cluster.deploy(&STEPS).exits(1).says("shrinks");
    cluster.deploy(&[&STEPS[..], &["--confirm", "all"]].concat()).exits(0);
    cluster.gets("h1", "list", "h3:p80 ");
}

#[test]
#[ignore = "needs etcd"]
fn predicted_hold_fails_no_step() {
    // The rule loses nothing, but expects more than it has had.
    let site = with_key("expect: {min: 2}");
    let cluster = farm(&site);
    cluster.write("site.yaml", &site.replace("[h2, h3]", "[h1, h3]").replace("min: 2", "min: 3"));
    let plan = cluster.plan(&["--json"]).exits(0).says("the entries of h2 stay").json();
    assert_eq!(
        plan["guards"],
        serde_json::json!([{"host": "h1", "rule": "pool", "keeps": ["h2"]}])
    );
    cluster.deploy(&STEPS).exits(0).says("the entries of h2 stay");
    cluster.gets("h1", "list", "h1:p80 h2:p80 h3:p80 ");
}

#[test]
#[ignore = "needs etcd"]
fn unpredicted_hold_stops_the_rollout() {
    // The plan counts on the export of h3, but a failure keeps it from being published.
    // Another export of that kind hides this from the plan.
    let other = "{name: other, hosts: [h3], any: x, export: true}";
    let site = with_key("expect: {min: 1}")
        .replace("export: true}", &format!("export: true, after: 'exec[start]'}}, {other}"))
        .replace("  exec:\n", "  exec:\n  - {name: start, cmd: 'test {{ me.host }} != h3'}\n");
    let cluster = Cluster::new();
    hook(&cluster, "");
    cluster.write("site.yaml", &site);
    cluster.deploy(&[]).exits(6);
    cluster.gets("h1", "list", "h2:p80 ");
    cluster.write("site.yaml", &site.replace("[h2, h3]", "[h3]"));
    cluster.deploy(&STEPS).exits(6).says("which the plan did not predict").says("rolled back");
}

#[test]
#[ignore = "needs etcd"]
fn renamed_export_gets_a_warning_and_a_way_that_works() {
    let cluster = farm(SITE);
    let renamed = SITE.replace("backend", "upstream");
    let warning = "warning: on h1: rule `pool` changes together with the exports of h2, h3";
    cluster.write("site.yaml", &renamed);
    cluster.plan(&[]).exits(0).says(warning).says("in two deploys");

    let both = SITE.replace("{name: backend}", "{any: [{name: backend}, {name: upstream}]}");
    for site in [&both, &both.replace("name: backend,", "name: upstream,"), &renamed] {
        cluster.write("site.yaml", site);
        let said = cluster.deploy(&STEPS).exits(0).all();
        assert!(!said.contains("warning"), "{said}");
    }
    assert_eq!(loaded(&cluster), "");

    cluster.write("site.yaml", SITE);
    cluster.deploy(&[]).exits(0).says(warning).says("in two deploys");
    cluster.ask(&["rollback", "--dry-run"]).exits(0).says(warning);
}

#[test]
#[ignore = "needs etcd"]
fn collector_acknowledges_only_while_a_host_waits() {
    let cluster = farm(SITE);
    let [h1, h2] = ["h1", "h2"].map(|name| HostName::parse(name).unwrap());
    let key = &keys::convergence(&h1);
    let decode = |bytes: &[u8]| ConvergenceRecord::decode(bytes).unwrap().acks;
    let read = || {
        decode(&cluster.with_store(|it| async move { it.get(key).await }).unwrap().unwrap().value)
    };
    wait_for("no acknowledgement", || read().is_empty().then_some(()));
    let start = cluster.revision();
    cluster.deploy(&[]).exits(0);
    for change in cluster.changes(key, start) {
        assert!(matches!(change, Change::Put(report) if decode(&report.value).is_empty()));
    }

    let (lease, id) = cluster.with_store(|store| async move {
        let published = store.get(&keys::publisher(&h2)).await.unwrap().unwrap().revision;
        let request =
            Request::new(["h1".into()].into(), ["default/value".into()].into(), published);
        let lease = store.grant(std::time::Duration::from_secs(600)).await.unwrap();
        let put = Op::Put { key: acks::host_key(&h2), value: request.encode(), lease: Some(lease) };
        (lease, store.txn(Txn { when: Vec::new(), then: vec![put] }).await.unwrap().revision)
    });
    wait_for("the answer", || read().into_iter().find(|ack| ack.request == id && ack.done));
    cluster.with_store(|store| async move { store.revoke(lease).await.unwrap() });
    wait_for("its end", || read().is_empty().then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn plan_of_a_rollback_shows_the_undo_of_a_gathered_file() {
    let cluster = farm(&format!("{SITE}rollback: undo\n"));
    let plan = cluster.ask(&["rollback", "--dry-run"]).exits(0).out;
    assert!(plan.lines().any(|it| it.contains("file[list]") && it.contains("undone")), "{plan}");
    cluster.deploy(&[]).exits(0);
    assert!(!cluster.ask(&["rollback", "--dry-run"]).exits(0).out.contains("undone"));
}

#[test]
#[ignore = "needs etcd"]
fn deploy_warns_of_a_rule_that_no_export_can_match() {
    const WARNING: &str = "rule `r` selects none of the site's exports";
    let cluster = super::undoing::pair();
    let write = |exported: &str, wanted: &str| {
        super::sites::site(
            &cluster,
            &format!(
                "resources: {{value: [{{name: {exported}, any: x, export: true, hosts: [h2]}}]}}\n\
                 collect: [{{rule: r, hosts: [h1], kind: value, where: {{name: {wanted}}}}}]"
            ),
        );
    };
    let warns = |words: &[&str]| cluster.deploy(words).exits(0).all().contains(WARNING);

    write("backend", "bakend");
    cluster.deploy(&["--dry-run"]).says(WARNING).says("the nearest export is value[backend]");
    assert!(warns(&[]));

    // h2 will export it when it gets this deploy too.
    write("database", "database");
    assert!(!warns(&["--on", "h1"]));

    // h2 keeps exporting it with its older deploy, but not with the new one.
    write("database", "backend");
    assert!(!warns(&["--on", "h1"]));
    assert!(warns(&["--dry-run"]));
}

#[test]
#[ignore = "needs etcd"]
fn failed_template_comes_with_the_missing_export() {
    let cluster = super::undoing::pair();
    super::sites::site(
        &cluster,
        "resources: {value: [{name: db, any: x}]}\n\
         collect: [{kind: value, where: {name: db}, \
         gather: {kind: file, name: f, path: /nowhere/f, content: '{{ exports[0].host }}'}}]",
    );
    cluster.deploy(&["--dry-run"]).exits(1).says("is undefined").says("add `export: true`");
}
