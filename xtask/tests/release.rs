//! Tests `packaging/release publish` with a stand-in for `gh`. `machines::long` tests `build`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A folder with the files of both architectures in `files`, and a `gh` that records its call.
fn built() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("files")).unwrap();
    for program in ["quorate", "quorate-book"] {
        for (debian, linux) in [("amd64", "x86_64"), ("arm64", "aarch64")] {
            let package = format!("{program}_{VERSION}+1_{debian}.deb");
            let tarball = format!("{program}-{VERSION}+1-{linux}-linux.tar.gz");
            for name in [package, tarball] {
                fs::write(folder.path().join("files").join(&name), &name).unwrap();
            }
        }
    }

    let gh = folder.path().join("gh");
    fs::write(&gh, "#!/bin/sh\nprintf '%s\\n' \"$@\" >\"$0.arguments\"\ncat >\"$0.notes\"\n")
        .unwrap();
    fs::set_permissions(gh, fs::Permissions::from_mode(0o755)).unwrap();
    folder
}

fn publish(folder: &tempfile::TempDir, tag: &str) -> Output {
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new(lab::paths::root().join("packaging/release"));
    command.args(["publish", tag, "files"]).current_dir(folder).env("PATH", path);
    command.output().unwrap()
}

#[test]
fn release_has_eight_files_their_sums_and_its_notes() {
    let folder = built();
    let output = publish(&folder, &format!("v{VERSION}"));
    assert!(output.status.success(), "{output:?}");

    let mut check = Command::new("sha256sum");
    let checked = check.args(["--check", "SHA256SUMS"]).current_dir(folder.path().join("files"));
    let checked = String::from_utf8(checked.output().unwrap().stdout).unwrap();
    assert_eq!(checked.matches(": OK\n").count(), 8, "{checked}");

    let arguments = fs::read_to_string(folder.path().join("gh.arguments")).unwrap();
    assert!(arguments.starts_with(&format!("release\ncreate\nv{VERSION}\n")), "{arguments}");
    let uploads = arguments.lines().filter(|word| std::path::Path::new(word).is_file());
    assert_eq!(uploads.count(), 9, "{arguments}");

    let notes = fs::read_to_string(folder.path().join("gh.notes")).unwrap();
    let changelog = fs::read_to_string(lab::paths::root().join("CHANGELOG.md")).unwrap();
    assert!(changelog.contains(&format!("## {VERSION}\n{notes}## ")), "{notes}");
}

#[test]
fn wrong_tag_or_missing_file_publishes_nothing() {
    let folder = built();
    let missing = format!("files/quorate-book_{VERSION}+1_arm64.deb");
    fs::remove_file(folder.path().join(missing)).unwrap();
    for (tag, error) in [
        ("v0.0.1".to_owned(), "the tag v0.0.1 does not fit".to_owned()),
        (format!("v{VERSION}"), format!("has 0 files like quorate-book_{VERSION}+*_arm64.deb")),
    ] {
        let output = publish(&folder, &tag);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(&error), "{output:?}");
        assert!(!folder.path().join("gh.arguments").exists());
    }
}
