//! Tests rollbacks in steps. Each host notes in a shared log when it has started a release.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::Said;

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;

/// The start of release N hangs while the host has the file `hangN`, and fails with `failN`.
fn release(cluster: &Cluster, number: u8) {
    let text = "rollback: undo
resources:
  file:
  - {name: 'HOME/release', content: '#', notify: 'exec[start]'}
  - {name: 'HOME/since#', content: x}
  exec:
  - {name: start, refreshonly: true, shell: /bin/sh, cmd: 'cd HOME; n=$(cat release);
     while test -e hang$n; do sleep 0.05; done; echo {{ me.host }}:$n >>../log; test ! -e fail$n'}
";
    site(cluster, &text.replace('#', &number.to_string()));
}

fn before_release_2() -> Cluster {
    let cluster = Cluster::new();
    release(&cluster, 1);
    cluster.deploy(&[]).exits(0);
    release(&cluster, 2);
    take_log(&cluster);
    cluster
}

fn take_log(cluster: &Cluster) -> String {
    let log = cluster.file("", "log").unwrap_or_default();
    touch(cluster, "", "log");
    log.trim().replace('\n', " ")
}

fn touch(cluster: &Cluster, host: &str, name: &str) {
    fs::write(cluster.path(host, name), "").expect("a file");
}

/// Presses Ctrl-C while only h1 has gone back.
fn interrupted() -> Cluster {
    let cluster = before_release_2();
    cluster.deploy(&[]).exits(0);
    touch(&cluster, "h1", "hang1");
    let mut command = cluster.command(&["rollback", "--steps", "1"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    cluster.gets("h1", "release", "1");
    kill(Pid::from_raw(child.id().try_into().expect("a PID")), Signal::SIGINT).expect("it runs");
    Said::of(child.wait_with_output().expect("it ends")).exits(130);
    fs::remove_file(cluster.path("h1", "hang1")).expect("the file");
    cluster.all_converge();
    take_log(&cluster);
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn failed_rollout_takes_the_broken_host_back_first() {
    let cluster = before_release_2();
    touch(&cluster, "h3", "fail2");
    cluster.deploy(&["--steps", "1,2,all"]).exits(6).says("back 1/3  h3\n");
    assert_eq!(take_log(&cluster), "h1:2 h2:2 h3:2 h3:1 h1:1 h2:1");
    assert_eq!(cluster.file("h2", "since2"), None);
    cluster.ask(&["status", "--check"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn plan_of_a_rollback_puts_all_broken_hosts_first() {
    let cluster = before_release_2();
    touch(&cluster, "h2", "fail2");
    touch(&cluster, "h3", "fail2");
    cluster.deploy(&[]).exits(6);
    let said = cluster.ask(&["rollback", "--dry-run", "--steps", "1,all"]).exits(0);
    said.says("back 1/2  h2, h3\nback 2/2  h1\n").says("rollback --from 2 --steps 1,all\n");
    cluster.ask(&["rollback", "--steps", "1", "--wait", "0"]).exits(2);
    cluster.all_have("release", "2");
}

#[test]
#[ignore = "needs etcd"]
fn failed_or_hanging_step_stops_no_rollback() {
    let cluster = before_release_2();
    cluster.deploy(&[]).exits(0);
    touch(&cluster, "h1", "fail1");
    touch(&cluster, "h2", "hang1");
    cluster.ask(&["rollback", "--steps", "1", "--wait", "3"]).exits(6).says("back 3/3  h3\n");
    cluster.gets("h3", "release", "1");
}

#[test]
#[ignore = "needs etcd"]
fn status_names_the_command_that_finishes_a_rollback() {
    let mut cluster = interrupted();
    cluster.stop("h3");
    cluster.start(&["h3"]);
    cluster.all_converge();
    assert!(cluster.file("h3", "since2").is_some(), "a restart does not skip the queue");
    let said = cluster.ask(&["status", "--check"]).exits(6);
    said.says("has not reached h2, h3; to finish it, run `quorate deploy rollback --from 2`");

    cluster.ask(&["rollback", "--from", "2"]).exits(0).says("back 2/2  h3\n");
    assert_eq!(take_log(&cluster), "h2:1 h3:1");
    assert_eq!(cluster.file("h3", "since2"), None);
    cluster.ask(&["status", "--check"]).exits(0);
    cluster.ask(&["rollback", "--from", "2"]).exits(0).says("nothing to do");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn repeated_command_takes_no_further_deploy_back() {
    let cluster = interrupted();
    cluster.ask(&["rollback", "--steps", "1"]).exits(0).says("h1 h2 h3  converged on deploy 1");
    cluster.all_have("release", "1");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn deploy_replaces_an_unfinished_rollback_for_good() {
    let cluster = interrupted();
    release(&cluster, 1);
    cluster.deploy(&[]).exits(0).says("deploy 3  stored");
    cluster.all_have("release", "1");
    assert_eq!(cluster.file("h3", "since2"), None);
    cluster.ask(&["status", "--check"]).exits(0);
    cluster.ask(&["rollback"]).exits(0).says("h1 h2 h3  converged on deploy 1");
}
