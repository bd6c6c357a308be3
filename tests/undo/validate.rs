//! A rejected change never stays.

use dice::Dice;
use support::{Site, State, StatusExt, quorate, wait_for};

use crate::undo::{
    apply, apply_command, confirm, disk, edit, has, names, once, put, removing, start, with,
};

/// Counts its runs, waits while `hang` exists, and rejects the word `typo`.
const JUDGE: &str = "echo >>DIR/judged
while [ -e DIR/hang ]; do sleep 0.05; done
[ -e DIR/lenient ] || ! grep -rh typo ${1:-DIR/o}";

fn site() -> Site {
    let site = with(&[("a", "old"), ("a.ini", "key = old\n")]);
    site.write("judge", JUDGE);
    site
}

/// Resources that write `text`. `argument` follows the command.
fn writing(text: &str, argument: &str) -> String {
    let judged = format!("validate: 'sh DIR/judge {argument}', notify: 'exec[reload]'");
    format!(
        "resources: {{exec: [{{name: reload, cmd: touch DIR/reloaded, refreshonly: true}}], \
         file: [{{name: DIR/o/a, content: {text}, mode: '0600', {judged}}}], \
         line: [{{name: DIR/o/new, content: {text}, {judged}}}], \
         setting: [{{name: key, file: DIR/o/a.ini, value: {text}, {judged}}}]}}"
    )
}

fn judged(site: &Site) -> usize {
    site.read("judged").unwrap_or_default().len()
}

#[test]
fn rejected_change_is_tried_once_and_reloads_nothing() {
    for (argument, runs, error) in
        [("%s", 3, "rejects the new content"), ("", 2, "3 files put back")]
    {
        let site = site();
        let before = disk(&site);
        let agent = start(&site, &writing("typo", argument));
        has(&agent.status().errors(), error);
        assert!(agent.status().is("exec[reload]", State::Blocked));
        assert_eq!((disk(&site), judged(&site), site.read("reloaded")), (before, runs, None));
        put(&site, "lenient", "");
        site.ask(&["retry"]).exits(0);
        agent.until(|status| status.converged && status.is("exec[reload]", State::Ok));
        assert_eq!([site.read("o/a").unwrap(), site.read("reloaded").unwrap()], ["typo", ""]);
    }
}

#[test]
fn command_runs_only_for_a_real_change() {
    let site = site();
    edit(&site, &writing("good", ""));
    site.agent(&["--noop", "--converged-timeout", "0", "yaml", "DIR/site.yaml"]).end();
    assert_eq!(judged(&site), 0);
    for _ in 0..2 {
        once(&site, &writing("good", ""), 0);
        assert_eq!(judged(&site), 1);
    }
}

#[test]
fn corrected_source_is_tried_without_a_retry() {
    let site = site();
    let file = "resources: {file: [{name: DIR/o/a, source: DIR/source, validate: sh DIR/judge}]}";
    put(&site, "source", "old");
    let agent = start(&site, file);
    for text in ["old", "new"] {
        put(&site, "source", "typo");
        agent.until(|status| status.converged && !status.errors().is_empty());
        put(&site, "source", text);
        agent.until(|status| status.converged && status.errors().is_empty());
        assert_eq!(site.read("o/a").unwrap(), text);
    }
}

#[test]
fn killed_agent_cleans_up_at_its_next_start() {
    for (argument, runs) in [("%s", 3), ("", 1)] {
        let site = site();
        let mut before = disk(&site);
        put(&site, "hang", "");
        edit(&site, &writing("typo", argument));
        let mut agent = site.agent(&["yaml", "DIR/site.yaml"]);
        wait_for("the commands run", || (judged(&site) == runs).then_some(()));
        agent.kill();
        assert_ne!(disk(&site), before);
        put(&site, "o/a.ini", "repaired by hand");
        before.get_mut("a.ini").unwrap().1 = "repaired by hand".into();
        once(&site, "", 0);
        assert_eq!(disk(&site), before);
    }
}

