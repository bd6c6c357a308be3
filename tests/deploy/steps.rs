//! Tests of `quorate deploy --steps`. Each step sends the deploy to more hosts. If a host fails,
//! the deploy is rolled back.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::Said;

use crate::deploy::cluster::Cluster;
use crate::deploy::undoing::{deploy, on_h1, pair};

#[test]
#[ignore = "needs etcd"]
fn steps_reach_all_hosts_in_order_with_one_deploy() {
    let cluster = Cluster::before_second_deploy();
    let commands = ["h1", "h2", "h3"].map(|host| (host, format!("echo {host} >>OUT/h1/order")));
    cluster.also_runs(&commands.each_ref().map(|(host, command)| (*host, command.as_str())));
    let said = cluster.deploy(&["--steps", "1,50%,all"]).exits(0);
    // The change for h3 is its own, so it gets a step before the last one.
    let said = said.says("step 1/4  h1\n").says("step 2/4  h1, h2\n");
    said.says("step 3/4  h1, h2, h3\n").says("h1 h2 h3  converged");
    assert_eq!(cluster.file("h1", "order").as_deref(), Some("h1\nh2\nh3\n"));
    assert_eq!(cluster.stored()[0], [1, 2]);
    cluster.deploy(&[]).exits(0).says("nothing to deploy");
}

#[test]
#[ignore = "needs etcd"]
fn failed_step_is_rolled_back_and_spares_later_hosts() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", "exit 1")]);
    let untouched = cluster.since("h3", "motd");
    let answer = cluster.deploy(&["--steps", "1,2,all", "--json"]).exits(6).json();
    assert_eq!(answer["hosts"][1]["state"], "failed", "{answer}");
    assert_eq!(answer["rolled_back"][0], 2, "{answer}");
    cluster.all_have("motd", "one");
    assert_eq!(cluster.since("h3", "motd"), untouched);
}

#[test]
#[ignore = "needs etcd"]
fn first_step_takes_a_host_on_which_something_changes() {
    let cluster = Cluster::before_second_deploy();
    cluster.write("files/motd", "one");
    let broken = "  exec: [{name: db, cmd: /bin/false, hosts: [h2, h3]}]\n";
    cluster.write("site.yaml", &(cluster.managing(&["motd"]) + broken));
    cluster.deploy(&["--steps", "1,all"]).exits(6).says("step 1/2  h2\n");
    assert!(!cluster.agent("h3").log().contains("id=2"));
}

#[test]
#[ignore = "needs etcd"]
fn host_that_goes_offline_fails_its_step() {
    let cluster = Cluster::before_second_deploy();
    cluster.also_runs(&[("h2", &format!("kill -KILL {}", cluster.agent("h2").pid()))]);
    let said = cluster.deploy(&["--steps", "2,all", "--wait", "25"]).exits(6);
    said.says("h2        went offline during the deploy").says("deploy 2  rolled back");
    assert!(!cluster.agent("h3").log().contains("id=2"));
}

#[test]
#[ignore = "needs etcd"]
fn mistake_for_the_last_host_prevents_the_first_step() {
    let cluster = Cluster::before_second_deploy();
    cluster.write("h3.yaml", "graph: site\nresources: {fiel: [{name: /a}]}\n");
    cluster.deploy(&["--steps", "1,all"]).exits(1).says("for h3");
    assert_eq!(cluster.stored()[0], [1]);
}

