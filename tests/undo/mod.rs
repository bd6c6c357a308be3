//! Tests `validate` and undos on one real agent.

mod archives;
mod gone;
mod held;
mod implied;
mod in_place;
mod last;
mod others;
mod settled;
mod sharing;
mod swap;
mod tasks;
mod validate;

use std::fs;

use support::{Agent, Said, Site};

/// A folder with these files below `o/`.
fn with(files: &[(&str, &str)]) -> Site {
    let site = Site::new();
    fs::create_dir(site.path("o")).expect("a folder");
    files.iter().for_each(|(name, text)| put(&site, &format!("o/{name}"), text));
    site
}

fn put(site: &Site, path: &str, text: &str) {
    fs::create_dir_all(site.path(path).parent().expect("a folder")).expect("a folder");
    fs::rename(site.write("draft", text), site.path(path)).expect("a rename");
}

fn edit(site: &Site, text: &str) {
    site.write("site.yaml", &format!("language: 2\ngraph: g\n{text}\n"));
}

/// A site with these resources.
fn removing(resources: &str) -> String {
    format!("resources: {{{resources}}}")
}

/// Applies a site once, and returns the log.
#[track_caller]
fn once(site: &Site, text: &str, code: i32) -> String {
    edit(site, text);
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.exit_code(), code, "{}", agent.log());
    agent.log().replace(&site.fill("DIR/o/"), "")
}

#[track_caller]
fn apply(site: &Site, resources: &str) -> String {
    once(site, &removing(resources), 0)
}

/// Like [`apply`], with consent to each undo.
#[track_caller]
fn confirm(site: &Site, resources: &str) -> String {
    edit(site, &removing(resources));
    let said = apply_command(site, &["--confirm", "all"]).exits(0);
    said.all().replace(&site.fill("DIR/o/"), "")
}

fn apply_command(site: &Site, flags: &[&str]) -> Said {
    let file = site.fill("DIR/site.yaml");
    site.ask(&[&["apply", "--local", "--hostname", "h1", &file], flags].concat())
}

/// Like [`apply`], for a site whose undo is held.
#[track_caller]
fn apply_and_hold(site: &Site, resources: &str) -> String {
    once(site, &removing(resources), 5)
}

fn start(site: &Site, text: &str) -> Agent {
    edit(site, text);
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged);
    agent
}

fn disk(site: &Site) -> support::Tree {
    support::tree(&site.path("o"))
}

fn names(site: &Site) -> Vec<String> {
    disk(site).into_keys().collect()
}

#[track_caller]
fn has(log: &str, text: &str) {
    assert!(log.contains(text), "no `{text}` in:\n{log}");
}

/// Whether a test can give root its only key. Otherwise the test counts as skipped.
pub(crate) fn root_has_no_key() -> bool {
    if !nix::unistd::geteuid().is_root() {
        support::skip("needs root");
        return false;
    }
    let home = nix::unistd::User::from_name("root").expect("a lookup").expect("root").dir;
    let keys = fs::read_to_string(home.join(".ssh/authorized_keys")).unwrap_or_default();
    let has_key = keys.lines().any(|line| !line.is_empty() && !line.contains("command=\""));
    if has_key {
        support::skip_even_in_ci("root has other keys");
    }
    !has_key
}
