//! A new line or setting replaces the old one in one write, which `validate` judges.

use support::{Site, wait_for};

use crate::undo::{apply, confirm, has, once, put, removing, start, with};

/// Logs what it sees, and accepts a file with exactly one `size`, at most one `port` and no typo.
const JUDGE: &str = "xargs <$1 >>DIR/judged; ! grep typo $1 && \
                     [ $(grep -c ^size $1) = 1 ] && [ $(grep -c ^port $1) -le 1 ]";
const JUDGED: &str = "file: DIR/o/f, validate: 'sh DIR/judge %s'";

fn site(content: &str) -> Site {
    let site = with(&[("f", content)]);
    site.write("judge", JUDGE);
    site
}

/// Lines from `NAME=CONTENT`, which further fields may follow.
fn lines(all: &[&str]) -> String {
    let line = |it: &&str| format!("{{name: {}, {JUDGED}}}", it.replace('=', ", content: "));
    format!("line: [{}]", Vec::from_iter(all.iter().map(line)).join(", "))
}

fn content(site: &Site) -> String {
    site.read("o/f").expect("the file")
}

#[test]
fn judge_sees_only_the_new_value_under_any_name() {
    let site = site("");
    for line in ["a=size 1", "a=size 2", "b=size 3", "b=size 3, regexp: ^size"] {
        apply(&site, &lines(&[line]));
    }
    assert_eq!(site.read("judged").unwrap(), "size 1\nsize 2\nsize 3\n");
}

#[test]
fn setting_with_a_new_key_replaces_the_old_one() {
    let site = site("");
    for key in ["size_kb", "size_mb"] {
        apply(&site, &format!("setting: [{{name: {key}, value: '1', {JUDGED}}}]"));
    }
    assert_eq!(content(&site).replace(' ', ""), "size_mb=1\n");
}

#[test]
fn rejected_line_blocks_no_other_change_or_repair() {
    let site = site("");
    apply(&site, &lines(&["a=size 1", "b=user bob", "c=port 1", "d=safe"]));
    let _agent = start(&site, &removing(&lines(&["a=size 2", "c=port typo", "d=safe"])));
    assert_eq!(content(&site), "size 2\nport 1\nsafe\n");

    put(&site, "o/f", "port 1\nsize 2\n");
    wait_for("the repair", || (content(&site) == "port 1\nsize 2\nsafe\n").then_some(()));
}

#[test]
fn rejected_undo_blocks_no_other_undo_or_repair() {
    let site = site("");
    let staying = ["c=safe", "d=unsafe, state: absent"];
    apply(&site, &lines(&["a=size 1", "b=user bob", staying[0], staying[1]]));
    put(&site, "o/f", "size 1\nuser bob\nunsafe\n");
    once(&site, &removing(&lines(&staying)), 5);
    assert_eq!(content(&site), "size 1\nsafe\n");
}

#[test]
fn renamed_lines_each_find_their_predecessor() {
    let site = site("");
    apply(&site, &lines(&["a=size 1", "b=port 1"]));
    has(&once(&site, &removing(&lines(&["c=size typo", "d=port 2"])), 5), "rejects");
    assert_eq!(content(&site), "size 1\nport 2\n");
}

#[test]
fn original_comes_back_after_two_rewritten_values() {
    for [first, second] in [["a", "b"], ["c", "d"]] {
        let site = site("size 0\n#port 0\n");
        let line = |name, key, value| {
            format!(r"{name}='\1 {value}', regexp: '^#?({key}) ', backrefs: true")
        };
        apply(&site, &lines(&[&line("a", "size", 1), &line("b", "port", 1)]));
        apply(&site, &lines(&[&line(first, "size", 2), &line(second, "port", 2)]));
        assert_eq!(content(&site), "size 2\nport 2\n");
        confirm(&site, "");
        assert_eq!(content(&site), "size 0\n#port 0\n");
    }
}

#[test]
fn held_line_is_swapped_after_its_confirmation() {
    let site = site("");
    let files = Vec::from_iter((0..10).map(|n| format!("{{name: DIR/o/{n}, content: x}}")));
    apply(&site, &format!("{}, file: [{}]", lines(&["a=size 1"]), files.join(", ")));
    // Together with the files, these are too many undos.
    let agent = start(&site, &removing(&lines(&["b=size 2"])));
    agent.until(|status| status.converged && status.held_undos == Some(11));
    assert_eq!(content(&site), "size 1\n");

    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| status.converged && status.resources.len() == 1);
    assert_eq!(content(&site), "size 2\n");
}

#[test]
fn swap_refreshes_once_and_a_rejected_one_never() {
    let site = site("");
    let reload =
        "exec: [{name: r, refreshonly: true, shell: /bin/sh, cmd: 'cat DIR/o/f >>DIR/loaded'}]";
    for (value, code) in [("1", 0), ("typo", 5), ("1", 0), ("2", 0), ("2", 0)] {
        let line = lines(&[&format!("a=size {value}, notify: 'exec[r]'")]);
        once(&site, &removing(&format!("{line}, {reload}")), code);
    }
    assert_eq!(site.read("loaded").unwrap(), "size 1\nsize 2\n");
}
