//! Tests the events, the copies of replaced content and the pause of one agent.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;

use nix::sys::signal::Signal;
use serde_json::Value;
use support::{Agent, Site, wait_for, wait_with};

const GRAPH: &str = "\
graph: site
resources:
  file:
  - {name: motd, path: DIR/motd, content: \"one\\n\"}
  exec:
  - {name: reload, shell: /bin/sh, cmd: echo >>DIR/reloads}
edges:
- {from: {kind: file, name: motd}, to: {kind: exec, name: reload}, notify: true}
";

fn start(site: &Site) -> Agent {
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged);
    agent
}

fn events(site: &Site, flags: &[&str]) -> Vec<Value> {
    let said = site.ask(&[&["events", "--json"], flags].concat()).exits(0);
    said.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Waits for an event with this subject, action and cause.
fn event(site: &Site, wanted: [&str; 3]) -> Value {
    let fits = |it: &Value| ["subject", "action", "cause"].map(|key| it[key].clone()) == wanted;
    let what = || format!("{wanted:?} in {:#?}", events(site, &[]));
    wait_with(what, || events(site, &[]).into_iter().rfind(fits))
}

/// Replaces a file in one step, as an editor does.
fn edit(site: &Site, name: &str, text: &str) {
    fs::write(site.path("draft"), site.fill(text)).expect("a file");
    fs::rename(site.path("draft"), site.path(name)).expect("a rename");
}

fn copies(site: &Site) -> usize {
    fs::read_dir(site.state().join("copies")).map_or(0, Iterator::count)
}

#[test]
fn each_change_names_its_cause_also_after_a_restart() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    let mut agent = start(&site);
    event(&site, ["file[motd]", "changed", "start"]);
    edit(&site, "site.yaml", &GRAPH.replace("one", "two"));
    event(&site, ["file[motd]", "changed", "edit"]);
    assert_eq!(copies(&site), 0, "the agent wrote the old content itself");
    fs::remove_file(site.path("motd")).unwrap();
    let drift = event(&site, ["file[motd]", "changed", "drift"]);
    event(&site, ["exec[reload]", "changed", "refresh"]);
    agent.stop(Signal::SIGTERM);
    let _agent = start(&site);
    assert_eq!(events(&site, &["--drift", "--since", "1h"]), [drift]);
    let numbers: Vec<_> = events(&site, &[]).iter().map(|it| it["n"].as_u64().unwrap()).collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
}

#[test]
fn repair_after_retry_all_counts_as_drift() {
    let site = Site::new();
    let command = "{name: make, shell: /bin/sh, cmd: touch DIR/made, ifcmd: test ! -e DIR/made}";
    site.write("site.yaml", &format!("graph: site\nresources: {{exec: [{command}]}}\n"));
    let _agent = start(&site);
    fs::remove_file(site.path("made")).unwrap();
    site.ask(&["retry", "--all"]).exits(0);
    event(&site, ["exec[make]", "changed", "drift"]);
}

#[test]
fn stopped_reader_delays_no_run_and_learns_what_it_missed() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    let agent = start(&site);
    let (output, input) = std::io::pipe().unwrap();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["events", "--follow", "--json", "--prefix"]).arg(site.state()).stdout(input);
    let reader = support::process::Process::start(&mut command);
    let mut lines = BufReader::new(output).lines().map(Result::unwrap);
    assert!(lines.next().is_some());
    reader.signal(Signal::SIGSTOP);
    // The events must fill the socket, and then the list of the agent.
    let files = (0..5_000).map(|n| format!("  - {{name: DIR/{n}, state: exists}}\n"));
    edit(
        &site,
        "site.yaml",
        &format!("graph: many\nresources:\n  file:\n{}", String::from_iter(files)),
    );
    agent.until(|status| status.converged && status.resources.len() == 5_000);
    reader.signal(Signal::SIGCONT);
    let (mut counted, mut missed) = (0, 0);
    while counted + missed < 5_000 {
        let line: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
        counted += u64::from(line["cause"] == "edit");
        missed += line["missed"].as_u64().unwrap_or(0);
    }
    assert!(missed > 0 && counted + missed == 5_000, "{counted} read, {missed} missed");
}

