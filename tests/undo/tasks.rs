//! Tests that patterns, blocks, trees and archives are repaired, changed and undone.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};

use support::{Site, wait_for};

use super::{apply, confirm, disk, has, names, removing, start, with};

#[test]
fn patterns_and_blocks_behind_a_link_are_undone() {
    let site = with(&[("real", "#mode a\r\nold\r\nport 1")]);
    symlink("real", site.path("o/f")).unwrap();
    let before = disk(&site);
    let lines = |n: u8| {
        format!(
            "line: [{{name: p, file: DIR/o/f, regexp: ^port, content: port {n}}}, \
             {{name: m, file: DIR/o/f, regexp: '^#mode', content: mode {n}}}, \
             {{name: b, file: DIR/o/f, marker: '{{mark}}', content: b{n}}}]"
        )
    };
    let text = |n: u8| format!("mode {n}\r\nold\r\nport {n}\r\nBEGIN\r\nb{n}\r\nEND\r\n");

    apply(&site, &lines(2));
    assert_eq!(site.read("o/real").unwrap(), text(2));

    let agent = start(&site, &removing(&lines(3)));
    assert_eq!(site.read("o/real").unwrap(), text(3));
    super::put(&site, "o/real", &text(3).replace("b3", "damaged"));
    wait_for("the block is repaired", || site.read("o/real").filter(|now| *now == text(3)));
    drop(agent);

    confirm(&site, "");
    assert_eq!(disk(&site), before);
}

#[test]
fn modes_of_a_tree_stay_inside_it_and_are_undone() {
    let site = with(&[("outside", ""), ("t/d/f", ""), ("t/own", "")]);
    symlink("..", site.path("o/t/link")).unwrap();
    fs::hard_link(site.path("o/outside"), site.path("o/t/hard")).unwrap();
    let before = disk(&site);
    let mode = |name: &str| disk(&site)[name].0 & 0o7777;

    let tree = "file: [{name: DIR/o/t/, recurse: true, mode: 'u=rw,go=', dirmode: '0710'}, \
                {name: DIR/o/t/own, mode: '0640'}]";
    let agent = start(&site, &removing(tree));
    assert_eq!(["t", "t/d", "t/d/f", "t/own"].map(mode), [0o710, 0o710, 0o600, 0o640]);
    assert_eq!(disk(&site)["outside"], before["outside"]);
    has(&agent.log(), "has a hard link elsewhere");

    fs::set_permissions(site.path("o/t/d/f"), Permissions::from_mode(0o666)).unwrap();
    wait_for("the mode is repaired", || (mode("t/d/f") == 0o600).then_some(()));
    drop(agent);

    confirm(&site, "");
    assert_eq!(disk(&site), before);
}

/// Writes an archive whose files all have this text.
fn release(site: &Site, text: &str, files: &[&str]) {
    let mut builder = tar::Builder::new(Vec::new());
    for name in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o640);
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, name, text.as_bytes()).expect("an entry");
    }
    fs::write(site.path("app.tar"), builder.into_inner().expect("an archive")).expect("a file");
}

#[test]
fn archive_is_repaired_upgraded_renamed_and_undone() {
    let site = with(&[("README", "mine")]);
    let before = disk(&site);
    let archive = |name: &str| {
        format!(
            "archive: [{{name: {name}, path: DIR/o, source: DIR/app.tar}}], \
             line: [{{name: DIR/o/etc/conf, content: more}}]"
        )
    };

    release(&site, "1\n", &["README", "etc/conf", "lib/old"]);
    let agent = start(&site, &removing(&archive("a")));
    fs::remove_file(site.path("o/lib/old")).unwrap();
    wait_for("the file is back", || site.read("o/lib/old"));
    drop(agent);

    release(&site, "2\n", &["README", "etc/conf", "new"]);
    apply(&site, &archive("a"));
    assert_eq!(names(&site), ["README", "etc", "etc/conf", "new"]);
    assert_eq!(site.read("o/etc/conf").unwrap(), "2\nmore\n");

    let upgraded = disk(&site);
    let log = apply(&site, &archive("b"));
    assert!(!log.contains("deleted"), "{log}");
    assert_eq!(disk(&site), upgraded);

    confirm(&site, "");
    assert_eq!(disk(&site), before);
}
