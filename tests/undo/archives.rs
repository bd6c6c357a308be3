//! Tests the life of archives that share their directory with an application or other resources.

use std::fs;
use std::os::unix::fs::MetadataExt;

use support::{Site, wait_for};

use super::{apply, confirm, has, names, put, removing, start, with};

/// Writes `NAME.tar`, whose files all have that name as their text.
fn pack(site: &Site, name: &str, files: &[&str]) {
    let mut builder = tar::Builder::new(Vec::new());
    for file in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o640);
        header.set_size(name.len() as u64);
        builder.append_data(&mut header, file, name.as_bytes()).expect("an entry");
    }
    let archive = builder.into_inner().expect("an archive");
    fs::write(site.path(&format!("{name}.tar")), archive).expect("a file");
}

fn metadata(site: &Site, path: &str) -> fs::Metadata {
    site.path(path).metadata().expect("the path exists")
}

#[test]
fn undo_keeps_changed_files_and_used_data() {
    let site = with(&[]);
    pack(&site, "a", &["lib/code", "emptied", "data/guard", "unused/page"]);
    apply(&site, "archive: [{name: DIR/o, source: DIR/a.tar, once: [data, unused]}]");
    put(&site, "o/emptied", "");
    put(&site, "o/data/page", "mine");

    has(&apply(&site, ""), "emptied: changed by others");
    assert_eq!(names(&site), ["data", "data/guard", "data/page", "emptied"]);
}

#[test]
fn release_returns_to_its_data_without_the_installer() {
    let site = with(&[]);
    pack(&site, "a", &["code", "data", "installer", "unused"]);
    let archive = "archive: [{name: DIR/o, source: DIR/a.tar, once: [data, installer, unused]}]";
    apply(&site, archive);
    put(&site, "o/data", "mine");
    fs::remove_file(site.path("o/installer")).unwrap();

    apply(&site, "");
    apply(&site, archive);
    assert_eq!(names(&site), ["code", "data", "unused"]);
    assert_eq!(site.read("o/data").unwrap(), "mine");
}

#[test]
fn ledger_does_not_grow_with_the_paths_of_an_archive() {
    let site = with(&[]);
    pack(&site, "a", &["library/code"]);
    apply(&site, "archive: [{name: DIR/o/1, source: DIR/a.tar}]");
    assert!(!site.read("state/undo/ledger.jsonl").unwrap().contains("library"));

    apply(&site, "archive: [{name: DIR/o/2, source: DIR/a.tar}]");
    assert_eq!(names(&site), ["2", "2/library", "2/library/code"]);
}

#[test]
fn release_under_a_new_name_takes_over_the_old_one() {
    let site = with(&[]);
    pack(&site, "a", &["lib/code", "lib/old", "installer", "ini"]);
    pack(&site, "b", &["lib/code", "installer", "ini"]);
    apply(&site, "archive: [{name: a, path: DIR/o, source: DIR/a.tar, once: [in*]}]");
    fs::remove_file(site.path("o/installer")).unwrap();

    apply(&site, "archive: [{name: b, path: DIR/o, source: DIR/b.tar, once: [in*]}]");
    assert_eq!(names(&site), ["ini", "lib", "lib/code"]);
    apply(&site, "");
    assert!(names(&site).is_empty());
}

#[test]
fn file_of_two_archives_has_one_owner_and_is_named() {
    let site = with(&[]);
    pack(&site, "a", &["LICENSE", "bin/a"]);
    pack(&site, "b", &["LICENSE", "bin/b"]);
    let second = "{name: b, path: DIR/o, source: DIR/b.tar}";
    let both = format!("archive: [{second}, {{name: a, path: DIR/o, source: DIR/a.tar}}]");
    has(&apply(&site, &both), "another version of LICENSE, and that of archive[a] wins");
    assert!(!apply(&site, &both).contains("unpacked"));
    assert_eq!(site.read("o/LICENSE").unwrap(), "a");

    let agent = start(&site, &removing(&format!("archive: [{second}]")));
    wait_for("the other version", || site.read("o/LICENSE").filter(|text| text == "b"));
    drop(agent);
    apply(&site, "");
    assert!(names(&site).is_empty(), "{:?}", names(&site));
}

