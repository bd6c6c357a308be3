//! Tests the automatic rollback. If a host loses contact with the store after a deploy, the host
//! returns to the previous deploy.
//!
//! The tests in this file make the store unreachable by stopping it. The rollback tests in `xtask`
//! disconnect a container from the network instead.

use std::fs;

use support::{Status, StatusExt};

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
