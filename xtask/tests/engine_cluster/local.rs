//! The nodes of a cluster can run as plain processes instead of containers. Most commands still
//! work on such a cluster. The exceptions are commands that need a separate network stack for each
//! node.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::Named;

/// Runs a command that chooses the engine itself.
fn run_auto(demo: &Named, arguments: &[&str]) -> Output {
    demo.command(arguments).env("QUORATE_ENGINE", "auto").output().unwrap()
}

/// Number of processes whose `QUORATE_LAB_NODE` variable points into the cluster's folder.
fn processes(demo: &Named) -> usize {
    let mark = format!("QUORATE_LAB_NODE={}", demo.folder().display());
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let marked = |path: &Path| {
        let text = std::fs::read(path.join("environ")).unwrap_or_default();
        String::from_utf8_lossy(&text).contains(&mark)
    };
    all.filter(|entry| marked(&entry.path())).count()
}

// tier: full
#[test]
fn a_plan_builds_nothing() {
    let demo = Named::local("plan");
    let target = tempfile::tempdir().unwrap();
    let mut command = demo.command(&["up", "--nodes", "1", "--plan"]);
    // The target folder contains no agent, and there is no cargo to build one.
    command.env("CARGO_TARGET_DIR", target.path()).env("CARGO", "/nowhere/cargo");
    let output = command.env_remove("QUORATE_AGENT").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for part in
        ["would build the agent: cargo build ", "would create container quorate-plan-h1 from "]
    {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    let made: Vec<_> = std::fs::read_dir(target.path()).unwrap().flatten().collect();
    assert!(!made.iter().any(|entry| entry.file_name() == "debug"), "{made:?}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_plain_processes_are_a_cluster_where_no_engine_answers() {
    let demo = Named::local("plain");
    let output = run_auto(&demo, &["up", "--wait", "60s"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    assert!(said.contains("notice: no container engine answered at unix:///nowhere"), "{said}");
    assert!(said.contains("the nodes are plain processes on this machine"), "{said}");
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["127.0.", ".11:2379", "3 of 3 voters, leader h", "h3    voter"] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    assert_eq!(demo.expect(0, &["up"]), "unchanged  3 nodes with the same image and options\n");
    let ls = run_auto(&demo, &["ls"]);
    assert!(String::from_utf8_lossy(&ls.stdout).contains("plain  3/3"), "{ls:?}");

    commands_and_files(&demo);
    power(&demo);
    for fault in [
        &["partition", "h3"][..],
        &["isolate", "h3"],
        &["loss", "h3", "--pct", "10"],
        &["rate", "h3", "--kbit", "512"],
    ] {
        let text = demo.expect(7, fault);
        assert!(text.contains("this machine") && text.contains("Try pause or kill"), "{text}");
    }
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");

    demo.expect(0, &["node", "add", "--wait", "60s"]);
    let status: Value = serde_json::from_str(&demo.until(&["status", "--json"])).unwrap();
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(4), "{status:#}");
    demo.expect(0, &["node", "rm", "h4", "--wait", "60s"]);

    demo.expect(0, &["down"]);
    assert_eq!(processes(&demo), 0, "processes are left");
    assert_eq!(std::fs::read_dir(demo.folder().join("nodes")).unwrap().count(), 0);
    assert_eq!(demo.expect(0, &["down"]).trim(), "nothing to remove");
    let text = run_auto(&demo, &["status"]);
    assert_eq!(text.status.code(), Some(3), "{text:?}");
}

#[test]
#[ignore = "needs etcd"]
fn unasked_processes_take_only_the_two_examples() {
    let demo = Named::local("t-unasked");
    let run = |code: i32, arguments: &[&str]| {
        let output = run_auto(&demo, arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let mine = demo.folder().join("mine");
    let site = demo.folder().join("own.yaml");
    let text = format!("graph: own\nresources:\n  file: [{{name: {mine:?}, state: exists}}]\n");
    std::fs::write(&site, text).unwrap();
    let site = site.to_str().unwrap();
    let example = lab::paths::root().join("examples/etcd1/etcd1a.yaml");

    run(0, &["up", "--nodes", "1", "--wait", "120s"]);
    assert!(run(0, &["status"]).contains("plain processes on this machine"));
    for refused in [
        &["deploy", site][..],
        &["cp", site, "h1:/etc/quorate/site.yaml"],
        &["up", "--nodes", "1", "--deploy", site],
        &["up", "--example", "meta"],
        &["snapshot", "restore", site],
    ] {
        let said = run(5, refused);
        assert!(said.contains("repair Docker") && said.contains("pass --engine local"), "{said}");
    }
    assert!(!mine.exists());

    run(0, &["deploy", example.to_str().unwrap()]);
    let seen = demo.until(&["exec", "h1", "--", "grep -H . /tmp/mgmtA/f?"]);
    assert_eq!(seen, "/tmp/mgmtA/fA:i am fA, exported from host A\n");
    assert!(demo.folder().join("examples/quorate-t-unasked/mgmtA/fA").exists());

    run(0, &["up", "--nodes", "1", "--engine", "local"]);
    run(0, &["deploy", site]);
    assert!(mine.exists());
    run(0, &["down"]);
    assert!(!demo.folder().join("examples/quorate-t-unasked").exists());
    run(5, &["up", "--deploy", site]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_one_name_is_one_cluster() {
    super::need_engine();
    let (demo, folder) = (Named::new("twin"), tempfile::tempdir().unwrap());
    let run = |engine: &str, arguments: &[&str]| {
        let mut command = demo.command(arguments);
        command.env("QUORATE_LOCAL", folder.path()).env("QUORATE_ENGINE", engine);
        let output = command.output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let up = ["up", "--nodes", "1", "--no-agents"];

    assert_eq!(run("local", &up).0, 0);
    let (refused, again) = (run("docker", &up), run("auto", &up));
    assert_eq!(run("auto", &["down"]).0, 0);
    assert!(refused.0 == 5 && refused.1.contains("down --engine local"), "{refused:?}");
    assert!(again.0 == 0 && again.1.contains("To switch to containers"), "{again:?}");

    assert_eq!(run("docker", &up).0, 0);
    let refused = run("local", &up);
    assert!(refused.0 == 5 && refused.1.contains("down --engine docker"), "{refused:?}");
}

fn commands_and_files(demo: &Named) {
    let status = demo.expect(0, &["exec", "h2", "--", "quorate status"]);
    assert!(status.contains("h2"), "{status}");
    let both = demo.expect(3, &["exec", "h1", "--", "echo out; echo err >&2; exit 3"]);
    assert_eq!(both, "out\nerr\n");
    let text = demo.expect(6, &["exec", "h1", "--timeout", "1s", "--", "sleep 4343"]);
    assert!(text.contains("timed out after 1 s"), "{text}");

    let here = demo.folder().join("site.yaml");
    let made = demo.folder().join("made");
    let graph = format!(
        "graph: site\nresources:\n  file:\n  - name: made\n    path: {}\n    content: it is\n    \
         state: exists\n",
        made.display()
    );
    std::fs::write(&here, graph).unwrap();
    demo.expect(0, &["cp", here.to_str().unwrap(), "h1:/etc/quorate/site.yaml"]);
    super::wait_for("the graph is applied", || {
        std::fs::read_to_string(&made).is_ok_and(|text| text == "it is")
    });
    let back = demo.folder().join("back");
    demo.expect(0, &["cp", "h1:/etc/quorate/site.yaml", back.to_str().unwrap()]);
    assert!(std::fs::read_to_string(back).unwrap().starts_with("graph: site\n"));
    assert!(demo.expect(0, &["logs", "--node", "h1", "--utc"]).contains("Z h1 | "));
    super::passes_input_and_tails_logs(demo);
}

fn power(demo: &Named) {
    demo.expect(0, &["pause", "h3"]);
    assert!(demo.expect(1, &["status"]).contains("paused"));
    demo.expect(0, &["unpause", "h3"]);
    demo.until(&["status"]);
    demo.expect(0, &["kill", "h2"]);
    assert!(demo.expect(1, &["status"]).contains("exited with 137"));
    demo.expect(0, &["start", "h2"]);
    demo.until(&["status"]);
    demo.expect(0, &["stop", "h2"]);
    assert!(demo.expect(1, &["status"]).contains("exited with"));
    demo.expect(0, &["restart", "h2"]);
    demo.until(&["status"]);
}

#[test]
#[ignore = "slow"]
fn first_program_runs_commands_and_hands_examples_over() {
    let first = lab::cargo::build("xtask-cluster", &["--workspace", "--quiet"]).unwrap();
    let toolkit = std::path::Path::new(env!("CARGO_BIN_EXE_xtask"));
    for words in ["cluster --help", "cluster schema status", "cluster up --example nowhere"] {
        let [part, whole] = [&first, toolkit]
            .map(|program| Command::new(program).args(words.split(' ')).output().unwrap());
        assert_eq!(part, whole, "{words}");
    }
}
