//! Tests `quorate exec`.

use std::fs;
use std::process::Stdio;

use support::{PROGRAM, Said, StatusExt, wait_for};

use crate::deploy::cluster::Cluster;

/// Builds `quorate exec FLAGS -- sh -c SCRIPT` for `h1`.
fn command(cluster: &Cluster, flags: &str, script: &str) -> std::process::Command {
    let mut command = PROGRAM.command();
    command.args(["exec", "--prefix"]).arg(cluster.hosts[0].state()).args(flags.split(' '));
    command.args(["--", "sh", "-c", &cluster.fill(script)]);
    command
}

fn exec(cluster: &Cluster, flags: &str, script: &str) -> Said {
    Said::run(&mut command(cluster, flags, script))
}

#[test]
#[ignore = "needs etcd"]
fn failure_stops_the_job_and_resume_repeats_no_host() {
    let cluster = Cluster::before_second_deploy();
    let script = "printf x >>OUT/h1/runs; printf 'a\\033b'; test $(cat OUT/h1/runs) != xx";
    let first = exec(&cluster, "--on all --json", script).exits(6).json();
    assert_eq!(
        [0, 1, 2].map(|host| &first["hosts"][host]["state"]),
        ["done", "failed", "not-started"]
    );

    let resume = format!("--on all --resume {}", first["job"].as_str().unwrap());
    let rows = [("h1", 0), ("h2", 1), ("h3", 0)];
    let rows =
        rows.map(|(host, code)| format!("{host}        exit {code}\n          a\u{fffd}b\n"));
    assert_eq!(exec(&cluster, &resume, script).exits(6).out, rows.concat());
    exec(&cluster, "--on all --resume ffff00000000", script).exits(1).says("check the ID");
    assert_eq!(cluster.file("h1", "runs").unwrap(), "xxx");
    assert!(!cluster.agent("h1").log().contains("printf"));
}

#[test]
#[ignore = "needs etcd"]
fn job_outlives_its_agent_and_runs_once() {
    let mut cluster = Cluster::before_second_deploy();
    let script = "printf x >>OUT/h2/runs; until [ -e OUT/h2/go ]; do sleep 0.1; done";
    let mut caller = command(&cluster, "--on h2", script);
    let caller = std::thread::spawn(move || Said::run(&mut caller));
    wait_for("the start of the job", || cluster.file("h2", "runs"));
    cluster.kill("h2");
    cluster.start(&["h2"]);
    cluster.all_converge();
    fs::write(cluster.path("h2", "go"), "").unwrap();
    assert_eq!(caller.join().unwrap().exits(0).out, "h2        exit 0\n");
    assert_eq!(cluster.file("h2", "runs").unwrap(), "x");
}

#[test]
#[ignore = "needs etcd"]
fn unavailable_host_keeps_all_hosts_from_starting() {
    let mut cluster = Cluster::before_second_deploy();
    cluster.write("own.yaml", "graph: own\n");
    let own = cluster.directory().join("own.yaml").display().to_string();
    cluster.kill("h3");
    cluster.start_with("h3", &["--answer-questions", "yaml", &own]);
    cluster.until("h3 has its own file", |states| {
        states.get("h3").is_some_and(|state| state == "own-file")
    });
    let script = "printf x >>OUT/h1/runs";
    exec(&cluster, "--on all", script).exits(1).says("h3        runs its own graph file");
    exec(&cluster, "--on all --skip-unavailable --serial all", script).exits(0);
    assert_eq!(cluster.file("h1", "runs").unwrap(), "xx");
}

#[test]
#[ignore = "needs etcd"]
fn paused_host_starts_nothing_and_long_lines_stay_whole() {
    let cluster = Cluster::before_second_deploy();
    Said::run(PROGRAM.command().args(["pause", "1h", "--prefix"]).arg(cluster.host("h2").state()))
        .exits(0);
    let refuses = || exec(&cluster, "--on all --dry-run", "").all().contains("h2        paused by");
    wait_for("the report of the pause", || refuses().then_some(()));
    exec(&cluster, "--on all", "touch OUT/h1/runs").exits(1);
    assert_eq!(cluster.file("h1", "runs"), None);
    exec(&cluster, "--on h1", "printf %05000d 0").exits(0).says(&"0".repeat(5000));
}

#[test]
#[ignore = "needs etcd"]
fn job_that_vanishes_is_unknown_and_never_repeated() {
    let cluster = Cluster::before_second_deploy();
    let script = "printf x >>OUT/h2/runs; kill -KILL $PPID";
    let first = exec(&cluster, "--on h2 --json", script).exits(6).json();
    let resume = format!("--on h2 --resume {}", first["job"].as_str().unwrap());
    exec(&cluster, &resume, script).exits(6).says("started, result unknown");
    assert_eq!(cluster.file("h2", "runs").unwrap(), "x");
}

