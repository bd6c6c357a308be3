//! One agent on one host.

mod cost;
mod retries;

use nix::sys::signal::Signal;
use support::{Site, State, StatusExt, wait_for};

const ONE_FILE: &str = "graph: one\nresources:\n  file:\n  - name: DIR/f\n    content: hello\n";

#[test]
fn agent_applies_graph_and_exits_once_converged() {
    let site = Site::new();
    site.write("site.yaml", ONE_FILE);
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0));
    assert_eq!(site.read("f").as_deref(), Some("hello"));
}

#[test]
fn managed_file_is_restored_after_each_of_100_changes() {
    let site = Site::new();
    site.write("site.yaml", ONE_FILE);
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let right = || site.read("f").filter(|text| text == "hello");
    wait_for("the file is made", right);
    for round in 0..100 {
        if round % 2 == 0 {
            std::fs::remove_file(site.path("f")).unwrap();
        } else {
            std::fs::write(site.path("f"), "vandalism").unwrap();
        }
        wait_for("the file is back", right);
    }
}

#[test]
fn file_fails_without_parent_and_heals_after_mkdir() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: DIR/a/b/f\n    content: x\n  - name: DIR/g\n    \
        content: y\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let id = site.fill("file[DIR/a/b/f]");
    let status = agent.status_where("the file fails", |one| one.is(&id, State::Failed));
    let error = status.errors();
    assert!(error.contains(&site.fill("DIR/a")), "names the directory: {error}");
    wait_for("the other file is made", || site.read("g"));
    std::fs::create_dir_all(site.path("a/b")).unwrap();
    wait_for("the file is made after mkdir", || site.read("a/b/f").filter(|text| text == "x"));
}

#[test]
fn managed_directory_is_created_before_its_files() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: DIR/d/f\n    content: x\n  - name: dir\n    \
        path: DIR/d/\n    state: exists\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    assert_eq!(site.read("d/f").as_deref(), Some("x"));
}

#[test]
fn edit_replaces_graph_unless_file_is_invalid() {
    let site = Site::new();
    site.write("site.yaml", ONE_FILE);
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the file is made", || site.read("f"));
    site.write("site.yaml", "graph: one\nresources:\n  file:\n  - nam: x\n");
    let status = agent.status_where("the mistake is shown", |one| one.graph.error.is_some());
    assert!(status.graph.error.is_some_and(|why| why.contains("site.yaml:4:5")));
    std::fs::remove_file(site.path("f")).unwrap();
    wait_for("the old graph still heals", || site.read("f"));
    site.write("site.yaml", &ONE_FILE.replace("hello", "good bye"));
    wait_for("the corrected file is loaded", || site.read("f").filter(|text| text == "good bye"));
    agent.status_where("the mistake is gone", |one| one.graph.error.is_none());
}

/// A fake etcd that waits until `DIR/go` exists, and then reports its version. The wait pauses the
/// agent's startup. At that point, the agent has read its graph file but has not run any resource.
const SLOW_ETCD: &str = "#!/bin/sh
touch DIR/asked
while [ -d DIR ] && [ ! -e DIR/go ]; do sleep 0.02; done
echo 'etcd Version: 3.4.23'
";

#[test]
fn edit_during_start_is_applied() {
    use std::os::unix::fs::PermissionsExt;
    let site = Site::new();
    site.write("site.yaml", ONE_FILE);
    let etcd = site.write("etcd", SLOW_ETCD);
    std::fs::set_permissions(&etcd, std::fs::Permissions::from_mode(0o755)).unwrap();
    let words = ["--client-urls", "http://127.0.0.1:1", "--server-urls", "http://127.0.0.1:2"];
    let words = [&words[..], &["yaml", "DIR/site.yaml"]].concat();
    let _agent = site.agent_with(Some(("QUORATE_ETCD", "DIR/etcd")), &words);
    wait_for("the agent asks for etcd's version", || site.read("asked"));
    site.write("site.yaml", &ONE_FILE.replace("hello", "changed"));
    site.write("go", "");
    wait_for("the edit", || site.read("f").filter(|text| text == "changed"));
}

