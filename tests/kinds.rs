//! Tests resource kinds in a running agent. Each test needs an agent that watches for changes, uses
//! its state directory, or restarts.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Site, State, StatusExt, wait_for};

/// A graph with one exec. Its `watchcmd` writes its own process ID to the file `pid`, and then
/// echoes every line that it reads from `pipe`.
const WATCHING: &str = "\
graph: g
resources:
  exec:
  - name: x
    cmd: echo run >> DIR/runs
    shell: /bin/sh
    watchcmd: echo $$ > DIR/pid; while read line; do echo; echo $line; done < DIR/pipe
    watchshell: /bin/sh
";

const FAILING: &str = "\
graph: g
resources:
  exec:
  - name: x
    cmd: 'true'
    watchcmd: test -e DIR/good && exec sleep 600; echo broken >&2; exit 3
    watchshell: /bin/sh
";

fn runs(site: &Site, wanted: usize) -> Option<()> {
    let lines = site.read("runs").unwrap_or_default().lines().count();
    assert!(lines <= wanted, "{lines} runs, {wanted} wanted");
    (lines == wanted).then_some(())
}

fn pid(site: &Site) -> Option<Pid> {
    site.read("pid")?.trim().parse().ok().map(Pid::from_raw)
}

#[test]
fn watchcmd_output_runs_exec_until_it_leaves_the_graph() {
    let site = Site::new();
    site.write("site.yaml", WATCHING);
    nix::unistd::mkfifo(&site.path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    // The call to `open` waits until the `watchcmd` has opened the other end of the pipe. From then
    // on, each line written to the pipe triggers the exec.
    let open = || std::fs::OpenOptions::new().write(true).open(site.path("pipe")).unwrap();
    let mut pipe = open();
    wait_for("the exec runs at the start", || runs(&site, 1));
    for wanted in 2..5 {
        use std::io::Write;
        pipe.write_all(b"line\n").unwrap();
        wait_for("a line triggers the exec", || runs(&site, wanted));
    }
    let first = pid(&site).unwrap();
    site.write("site.yaml", "graph: g\nresources:\n  noop:\n  - name: n\n");
    wait_for("a swap ends the command", || kill(first, None).is_err().then_some(()));
    site.write("site.yaml", WATCHING);
    drop(pipe);
    drop(open());
    let second = wait_for("it is started again", || pid(&site).filter(|pid| *pid != first));
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.end().code(), Some(0));
    assert!(kill(second, None).is_err(), "the end of the agent is the end of the command");
}

#[test]
fn failed_watchcmd_fails_its_resource_until_it_restarts() {
    let site = Site::new();
    site.write("site.yaml", FAILING);
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let status = agent.status_where("it fails", |one| one.is("exec[x]", State::Failed));
    let error = status.errors();
    assert!(error.contains("exited with code 3; its last output: broken"), "{error}");
    std::fs::write(site.path("good"), "").unwrap();
    agent.status_where("it is well again", |one| one.is("exec[x]", State::Ok));
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.end().code(), Some(0), "nothing of it is left behind");
}

#[test]
fn saved_password_survives_restart_and_stays_out_of_logs() {
    let site = Site::new();
    site.write("site.yaml", "graph: g\nresources:\n  password:\n  - name: p\n    length: 40\n");
    let mut seen = Vec::new();
    for _ in 0..2 {
        let words = ["--converged-timeout", "0", "yaml", "DIR/site.yaml"];
        let mut agent = site.agent(&words);
        assert_eq!(agent.end().code(), Some(0));
        let kept = std::fs::read_dir(site.path("state/kinds/password")).unwrap();
        let files: Vec<_> = kept.map(|entry| entry.unwrap().path()).collect();
        let [file] = files.as_slice() else { panic!("{files:?}") };
        let password = std::fs::read_to_string(file).unwrap();
        assert_eq!(password.len(), 40);
        assert!(!agent.log().contains(&password));
        seen.push(password);
    }
    assert_eq!(seen[0], seen[1]);
}

/// A graph in which two resources receive the stdout of an exec. If `DIR/made` exists, the exec is
/// skipped, and the two resources receive no value.
const RECEIVING: &str = "\
graph: g
resources:
  exec:
  - name: x
    cmd: echo received; touch DIR/made
    shell: /bin/sh
    creates: DIR/made
  line:
  - name: DIR/lines
    recv:
      content: {kind: exec, name: x, key: stdout}
  kv:
  - name: k
    recv:
      value: {kind: exec, name: x, key: stdout}
";

#[test]
fn receiving_resource_waits_for_missing_value() {
    let site = Site::new();
    site.write("site.yaml", RECEIVING);
    std::fs::write(site.path("made"), "").unwrap();
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let line = site.fill("line[DIR/lines]");
    for id in [line.as_str(), "kv[k]"] {
        let status = agent.status_where("it waits", |one| one.is(id, State::Failed));
        assert!(status.errors().contains("exec[x] has not sent its `stdout`"));
    }
    assert_eq!(site.read("lines"), None);
    std::fs::remove_file(site.path("made")).unwrap();
    for id in [line.as_str(), "kv[k]"] {
        agent.status_where("it has it", |one| one.is(id, State::Ok));
    }
    assert_eq!(site.read("lines").as_deref(), Some("received\n"));
}

