//! A reader edits files and commands, and breaks nodes.

use serde_json::json;

use super::{Page, Tour, block, book, tour_of, xtask};
use crate::engine_cluster::need_engine;

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_edit_survives_until_the_reader_replaces_it() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let book = book(
        "<!-- quorate: file=note.txt to=/root/note -->\n```text\nfrom the book\n```\n\
         <!-- quorate: file=later.txt to=/root/note -->\n```text\nlater\n```\n\
         <!-- quorate: run id=show -->\n```console\n$ true\n$ cat note\nlater\n```\n",
    );
    std::fs::write(book.path().join("src/later.txt"), "later\n").unwrap();
    let tour = Tour::start(tour_of(&book));
    let [first, later, show] = ["src/note.txt", "src/later.txt", "show"].map(block);
    page.0.go(&tour.url).unwrap();
    page.click(".edit");
    page.type_over("textarea", "book", "reader");

    page.0.go("about:blank").unwrap();
    page.0.go(&tour.url).unwrap();
    page.click(".run");
    page.gets_mark(&first, "passed");
    page.type_command("h1", "cargo xtask cluster exec h1 -- sed -i s/from/by/ /root/note");
    page.shows(".editor", "by the reader");

    page.click(&format!("{later} .run"));
    page.gets_mark(&later, "conflict");
    page.type_command("h1", "cat note");
    page.shows("#outputs", "by the reader");
    page.shows("#outputs", "s/from/by/");
    page.click(&format!("{later} .overwrite"));
    page.shows(&later, "Saved on h1");

    page.click(&format!("{show} .edit"));
    page.type_over(&format!("{show} textarea"), "cat", "tr a-z A-Z <");
    page.click(&format!("{show} .run"));
    page.gets_mark(&show, "passed");
    page.shows(&format!("{show} .output"), "LATER");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_node_with_a_typo_says_why_it_does_not_start() {
    const PAGE: &str = "etcd1.md";
    need_engine();
    let tour = Tour::start(xtask(&["tour"]));
    let apply = |text: &str| {
        let wish = json!({"run": {"block": 1, "edited": text, "earlier": false}});
        tour.verdict(PAGE, &wish, &json!({"block": 1}))
    };
    let toolkit = |words: &str| {
        let wish =
            json!({"type": {"nodes": [], "command": format!("cargo xtask cluster {words}")}});
        tour.verdict(PAGE, &wish, &json!("typed"))
    };

    assert_eq!(apply("graph: a\nresorces: {}\n"), "Saved on h1, but it has 1 mistake");
    assert_eq!(toolkit("kill h1"), "Done");
    let reason = toolkit("start h1");
    assert!(reason.contains("site.yaml:2:1: unknown key `resorces`"), "{reason}");

    assert!(apply("graph: a\n").starts_with("Saved on h1. Note that h1 is not running"));
    assert_eq!(toolkit("start h1"), "Done");
    assert_eq!(toolkit("pause h1"), "Done");
    assert!(toolkit("exec h1 -- true").starts_with("h1 is frozen"));
}
