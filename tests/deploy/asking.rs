//! Tests the questions to other hosts: `--on`, the errors of a failed deploy, and `plan --live`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use quorate_base::store::Store as _;
use serde_json::Value;
use support::{PROGRAM, Said, wait_for, wait_with};

use crate::deploy::cluster::Cluster;

/// Runs `quorate WORDS` on `h1`.
fn run(cluster: &Cluster, words: &[&str]) -> Said {
    Said::run(PROGRAM.command().args(words).arg("--prefix").arg(cluster.hosts[0].state()))
}

/// Waits until the output of `quorate WORDS` contains `text`.
fn until_says(cluster: &Cluster, words: &[&str], text: &str) -> Said {
    let what = || format!("{text:?} in {}", run(cluster, words).all());
    wait_with(what, || Some(run(cluster, words)).filter(|said| said.out.contains(text)))
}

#[test]
#[ignore = "needs etcd"]
fn error_of_a_failed_step_outlasts_the_rollback() {
    let cluster = Cluster::before_second_deploy();
    let check = "  exec: [{name: check, shell: /bin/sh, cmd: 'echo no disk; exit 3'}]\n";
    cluster.write("site.yaml", &(cluster.managing(&["motd"]) + check));
    let said = cluster.deploy(&["--steps", "2,all"]).exits(6).says("h1 h2     exec[check] failed");
    assert_eq!(said.all().matches("no disk").count(), 1, "{}", said.all());
    run(&cluster, &["status", "--on", "all"]).exits(0);
    let events = run(&cluster, &["events", "--failed", "--json", "--on", "h2"]).exits(0).json();
    assert_eq!([&events["host"], &events["cause"]], ["h2", "deploy"]);
    assert!(events["text"].as_str().unwrap().contains("no disk"), "{events}");
}

#[test]
#[ignore = "needs etcd"]
fn failure_is_retried_and_a_hand_edit_comes_back() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "test -e OUT/h1/ready")]);
    cluster.deploy(&[]).exits(6);
    run(&cluster, &["status", "--on", "all"]).exits(1).says("h2        exec[h2] failed");
    fs::write(cluster.path("h1", "ready"), "").unwrap();
    run(&cluster, &["retry", "--on", "h[23]"]).exits(0).says("retrying 1 failed resource");
    cluster.all_converge();
    fs::write(cluster.path("h1", "draft"), "mine").unwrap();
    fs::rename(cluster.path("h1", "draft"), cluster.path("h3", "motd")).unwrap();
    let drift = until_says(&cluster, &["events", "--drift", "--on", "all"], "in copy 1");
    assert_eq!(drift.out.lines().count(), 1, "{}", drift.out);
    assert_eq!(run(&cluster, &["copy", "1", "--on", "h3"]).exits(0).out, "mine");
}

