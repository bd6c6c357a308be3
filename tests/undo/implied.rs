//! Tests how `apply` and a standalone agent treat an undo that needs consent.

use support::StatusExt;

use crate::undo::{apply, apply_command, edit, names, removing, start, with};

const DATABASE: &str =
    "exec: [{name: db, cmd: mkdir DIR/o/db, creates: DIR/o/db, undocmd: rm -r DIR/o/db}]";
const FILE: &str = "file: [{name: DIR/o/new, content: x}]";

#[test]
fn apply_changes_nothing_until_an_undocmd_is_confirmed() {
    let site = with(&[]);
    apply(&site, DATABASE);
    edit(&site, &removing(FILE));

    apply_command(&site, &["--dry-run"]).exits(0).says("to undo exec[db]");
    let refused = apply_command(&site, &[]).exits(1).all();
    apply_command(&site, &["--confirm", "0123456789ab"]).exits(1);
    assert_eq!(names(&site), ["db"]);

    let code = refused.split_once("--confirm ").unwrap().1.split_whitespace().next().unwrap();
    apply_command(&site, &["--confirm", code]).exits(0);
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

    site.ask(&["undo"]).says("held, because it needs your consent");
    site.ask(&["undo", "--apply"]).exits(0);
    agent.until(|status| {
        status.converged && status.errors().is_empty() && status.held_undos.is_none()
    });
    assert_eq!(names(&site), ["f", "new"]);
    assert_eq!(site.read("o/f").unwrap(), "vendor");
}
