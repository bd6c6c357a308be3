//! Tests that the agent does not lose what others have written.

use support::{quorate, wait_for};

use super::*;

fn content(site: &Site, name: &str) -> String {
    fs::read_to_string(site.path(&format!("o/{name}"))).unwrap_or_default()
}

#[test]
fn once_writes_only_a_missing_file() {
    let site = with(&[("old", "theirs")]);
    let files = "file: [{name: 'DIR/o/{{ item }}', for_each: [old, new], content: first, \
                 once: true}]";
    apply(&site, files);
    assert_eq!([content(&site, "old"), content(&site, "new")], ["theirs", "first"]);

    put(&site, "o/new", "edited");
    apply(&site, &files.replace("first", "second"));
    apply(&site, "");
    assert_eq!([content(&site, "old"), content(&site, "new")], ["theirs", "edited"]);
}

#[test]
fn setting_edits_a_file_that_is_written_once() {
    let site = with(&[]);
    let resources = "setting: [{name: b, file: DIR/o/a.ini, value: 2}], \
                     file: [{name: DIR/o/a.ini, content: \"a = 1\\n\", once: true}]";
    apply(&site, resources);
    assert_eq!(content(&site, "a.ini"), "a = 1\nb = 2\n");
}

#[test]
fn force_false_is_refused() {
    let site = with(&[]);
    edit(&site, "resources: {file: [{name: /f, content: '{{ me.host }}', force: false}]}");
    quorate(&["check", &site.fill("DIR/site.yaml")]).exits(1).says("write `once: true`");
}

#[test]
fn source_from_a_vault_is_refused() {
    let site = with(&[]);
    site.write("key", "$ANSIBLE_VAULT;1.1;AES256\n6162\n");
    edit(&site, "resources: {file: [{name: /f, source: key}]}");
    quorate(&["check", &site.fill("DIR/site.yaml")])
        .exits(1)
        .says("encrypted with Ansible's vault");
}

#[test]
fn overwritten_line_or_setting_has_a_copy() {
    let setting = "setting: [{name: a, file: DIR/o/f, value: 1}]";
    let line = "line: [{name: DIR/o/f, regexp: ^a, content: a = 1}]";
    let validated = setting.replace("1}", "1, validate: 'true %s'}");
    for resources in [setting, line, &validated] {
        let site = with(&[("f", "a = 1\n")]);
        let _agent = start(&site, &format!("resources: {{{resources}}}"));
        put(&site, "o/f", "a = 2\n");
        let is_reported =
            || site.ask(&["events", "--drift"]).out.contains("in copy 1").then_some(());
        wait_for("the repair names its copy", is_reported);
        assert_eq!([content(&site, "f"), site.ask(&["copy", "1"]).out], ["a = 1\n", "a = 2\n"]);
    }
}