#[test]
fn last_of_many_fast_edits_is_applied() {
    let site = Site::new();
    let text = |value: usize| {
        let one = |at| format!("  - name: n{at}\n    comment: {value}\n");
        let many: String = (0..3000).map(one).collect();
        let file = format!("  file:\n  - name: DIR/f\n    content: '{value}'\n");
        format!("graph: g\nresources:\n  noop:\n{many}{file}")
    };
    site.write("site.yaml", &text(0));
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the file is made", || site.read("f"));
    for value in 1..=20 {
        site.write("site.yaml", &text(value));
    }
    wait_for("the last edit is applied", || site.read("f").filter(|text| text == "20"));
}

#[test]
fn run_lists_all_mistakes_and_exits_with_1() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  fil:\n  - name: a\n  noop:\n  - name: n\n    meta: {nop: true}\n",
    );
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(1));
    let log = agent.log();
    assert!(log.contains("site.yaml:3:3") && log.contains("site.yaml:7:12"), "{log}");
    assert!(!site.path("state").exists(), "no state folder was made");
}

#[test]
fn command_with_meta_noop_never_runs() {
    let site = Site::new();
    std::fs::write(site.path("precious"), "data").unwrap();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - name: destroy\n    cmd: rm -rf DIR/precious\n    \
        shell: /bin/sh\n    meta:\n      noop: true\n",
    );
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
    assert_eq!(site.read("precious").as_deref(), Some("data"));
}

#[test]
fn agent_exits_with_5_if_converged_with_failed_resource() {
    let site = Site::new();
    site.write("site.yaml", "graph: g\nresources:\n  exec:\n  - name: e\n    cmd: \"false\"\n");
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(5), "{}", agent.log());
}

#[test]
fn agent_exits_with_4_after_max_runtime() {
    let site = Site::new();
    let mut agent = site.agent(&["--max-runtime", "1", "empty"]);
    assert_eq!(agent.end().code(), Some(4));
}

#[test]
fn first_signal_finishes_running_step_and_starts_no_other() {
    let site = Site::new();
    site.write("site.yaml", TWO_STEPS);
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the first step runs", || site.read("started"));
    agent.signal(Signal::SIGTERM);
    wait_for("the signal is seen", || agent.log().contains("stopping").then_some(()));
    site.write("go", "");
    assert_eq!(agent.end().code(), Some(0));
    assert_eq!(site.read("first").as_deref(), Some("done\n"), "the running step was finished");
    assert_eq!(site.read("second"), None, "the next step was not started");
}

#[test]
fn refresh_pending_at_exit_runs_once_at_next_start() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - name: change\n    cmd: touch DIR/started; until test \
         -e DIR/go; do sleep 0.02; done; touch DIR/made\n    shell: /bin/sh\n    nifcmd: test -e \
         DIR/made\n  - name: reload\n    cmd: echo reloaded >>DIR/reloads\n    shell: /bin/sh\n    \
         refreshonly: true\nedges:\n- from: {kind: exec, name: change}\n  to: {kind: exec, name: \
         reload}\n  notify: true\n",
    );
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the change begins", || site.read("started"));
    agent.signal(Signal::SIGTERM);
    wait_for("the signal is seen", || agent.log().contains("stopping").then_some(()));
    site.write("go", "");
    assert_eq!(agent.end().code(), Some(0));
    assert_eq!((site.read("made").is_some(), site.read("reloads")), (true, None));
    for _ in 0..2 {
        let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
        assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
        assert_eq!(site.read("reloads").as_deref(), Some("reloaded\n"), "once");
    }
}

