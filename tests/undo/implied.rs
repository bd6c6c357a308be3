//! Tests how `apply` and a standalone agent treat an undo that needs consent.

use support::{Said, StatusExt};

use crate::undo::{
    apply, apply_and_hold, apply_command, edit, names, put, removing, root_has_no_key, start, with,
};

const DATABASE: &str =
    "exec: [{name: db, cmd: mkdir DIR/o/db, creates: DIR/o/db, undocmd: rm -r DIR/o/db}]";
const FILE: &str = "file: [{name: DIR/o/new, content: x}]";

fn code(said: &Said) -> String {
    let text = said.all();
    let (_, rest) = text.split_once("--confirm ").expect("a flag");
    rest.split_whitespace().next().expect("a code").to_owned()
}

fn pages(prefix: &str) -> String {
    let items = "'{{ range(11) | list }}'";
    format!("file: [{{name: 'DIR/o/{prefix}{{{{ item }}}}', content: x, for_each: {items}}}]")
}

#[test]
fn apply_asks_before_it_moves_many_files() {
    let site = with(&[]);
    apply(&site, &pages("old"));
    edit(&site, &removing(&pages("new")));
    let refused = apply_command(&site, &[]).exits(1).says("11 resources at once");
    assert!(names(&site).iter().all(|name| name.starts_with("old")));

    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert!(names(&site).iter().all(|name| name.starts_with("new")));
}

#[test]
fn apply_asks_about_the_undos_that_an_agent_has_held() {
    let site = with(&[]);
    apply(&site, &pages("old"));
    apply_and_hold(&site, "");
    let refused = apply_command(&site, &[]).exits(1);
    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn apply_asks_before_it_overwrites_what_once_has_protected() {
    let site = with(&[]);
    apply(&site, "file: [{name: DIR/o/f, content: x, once: true}]");
    put(&site, "o/f", "by the application");
    edit(&site, &removing("file: [{name: DIR/o/f, content: x}, {name: DIR/o/g, content: x}]"));
    let refused = apply_command(&site, &[]).exits(1).says("what `once` has protected");
    assert_eq!(names(&site), ["f"]);

    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert_eq!(site.read("o/f").unwrap(), "x");
}

#[test]
fn apply_asks_about_state_absent_only_with_confirm() {
    let site = with(&[("f", "data")]);
    edit(&site, "confirm: true\nresources: {file: [{name: DIR/o/f, state: absent}]}");
    let refused = apply_command(&site, &[]).exits(1).says("deletes ");
    assert_eq!(names(&site), ["f"]);
    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn file_with_once_outlasts_its_resource() {
    let site = with(&[]);
    apply(&site, "file: [{name: DIR/o/key, content: first, once: true}]");
    assert!(apply(&site, "").contains("may be the only copy"));
    apply(&site, "file: [{name: DIR/o/key, content: second, once: true}]");
    assert_eq!(site.read("o/key").unwrap(), "first");
}

#[test]
fn apply_asks_before_an_old_key_loses_its_options() {
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";
    let site = with(&[("keys", &format!("{key}\n"))]);
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap().unwrap().name;
    let declare = |more: &str| {
        let fields = format!("name: k, user: {user}, file: DIR/o/keys, content: {key}{more}");
        edit(&site, &removing(&format!("'ssh:authorized_key': [{{{fields}}}]")));
    };
    declare(", options: [restrict]");
    apply_command(&site, &[]).exits(0);

    declare("");
    let refused = apply_command(&site, &[]).exits(1).says("the key works without options again");
    assert!(site.read("o/keys").unwrap().starts_with("restrict "));

    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert!(site.read("o/keys").unwrap().starts_with(key));
}

#[test]
#[ignore = "needs root"]
fn absent_last_key_is_held_until_its_code_is_given() {
    if !root_has_no_key() {
        return;
    }
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g";
    let site = with(&[("keys", &format!("{key}\n"))]);
    let absent =
        format!("{{name: k, user: root, file: DIR/o/keys, content: {key}, state: absent}}");
    edit(&site, &removing(&format!("{FILE}, 'ssh:authorized_key': [{absent}]")));

    let held = apply_command(&site, &["--confirm", "all"]).exits(5).says("would lock out root");
    apply_command(&site, &["--forget-undos"]).exits(5);
    assert_eq!(names(&site), ["keys", "new"]);
    assert!(site.read("o/keys").unwrap().contains(key));

    apply_command(&site, &["--confirm", &code(&held)]).exits(0);
    assert_eq!(site.read("o/keys").unwrap(), "");
}

#[test]
fn apply_changes_nothing_until_an_undocmd_is_confirmed() {
    let site = with(&[]);
    apply(&site, DATABASE);
    edit(&site, &removing(FILE));

    apply_command(&site, &["--dry-run"]).exits(0).says("to undo exec[db]");
    let refused = apply_command(&site, &[]).exits(1);
    apply_command(&site, &["--confirm", "0123456789ab"]).exits(1);
    assert_eq!(names(&site), ["db"]);

    apply_command(&site, &["--confirm", &code(&refused)]).exits(0);
    assert_eq!(names(&site), ["new"]);
}

#[test]
fn agent_holds_a_harmful_undo_and_applies_the_rest() {
    let site = with(&[("f", "vendor")]);
    let files = "file: [{name: DIR/o/f, content: x}, {name: DIR/o/old, content: x}]";
    let agent = start(&site, &removing(&format!("{DATABASE}, {files}")));

    edit(&site, &removing(FILE));
    agent.until(|status| status.converged && status.held_undos == Some(2));
    assert_eq!(names(&site), ["db", "f", "new"]);
    assert_eq!(site.read("o/f").unwrap(), "x");

    site.ask(&["undo"]).says("held, because it needs confirmation");
    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| {
        status.converged && status.errors().is_empty() && status.held_undos.is_none()
    });
    assert_eq!(names(&site), ["f", "new"]);
    assert_eq!(site.read("o/f").unwrap(), "vendor");
}