#[test]
#[ignore = "needs etcd"]
fn gate_stops_at_a_new_failure() {
    let cluster = Cluster::before_second_deploy();
    let flags = "--converge --allow-gap --pause 0";
    exec(&cluster, &format!("--on h2,h3 {flags}"), "true").exits(0).says("converged on deploy 1");
    let spoil = &format!(
        "mv OUT/h2 OUT/moved; \
         while {} status --prefix {}; do :; done",
        PROGRAM.command().get_program().display(),
        cluster.host("h2").state().display()
    );
    exec(&cluster, &format!("--on h2,h3 {flags}"), spoil).exits(6).says("h3        not started");
}

#[test]
#[ignore = "needs etcd"]
fn gate_stops_before_a_host_costs_the_quorum() {
    let mut cluster = Cluster::of_voters();
    cluster.manages(&[]);
    let script = "printf x >>OUT/h1/runs; until [ -e OUT/h1/go ]; do sleep 0.1; done";
    let mut caller = command(&cluster, "--on h1,h2 --converge --pause 0 --wait 20", script);
    let caller = std::thread::spawn(move || Said::run(&mut caller));
    wait_for("the start of the job", || cluster.file("h1", "runs"));

    cluster.kill("h3");
    cluster.agent("h1").until(|status| status.voters() == 2);
    fs::write(cluster.path("h1", "go"), "").unwrap();
    caller.join().unwrap().exits(4).says("no host may go down").says("h1        not started");
    assert_eq!(cluster.file("h1", "runs").unwrap(), "x");
}

#[test]
#[ignore = "needs etcd"]
fn job_starts_no_further_host_after_a_lost_quorum() {
    let mut cluster = Cluster::before_second_deploy();
    let script = "printf x >>OUT/h1/runs; while [ -e OUT/h1/runs ]; do sleep 0.1; done";
    let flags = "--on h2,h3 --converge --allow-gap --pause 0 --wait 10 --timeout 5";
    let mut caller = command(&cluster, flags, script);
    let caller = std::thread::spawn(move || Said::run(&mut caller));
    wait_for("the start of the job", || cluster.file("h1", "runs"));

    cluster.kill("h1");
    let said = caller.join().unwrap().exits(4).says("repeat the command with --resume");
    said.says("h3        not started");
    assert_eq!(cluster.file("h1", "runs").unwrap(), "x");
}

#[test]
#[ignore = "needs etcd"]
fn resume_stops_at_a_failure_that_nobody_has_seen() {
    let cluster = Cluster::before_second_deploy();
    let script = "printf x >>OUT/h1/runs; until [ -e OUT/h1/go ]; do sleep 0.1; done; exit 7";
    let mut caller = command(&cluster, "--on h2,h3", script);
    let mut caller = caller.stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the start of the job", || cluster.file("h1", "runs"));
    caller.kill().unwrap();
    let said = String::from_utf8(caller.wait_with_output().unwrap().stderr).unwrap();
    let id = said.split_whitespace().skip_while(|word| *word != "job").nth(1).unwrap();
    fs::write(cluster.path("h1", "go"), "").unwrap();
    let events = ["events", "--on", "h2", "--prefix"];
    let events = || Said::run(PROGRAM.command().args(events).arg(cluster.hosts[0].state()));
    wait_for("the end of the job", || events().out.contains("exit 7)").then_some(()));

    let resume = format!("--on h2,h3 --resume {id}");
    exec(&cluster, &resume, "true").exits(2).says("was another command");
    exec(&cluster, &resume, script).exits(6).says("h3        not started");
    assert_eq!(cluster.file("h1", "runs").unwrap(), "x");
    exec(&cluster, &resume, script).exits(6).says("h3        exit 7");
}

#[test]
#[ignore = "needs etcd"]
fn cut_output_and_a_background_process_are_marked() {
    let cluster = Cluster::before_second_deploy();
    exec(&cluster, "--on h2", "seq 30000").exits(0).says("bytes are left out]");

    let later = "(until [ -e OUT/h2/go ]; do sleep 0.1; done; echo up && touch OUT/h2/alive) &";
    exec(&cluster, "--on h2", later).exits(0).says("runs on in the background");
    fs::write(cluster.path("h2", "go"), "").unwrap();
    cluster.gets("h2", "alive", "");
}
