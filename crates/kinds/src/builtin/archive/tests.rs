//! Unpacks archives in a temporary folder.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};

use dice::Dice;
use sha2::{Digest, Sha512};
use tar::EntryType::{self, Fifo, Link, Regular, Symlink};

use super::*;
use crate::kind::test_run::{build_values, changed, context, mistakes, would_change};
use crate::names::ARCHIVE;
use quorate_base::spec::Value;

/// Each entry has a name, a type, and its content or target.
fn tar_of(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    tar_at(1000, entries)
}

fn tar_at(seconds: u64, entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, form, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(*form);
        header.set_mode(0o4750);
        header.set_mtime(seconds);
        let mut content = text.as_bytes();
        if *form != Regular {
            header.set_link_name_literal(std::mem::take(&mut content)).unwrap();
        }
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
    }
    builder.into_inner().unwrap()
}

/// The same release in each format: `app/bin/run` with the text `1`, and the link `app/run`.
fn releases() -> [Vec<u8>; 7] {
    let plain = tar_of(&[("./bin/run", Regular, "1"), ("app/run", Symlink, "bin/run")]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    let xz = include_bytes!("samples/app.tar.xz").to_vec();
    let bzip2 = include_bytes!("samples/app.tar.bz2").to_vec();
    // It has two frames, after one that readers skip.
    let zstd = include_bytes!("samples/app.tar.zst").to_vec();
    let zip = include_bytes!("samples/app.zip").to_vec();
    let script = [b"#!/bin/sh\nexec java -jar $0\n", &zip[..]].concat();
    [plain, gzip.finish().unwrap(), xz, bzip2, zstd, zip, script]
}

fn text(value: &str) -> Value {
    Value::Str(value.to_owned())
}

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Folder(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }

    fn context(&self) -> Context {
        Context { state_dir: self.0.path().into(), ..context() }
    }

    async fn run(&self, archive: &[u8], apply: bool) -> Result<Outcome, String> {
        self.run_in(archive, &Context { apply, ..self.context() }).await
    }

    /// Unpacks into `out`, without the first component and without `doc`, and `data` only once.
    async fn run_in(&self, archive: &[u8], cx: &Context) -> Result<Outcome, String> {
        fs::write(self.path("release"), archive).unwrap();
        let fields = [
            ("source", Value::Str(self.path("release").display().to_string())),
            ("strip_components", Value::Int(1)),
            ("exclude", Value::List(vec![text("doc/")])),
            ("once", Value::List(vec![text("data")])),
            ("max_mb", Value::Int(1)),
        ];
        self.resource(&fields).run(cx).await
    }

    fn resource(&self, fields: &[(&str, Value)]) -> Arc<dyn Resource> {
        build_values(ARCHIVE, self.path("out").to_str().unwrap(), fields).unwrap()
    }
}

#[tokio::test]
async fn each_format_is_planned_unpacked_and_repaired() {
    for archive in releases() {
        let folder = Folder::new();
        let steps = would_change(folder.run(&archive, false).await);
        assert_eq!(steps, "directory created, 3 paths unpacked");
        assert_eq!(changed(folder.run(&archive, true).await), steps);
        assert_eq!(folder.run(&archive, true).await, Ok(Outcome::Unchanged));

        fs::write(folder.path("out/bin/run"), "2").unwrap();
        assert_eq!(changed(folder.run(&archive, true).await), "1 path unpacked, bin/run replaced");
        assert_eq!(folder.read("out/run").unwrap(), "1");
        assert_eq!(folder.path("out/run").metadata().unwrap().mode() & 0o7777, 0o750);
    }
}

#[tokio::test]
async fn zeros_after_an_archive_are_ignored() {
    for mut archive in releases() {
        archive.resize(10240, 0);
        let folder = Folder::new();
        changed(folder.run(&archive, true).await);
        assert_eq!(folder.read("out/run").unwrap(), "1");
    }
}

#[tokio::test]
async fn new_release_replaces_only_what_the_old_one_wrote() {
    let folder = Folder::new();
    let old = ["a/lib/old", "a/turns/file", "a/edited", "a/doc/x"].map(|name| (name, Regular, "1"));
    changed(folder.run(&tar_of(&old), true).await);
    assert_eq!(folder.read("out/doc/x"), None);
    fs::write(folder.path("out/lib/mine"), "mine").unwrap();
    fs::write(folder.path("out/edited"), "mine").unwrap();

    let new = tar_of(&[("b/turns", Regular, "2"), ("b/copy", Link, "b/turns")]);
    assert_eq!(changed(folder.run(&new, true).await), "2 paths unpacked, 3 paths removed");
    let names = ["lib/old", "lib/mine", "edited", "turns", "copy"];
    let texts = names.map(|name| folder.read(&format!("out/{name}")).unwrap_or_default());
    assert_eq!(texts, ["", "mine", "mine", "2", "2"]);
}