#[test]
fn hand_edit_is_kept_in_a_private_copy() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    let _agent = start(&site);
    edit(&site, "motd", "one\nmine \u{1b}[2J\n");
    assert_eq!(event(&site, ["file[motd]", "changed", "drift"])["copy"], 1);
    assert_eq!(site.read("motd").unwrap(), "one\n");
    assert_eq!(site.ask(&["copy", "1"]).exits(0).out, "one\nmine \u{1b}[2J\n");
    site.ask(&["copy", "1", "--diff"]).exits(0).says(" one\n+mine");
    site.ask(&["copy", "2"]).exits(1).says("there is no copy 2");
    let mode = fs::metadata(site.state().join("copies/1")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    edit(&site, "motd", &"x".repeat((1 << 20) + 1));
    wait_for("a second repair", || (events(&site, &["--drift"]).len() == 2).then_some(()));
    assert_eq!(copies(&site), 1, "a file above the limit gets no copy");
}

#[test]
fn received_content_gets_no_copy_even_after_the_graph_has_changed() {
    let site = Site::new();
    site.write(
        "site.yaml",
        "graph: site\nresources:\n  value: [{name: pw, any: hunter2}]\n  file:\n  \
         - {name: motd, path: DIR/motd, recv: {content: {kind: value, name: pw, key: any}}}\n  \
         - {name: conf, path: DIR/conf, source: DIR/motd}\n",
    );
    let mut agent = start(&site);
    for name in ["conf", "motd"] {
        edit(&site, name, "hunter2, edited");
        event(&site, [&format!("file[{name}]"), "changed", "drift"]);
    }
    agent.stop(Signal::SIGTERM);
    site.write("site.yaml", GRAPH);
    let _agent = start(&site);
    assert_eq!((site.read("motd").unwrap().as_str(), copies(&site)), ("one\n", 0));
}

#[test]
fn each_edited_file_of_a_directory_gets_a_copy() {
    let site = Site::new();
    fs::create_dir(site.path("from")).unwrap();
    let write_all = |folder: &str, text: &str| {
        (0..70).for_each(|n| edit(&site, &format!("{folder}/{n}"), text));
    };
    write_all("from", "theirs");
    let file = "{name: DIR/to/, source: DIR/from/, recurse: true}";
    site.write("site.yaml", &format!("graph: site\nresources: {{file: [{file}]}}\n"));
    let agent = start(&site);
    site.ask(&["pause", "1h"]).exits(0);
    write_all("to", "mine");
    agent.until(|status| status.converged && status.drift == 1);
    site.ask(&["resume"]).exits(0);
    agent.until(|status| status.converged && status.drift == 0);
    assert_eq!((copies(&site), site.read("to/69").unwrap().as_str()), (70, "theirs"));
}

#[test]
fn pause_reports_drift_and_outlasts_a_restart() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    let mut agent = start(&site);
    site.ask(&["pause", "1h", "--message", "a \u{1b}[2J fix"]).exits(0);
    edit(&site, "motd", "mine\n");
    event(&site, ["file[motd]", "would-change", "drift"]);
    agent.stop(Signal::SIGTERM);
    let agent = start(&site);
    let status = site.ask(&["status"]).exits(0).says("paused by").says("left unchanged");
    assert!(!status.out.contains('\u{1b}'), "{}", status.out);
    assert_eq!(site.read("motd").unwrap(), "mine\n");
    let reloads = site.read("reloads").unwrap().len();
    site.ask(&["resume"]).exits(0).says("resumed");
    agent.until(|status| status.converged && status.drift == 0 && status.paused.is_none());
    assert_eq!(site.read("motd").unwrap(), "one\n");
    assert!(site.read("reloads").unwrap().len() > reloads);
    assert_eq!(site.ask(&["copy", "1"]).exits(0).out, "mine\n");
}

#[test]
fn pause_ends_by_itself() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    let agent = start(&site);
    site.ask(&["pause", "1s"]).exits(0);
    edit(&site, "motd", "mine\n");
    agent.until(|status| status.paused.is_none());
    wait_for("the repair", || site.read("motd").filter(|text| text == "one\n"));
}

#[test]
fn stored_events_copies_and_pause_of_version_1_are_read() {
    let site = Site::new();
    site.write("site.yaml", GRAPH);
    start(&site).stop(Signal::SIGTERM);
    fs::create_dir(site.state().join("copies")).unwrap();
    for (sample, name) in ["events.jsonl", "pause.json", "copy"].into_iter().zip([
        "events.jsonl",
        "pause.json",
        "copies/7",
    ]) {
        fs::copy(format!("tests/compat/operating-1/{sample}"), site.state().join(name)).unwrap();
    }
    let agent = start(&site);
    assert_eq!(agent.status().paused.unwrap().by, "ann@laptop");
    site.ask(&["events", "--drift"])
        .says("file[/etc/motd]: content written (drift, old content in copy 7)");
    assert_eq!(site.ask(&["copy", "7"]).exits(0).out, "mine\n");
}
