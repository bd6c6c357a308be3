//! Local sites with different names share a machine.

use support::Site;

use crate::undo::{apply_command, names, put, with};

/// Applies the site `graph`, which declares a file for each letter.
#[track_caller]
fn apply(site: &Site, graph: &str, letters: &str) {
    let files = letters.chars().map(|name| format!("{{name: DIR/o/{name}, content: x}}"));
    let files = Vec::from_iter(files).join(", ");
    site.write(
        "site.yaml",
        &format!("language: 3\ngraph: {graph}\nresources: {{file: [{files}]}}"),
    );
    apply_command(site, &[]).exits(0);
}

#[test]
fn shared_file_goes_with_the_last_site_that_declares_it() {
    let site = with(&[]);
    apply(&site, "base", "as");
    apply(&site, "backup", "bs");
    apply(&site, "base", "as");
    assert_eq!(names(&site), ["a", "b", "s"]);

    apply(&site, "base", "a");
    assert_eq!(names(&site), ["a", "b", "s"]);
    apply(&site, "backup", "b");
    assert_eq!(names(&site), ["a", "b"]);
}

#[test]
fn site_that_declares_everything_replaces_the_other() {
    let site = with(&[]);
    apply(&site, "old", "ab");
    apply(&site, "new", "abc");
    apply(&site, "new", "c");
    assert_eq!(names(&site), ["c"]);
}

/// The site `backup` has claimed `s` last, and `base` shares it.
#[test]
fn stored_entries_of_two_sites_are_read() {
    let site = with(&[("a", "x"), ("s", "x")]);
    apply(&site, "backup", "");
    put(&site, "state/undo/ledger.jsonl", include_str!("../compat/ledger-1-shared.jsonl"));
    apply(&site, "backup", "");
    assert_eq!(names(&site), ["a", "s"]);
    apply(&site, "base", "");
    assert_eq!(names(&site), [""; 0]);
}
