//! When a host undoes nothing, and how an operator decides.

use support::{Agent, Site, State, StatusExt};

use crate::undo::{
    apply, apply_and_hold, edit, has, names, once, put, removing, root_has_no_key, start, with,
};

const FILE: &str = "file: [{name: DIR/o/f, content: x}]";

fn files(count: usize) -> String {
    let items = Vec::from_iter(0..count);
    format!("file: [{{name: 'DIR/o/{{{{ item }}}}', content: x, for_each: {items:?}}}]")
}

fn decide(site: &Site, agent: &Agent, flag: &str) {
    site.ask(&["undo", flag]).exits(0);
    agent.until(|status| status.converged && status.held_undos.is_none());
    site.ask(&["status"]).exits(0);
}

#[test]
fn eleven_resources_wait_for_a_decision() {
    let site = with(&[]);
    apply(&site, &files(21));
    apply(&site, &files(11));
    apply_and_hold(&site, "");
    // A later change of the site does not end the hold.
    let agent = start(&site, &removing("noop: [{name: later}]"));
    site.ask(&["status"]).exits(1).says("11 undos held; see `quorate undo`");
    site.ask(&["undo"]).exits(0).says("held, because too many resources").says("/o/7]: delete");
    assert_eq!(names(&site).len(), 11);
    decide(&site, &agent, "--apply");
    assert_eq!(names(&site).len(), 0);
}

#[test]
fn hold_ends_when_the_resources_return() {
    let site = with(&[]);
    apply(&site, &files(11));
    let agent = start(&site, &removing(""));
    assert_eq!(agent.status().held_undos, Some(11));
    edit(&site, &removing(&files(11)));
    agent.until(|status| status.converged && status.held_undos.is_none());
    assert_eq!(site.ask(&["undo"]).out, "no undo is held\n");
}

#[test]
fn held_undos_can_be_forgotten() {
    let site = with(&[]);
    apply(&site, &files(11));
    let agent = start(&site, &removing(""));
    site.ask(&["undo"]).says("to decide, add --apply or --forget\n");
    decide(&site, &agent, "--forget");
    assert_eq!(names(&site).len(), 11);
}

#[test]
fn empty_file_of_the_package_undoes_nothing() {
    let site = with(&[]);
    apply(&site, FILE);
    let applied = site.read("site.yaml").unwrap();
    site.write("empty.yaml", applied.lines().find(|line| line.starts_with("graph:")).unwrap());
    let agent = site.agent(&["yaml", "DIR/empty.yaml"]);
    agent.until(|status| status.converged);
    has(&site.ask(&["undo"]).out, "held, because the graph file is empty");
    assert_eq!(names(&site), ["f"]);
}

#[test]
fn new_output_holds_the_old_setting() {
    let site = with(&[]);
    let resources = "output: [{name: v, cmd: cat DIR/value, private: false}], \
                     setting: [{name: s, file: DIR/o/f.ini, key: '{{ outputs.v }}', value: x}]";
    put(&site, "value", "one");
    apply(&site, resources);
    assert!(!apply(&site, resources).contains("held"));
    put(&site, "value", "two");
    has(
        &apply_and_hold(&site, resources),
        "undo held, because a fact, an export or an output has changed",
    );
    assert_eq!(site.read("o/f.ini").unwrap(), "one=x\ntwo=x\n");
}

#[test]
fn broken_template_noop_and_pause_undo_nothing() {
    let site = with(&[]);
    apply(&site, FILE);
    once(&site, &removing("file: [{name: 'DIR/o/{{ me.labels.none }}', content: x}]"), 5);
    edit(&site, &removing(""));
    site.agent(&["--noop", "--converged-timeout", "0", "yaml", "DIR/site.yaml"]).end();
    assert_eq!(names(&site), ["f"]);
    let agent = start(&site, &removing(FILE));
    site.ask(&["pause", "1h"]).exits(0);
    edit(&site, &removing(""));
    agent.until(|status| status.converged && status.resources.is_empty());
    assert_eq!(names(&site), ["f"]);
    site.ask(&["resume"]).exits(0);
    agent.until(|status| status.converged);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn failed_undo_blocks_later_ones_until_a_retry() {
    let site = with(&[]);
    let exec = "{name: a, cmd: 'true', undocmd: test -e DIR/ok, after: 'file[DIR/o/f]'}";
    apply(&site, &format!("{FILE}, exec: [{exec}]"));
    let agent = start(&site, &removing(""));
    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| status.converged && status.is("undo[exec[a]]", State::Failed));
    assert_eq!(names(&site), ["f"]);
    put(&site, "ok", "");
    site.ask(&["retry"]).exits(0);
    agent.until(|status| status.converged && status.resources.is_empty());
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn damaged_ledger_is_archived_and_a_cut_one_is_read() {
    for (tail, stays) in [("nonsense\n", true), ("{\"v\":1,\"n", false)] {
        let site = with(&[]);
        apply(&site, FILE);
        let ledger = site.read("state/undo/ledger.jsonl").unwrap() + tail;
        put(&site, "state/undo/ledger.jsonl", &ledger);
        assert_eq!(apply(&site, "").contains("the ledger is damaged"), stays);
        assert_eq!(site.path("o/f").exists(), stays);
        assert_eq!(site.read("state/archive/undo-1/ledger.jsonl"), stays.then_some(ledger));
    }
}

#[test]
fn resource_changes_nothing_without_its_entry() {
    let site = with(&[("f", "vendor")]);
    apply(&site, "");
    put(&site, "state/undo/content", "no directory");
    has(&once(&site, &removing(FILE), 5), "file[f] failed: cannot write the ledger");
    assert_eq!(site.read("o/f").unwrap(), "vendor");
}

#[test]
#[ignore = "needs root"]
fn last_key_of_root_is_held() {
    if !root_has_no_key() {
        return;
    }

    let site = with(&[]);
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";
    let fields = format!("name: k, user: root, file: DIR/o/keys, content: {key}");
    apply(&site, &format!("'ssh:authorized_key': [{{{fields}}}]"));
    has(&apply_and_hold(&site, ""), "undo held, because it would lock out root");
    has(&site.read("o/keys").unwrap(), key);
}