#[test]
fn stored_validation_of_version_1_is_put_back() {
    let site = with(&[("new", "typo")]);
    once(&site, "", 0);
    put(&site, "state/undo/pending/set.jsonl", include_str!("../compat/pending-1.jsonl"));
    has(&once(&site, "", 0), "a validation was interrupted; 1 file put back");
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn failed_member_or_missing_program_changes_nothing() {
    let site = site();
    let before = disk(&site);
    let text = writing("good", "");
    has(&once(&site, &text.replace("o/new", "o/no/new"), 5), "1 file put back");
    has(&once(&site, &text.replace("'sh ", "'no-such-program "), 5), "the old files fail too");
    assert_eq!((disk(&site), judged(&site)), (before, 0));
}

#[test]
fn output_is_hidden_if_a_member_may_have_a_secret() {
    let site = site();
    let text = "resources: {value: [{name: v, any: typo-secret}], file: [{name: DIR/o/a, \
                validate: sh DIR/judge, recv: {content: {kind: value, name: v, key: any}}}]}";
    let log = once(&site, text, 5);
    assert!(log.contains("may quote a secret") && !log.contains("typo-secret"), "{log}");
}

#[test]
fn lines_about_a_public_file_are_shown_beside_a_secret() {
    let site = site();
    site.write("judge", "! grep -r -e typo -e secret DIR/o/b DIR/o/a || ! grep -rq typo DIR/o");
    let text = |content: &str| {
        format!(
            "resources: {{value: [{{name: v, any: a-secret}}], file: [{{name: DIR/o/a, \
             validate: sh DIR/judge, recv: {{content: {{kind: value, name: v, key: any}}}}}}, \
             {{name: DIR/o/b, validate: sh DIR/judge, content: {content}}}]}}"
        )
    };
    once(&site, &text("good"), 0);
    let log = once(&site, &text("typo"), 5);
    assert!(log.contains("b:typo") && !log.contains("a-secret"), "{log}");
}

#[test]
fn undo_passes_the_command_too() {
    for argument in ["%s", ""] {
        let site = site();
        put(&site, "o/a", "typo");
        apply(
            &site,
            &format!(
                "file: [{{name: DIR/o/a, content: good, validate: 'sh DIR/judge {argument}'}}]"
            ),
        );
        edit(&site, &removing(""));
        apply_command(&site, &["--confirm", "all"]).exits(5);
        assert_eq!(site.read("o/a").unwrap(), "good");
        put(&site, "lenient", "");
        apply(&site, "");
        assert_eq!(site.read("o/a").unwrap(), "typo");
    }
}

#[test]
fn old_line_stays_if_its_new_text_is_rejected() {
    for argument in ["%s", ""] {
        let site = site();
        for (text, code, result) in [("one", 0, "one\n"), ("typo", 5, "one\n"), ("two", 0, "two\n")]
        {
            let line = format!(
                "{{name: {text}, file: DIR/o/f, content: {text}, \
                 validate: 'sh DIR/judge {argument}'}}"
            );
            once(&site, &removing(&format!("line: [{line}]")), code);
            assert_eq!(site.read("o/f").unwrap(), result);
        }
    }
}

#[test]
fn only_the_rule_can_give_a_collected_file_a_command() {
    let site = site();
    let text = |command: &str| {
        let export = "resources: {file: [{name: '@@DIR/o/f', content: typo}]}";
        format!(
            "{export}\ncollect: [{{kind: file, within: DIR/o/, set: {{validate: '{command}'}}}}]"
        )
    };
    has(&once(&site, &text("sh DIR/judge {{ name }}"), 5), "only the rule can set it");
    assert_eq!(judged(&site), 0);
    has(&once(&site, &text("sh DIR/judge"), 5), "1 file put back");
}

#[test]
fn check_rejects_what_cannot_be_validated() {
    let site = site();
    let between = "content: a, validate: t}, {name: /b, content: b, after: 'file[/a]'}, \
                   {name: /c, content: c, after: 'file[/b]', validate: t";
    for (fields, error) in [
        ("state: exists, validate: t %s", "writes no content"),
        ("path: /a/, recurse: true, purge: true, validate: t", "cannot be used with `recurse`"),
        ("content: a, export: true, validate: t", "is exported, so it cannot have `validate`"),
        ("content: a, validate: t && u", "runs without a shell"),
        ("content: a, validate: t 'x", "open quote"),
        (between, "file[/b] runs between two resources with `validate: t`"),
    ] {
        edit(&site, &format!("resources: {{file: [{{name: /a, {fields}}}]}}"));
        quorate(&["check", &site.fill("DIR/site.yaml")]).exits(1).says(error);
    }
}

#[test]
fn rejected_change_leaves_no_entry_and_no_directory() {
    for argument in ["%s", ""] {
        let site = site();
        let text = format!("gone: remove\n{}", writing("typo", argument));
        once(&site, &text, 5);
        put(&site, "o/new", "typo\n");
        put(&site, "o/a", "by hand");
        put(&site, "lenient", "");
        let before = disk(&site);
        once(&site, &text, 0);
        confirm(&site, "");
        assert_eq!(disk(&site), before);
    }
    let site = with(&[]);
    once(
        &site,
        &removing("file: [{name: DIR/o/a/b/c, content: x, parents: true, validate: 'false'}]"),
        5,
    );
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn two_rejected_sets_on_one_file_come_to_rest() {
    let site = site();
    let lines = "line: [{name: '{{ item }}', file: DIR/o/a, content: 'typo {{ item }}', \
                 validate: 'sh DIR/judge DIR/o {{ item }}', for_each: [1, 2]}]";
    once(&site, &removing(lines), 5);
    assert_eq!((site.read("o/a").unwrap(), judged(&site)), ("old".into(), 4));
}

#[test]
fn edit_during_a_rejected_change_gets_a_copy() {
    let site = site();
    put(&site, "hang", "");
    edit(&site, &writing("typo", ""));
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the command runs", || (judged(&site) == 1).then_some(()));
    put(&site, "o/new", "by hand");
    std::fs::remove_file(site.path("hang")).unwrap();
    has(&agent.until(|status| status.converged).errors(), "others had just edited one");
    let copies = ["1", "2", "3"].map(|number| site.ask(&["copy", number]).out);
    assert!(copies.iter().any(|copy| copy.contains("by hand")), "{copies:?}");
}

#[test]
fn judged_file_has_the_end_of_its_name() {
    let site = with(&[]);
    let command = "validate: \"sh -c 'case $0 in */.*app@.service) ;; *) false; esac' %s\"";
    let long = "x".repeat(240);
    apply(
        &site,
        &format!(
            "file: [{{name: DIR/o/app@.service, content: x, {command}}}], \
             line: [{{name: DIR/o/{long}app@.service, content: x, {command}}}]"
        ),
    );
    assert_eq!(names(&site).len(), 2);
}

/// A service with these files of the site and these collected files. Its reload saves all of them.
fn balancer(own: &[&str], collected: &[&str], argument: &str) -> String {
    let validate = format!("validate: 'sh DIR/judge {argument}'");
    let mut files = Vec::new();
    for (number, text) in own.iter().enumerate() {
        let notify = "notify: 'exec[reload]'";
        files.push(format!("{{name: DIR/o/own{number}, content: {text}, {validate}, {notify}}}"));
    }
    for (number, text) in collected.iter().enumerate() {
        files.push(format!("{{name: '@@DIR/o/collected{number}', content: {text}}}"));
    }
    format!(
        "resources: {{file: [{}], exec: [{{name: reload, shell: /bin/sh, refreshonly: true, \
         cmd: 'grep -h . DIR/o/own* DIR/o/collected* | xargs >DIR/loaded'}}]}}\n\
         collect: [{{kind: file, within: DIR/o/, set: {{{validate}}}, notify: 'exec[reload]'}}]",
        files.join(", ")
    )
}

#[track_caller]
fn loads(site: &Site, own: &[&str], collected: &[&str]) {
    let wanted = [own, collected].concat().join(" ") + "\n";
    let what = || format!("{wanted:?} is loaded, not {:?}", site.read("loaded"));
    support::wait_with(what, || (site.read("loaded")? == wanted).then_some(()));
}

#[test]
fn one_rejected_file_stops_only_its_release() {
    for seed in dice::shifted(0..6) {
        let mut dice = Dice::new(seed);
        let (own, collected) = (1 + dice.index(3), 2 + dice.index(4));
        let old = vec!["old"; own + collected];
        let mut new = vec!["new"; own + collected];
        // Each second seed breaks a file of the site.
        let bad = if seed % 2 == 0 { dice.index(own) } else { own + dice.index(collected) };
        new[bad] = "typo";

        let site = site();
        let agent = start(&site, &balancer(&old[..own], &old[own..], ""));
        loads(&site, &old[..own], &old[own..]);
        edit(&site, &balancer(&new[..own], &new[own..], ""));
        let mut wanted = new.clone();
        wanted[if bad < own { 0..own } else { bad..bad + 1 }].fill("old");
        loads(&site, &wanted[..own], &wanted[own..]);
        agent.until(|status| status.converged && status.errors().contains("typo"));

        // The reload still owes the rejected change its refresh.
        put(&site, "lenient", "");
        site.ask(&["retry"]).exits(0);
        loads(&site, &new[..own], &new[own..]);
    }
}

#[test]
fn rejected_temporary_file_holds_back_only_half_a_release() {
    let site = site();
    let agent = start(&site, &balancer(&["old", "old"], &["one"], "%s"));
    loads(&site, &["old", "old"], &["one"]);
    edit(&site, &balancer(&["typo", "old"], &["two"], "%s"));
    loads(&site, &["old", "old"], &["two"]);

    edit(&site, &balancer(&["typo", "new"], &["three"], "%s"));
    wait_for("the list changes", || (site.read("o/collected0")? == "three").then_some(()));
    agent.until(|status| status.converged && status.is("exec[reload]", State::Blocked));
    loads(&site, &["old", "old"], &["two"]);
}

#[test]
fn complaint_about_a_secret_is_in_a_private_file() {
    use std::os::unix::fs::MetadataExt as _;

    for argument in ["%s", "DIR/o/f"] {
        let site = crate::undo::with(&[]);
        site.write("check", "if test -e $1; then echo complaint; else echo missing; fi; exit 1");
        let resources = format!(
            "resources: {{password: [{{name: p}}], file: [{{name: DIR/o/f, validate: \
             'sh DIR/check {argument}', content: none, \
             recv: {{content: {{kind: password, name: p, key: password}}}}}}]}}"
        );
        let log = crate::undo::once(&site, &resources, 5);
        assert!(!log.contains("complaint"), "{log}");

        let file = log.split_whitespace().find(|word| word.contains("/rejected/")).unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), "complaint\n");
        assert_eq!(std::fs::metadata(file).unwrap().mode() & 0o777, 0o600);
    }
}