#[test]
fn copy_and_archive_merge_and_the_closer_one_wins() {
    for (copy, source, winner) in
        [("o/app/conf", "s/app/conf", "copy"), ("o/app", "s/app", "copy"), ("o", "s", "a")]
    {
        let site = with(&[]);
        pack(&site, "a", &["conf/defaults", "conf/both"]);
        put(&site, "s/app/conf/both", "copy");
        put(&site, "s/app/conf/local", "copy");
        let resources = format!(
            "archive: [{{name: DIR/o/app, source: DIR/a.tar}}], \
             file: [{{name: DIR/{copy}/, state: exists, source: DIR/{source}/, recurse: true}}]"
        );
        apply(&site, &resources);
        assert!(!apply(&site, &resources).contains("unpacked"), "{copy}");
        let read = |name| site.read(&format!("o/app/conf/{name}")).unwrap();
        assert_eq!(["defaults", "both", "local"].map(read), ["a", winner, "copy"]);

        apply(&site, "");
        // An outer copy is undone last, so the directory of the archive stays behind, empty.
        assert!(
            names(&site).iter().all(|name| copy == "o" && name == "app"),
            "{copy}: {:?}",
            names(&site)
        );
    }
}

#[test]
fn mode_of_an_archive_beats_that_of_an_outer_tree() {
    let site = with(&[("app/other", "")]);
    pack(&site, "a", &["key"]);
    let resources = "archive: [{name: DIR/o/app, source: DIR/a.tar, mode: '0600'}], \
                     file: [{name: DIR/o/, recurse: true, mode: '0664'}]";
    apply(&site, resources);
    assert!(!apply(&site, resources).contains("corrected"));
    let mode = |path| metadata(&site, path).mode() & 0o777;
    assert_eq!(["o/app/key", "o/app/other"].map(mode), [0o600, 0o664]);
}

#[test]
#[ignore = "needs root"]
fn directory_that_was_there_before_keeps_its_owner() {
    if !nix::unistd::Uid::effective().is_root() {
        return support::skip("some tests need root");
    }
    let site = with(&[("bin/other", "")]);
    pack(&site, "a", &["bin/tool", "lib/code"]);
    apply(&site, "archive: [{name: DIR/o, source: DIR/a.tar, owner: '1234'}]");
    let owner = |path| metadata(&site, path).uid();
    assert_eq!(["o", "o/bin", "o/bin/tool", "o/lib"].map(owner), [0, 0, 1234, 1234]);
}

#[test]
#[ignore = "needs root"]
fn later_owner_reaches_once_and_unshared_directories() {
    if !nix::unistd::Uid::effective().is_root() {
        return support::skip("some tests need root");
    }
    let files = ["lib/code", "bin/tool", "data/page", "data/db"];
    let site = with(&files.map(|name| (name, "a")));
    put(&site, "o/bin/other", "");
    std::os::unix::fs::chown(site.path("o/data/db"), Some(77), None).unwrap();
    pack(&site, "a", &files);
    apply(&site, "archive: [{name: DIR/o, source: DIR/a.tar, once: [data]}]");

    apply(&site, "archive: [{name: DIR/o, source: DIR/a.tar, once: [data], owner: '1234'}]");
    let owner = |path| metadata(&site, path).uid();
    assert_eq!(["o/lib", "o/data", "o/data/page"].map(owner), [1234; 3]);
    assert_eq!(["o", "o/bin", "o/data/db"].map(owner), [0, 0, 77]);
}

#[test]
fn large_file_of_others_is_named_and_comes_back() {
    let site = with(&[("db", "orders")]);
    let open = || fs::File::options().write(true).open(site.path("o/db")).unwrap();
    open().set_len(17 << 20).unwrap();
    let before = fs::read(site.path("o/db")).unwrap();
    pack(&site, "a", &["code", "db"]);

    let log = apply(&site, "archive: [{name: DIR/o, source: DIR/a.tar}]");
    has(&log, "db replaced, code added");
    has(&log, "the old db is kept as ");
    confirm(&site, "");
    assert!(fs::read(site.path("o/db")).unwrap() == before);
}