#[test]
fn second_interrupt_cancels_step_and_exits_with_130() {
    let site = Site::new();
    site.write("site.yaml", TWO_STEPS);
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the first step runs", || site.read("started"));
    agent.signal(Signal::SIGINT);
    wait_for("the first signal is seen", || agent.log().contains("stopping").then_some(()));
    let waiting = "waiting for exec[one] to finish; press Ctrl-C or send SIGTERM to stop sooner";
    wait_for("the agent says why it waits", || agent.log().contains(waiting).then_some(()));
    agent.signal(Signal::SIGINT);
    assert_eq!(agent.end().code(), Some(130));
    assert_eq!(site.read("first"), None);
}

const TWO_STEPS: &str = "\
graph: g
resources:
  exec:
  - name: one
    cmd: echo x > DIR/started; until test -e DIR/go; do sleep 0.05; done; echo done > DIR/first
    shell: /bin/sh
  - name: two
    cmd: echo done > DIR/second
    shell: /bin/sh
edges:
- from: {kind: exec, name: one}
  to: {kind: exec, name: two}
";

#[test]
fn second_agent_on_a_state_directory_is_rejected() {
    let site = Site::new();
    let first = site.agent(&["empty"]);
    first.status();
    let output = std::process::Command::new(support::PROGRAM)
        .args(["run", "--hostname", "h2", "--prefix"])
        .arg(site.path("state"))
        .arg("empty")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(3));
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("is in use by h1") && said.lines().count() == 1, "{said}");
}

#[test]
fn timer_runs_exec_repeatedly() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  timer:\n  - name: t\n    interval: 1\n  exec:\n  - name: e\n    \
        cmd: echo tick >> DIR/ticks\n    shell: /bin/sh\n\
         edges:\n- from: {kind: timer, name: t}\n  to: {kind: exec, name: e}\n  notify: true\n",
    );
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("three ticks", || site.read("ticks").filter(|text| text.lines().count() >= 3));
}

#[test]
fn own_export_is_collected_at_legacy_path() {
    let site = Site::new();
    std::fs::create_dir(site.path("in")).unwrap();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: '@@/tmp/x'\n    content: mine\n  kv:\n  - name: \
        hello\n    value: world\n\
         collect:\n- kind: file\n  pattern: DIR/in/\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the export is collected", || site.read("in/x").filter(|text| text == "mine"));
    agent.status_where("all is well", |one| {
        ["kv[hello]", "file[/tmp/x]"].iter().all(|id| one.is(id, State::Ok))
    });
}

/// Returns the YAML of a graph with one `exec` resource. The resource runs `cmd` and has the meta
/// parameters `meta`.
fn exec(cmd: &str, meta: &str) -> String {
    format!(
        "graph: g\nresources:\n  exec:\n  - name: e\n    cmd: {cmd}\n    shell: /bin/sh\n    \
         meta: {meta}\n"
    )
}

#[test]
fn failed_command_retries_before_agent_converges() {
    let site = Site::new();
    site.write("site.yaml", &exec("echo x >> DIR/tries; false", "{retry: 3, delay: 100}"));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(5), "{}", agent.log());
    assert_eq!(site.read("tries").map(|text| text.lines().count()), Some(4), "1 and 3 more");
}

#[test]
fn endless_retry_counts_as_failure_once_converged() {
    let site = Site::new();
    site.write("site.yaml", &exec("\"false\"", "{retry: -1}"));
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(5), "{}", agent.log());
}

#[test]
fn command_fails_after_its_timeout() {
    let site = Site::new();
    site.write("site.yaml", &exec("sleep 600", "{timeout: 200}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let status = agent.status_where("it fails", |one| one.is("exec[e]", State::Failed));
    assert_eq!(status.errors(), "the run exceeded its `meta.timeout` of 200 ms");
}

#[test]
fn status_says_that_an_edited_resource_waits_for_its_old_run() {
    let site = Site::new();
    site.write("site.yaml", &exec("sleep 600", "{}"));
    let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|one| one.waits_for.first().is_some_and(|why| why == "exec[e] is running"));
    site.write("site.yaml", &exec("echo fixed", "{}"));
    agent.until(|one| {
        one.waits_for
            .first()
            .is_some_and(|why| why == "exec[e] is still running with its old settings")
    });
    agent.signal(Signal::SIGTERM);
    wait_for("the signal is seen", || agent.log().contains("stopping").then_some(()));
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.end().code(), Some(143));
}