#[tokio::test]
async fn hostile_archive_is_refused_before_any_change() {
    let with = |entry| tar_of(&[("a/good", Regular, "1"), ("a/here", Symlink, "."), entry]);
    let large = "0".repeat(600_000);
    for (archive, cause) in [
        (with(("a/../../x", Regular, "")), "would be outside"),
        (with(("/a/x", Regular, "")), "would be outside"),
        (with(("a/here/x", Regular, "")), "below a file or a link"),
        (with(("a/x", Link, "release")), "that the archive lacks"),
        (with(("a/x", Fifo, "")), "a device or a pipe"),
        (with(("a/x", Regular, ""))[..1024].to_vec(), "ends too early"),
        (tar_of(&[("a/x", Regular, &large), ("a/y", Regular, &large)]), "`max_mb`"),
        (tar_of(&[("a/x", Regular, &large), ("a/y", Link, "a/x")]), "`max_mb`"),
        (tar_of(&[("x", Regular, "")]), "`strip_components`"),
        (b"<html>".to_vec(), "not a tar or zip archive"),
        (releases()[1][..20].to_vec(), "ends too early"),
        (b"LZIP\x01".to_vec(), "compressed with lzip"),
        (b"\x28\xb5\x2f\xfd\x00\xa0\x01\x00\x00".to_vec(), "zstd window"),
        (include_bytes!("samples/large-dictionary.tar.xz").to_vec(), "xz dictionary"),
        (with(("a/x", EntryType::new(b'M'), "")), "several volumes"),
    ] {
        let folder = Folder::new();
        let error = folder.run(&archive, true).await.unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
        assert!(!folder.path("out").exists(), "{cause}");
    }
}

#[tokio::test]
async fn link_out_of_the_directory_is_not_followed() {
    let folder = Folder::new();
    fs::create_dir(folder.path("out")).unwrap();
    symlink("..", folder.path("out/bin")).unwrap();

    let error = folder.run(&releases()[0], true).await.unwrap_err();
    assert!(error.contains("bin is in the way"), "{error}");
    assert_eq!(folder.read("run"), None);
}

