//! Tests what an operator does in an incident: follow hosts, reach a paused one, and cancel a job.

use std::fs::{self, File};
use std::process::Command;

use nix::sys::signal::Signal;
use support::process::Process;
use support::{PROGRAM, Said, wait_for};

use crate::deploy::cluster::Cluster;

fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = PROGRAM.command();
    command.args(line.split(' ')).env("QUORATE_PREFIX", cluster.host("h1").state());
    command
}

fn run(cluster: &Cluster, line: &str) -> Said {
    Said::run(&mut command(cluster, line))
}

/// Starts a command whose output goes to the file `log` of h1.
fn start(cluster: &Cluster, mut command: Command, log: &str) -> Process {
    let file = File::create(cluster.path("h1", log)).expect("a log");
    Process::start(command.stderr(file.try_clone().expect("a copy")).stdout(file))
}

fn await_text(cluster: &Cluster, log: &str, text: &str) -> String {
    wait_for(text, || cluster.file("h1", log).filter(|all| all.contains(text)))
}

#[test]
#[ignore = "needs etcd"]
fn followers_see_changes_across_a_restart_of_the_host() {
    let mut cluster = Cluster::before_second_deploy();
    let mut status = start(&cluster, command(&cluster, "status --watch --on all"), "status");
    let mut events = start(&cluster, command(&cluster, "events --follow --on h2"), "events");
    await_text(&cluster, "status", "CONVERGED");
    run(&cluster, "pause 1h --on h2 --message first-reason").exits(0);
    await_text(&cluster, "status", "first-reason");
    await_text(&cluster, "events", "first-reason");

    cluster.stop("h2");
    await_text(&cluster, "status", "h2        offline");
    cluster.start(&["h2"]);
    await_text(&cluster, "events", "answers again");
    run(&cluster, "pause 1h --on h2 --message second-reason").exits(0);
    await_text(&cluster, "status", "second-reason");
    let all = await_text(&cluster, "events", "second-reason");
    assert_eq!(all.matches("first-reason").count(), 1, "{all}");

    assert!(status.stop(Signal::SIGINT).success() && events.stop(Signal::SIGINT).success());
}

#[test]
#[ignore = "needs etcd"]
fn paused_host_takes_a_command_with_force_or_after_resume() {
    let cluster = Cluster::new();
    run(&cluster, "pause 1h --on h2").exits(0);
    let refuses = || run(&cluster, "exec --on h2 -- true").all().contains("pass --force");
    wait_for("the report of the pause", || refuses().then_some(()));

    run(&cluster, "exec --on h2 --force -- echo examined").exits(0).says("examined");
    assert!(cluster.agent("h2").status().paused.is_some());

    run(&cluster, "resume --on h2").exits(0);
    run(&cluster, "exec --on h2 -- true").exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn cancelled_job_is_killed_and_reaches_no_further_host() {
    let cluster = Cluster::before_second_deploy();
    let mut exec = command(&cluster, "exec --on h2,h3 --keep-going -- sh -c");
    exec.arg(cluster.fill("sleep 300 & echo $! >>OUT/h1/children; wait"));
    let mut caller = start(&cluster, exec, "exec");
    let child = await_text(&cluster, "children", "\n");
    let said = await_text(&cluster, "exec", " on 2 hosts");
    let id = said.split(" on 2 hosts").next().unwrap().rsplit(' ').next().unwrap();

    run(&cluster, "cancel ffff00000000").exits(1).says("quorate events");
    run(&cluster, &format!("cancel {id} --on h3")).exits(0).says("h3        will not start");
    run(&cluster, &format!("cancel {id}")).exits(0).says("h2        stopped");

    assert_eq!(wait_for("the end of the job", || caller.try_end()).code(), Some(6));
    assert_eq!(cluster.file("h1", "exec").unwrap().matches("cancelled by").count(), 2);
    assert_eq!(cluster.file("h1", "children").unwrap(), child);
    let command_line = || fs::read(format!("/proc/{}/cmdline", child.trim())).unwrap_or_default();
    wait_for("the end of the child", || command_line().is_empty().then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn host_of_a_cluster_refuses_commands_that_would_misfire() {
    let cluster = Cluster::before_second_deploy();
    let in_site = |line| Said::run(command(&cluster, line).current_dir(cluster.directory()));
    in_site("apply --local --hostname h1").exits(3).says("use `quorate deploy`");
    in_site("deploy --hostname h2").exits(2).says("--on h2");
    in_site("pause 1h --hostname h2").exits(2).says("--on h2");
    cluster.all_have("motd", "one");

    Said::run(command(&cluster, "status").env("QUORATE_HOSTNAME", "h2")).exits(0);
}
