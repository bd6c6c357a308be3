//! Tests the automatic rollback. If a host loses contact with the store after a deploy, the host
//! returns to the previous deploy.
//!
//! The tests in this file make the store unreachable by stopping it. The rollback tests in `xtask`
//! disconnect a container from the network instead.

use std::fs;

use serde_json::{Value, json};
use support::{Status, StatusExt, wait_for};

use crate::deploy::cluster::Cluster;

/// Sends a deploy to h2, and kills the only voter while h2 is still running the last resource of
/// that deploy.
fn lose_store_during_deploy(return_after: &str) -> Cluster {
    let mut cluster = Cluster::before_second_deploy();
    let command = "touch OUT/h2/new; until test -e OUT/h2/go; do sleep 0.05; done";
    cluster.also_runs(&[("h2", command)]);
    cluster.deploy(&["--on", "h2", "--return-after", return_after, "--wait", "0"]).exits(6);
    cluster.gets("h2", "motd", "two");
    cluster.kill("h1");
    cluster.agent("h2").until(|status| status.lacks_quorum());
    fs::write(cluster.path("h2", "go"), "").expect("a file");
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn return_restores_changed_files_and_leaves_new_ones() {
    let cluster = lose_store_during_deploy("2");
    cluster.gets("h2", "motd", "one");
    assert_eq!(cluster.file("h2", "new").as_deref(), Some(""));
}

#[test]
#[ignore = "needs etcd"]
fn returned_host_rejects_the_deploy_until_it_is_repeated() {
    let mut cluster = lose_store_during_deploy("2");
    cluster.gets("h2", "motd", "one");
    cluster.kill("h2");
    cluster.start(&["h1", "h2"]);
    cluster.agent("h2").until(|status| status.deploy_id() == Some(1));
    cluster.until("h2 rejects", |states| states.get("h2").is_some_and(|it| it == "rejected"));
    cluster.deploy(&["--on", "h2"]).exits(6).says("lost contact with the cluster").says("--again");
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("one"));
    cluster.deploy(&["--on", "h2", "--again"]).exits(0).says("deploy 3  stored");
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("two"));
}

#[test]
#[ignore = "needs etcd"]
fn short_outage_causes_no_return() {
    let mut cluster = lose_store_during_deploy("120");
    cluster.start(&["h1"]);
    cluster.all_converge();
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("two"));
}

#[test]
#[ignore = "needs etcd"]
fn deploy_without_a_return_converges_without_the_store() {
    let cluster = lose_store_during_deploy("0");
    let is_done = |status: &Status| status.converged;
    cluster.agent("h2").until(|status| is_done(status) && status.deploy_id() == Some(2));
}

#[test]
#[ignore = "needs etcd"]
fn slow_resource_causes_no_return() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "sleep 5")]);
    cluster.deploy(&["--return-after", "2"]).exits(0);
    cluster.all_have("motd", "two");
}

/// Gives h2 a second deploy with these commands. Each creates the file of its name, and then waits
/// for the file `NAME.go`.
fn try_commands(return_after: &str, commands: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::before_second_deploy();
    let mut text = format!("language: 3\n{}  exec:\n", cluster.managing(&["motd"]));
    for (name, fields) in commands {
        let file = format!("OUT/h2/{name}");
        text += &format!(
            "  - {{name: {name}, shell: /bin/sh, creates: {file}, {fields}, cmd: 'touch {file}; \
             while test -d OUT -a ! -e {file}.go; do sleep 0.05; done'}}\n"
        );
    }
    cluster.write("site.yaml", &text);
    cluster.deploy(&["--on", "h2", "--return-after", return_after, "--wait", "0"]).exits(6);
    cluster
}

fn let_finish(cluster: &Cluster, command: &str) {
    cluster.gets("h2", command, "");
    fs::write(cluster.path("h2", &format!("{command}.go")), "").expect("a file");
}

/// The suspects that h2 has saved for its second deploy.
fn saved_suspects(cluster: &Cluster) -> Value {
    let text = fs::read(cluster.host("h2").state().join("deploy/suspects.json")).expect("a file");
    serde_json::from_slice::<Value>(&text).expect("JSON")["deploys"][1]["suspects"].take()
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn only_the_command_that_loses_the_store_is_a_suspect() {
    let mut cluster = try_commands(
        "6",
        &[
            ("early", "undocmd: rm OUT/h2/early"),
            ("wall", "undocmd: rm OUT/h2/wall, after: 'exec[early]'"),
            ("late", "undocmd: rm OUT/h2/late, after: 'exec[wall]'"),
        ],
    );
    let_finish(&cluster, "early");
    cluster.gets("h2", "wall", "");
    cluster.kill("h1");
    let_finish(&cluster, "wall");
    let_finish(&cluster, "late");

    wait_for("the undo", || cluster.file("h2", "wall").is_none().then_some(()));
    assert_eq!(saved_suspects(&cluster), json!(["exec[wall]"]));
}

#[test]
#[ignore = "needs etcd"]
fn cause_of_a_refresh_stays_a_suspect_after_a_kill() {
    let mut cluster = try_commands(
        "600",
        &[
            ("db", "undocmd: rm OUT/h2/db"),
            ("rule", "undocmd: rm OUT/h2/rule, after: 'exec[db]', notify: 'exec[load]'"),
            ("load", "refreshonly: true, notify: 'exec[reload]'"),
            ("reload", "refreshonly: true"),
        ],
    );
    for command in ["db", "rule", "load"] {
        let_finish(&cluster, command);
    }
    cluster.gets("h2", "reload", "");
    cluster.kill("h1");
    cluster.kill("h2");
    let_finish(&cluster, "reload");

    cluster.start(&["h2"]);
    wait_for("the undo", || cluster.file("h2", "rule").is_none().then_some(()));
    assert_eq!(saved_suspects(&cluster), json!(["exec[rule]"]));
}
