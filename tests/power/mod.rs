//! Tests what the agent does after it was killed, or after a power loss.

mod clock;
mod cuts;
mod disk;
mod model;

use std::fs;

use quorate_base::disk::Places;
use support::{Site, wait_for};

use self::disk::Disk;

const ONCE: [&str; 4] = ["--converged-timeout", "0", "yaml", "DIR/site.yaml"];

fn put(site: &Site, path: &str, text: &str) {
    fs::create_dir_all(site.path(path).parent().expect("a folder")).expect("a folder");
    fs::write(site.path(path), text).expect("a file");
}

fn edit(site: &Site, resources: &str) {
    let text = format!("language: 3\ngraph: g\ngone: remove\nresources: {{{resources}}}\n");
    site.write("site.yaml", &text);
}

/// Applies the site once, and returns the log.
#[track_caller]
fn once(site: &Site) -> String {
    let mut agent = site.agent(&ONCE);
    assert_eq!(agent.exit_code(), 0, "{}", agent.log());
    agent.log()
}

/// A command that notes its start, and then runs for as long as `DIR/busy` exists.
const SLOW: &str = "shell: /bin/sh, cmd: 'echo >>DIR/runs; \
                    while test -e DIR/busy; do sleep 0.05; done'";

#[test]
fn refresh_that_has_not_begun_runs_after_a_kill() {
    for sender in [
        "file: [{name: DIR/f, content: x, notify: 'exec[load]'}], exec: [",
        "line: [{name: DIR/f, content: x, notify: 'exec[load]'}], exec: [",
        "exec: [{name: touch DIR/f, creates: DIR/f, notify: 'exec[load]'}, ",
    ] {
        let site = Site::new();
        put(&site, "busy", "");
        let load = "{name: load, cmd: touch DIR/loaded, refreshonly: true, after: 'exec[slow]'}";
        edit(&site, &format!("{sender}{{name: slow, {SLOW}}}, {load}]"));
        let mut agent = site.agent(&ONCE);
        wait_for("the change", || site.read("f"));
        agent.kill();

        fs::remove_file(site.path("busy")).unwrap();
        once(&site);
        assert!(site.path("loaded").exists(), "{sender}");
    }
}

#[test]
fn refresh_that_has_begun_is_reported_and_not_repeated() {
    let site = Site::new();
    let reboot = format!("exec: [{{name: reboot, refreshonly: true, {SLOW}}}]");
    let file = "file: [{name: DIR/f, content: x, notify: 'exec[reboot]'}]";
    // The second refresh is that of an undo.
    for resources in [format!("{file}, {reboot}"), reboot] {
        put(&site, "busy", "");
        edit(&site, &resources);
        let mut agent = site.agent(&ONCE);
        wait_for("the refresh", || fs::remove_file(site.path("runs")).ok());
        agent.kill();

        fs::remove_file(site.path("busy")).unwrap();
        let agent = site.agent(&["yaml", "DIR/site.yaml"]);
        agent.until(|status| status.converged);
        site.ask(&["events"]).says("exec[reboot]: its refresh was interrupted");
        drop(agent);
        assert!(!once(&site).contains("interrupted") && !site.path("runs").exists());
    }
}

#[test]
fn next_start_removes_temporary_files_but_a_dry_run_does_not() {
    let site = Site::new();
    put(&site, "source/sub/f", "x");
    edit(
        &site,
        "file: [{name: DIR/a/f, content: x, parents: true}, \
         {name: DIR/tree/, source: DIR/source/, recurse: true}], line: [{name: DIR/f, content: x}]",
    );
    once(&site);
    let left = ["a", "tree/sub", ".", "state", "state/undo/content"];
    let left = left.map(|folder| format!("{folder}/.quorate-ffffff0000abcdef"));
    left.iter().for_each(|path| put(&site, path, "half"));
    put(&site, "a/.quorate-notes", "mine");

    assert_eq!(site.agent(&[&["--noop"], &ONCE[..]].concat()).exit_code(), 0);
    assert!(site.path(&left[0]).exists() && site.path(&left[1]).exists());
    once(&site);
    assert_eq!(left.iter().find(|path| site.path(path).exists()), None);
    assert!(site.path("a/.quorate-notes").exists());
}

#[test]
fn original_that_cannot_come_back_becomes_a_copy() {
    let site = Site::new();
    put(&site, "f", "vendor\n");
    edit(&site, "file: [{name: DIR/f, content: ours}]");
    once(&site);
    put(&site, "f", "by hand");
    // The copy of the first change may have made room for others long ago.
    fs::remove_dir_all(site.path("state/copies")).unwrap();

    edit(&site, "");
    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged && status.resources.is_empty());
    assert!(agent.log().contains("has not come back; see `quorate copy 1`"), "{}", agent.log());
    site.ask(&["copy", "1"]).says("vendor");
    assert_eq!(site.read("f").unwrap(), "by hand");
}

#[test]
#[ignore = "needs root"]
fn file_without_a_ledger_is_old_or_new_after_a_power_loss() {
    let site = Site::new();
    let Some(disk) = Disk::new(&site, "root", "xfs") else { return };
    // The large one is too large for a batch.
    let old = [("small", "old".to_owned()), ("large", "old".repeat(50_000))];
    old.iter().for_each(|(name, text)| put(&site, &format!("root/{name}"), text));
    std::os::unix::fs::symlink("small", site.path("root/link")).unwrap();
    disk.sync();
    let files = ["small", "large", "link"];
    let declared = files.map(|it| format!("{{name: DIR/root/{it}, content: new, force: true}}"));
    site.write("site.yaml", &format!("graph: g\nresources: {{file: [{}]}}", declared.join(", ")));
    once(&site);

    disk.commit_journal();
    disk.lose_power();
    assert_eq!(files.map(|name| site.read(&format!("root/{name}")).unwrap()), ["new"; 3]);
}

#[test]
#[ignore = "needs root"]
fn archive_and_block_are_whole_after_a_power_loss() {
    let site = Site::new();
    let Some(disk) = Disk::new(&site, "root", "xfs") else { return };
    for version in ["old", "new"] {
        put(&site, "release/program", version);
        let mut pack = std::process::Command::new("tar");
        support::Said::run(pack.args(["-cf", "r.tar", "release"]).current_dir(site.path("")))
            .exits(0);
        let block = format!("line: [{{name: DIR/root/f, marker: '{{mark}}', content: {version}}}]");
        edit(&site, &format!("{block}, archive: [{{name: DIR/root/app, source: DIR/r.tar}}]"));
        once(&site);

        disk.commit_journal();
        disk.lose_power();
        assert_eq!(site.read("root/app/release/program").unwrap(), version);
        assert_eq!(site.read("root/f").unwrap(), format!("BEGIN\n{version}\nEND\n"));
    }

    edit(&site, "");
    once(&site);
    assert!(!site.path("root/app").exists() && !site.path("root/f").exists());
}

#[test]
#[ignore = "needs root"]
fn sync_succeeds_while_others_remove_the_directory() {
    let site = Site::new();
    let Some(disk) = Disk::in_user_space(&site, "disk") else { return };
    let directory = disk.point.join("d");
    let (mut alone, mut whole) = (Places::default(), Places::default());
    alone.add_content(&directory);
    whole.add_tree(&directory);

    std::thread::scope(|scope| {
        let syncs = scope.spawn(|| {
            (0..300).for_each(|_| alone.sync().unwrap());
            (0..10).for_each(|_| whole.sync().unwrap());
        });
        while !syncs.is_finished() {
            fs::create_dir(&directory).unwrap();
            fs::remove_dir(&directory).unwrap();
        }
    });
}
