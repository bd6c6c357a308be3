//! A changed line or key is one replacement, where the old text stands.

use inotify::{Inotify, WatchMask};
use support::{Site, StatusExt, wait_for};

use crate::undo::{apply, confirm, edit, has, put, removing, start, with};

/// Lines of the file `f` from `NAME=CONTENT`, which further fields may follow.
fn lines(all: &[&str]) -> String {
    let line =
        |one: &&str| format!("{{file: DIR/o/f, name: {}}}", one.replacen('=', ", content: ", 1));
    format!("line: [{}]", Vec::from_iter(all.iter().map(line)).join(", "))
}

fn content(site: &Site) -> String {
    site.read("o/f").expect("the file").replace('\n', " ")
}

#[test]
fn edited_line_keeps_its_place() {
    let site = with(&[("f", "top\n")]);
    for (first, expected) in [
        ("a=one", "top one reject "),
        ("a=two", "top two reject "),
        (r#"a="two\nthree""#, "top two three reject "),
        ("a=three", "top three reject "),
    ] {
        apply(&site, &lines(&[first, "z=reject"]));
        assert_eq!(content(&site), expected);
    }
    apply(&site, "");
    assert_eq!(content(&site), "top ");
}

#[test]
fn lines_that_trade_texts_end_in_the_order_of_the_site() {
    let site = with(&[("f", "")]);
    for [a, b] in [["1", "2"], ["2", "3"], ["3", "2"], ["1", "3"]] {
        apply(&site, &lines(&[&format!("a=x{a}"), &format!("b=x{b}"), "z=reject"]));
        assert_eq!(content(&site), format!("x{a} x{b} reject "));
    }
    apply(&site, "");
    assert_eq!(content(&site), "");
}

#[test]
fn line_of_others_outlasts_a_resource_that_has_named_it() {
    let site = with(&[("f", "theirs\n")]);
    apply(&site, &lines(&["a=ours"]));
    apply(&site, &lines(&["a=theirs"]));
    assert_eq!(content(&site), "theirs ");
    apply(&site, &lines(&["a=theirs"]));
    apply(&site, &lines(&["a=new"]));
    assert_eq!(content(&site), "theirs new ");
}

#[test]
fn new_text_keeps_the_original_that_its_pattern_replaced() {
    let site = with(&[("f", "port 22\nend\n")]);
    apply(&site, &lines(&["a=port 1000, regexp: '^port 22$'"]));
    apply(&site, &lines(&["a=port 2000, regexp: '^port 22$'"]));
    assert_eq!(content(&site), "port 2000 end ");
    crate::undo::confirm(&site, "");
    assert_eq!(content(&site), "port 22 end ");
}

#[test]
fn new_line_goes_above_the_later_lines_of_the_site() {
    let site = with(&[("f", "theirs\n")]);
    apply(&site, &lines(&["t=theirs", "z=reject"]));
    apply(&site, &lines(&["a=one", "b=two", "t=theirs", "z=reject"]));
    assert_eq!(content(&site), "theirs one two reject ");
}

#[test]
fn new_output_replaces_its_line() {
    let site = with(&[]);
    let resources = format!(
        "output: [{{name: v, cmd: cat DIR/value, private: false}}], {}",
        lines(&["a='{{ outputs.v }}'", "z=end"])
    );
    for value in ["one", "two"] {
        put(&site, "value", value);
        apply(&site, &resources);
        assert_eq!(content(&site), format!("{value} end "));
    }
}

/// Keys of the user who runs the test, in the file `f`. Each letter ends one key.
fn keys(letters: &str) -> String {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).expect("a lookup");
    let user = user.expect("a user").name;
    let key = |(number, letter)| {
        format!("{{name: k{number}, user: {user}, file: DIR/o/f, content: {KEY}{letter}}}")
    };
    format!(
        "'ssh:authorized_key': [{}]",
        Vec::from_iter(letters.chars().enumerate().map(key)).join(", ")
    )
}

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";

