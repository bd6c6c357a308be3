//! An agent that stops with nothing left to do settles its ledger for the next one.

use std::fs;

use support::Site;

use crate::undo::{apply, names, removing, start, with};

const LEDGER: &str = "state/undo/ledger.jsonl";
const FILES: &str = "file: [{name: DIR/o/new, content: x}, {name: DIR/o/old, content: x}]";

fn ledger(site: &Site) -> String {
    fs::read_to_string(site.path(LEDGER)).expect("a ledger")
}

/// A host on which the agent has created one file, and has found the other.
fn settled() -> Site {
    let site = with(&[("old", "x")]);
    apply(&site, FILES);
    assert!(ledger(&site).contains(r#""settled":"#), "{}", ledger(&site));
    site
}

#[test]
fn settled_ledger_still_undoes_what_leaves() {
    let site = settled();
    apply(&site, FILES);
    apply(&site, "");
    assert_eq!(names(&site), ["old"]);
}

#[test]
fn repair_after_a_settled_start_is_no_creation() {
    let site = settled();
    let agent = start(&site, &removing(FILES));
    fs::remove_file(site.path("o/old")).expect("the file");
    agent.until(|status| status.converged && site.path("o/old").exists());
    drop(agent);

    apply(&site, "");
    assert_eq!(names(&site), ["old"]);
}

#[test]
fn entry_that_an_editor_has_deleted_is_made_again() {
    let site = settled();
    let text = ledger(&site);
    let others = text.split_inclusive('\n').filter(|line| !line.contains(r#""aspect":"content""#));
    fs::write(site.path(LEDGER), others.collect::<String>()).expect("a ledger");

    apply(&site, FILES);
    assert_eq!(ledger(&site).matches(r#""aspect":"content""#).count(), 1);
}

#[test]
fn ledger_depends_only_on_the_facts_that_the_site_reads() {
    let site = settled();
    assert!(ledger(&site).contains(r#""facts":{}"#), "{}", ledger(&site));

    // A fact that is read for the first time has not changed, so it holds no undo.
    apply(&site, "file: [{name: DIR/o/new, content: x, if: me.facts.arch is undefined}]");
    assert_eq!(names(&site), ["old"]);
    assert!(ledger(&site).contains(r#""facts":{"arch":"#), "{}", ledger(&site));
}
