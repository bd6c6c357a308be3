//! Tests `quorate host remove`, and hosts that run on after `quorate host decommission`.

use std::process::Stdio;

use support::{PROGRAM, Said, StatusExt, wait_for};

use crate::deploy::cluster::Cluster;

/// Runs `quorate WORDS` on `h1`.
fn on_h1(cluster: &Cluster, words: &str) -> Said {
    let mut command = PROGRAM.command();
    command.args(words.split(' ')).arg("--prefix").arg(cluster.hosts[0].state());
    Said::run(command.stdin(Stdio::null()))
}

#[test]
#[ignore = "needs etcd"]
fn removal_asks_first_keeps_the_files_and_can_be_repeated() {
    let mut cluster = Cluster::before_second_deploy();
    on_h1(&cluster, "host remove h9").exits(3).says("unknown host h9");
    on_h1(&cluster, "host remove h1").exits(3).says("cannot remove itself");
    on_h1(&cluster, "host remove h3").exits(1).says("1. stop and disable").says("pass --yes");
    assert!(cluster.agent("h3").status().converged);

    on_h1(&cluster, "host remove h3 --yes").exits(0).says("has stopped");
    assert_eq!(cluster.agents.remove("h3").unwrap().exit_code(), 0);
    on_h1(&cluster, "host remove h3 --yes").exits(0).says("is removed");
    assert_eq!(cluster.file("h3", "motd").as_deref(), Some("one"));
    assert!(!cluster.host("h3").state().join("seal.key").exists());
    assert!(!cluster.deploy(&[]).exits(0).all().contains("also changes"));
}

#[test]
#[ignore = "needs etcd"]
fn removal_keeps_the_quorum_and_works_for_a_dead_voter() {
    let mut cluster = Cluster::of_voters();
    cluster.kill("h3");
    cluster.agent("h1").until(|status| status.voters() == 2);
    // A request is judged by what the controller has published, which can be a moment older.
    wait_for("the controller to miss h3", || {
        (on_h1(&cluster, "host remove h2 --dry-run").code == 3).then_some(())
    });
    on_h1(&cluster, "host remove h2 --yes").exits(3);

    on_h1(&cluster, "host remove h3 --yes").exits(0).says("ssh://h3");
    on_h1(&cluster, "cluster status").exits(0).says("2 of 2 up");
}

#[test]
#[ignore = "needs etcd"]
fn plan_names_a_decommissioned_host_that_still_runs() {
    let cluster = Cluster::before_second_deploy();
    on_h1(&cluster, "host decommission h3").exits(0);
    cluster.plan(&[]).says("this also changes h3");
    cluster.deploy(&[]).exits(0).says("this also changes h3");

    on_h1(&cluster, "host remove h3 --yes").exits(0).says("has stopped");
    cluster.write("files/motd", "three");
    assert!(!cluster.plan(&[]).all().contains("also changes"));
}