#[test]
fn new_key_takes_the_place_of_the_old_one() {
    let site = with(&[]);
    apply(&site, &keys("a"));
    put(&site, "o/f", &format!("{KEY}a\n{KEY}z\n"));
    has(&apply(&site, &keys("b")), "key replaced");
    assert_eq!(content(&site), format!("{KEY}b {KEY}z "));
    apply(&site, "");
    assert_eq!(content(&site), format!("{KEY}z "));
}

#[test]
fn undos_of_one_file_share_one_write() {
    let several = lines(&["a=1", "b=2", "c=3", "d=4"]);
    for resources in [several, keys("abcd")] {
        let site = with(&[("f", &format!("{KEY}z\n"))]);
        apply(&site, &resources);

        // Each write renames a new file into the directory.
        let mut inotify = Inotify::init().unwrap();
        inotify.watches().add(site.path("o"), WatchMask::MOVE).unwrap();
        apply(&site, "");
        let mut buffer = [0; 4096];
        let events = inotify.read_events(&mut buffer).unwrap();
        assert_eq!(events.filter(|event| event.name == Some("f".as_ref())).count(), 1);
        assert_eq!(content(&site), format!("{KEY}z "));
    }
}

#[test]
fn line_does_not_write_through_a_link_that_has_left() {
    let site = with(&[("stub", "theirs\n")]);
    apply(&site, "file: [{name: DIR/o/f, symlink: true, source: DIR/o/stub}]");
    apply(&site, &lines(&["a=ours"]));
    assert_eq!(site.read("o/stub").unwrap(), "theirs\n");
    assert_eq!(content(&site), "ours ");
    assert!(!site.path("o/f").is_symlink());
}

#[test]
fn line_leaves_its_earlier_text_to_the_resource_that_has_it_now() {
    let site = with(&[("f", "")]);
    apply(&site, &lines(&["a=one", "b=two", "z=end"]));
    let swapped = lines(&["a=two", "b=one", "z=end"]);
    apply(&site, &swapped);

    put(&site, "o/f", "one\nend\n");
    apply(&site, &swapped);
    assert_eq!(content(&site), "two one end ");
}

#[test]
fn undo_of_a_whole_content_comes_before_those_of_older_lines() {
    let site = with(&[("f", "own\n")]);
    apply(&site, &lines(&["a=one", "b=two"]));
    apply(&site, "file: [{name: DIR/o/f, content: whole}]");
    confirm(&site, "");
    assert_eq!(content(&site), "own ");
}

#[test]
fn failed_undo_is_retried_but_not_an_undocmd() {
    let site = with(&[("f", "")]);
    let exec =
        "exec: [{name: a, cmd: 'true', undocmd: 'echo x >>DIR/tries; false', undoshell: /bin/sh}]";
    apply(&site, &format!("{}, {exec}", lines(&["a=ours"])));

    // A file of this size cannot be edited.
    let file = std::fs::File::options().write(true).open(site.path("o/f")).unwrap();
    file.set_len(17 << 20).unwrap();
    let agent = start(&site, &removing(""));
    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| status.converged && status.errors().lines().count() == 2);

    file.set_len("ours\n".len() as u64).unwrap();
    wait_for("the retry", || content(&site).is_empty().then_some(()));
    edit(&site, &removing("noop: [{name: later}]"));
    agent.until(|status| {
        status.converged && status.resources.iter().any(|it| it.id == "noop[later]")
    });
    assert_eq!(site.read("tries").unwrap(), "x\n");
}

#[test]
fn stored_hold_in_a_rollback_is_read() {
    let site = with(&[("f", "top\nallow\nforeign\n")]);
    apply(&site, "");
    put(&site, "state/undo/ledger.jsonl", include_str!("../compat/ledger-1-gate.jsonl"));
    // The line is no way in, so the undo passes at its next try.
    apply(&site, "");
    assert_eq!(content(&site), "top foreign ");
}
