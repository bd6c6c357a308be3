//! Unpacks archives in a temporary folder.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, symlink};

use dice::Dice;
use tar::EntryType::{self, Fifo, Link, Regular, Symlink};

use super::*;
use crate::kind::test_run::{build_values, changed, context, would_change};
use quorate_base::spec::Value;

/// Each entry has a name, a type, and its content or target.
fn tar_of(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, form, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(*form);
        header.set_mode(0o4750);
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
fn releases() -> [Vec<u8>; 4] {
    let plain = tar_of(&[("./bin/run", Regular, "1"), ("app/run", Symlink, "bin/run")]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    let xz = include_bytes!("samples/app.tar.xz").to_vec();
    [plain, gzip.finish().unwrap(), xz, include_bytes!("samples/app.zip").to_vec()]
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

    /// Unpacks into `out`, without the first component and without `doc`.
    async fn run(&self, archive: &[u8], apply: bool) -> Result<Outcome, String> {
        fs::write(self.path("archive"), archive).unwrap();
        let fields = [
            ("source", Value::Str(self.path("archive").display().to_string())),
            ("strip_components", Value::Int(1)),
            ("exclude", Value::List(vec![Value::Str("doc/".to_owned())])),
            ("max_mb", Value::Int(1)),
        ];
        let resource = build_values(ARCHIVE, self.path("out").to_str().unwrap(), &fields).unwrap();
        resource.run(&Context { apply, state_dir: self.0.path().into(), ..context() }).await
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
        assert_eq!(changed(folder.run(&archive, true).await), "1 path unpacked");
        assert_eq!(folder.read("out/run").unwrap(), "1");
        assert_eq!(folder.path("out/run").metadata().unwrap().mode() & 0o7777, 0o750);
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
        (with(("a/x", Symlink, "../x")), "may lead outside"),
        (with(("a/x", Symlink, "/x")), "may lead outside"),
        (with(("a/x", Symlink, "here/..")), "may lead outside"),
        (with(("a/here/x", Regular, "")), "below a file or a link"),
        (with(("a/x", Link, "archive")), "that the archive lacks"),
        (with(("a/x", Fifo, "")), "a device or a pipe"),
        (with(("a/x", Regular, ""))[..1024].to_vec(), "ends too early"),
        (tar_of(&[("a/x", Regular, &large), ("a/y", Regular, &large)]), "`max_mb`"),
        (tar_of(&[("a/x", Regular, &large), ("a/y", Link, "a/x")]), "`max_mb`"),
        (tar_of(&[("x", Regular, "")]), "`strip_components`"),
        (b"<html>".to_vec(), "not a tar or zip archive"),
    ] {
        let folder = Folder::new();
        let error = folder.run(&archive, true).await.unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
        assert!(!folder.path("out").exists(), "{cause}");
    }
}

#[tokio::test]
async fn link_in_the_directory_is_not_followed() {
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
        let items = contents::list(&file, &Selection::default(), 1 << 20, &Default::default());
        for path in items.unwrap_or_default().keys() {
            assert!(path.is_relative() && path.iter().all(|name| name != ".."), "seed {seed}");
        }
    }
}
