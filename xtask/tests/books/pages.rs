//! Tests Markdown files that run in place, outside any book.

use crate::books::support::{Book, assert_has, run};

/// A directory with this text as `p.md`.
fn project(text: &str) -> Book {
    let project = Book::empty("p");
    project.write("p.md", text);
    project
}

#[test]
fn engine_page_runs_in_place_and_gets_only_real_output() {
    let text = include_str!("pages/hugo.md").trim_end().replace('\n', "\r\n");
    let project = project(&text);
    assert_has(&project.run("check p.md", 3), &["build it first"]);
    let adder =
        "#!/bin/bash\nwhile read -rp 'sum> ' x; do echo \"total $(($1 + x)), pid $$\"; done";
    project.write("adder", adder);
    project.write("other.md", "```sh\nfalse\n```\n");
    assert_has(&project.run("check . --json", 0), &["\"without_header\":1", "\"exit_only\":0"]);

    project.write("p.md", text.replace("/home/ann", "/root"));
    let said = run(&mut project.shell("GITHUB_ACTIONS=true quorate-book check p.md"), 1);
    assert_has(&said, &["::error file=p.md,line=22::"]);
    project.run("accept --yes p.md", 0);
    assert_eq!(project.read("p.md"), text);
    assert_eq!(std::fs::read_dir(project.path("")).unwrap().count(), 3);

    for (word, advice) in [(" prompt='sum> '", "prompt="), (" vary='pid \\d+'", "vary=")] {
        project.write("p.md", text.replace(word, ""));
        assert_has(&project.run("accept --yes p.md", 1), &[advice]);
        assert_eq!(project.read("p.md"), text.replace(word, ""));
    }
}

#[test]
fn engine_failure_in_a_page_has_its_line() {
    for (words, body, expected) in [
        ("", "true\nfalse && true\ntrue", ["p.md:5", "exit 1 instead of 0"]),
        ("", "exit", ["p.md:4", "ended the shell"]),
        ("timeout=1s", "sleep 60", ["p.md:4", "timed out"]),
        ("bg=a", "true\nls --nope &", ["p.md:5", "unrecognized option"]),
        ("prompt='a> ' timeout=3s", "$ read -p 'b? '\na> 1", ["p.md:4", "the last line is `b? `"]),
    ] {
        let text =
            format!("<!-- quorate: -->\n<!-- quorate: run {words} -->\n```sh\n{body}\n```\n");
        assert_has(&project(&text).run("check p.md", 1), &expected);
    }
}

#[test]
fn engine_paths_that_cannot_run_are_refused() {
    let book = Book::new("paths", "nodes = 1", "```console\n$ true\n```\n");
    book.write("p.md", "# No header\n");
    for (arguments, code, expected) in [
        ("p.md", 1, "p.md:1: the page has no header"),
        (".", 1, "nothing would run"),
        ("src", 1, "left out: src belongs to a book"),
        ("src/paths.md", 2, "belongs to a book"),
        ("p.md --book .", 2, "--book"),
        ("p.md --chapter paths", 2, "--chapter"),
        ("q.md", 4, "q.md does not exist"),
    ] {
        assert_has(&book.run(&format!("check {arguments}"), code), &[expected]);
    }
}

#[test]
fn engine_page_starts_and_breaks_a_cluster() {
    project(include_str!("pages/etcd.md")).run("check p.md", 0);
}

mod long {
    use super::*;

    #[test]
    fn engine_page_talks_to_real_clients() {
        let text = include_str!("pages/dialogues.md");
        project(text).run("check p.md", 0);
        let wrong = project(&text.replace(" 42", " 43").replace("\"bar\"", "\"baz\""));
        assert_has(&wrong.run("check --keep-going p.md", 1), &["p.md:20", "p.md:34"]);
    }
}