const WATCHING_FILES: &str = "\
graph: g
resources:
  exec:
  - name: x
    cmd: echo run >> DIR/runs
    shell: /bin/sh
    watchfiles: [DIR/one, DIR/several/]
  tar:
  - name: DIR/tree.tar
    inputs: [DIR/several]
";

#[test]
fn watchfiles_runs_exec_and_archive_follows_its_inputs() {
    let site = Site::new();
    std::fs::create_dir_all(site.path("several/deep")).unwrap();
    std::fs::write(site.path("several/deep/f"), "old").unwrap();
    site.write("site.yaml", WATCHING_FILES);
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the exec runs at the start", || runs(&site, 1));
    let archive = |text: &str| {
        let bytes = std::fs::read(site.path("tree.tar")).unwrap_or_default();
        bytes.windows(text.len()).any(|part| part == text.as_bytes()).then_some(())
    };
    wait_for("the archive is made", || archive("old"));
    std::fs::create_dir(site.path("one")).unwrap();
    wait_for("a new path triggers the exec", || runs(&site, 2));
    std::fs::remove_dir(site.path("one")).unwrap();
    wait_for("a removed path triggers the exec", || runs(&site, 3));
    std::fs::create_dir(site.path("several/new")).unwrap();
    wait_for("a new directory entry triggers the exec", || runs(&site, 4));
    std::fs::write(site.path("several/deep/f"), "fresh").unwrap();
    wait_for("the archive follows", || archive("fresh"));
}

#[test]
fn each_of_many_lines_in_one_file_is_written_once() {
    let site = Site::new();
    let line = |n| format!("  - {{name: l{n}, file: DIR/out, content: line{n}}}\n");
    let lines: String = (0..100).map(line).collect();
    site.write("site.yaml", &format!("graph: g\nresources:\n  line:\n{lines}"));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());
    assert_eq!(site.read("out").unwrap().lines().count(), 100);
    assert_eq!(agent.log().matches("line added").count(), 100, "{}", agent.log());
}

#[test]
fn lines_are_written_and_repaired_in_their_order() {
    let site = Site::new();
    let graph = "\
language: 3
graph: g
resources:
  setting: [{name: z, file: DIR/out, value: 1}]
  line:
  - {name: rejected, file: DIR/out, content: x, validate: false %s}
  - {name: '{{ item }}', file: DIR/out, content: '#{{ item }}', for_each: [e, b, d, a]}
  - {name: c, file: DIR/out, content: '#c', before: 'line[d]'}
";
    site.write("site.yaml", graph);
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);

    for _ in 0..2 {
        let is_whole = |text: &String| text.lines().count() == 6;
        let text = wait_for("all lines are there", || site.read("out").filter(is_whole));
        assert_eq!(text.replace(' ', ""), "z=1\n#e\n#b\n#c\n#d\n#a\n");

        agent.until(|status| status.converged);
        std::fs::remove_file(site.path("out")).unwrap();
    }
}

#[test]
fn debug_log_names_each_entry_that_a_purge_removes() {
    let site = Site::new();
    let graph = "graph: g\nresources:\n  file:\n  - {name: DIR/d/, recurse: true, purge: true}\n";
    site.write("site.yaml", graph);
    std::fs::create_dir_all(site.path("d/tree/inner")).unwrap();
    let files = ["d/a", "d/b", "d/c", "d/d", "d/e"];
    files.iter().for_each(|name| std::fs::write(site.path(name), "x").unwrap());
    let once = ["--converged-timeout", "0", "yaml", "DIR/site.yaml"];
    for (flags, verb) in [(&["--noop"][..], "would remove"), (&[], "removed")] {
        let debug = Some(("QUORATE_LOG", "quorate=debug"));
        let mut agent = site.agent_with(debug, &[flags, &once].concat());
        assert_eq!(agent.exit_code(), 0);
        let log = agent.log();
        for name in files.into_iter().chain(["d/tree/ with all its content"]) {
            assert!(log.contains(&site.fill(&format!("{verb} DIR/{name}"))), "{name}: {log}");
        }
        assert_eq!(site.path("d/a").exists(), !flags.is_empty());
    }
}

#[test]
fn failed_probe_blocks_its_successor_until_it_recovers() {
    let site = Site::new();
    let graph = "\
language: 3
graph: g
resources:
  probe: [{name: p, path: DIR/ready, timeout: 1}]
  file: [{name: f, path: DIR/out, content: x, after: 'probe[p]'}]
";
    site.write("site.yaml", graph);
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let status = agent.status_where("it blocks", |status| status.is("file[f]", State::Blocked));
    assert!(status.errors().contains("gave up waiting"), "{}", status.errors());

    site.write("ready", "");
    wait_for("the successor runs", || site.read("out"));
}