#[test]
fn polled_file_is_restored_without_a_watch() {
    let site = Site::new();
    site.write("site.yaml", &format!("{ONE_FILE}    meta: {{poll: 1}}\n"));
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let right = || site.read("f").filter(|text| text == "hello");
    wait_for("the file is made", right);
    for _ in 0..2 {
        std::fs::write(site.path("f"), "vandalism").unwrap();
        wait_for("the file is back", right);
    }
}

/// Returns a graph with four commands. Each command counts how many of the four are running, and
/// appends that number to `DIR/seen`. No command ends before `together` commands have started.
fn crowd(meta: &str, together: u32) -> String {
    let mut text = String::from("graph: g\nresources:\n  exec:\n");
    for n in 0..4 {
        text.push_str(&format!(
            "  - name: e{n}\n    cmd: touch DIR/in{n}; ls DIR | grep -c '^in' >> DIR/seen; until \
             test $(wc -l < DIR/seen) -ge {together}; do sleep 0.02; done; sleep 0.2; \
             rm DIR/in{n}\n    shell: /bin/sh\n    meta: {meta}\n"
        ));
    }
    text
}

fn most(site: &Site) -> u32 {
    let seen = site.read("seen").expect("they ran");
    let numbers: Vec<u32> = seen.lines().map(|line| line.parse().expect("a number")).collect();
    assert_eq!(numbers.len(), 4);
    numbers.into_iter().max().expect("there are four")
}

#[test]
fn semaphore_limits_commands_that_run_at_once() {
    for (meta, flag, expected) in
        [("{sema: [a]}", "0", 1), ("{sema: ['a:2']}", "-1", 2), ("{}", "1", 1), ("{}", "2", 2)]
    {
        let site = Site::new();
        site.write("site.yaml", &crowd(meta, expected));
        let words = ["--sema", flag, "--converged-timeout", "0", "yaml", "DIR/site.yaml"];
        assert_eq!(site.agent(&words).end().code(), Some(0));
        assert_eq!(most(&site), expected, "{meta} {flag}");
    }
}

#[test]
fn sighup_retries_failed_resources() {
    let site = Site::new();
    site.write("site.yaml", &exec("test -e DIR/there", "{}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.status_where("it fails", |one| one.is("exec[e]", State::Failed));
    std::fs::write(site.path("there"), "").unwrap();
    agent.signal(Signal::SIGHUP);
    agent.status_where("it is well", |one| one.is("exec[e]", State::Ok));
}

#[test]
fn source_tree_is_mirrored_after_changes_on_both_sides() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  file:\n  - name: DIR/dst/\n    source: DIR/src/\n    \
        recurse: true\n    force: true\n",
    );
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let id = site.fill("file[DIR/dst/]");
    let status = agent.status_where("no source fails", |one| one.is(&id, State::Failed));
    let error = status.errors();
    assert!(error.contains(&site.fill("the source DIR/src/ does not exist")), "{error}");
    std::fs::create_dir_all(site.path("src/a/b")).unwrap();
    let write = |name: &str, text: &str| std::fs::write(site.path(name), text).unwrap();
    let holds = |text: &str| site.read("dst/a/b/f").filter(|found| found == text);
    write("src/a/b/f", "one");
    wait_for("the tree is copied", || holds("one"));
    write("src/a/b/f", "two");
    wait_for("the source's change is copied", || holds("two"));
    write("dst/a/b/f", "vandalism");
    wait_for("the copy is healed", || holds("two"));
    std::fs::rename(site.path("dst"), site.path("elsewhere")).unwrap();
    wait_for("a moved copy is made again", || holds("two"));
}