/// Starts `quorate deploy --steps`. The first step of the deploy lasts until the file `go` exists
/// on h1.
fn start_slow_deploy(cluster: &Cluster, steps: &str) -> std::process::Child {
    cluster.also_runs(&[("h1", "while test -d OUT -a ! -e OUT/h1/go; do sleep 0.05; done")]);
    let mut command = cluster.command(&["--steps", steps, "site"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    cluster.gets("h1", "motd", "two");
    child
}

#[test]
#[ignore = "needs etcd"]
fn interrupted_steps_continue_with_the_same_command() {
    let cluster = Cluster::before_second_deploy();
    let child = start_slow_deploy(&cluster, "1,all");
    kill(Pid::from_raw(child.id().try_into().unwrap()), Signal::SIGINT).unwrap();
    Said::of(child.wait_with_output().unwrap()).exits(130);
    fs::write(cluster.path("h1", "go"), "").unwrap();
    cluster.all_converge();
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("one"));
    cluster.deploy(&["--steps", "1,all"]).exits(0);
    cluster.all_have("motd", "two");
    assert_eq!(cluster.stored()[0], [1, 2]);
}

#[test]
#[ignore = "needs etcd"]
fn steps_stop_after_a_deploy_of_somebody_else() {
    let cluster = Cluster::before_second_deploy();
    let child = start_slow_deploy(&cluster, "1,all");
    cluster.write("files/motd", "three");
    cluster.deploy(&["--on", "h3"]).exits(0);
    fs::write(cluster.path("h1", "go"), "").unwrap();
    Said::of(child.wait_with_output().unwrap())
        .exits(6)
        .says("deploy 2 is unfinished: the newest deploy is 3");
    assert_eq!(cluster.file("h2", "motd").as_deref(), Some("one"));
    assert_eq!(cluster.stored()[0], [1, 2, 3]);
}

#[test]
#[ignore = "needs etcd"]
fn paused_steps_do_not_continue_past_an_offline_host() {
    let mut cluster = Cluster::before_second_deploy();
    cluster.deploy(&["--steps", "2"]).exits(0);
    cluster.agents.remove("h2").unwrap().stop(Signal::SIGTERM);
    cluster.until("h2 is offline", |states| states["h2"] == "offline");
    cluster
        .deploy(&["--steps", "2,all"])
        .exits(1)
        .says("h2 got this deploy in an earlier step and is now offline");
    assert_eq!(cluster.file("h3", "motd").as_deref(), Some("one"));
}

#[test]
#[ignore = "needs etcd"]
fn steps_without_time_to_wait_are_rejected() {
    let cluster = Cluster::before_second_deploy();
    cluster.deploy(&["--steps", "1,all", "--wait", "0"]).exits(2);
    assert_eq!(cluster.stored()[0], [1]);
}

#[test]
#[ignore = "needs etcd"]
fn deploy_that_somebody_rolls_back_exits_with_6() {
    let cluster = Cluster::before_second_deploy();
    let child = start_slow_deploy(&cluster, "all");
    cluster.ask(&["rollback", "--wait", "0"]).says("deploy 2  rolled back");
    cluster.gets("h1", "motd", "one");
    fs::write(cluster.path("h1", "go"), "").unwrap();
    Said::of(child.wait_with_output().unwrap()).exits(6);
}

#[test]
#[ignore = "needs etcd"]
fn restart_of_an_agent_fails_no_step() {
    let mut cluster = Cluster::before_second_deploy();
    let child = start_slow_deploy(&cluster, "2,all");
    cluster.agents.remove("h2").unwrap().stop(Signal::SIGTERM);
    fs::write(cluster.path("h1", "go"), "").unwrap();
    cluster.until("only h2 is missing", |it| it["h1"] == "converged" && it["h2"] == "offline");
    cluster.start(&["h2"]);
    Said::of(child.wait_with_output().unwrap()).exits(0);
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn old_failure_counts_only_if_the_deploy_touches_it() {
    let cluster = pair();
    let resources = |other: u8, earlier: u8| {
        format!(
            "file: [{{name: 'HOME/other', content: '{other}'}}, \
             {{name: 'HOME/earlier', content: '{earlier}'}}], \
             exec: [{{name: 'false', hosts: [h1], after: 'file[HOME/earlier]'}}]"
        )
    };
    deploy(&cluster, "", &resources(1, 1), &[]).exits(6);
    for steps in ["1", "1,all"] {
        let said = deploy(&cluster, "", &resources(2, 1), &["--steps", steps]).exits(0);
        said.says("warning: on h1: exec[false] already fails");
    }
    cluster.all_have("other", "2");
    deploy(&cluster, "", &resources(2, 2), &["--steps", "1,all"]).exits(6).says("3  rolled back");
}

#[test]
#[ignore = "needs etcd"]
fn paused_host_is_no_tester_and_causes_no_rollback() {
    let cluster = Cluster::before_second_deploy();
    on_h1(&cluster, &["pause", "1h"]).exits(0);
    let is_reported = || cluster.ask(&["status"]).out.contains("paused by").then_some(());
    support::wait_for("the report of the pause", is_reported);
    let said = cluster.deploy(&["--steps", "1,all"]).exits(6);
    said.says("warning: on h1: paused by").says("step 1/3  h2\n");

    on_h1(&cluster, &["resume"]).exits(0);
    cluster.all_converge();
    cluster.all_have("motd", "two");
}

#[test]
#[ignore = "needs etcd"]
fn required_host_that_is_offline_prevents_the_deploy() {
    let mut cluster = Cluster::before_second_deploy();
    cluster.stop("h2");
    cluster.deploy(&["--require-online"]).exits(1).says("the agent on h2 is offline");
    cluster.deploy(&["--require-online", "--on", "h3"]).exits(0).says("deploy 2  stored");
}

#[test]
#[ignore = "needs etcd"]
fn deploy_warns_if_it_repeats_a_rolled_back_change() {
    let cluster = Cluster::before_second_deploy();
    cluster.deploy(&[]).exits(0);
    cluster.ask(&["rollback"]).exits(0);
    for (number, (motd, warns)) in
        [("three", false), ("two", true), ("two", false)].iter().enumerate()
    {
        cluster.write("README", &number.to_string());
        cluster.write("files/motd", motd);
        let said = cluster.deploy(&[]).exits(0).all();
        assert_eq!(said.contains("change of deploy 2, which was rolled back"), *warns, "{said}");
    }
}