#[test]
fn mutated_archives_give_an_error_or_inner_paths() {
    let releases = releases();
    for seed in 0..400 {
        let mut dice = Dice::new(seed);
        let mut bytes = dice.pick(&releases).unwrap().clone();
        for _ in 0..=dice.below(3) {
            let at = dice.index(bytes.len());
            bytes[at] = *dice.pick(b"\0\x01./\\7\xff").unwrap();
        }

        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&bytes).unwrap();
        let selection = Selection::default();
        let lister = contents::Lister::new(&selection, false, None).unwrap();
        let Ok(contents) = lister.list(&file, 1 << 20, &Default::default()) else { continue };
        for path in contents.listing.keys() {
            assert!(path.is_relative() && path.iter().all(|name| name != ".."), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn link_within_the_directory_is_followed() {
    let folder = Folder::new();
    fs::create_dir_all(folder.path("out/share/man")).unwrap();
    symlink("share/man", folder.path("out/man")).unwrap();

    changed(folder.run(&tar_of(&[("a/man/man1/old", Regular, "1")]), true).await);
    let new = tar_of(&[("a/man/man1/new", Regular, "2")]);
    assert_eq!(changed(folder.run(&new, true).await), "1 path unpacked, 1 path removed");
    assert_eq!(folder.run(&new, true).await, Ok(Outcome::Unchanged));
    assert_eq!(folder.read("out/share/man/man1/new").unwrap(), "2");
    assert!(folder.path("out/man").is_symlink());
}

#[tokio::test]
async fn link_to_the_outside_is_created_but_never_entered() {
    let folder = Folder::new();
    changed(folder.run(&tar_of(&[("a/up", Symlink, "..")]), true).await);
    assert_eq!(folder.path("out/up").read_link().unwrap(), Path::new(".."));

    changed(folder.run(&tar_of(&[("a/up/x", Regular, "1")]), true).await);
    assert_eq!(folder.read("out/up/x").unwrap(), "1");
    assert_eq!(folder.read("x"), None);
}

#[tokio::test]
async fn collected_archive_has_no_link_to_the_outside() {
    for target in ["../x", "/x", "here/.."] {
        let folder = Folder::new();
        let cx = Context { within: Some(folder.0.path().into()), ..folder.context() };
        let error = folder.run_in(&tar_of(&[("a/x", Symlink, target)]), &cx).await.unwrap_err();
        assert!(error.contains("may lead outside"), "{error}");
    }
}

#[tokio::test]
async fn times_follow_the_release_and_survive_a_repair() {
    let folder = Folder::new();
    let entries =
        [("a/d", EntryType::Directory, ""), ("a/d/f", Regular, "1"), ("a/l", Symlink, "d")];
    let time = |name| folder.path(name).symlink_metadata().unwrap().mtime();
    changed(folder.run(&tar_at(1000, &entries), true).await);
    assert_eq!(["out/d", "out/d/f", "out/l"].map(time), [1000; 3]);

    assert_eq!(folder.run(&tar_at(2000, &entries), true).await, Ok(Outcome::Unchanged));
    assert_eq!(["out/d", "out/d/f", "out/l"].map(time), [2000; 3]);

    fs::write(folder.path("out/d/f"), "2").unwrap();
    changed(folder.run(&tar_at(2000, &entries), true).await);
    assert_eq!(time("out/d/f"), 2000);
}

#[tokio::test]
async fn name_in_latin_1_and_exact_time_are_kept() {
    let name = OsStr::from_bytes(b"caf\xe9");
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions([("mtime", &b"7.25"[..])]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o644);
    header.set_size(0);
    builder.append_data(&mut header, Path::new("a").join(name), &b""[..]).unwrap();
    let archive = builder.into_inner().unwrap();

    let folder = Folder::new();
    changed(folder.run(&archive, true).await);
    assert_eq!(folder.run(&archive, true).await, Ok(Outcome::Unchanged));
    let found = folder.path("out").join(name).metadata().unwrap();
    assert_eq!((found.mtime(), found.mtime_nsec()), (7, 250_000_000));
}

#[tokio::test]
async fn paths_in_once_belong_to_the_application() {
    let folder = Folder::new();
    let release = |text, last| {
        let names = ["a/code", "a/data/edited", "a/data/deleted", "a/data/same", last];
        tar_of(&names.map(|name| (name, Regular, text)))
    };
    let data = || {
        let names = ["edited", "deleted", "same", "old", "new"];
        names.map(|name| folder.read(&format!("out/data/{name}")).unwrap_or_default())
    };
    changed(folder.run(&release("1", "a/data/old"), true).await);
    fs::write(folder.path("out/data/edited"), "mine").unwrap();
    fs::remove_file(folder.path("out/data/deleted")).unwrap();
    assert_eq!(folder.run(&release("1", "a/data/old"), true).await, Ok(Outcome::Unchanged));

    changed(folder.run(&release("2", "a/data/new"), true).await);
    assert_eq!(data(), ["mine", "", "1", "1", "2"]);

    fs::remove_dir_all(folder.path("out")).unwrap();
    changed(folder.run(&release("2", "a/data/new"), true).await);
    assert_eq!(data(), ["2", "2", "2", "", "2"]);
}

impl Folder {
    /// Runs a release whose files all have the text `version`.
    async fn release(&self, version: &str, names: &[&str], once: &str) -> Result<Outcome, String> {
        let entries = Vec::from_iter(names.iter().map(|name| (*name, Regular, version)));
        fs::write(self.path(version), tar_of(&entries)).unwrap();
        let source = text(self.path(version).to_str().unwrap());
        let once = Value::List(once.split_whitespace().map(text).collect());
        self.resource(&[("source", source), ("once", once)]).run(&self.context()).await
    }

    fn copy(&self, run: u64, name: &str) -> Option<String> {
        let copies = kept::KeptFiles::load(self.0.path(), &self.path("out")).folder;
        fs::read_to_string(copies.join(run.to_string()).join(name)).ok()
    }
}

#[tokio::test]
async fn paths_return_when_once_covers_them_again() {
    let folder = Folder::new();
    let names = ["code", "db", "setup/page"];
    changed(folder.release("1", &names, "db setup").await);
    fs::write(folder.path("out/db"), "orders").unwrap();
    fs::remove_dir_all(folder.path("out/setup")).unwrap();

    let steps = changed(folder.release("1", &names, "/db /setup").await);
    assert_eq!(steps, "3 paths unpacked, db replaced, setup recreated");
    fs::write(folder.path("out/db"), "later").unwrap();

    let steps = changed(folder.release("1", &names, "db setup").await);
    assert_eq!(steps, "db restored, setup deleted, setup/page deleted");
    assert_eq!(folder.read("out/db").unwrap(), "orders");
    assert!(!folder.path("out/setup").exists());
    assert_eq!([folder.copy(1, "db"), folder.copy(2, "db")], [None, Some("later".to_owned())]);
    assert_eq!(folder.release("1", &names, "db setup").await, Ok(Outcome::Unchanged));
}

#[tokio::test]
async fn own_file_returns_but_a_repaired_one_does_not() {
    let folder = Folder::new();
    changed(folder.release("1", &["code"], "").await);
    fs::write(folder.path("out/access"), "mine").unwrap();
    symlink("code", folder.path("out/link")).unwrap();
    changed(folder.release("2", &["code", "access", "link", "new"], "").await);
    fs::write(folder.path("out/new"), "defaced").unwrap();
    changed(folder.release("2", &["code", "access", "link", "new"], "").await);

    let steps = changed(folder.release("1", &["code"], "").await);
    assert_eq!(steps, "1 path unpacked, 1 path removed, access restored, link restored");
    assert_eq!(folder.read("out/access").unwrap(), "mine");
    assert!(folder.path("out/link").is_symlink() && !folder.path("out/new").exists());
    assert_eq!(folder.copy(2, "new").unwrap(), "defaced");
}

#[tokio::test]
async fn nothing_is_replaced_if_no_copy_can_be_kept() {
    let folder = Folder::new();
    changed(folder.release("1", &["code", "db"], "db").await);
    fs::write(folder.path("out/db"), "orders").unwrap();
    fs::write(folder.path("archive"), "in the way of the copies").unwrap();

    folder.release("2", &["code", "db"], "").await.unwrap_err();
    assert_eq!(["out/code", "out/db"].map(|name| folder.read(name).unwrap()), ["1", "orders"]);
}

#[tokio::test]
async fn installation_in_use_gets_no_path_of_once() {
    for (present, has_installer) in [("out/code", false), ("out/data", true), ("out/other", true)] {
        let folder = Folder::new();
        fs::create_dir(folder.path("out")).unwrap();
        fs::write(folder.path(present), "old").unwrap();
        for _ in 0..2 {
            folder.release("1", &["code", "data", "setup/page"], "data setup/page").await.unwrap();
            assert_eq!(folder.path("out/setup/page").exists(), has_installer, "{present}");
        }
    }
}

#[tokio::test]
async fn pattern_without_a_match_causes_a_warning() {
    for (name, warning) in [("a/data/x", "doc in `exclude`"), ("a/doc/x", "data in `once`")] {
        let folder = Folder::new();
        let cx = folder.context();
        changed(folder.run_in(&tar_of(&[("a/x", Regular, ""), (name, Regular, "")]), &cx).await);
        assert!(cx.in_graph.warning().contains(warning), "{}", cx.in_graph.warning());
    }

    let fields = Fields::from([("exclude", Value::List(vec![text("/data")]))]);
    assert_eq!(KIND.warnings(&ResourceId::new(ARCHIVE, "/a"), &fields).len(), 1);
}

#[test]
fn download_needs_exactly_one_valid_digest() {
    let url = || ("url", text("http://127.0.0.1/a"));
    let digest = |field, digits| (field, text(&"0".repeat(digits)));
    assert_eq!(mistakes(ARCHIVE, "/a", &[url()]), ["sha256"]);
    assert_eq!(mistakes(ARCHIVE, "/a", &[url(), digest("sha512", 64)]), ["sha512"]);
    let both = [url(), digest("sha256", 64), digest("sha512", 128)];
    assert_eq!(mistakes(ARCHIVE, "/a", &both), ["sha512"]);
}

/// Starts a server that answers each request with the next archive, and returns its URL.
fn serve(archives: Vec<Vec<u8>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/newest", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (archive, stream) in archives.iter().zip(listener.incoming()) {
            let mut stream = stream.unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", archive.len()).unwrap();
            stream.write_all(archive).unwrap();
        }
    });
    url
}

#[tokio::test]
async fn last_three_releases_need_no_new_download() {
    let folder = Folder::new();
    let release = |version| tar_of(&[("version", Regular, version)]);
    let url = serve(["1", "2", "3", "4", "5"].map(release).into());
    let resource = |version| {
        let digest = hex::encode(Sha512::digest(release(version)));
        folder.resource(&[("url", text(&url)), ("sha512", text(&digest))])
    };
    for version in ["1", "2", "3", "4", "3", "2"] {
        changed(resource(version).run(&folder.context()).await);
        assert_eq!(folder.read("out/version").unwrap(), version);
    }

    let error = resource("1").run(&folder.context()).await.unwrap_err();
    assert!(error.contains("check `url` and `sha512`"), "{error}");
}