#[test]
fn purged_directory_loses_files_that_left_the_graph() {
    let site = Site::new();
    let purged = "graph: g\nresources:\n  file:\n  - name: DIR/d/\n    state: exists\n    \
        recurse: true\n    purge: true\n";
    let files = "  - name: DIR/d/a\n    content: a\n  - name: DIR/d/b\n    content: b\n";
    site.write("site.yaml", &format!("{purged}{files}"));
    let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("both are made", || site.read("d/a").and(site.read("d/b")));
    std::fs::write(site.path("d/stray"), "").unwrap();
    wait_for("an unmanaged file is removed", || site.read("d/stray").is_none().then_some(()));
    let (kept, _) = files.split_at(files.find("  - name: DIR/d/b").unwrap());
    site.write("site.yaml", &format!("{purged}{kept}"));
    wait_for("the undeclared file is removed", || site.read("d/b").is_none().then_some(()));
    assert_eq!(site.read("d/a").as_deref(), Some("a"));
}

#[test]
fn purge_keeps_a_subdirectory_that_another_resource_copies() {
    let site = Site::new();
    std::fs::create_dir_all(site.path("v1/bin")).unwrap();
    std::fs::write(site.path("v1/bin/run"), "one").unwrap();
    let purged = "  - {name: DIR/d/, state: exists, recurse: true, purge: true}\n";
    let copied = "  - {name: DIR/d/v1/, state: exists, recurse: true, source: DIR/v1/}\n";
    site.write("site.yaml", &format!("graph: g\nresources:\n  file:\n{purged}{copied}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the directory is copied", || site.read("d/v1/bin/run"));
    std::fs::write(site.path("d/stray"), "").unwrap();
    let log = wait_for("the purge has run", || {
        Some(agent.log()).filter(|log| log.contains("stray removed"))
    });
    assert!(!log.contains("v1/bin removed"), "{log}");
    assert_eq!(site.read("d/v1/bin/run").as_deref(), Some("one"));
}

#[test]
fn restart_leaves_own_collected_files_untouched() {
    let site = Site::new();
    let purged = "  - name: DIR/d/\n    state: exists\n    recurse: true\n    purge: true\n";
    let own = "  - name: \"@@a\"\n    path: /x/a\n    content: a\n";
    let list = "- rule: list\n  kind: file\n  final: false\n  within: DIR/\n  gather:\n    kind: \
        file\n    name: list\n    path: DIR/list\n    content: \"{% for e in exports %}{{ e.name \
        }}{% endfor %}\"\n";
    let files = "- rule: files\n  kind: file\n  into: DIR/d/\n";
    let graph = format!("graph: g\nresources:\n  file:\n{purged}{own}collect:\n{list}{files}");
    site.write("site.yaml", &graph);
    let mut written = Vec::new();
    for _ in 0..2 {
        let stray = site.path("d/stray");
        if !written.is_empty() {
            std::fs::write(&stray, "").unwrap();
        }
        let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
        assert_eq!(agent.end().code(), Some(0), "{}", agent.log());
        assert_eq!(
            (site.read("list").as_deref(), site.read("d/a").as_deref()),
            (Some("a"), Some("a"))
        );
        assert!(!stray.exists(), "{}", agent.log());
        let modified = |name| std::fs::metadata(site.path(name)).unwrap().modified().unwrap();
        written.push((modified("list"), modified("d/a")));
    }
    assert_eq!(written[0], written[1]);
}

/// A command sends a number, and a `file` resource receives it as its content.
#[test]
fn sent_value_is_written_by_receiving_resource() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: g\nresources:\n  exec:\n  - name: e\n    cmd: cat DIR/source\n    shell: /bin/sh\n\
         \x20   watchfiles: [DIR/source]\n  file:\n  - name: DIR/f\n    content: as written\n\
         \x20   recv:\n      content: {kind: exec, name: e, key: stdout}\n",
    );
    std::fs::write(site.path("source"), "one").unwrap();
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    for value in ["one", "two"] {
        site.write("source", value);
        wait_for("the value arrives", || site.read("f").filter(|text| text.trim() == value));
    }
    agent.status_where("all is well", |one| one.is(&site.fill("file[DIR/f]"), State::Ok));
}