#[test]
#[ignore = "needs etcd"]
fn paused_host_blocks_a_deploy_until_it_is_resumed() {
    let cluster = Cluster::before_second_deploy();
    run(&cluster, &["pause", "1h", "-m", "new disk", "--on", "h2"]).exits(0);
    until_says(&cluster, &["deploy", "status"], ": new disk");
    cluster.deploy(&[]).exits(6).says("h2        blocked: it is paused by");
    assert_eq!(cluster.file("h2", "motd").unwrap(), "one");
    cluster.plan(&["--live", "--on", "h2"]).exits(0).says("overwrites 1 existing file");
    run(&cluster, &["resume", "--on", "all"]).exits(0);
    cluster.gets("h2", "motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn rollout_waits_for_a_host_that_was_just_resumed() {
    let cluster = Cluster::before_second_deploy();
    run(&cluster, &["pause", "1h", "--on", "h2"]).exits(0);
    until_says(&cluster, &["deploy", "status"], "paused by");
    run(&cluster, &["resume", "--on", "h2"]).exits(0);
    let said = cluster.deploy(&["--steps", "1,all"]).exits(0);
    assert!(!said.err.contains("paused"), "{}", said.err);
    assert_eq!(cluster.file("h2", "motd").unwrap(), "two");
}

#[test]
#[ignore = "needs etcd"]
fn live_plan_names_overwritten_files_and_changes_nothing() {
    let cluster = Cluster::new();
    cluster.manages(&["motd"]);
    cluster.write("files/motd", "new");
    fs::write(cluster.path("h2", "motd"), "old").unwrap();
    fs::write(cluster.path("h3", "motd"), "new").unwrap();
    let plan = cluster.plan(&["--live", "--json"]).exits(0).json();
    let differences = |host: usize| &plan["live"][host]["differences"];
    assert_eq!(differences(0)[0]["overwrites"], Value::Array(Vec::new()));
    assert_eq!(differences(1)[0]["overwrites"][0], cluster.path("h2", "motd").to_str().unwrap());
    assert_eq!(*differences(2), Value::Array(Vec::new()));
    assert_eq!(
        (cluster.file("h1", "motd"), cluster.file("h2", "motd")),
        (None, Some("old".into()))
    );
    assert_eq!(cluster.stored(), [[0; 0], [0; 0]]);
}

#[test]
#[ignore = "needs etcd"]
fn live_plan_runs_guards_and_retry_of_all_repairs() {
    let cluster = Cluster::new();
    let site = "graph: g
resources:
  exec:
  - {name: grant, hosts: [h2], cmd: touch OUT/h2/grant, nifcmd: test -e OUT/h2/grant}
  - {name: reload, hosts: [h2], cmd: touch OUT/h2/reloaded, refreshonly: true}
  - {name: bare, hosts: [h2], shell: /bin/sh, cmd: echo ran >>OUT/h2/bare}
edges: [{from: {kind: exec, name: grant}, to: {kind: exec, name: reload}, notify: true}]
";
    cluster.write("site.yaml", site);
    fs::create_dir_all(cluster.path("h2", "")).unwrap();
    cluster.deploy(&[]).exits(0);
    let plan = || cluster.plan(&["--live"]).exits(0);
    plan().says("h1 h2 h3  nothing would change");

    fs::remove_file(cluster.path("h2", "grant")).unwrap();
    fs::remove_file(cluster.path("h2", "reloaded")).unwrap();
    let said = plan().says("exec[grant]: ").says("exec[reload]: ").says(", after exec[grant]");
    assert!(!said.out.contains("exec[bare]"), "{}", said.out);
    run(&cluster, &["retry", "--all", "--on", "all"]).exits(0).says("checking 2 resources again");
    cluster.gets("h2", "reloaded", "");
    assert_eq!(cluster.file("h2", "bare").unwrap(), "ran\n");
}

#[test]
#[ignore = "needs etcd"]
fn live_plan_shows_the_lines_of_public_files_only() {
    let cluster = Cluster::new();
    let site = "graph: g
resources:
  file:
  - {name: OUT/h2/open, hosts: [h2], content: \"kept\\n\"}
  - {name: OUT/h2/closed, hosts: [h2], content: \"\", mode: '0644'}
  line: [{name: l, hosts: [h2], file: OUT/h2/edited, content: gained}]
";
    cluster.write("site.yaml", site);
    fs::create_dir_all(cluster.path("h2", "")).unwrap();
    for (name, text, mode) in
        [("open", "kept\nlost\n", 0o644), ("closed", "hunter2\n", 0o600), ("edited", "", 0o644)]
    {
        fs::write(cluster.path("h2", name), text).unwrap();
        fs::set_permissions(cluster.path("h2", name), fs::Permissions::from_mode(mode)).unwrap();
    }
    // Each directory of the test must let all users pass.
    for folder in cluster.path("h2", "open").ancestors().skip(1) {
        let mode = folder.metadata().unwrap().permissions().mode();
        if mode & 0o011 != 0o011 && folder.starts_with(cluster.directory().parent().unwrap()) {
            fs::set_permissions(folder, fs::Permissions::from_mode(mode | 0o011)).unwrap();
        }
    }
    let said = cluster.plan(&["--live", "--diff"]).exits(0).says("  -lost\n");
    let said = said.says("  +gained\n").says("closed is not shown: not all users can read it");
    assert!(!said.all().contains("hunter2"), "{}", said.all());
    assert!(!cluster.plan(&["--live"]).exits(0).out.contains("-lost"));
}

#[test]
#[ignore = "needs etcd"]
fn hosts_that_do_not_answer_are_named_with_the_reason() {
    let mut cluster = Cluster::of(&["h1", "h2", "h3", "h4"]);
    cluster.write("own.yaml", "graph: own\n");
    let own = cluster.directory().join("own.yaml").display().to_string();
    cluster.start(&["h1", "h4"]);
    cluster.start_with("h2", &["yaml", &own]);
    cluster.start_with("h3", &["--answer-questions", "yaml", &own]);
    // The facts are all that is left of a host without a vote.
    let has_facts = || {
        let key = "/quorate/1/f/h4";
        cluster.with_store(|store| async move { store.keys(key).await }).unwrap().entries.pop()
    };
    wait_for("the facts of h4", has_facts);
    cluster.kill("h4");
    let states = || {
        let said =
            run(&cluster, &["status", "--on", "all", "--json", "--wait", "2"]).exits(1).json();
        said["hosts"].as_array().unwrap().iter().map(|it| it["state"].clone()).collect::<Vec<_>>()
    };
    let wanted = ["answered", "own-file", "answered", "offline"];
    wait_with(|| format!("{:?}", states()), || (states() == wanted).then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn status_of_another_host_has_the_deploys_of_all_hosts() {
    let cluster = Cluster::before_second_deploy();
    let answer = run(&cluster, &["status", "--on", "h2", "--json"]).exits(0).json();
    let deploys = serde_json::json!({"h1": 1, "h2": 1, "h3": 1});
    assert_eq!(answer["hosts"][0]["status"]["deploys"], deploys);
}