#[test]
fn status_shows_time_of_next_retry() {
    let site = Site::new();
    site.write("site.yaml", &exec("\"false\"", "{retry: 2, delay: 60000}"));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    let status = agent.status_where("it fails", |one| one.is("exec[e]", State::Failed));
    let resource = &status.resources[0];
    assert_eq!(resource.retries_left, Some(2));
    assert!(resource.next_retry_ms > resource.since_ms, "{resource:?}");
    assert!(!status.converged, "another attempt comes");
}

mod timing {
    use std::time::Duration;

    use support::assert_within;

    use super::*;

    #[test]
    fn changes_beyond_burst_are_healed_one_at_a_time() {
        let site = Site::new();
        site.write("site.yaml", &format!("{ONE_FILE}    meta: {{limit: 1, burst: 3}}\n"));
        let _agent = site.agent(&["yaml", "DIR/site.yaml"]);
        let right = || site.read("f").filter(|text| text == "hello");
        wait_for("the file is made", right);
        let started = std::time::Instant::now();
        for _ in 0..5 {
            std::fs::remove_file(site.path("f")).unwrap();
            wait_for("the file is back", right);
        }
        let took = started.elapsed().as_secs_f64();
        // With `burst: 3`, the first three repairs happen without delay. After that, `limit` allows
        // one repair per second.
        assert!(took >= 0.8, "{took} s");
        assert_within(5, "five repairs", started.elapsed());
    }

    /// Each graph has eight commands that take one second each. The longest path through a graph
    /// has at most three commands.
    #[test]
    fn graph_takes_as_long_as_its_longest_path() {
        let graphs = [
            ("chain", &["1 2", "2 3"][..], 3.0),
            ("diamond", &["1 2", "1 3", "2 4", "3 4"][..], 3.0),
            ("join", &["1 4", "2 4", "3 4"][..], 2.0),
            ("fork and join", &["1 4", "2 4", "3 4", "4 5", "4 6", "4 7"][..], 3.0),
        ];
        std::thread::scope(|scope| {
            let runs = graphs.map(|(_, edges, _)| scope.spawn(move || seconds_of_steps(edges)));
            for ((name, _, path), run) in graphs.into_iter().zip(runs) {
                let took = run.join().expect(name);
                // One command after the other would take 8 s.
                assert!((path..8.0).contains(&took), "{name}: {took} s, not {path}");
                assert_within(3, name, Duration::from_secs_f64(took - path));
            }
        });
    }

    /// Runs a graph of eight one-second commands, ordered by `edges`. Returns the seconds that the
    /// agent took.
    fn seconds_of_steps(edges: &[&str]) -> f64 {
        let site = Site::new();
        let mut text = String::from("graph: g\nresources:\n  exec:\n");
        for n in 1..=8 {
            text.push_str(&format!("  - name: e{n}\n    cmd: sleep 1\n    shell: /bin/sh\n"));
        }
        text.push_str("edges:\n");
        for (from, to) in edges.iter().filter_map(|edge| edge.split_once(' ')) {
            text.push_str(&format!(
                "- from: {{kind: exec, name: e{from}}}\n  to: {{kind: exec, name: e{to}}}\n"
            ));
        }
        site.write("site.yaml", &text);
        let started = std::time::Instant::now();
        let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
        assert_eq!(agent.end().code(), Some(0));
        started.elapsed().as_secs_f64()
    }
}
