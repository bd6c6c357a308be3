//! Packs an awkward tree with real programs, and compares the agent's result with that of `tar -x`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::kind::Context;
use crate::kind::test_run::{build_values, context};
use crate::names::ARCHIVE;
use quorate_base::spec::Value;

const SPARSE_BYTES: u64 = 1 << 20;

fn make_tree(tree: &Path) {
    let long = "long-".repeat(19);
    let deep = tree.join(&long).join(&long).join("ä ö");
    fs::create_dir_all(&deep).unwrap();
    fs::create_dir(tree.join("empty")).unwrap();
    fs::write(deep.join("line\nbreak"), "deep").unwrap();
    fs::write(tree.join(OsStr::from_bytes(b"caf\xe9")), "latin").unwrap();
    fs::write(tree.join("-nothing"), "").unwrap();
    fs::write(tree.join("file"), "text").unwrap();
    fs::hard_link(tree.join("file"), tree.join("twin")).unwrap();
    symlink(format!("{long}/{long}"), tree.join("far")).unwrap();
    symlink("file", tree.join("near")).unwrap();
    fs::hard_link(tree.join("near"), tree.join("near-twin")).unwrap();

    // So many parts need further blocks for their map, in each format.
    let sparse = File::create(tree.join("sparse")).unwrap();
    sparse.set_len(SPARSE_BYTES + 5).unwrap();
    for part in 1..60 {
        sparse.write_all_at(b"data", part << 14).unwrap();
    }
    File::create(tree.join("hole")).unwrap().set_len(SPARSE_BYTES).unwrap();
}

/// The mode, the time and the content of each path. A directory may lack an entry with its time.
fn describe(base: &Path) -> BTreeMap<PathBuf, (u32, i64, Vec<u8>)> {
    let mut all = BTreeMap::new();
    let mut directories = vec![base.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in directory.read_dir().unwrap() {
            let path = entry.unwrap().path();
            let found = path.symlink_metadata().unwrap();
            let (time, content) = if found.is_dir() {
                directories.push(path.clone());
                (0, Vec::new())
            } else if found.is_symlink() {
                (found.mtime(), path.read_link().unwrap().into_os_string().into_vec())
            } else {
                (found.mtime(), fs::read(&path).unwrap())
            };
            all.insert(path.strip_prefix(base).unwrap().to_owned(), (found.mode(), time, content));
        }
    }
    all
}

/// Runs `packer` with the arguments for a file or a pipe, and unpacks the archive in both ways.
async fn compare(packer: &str, is_piped: bool) -> Result<(), String> {
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name);
    make_tree(&path("tree"));

    // An old format leaves out what it cannot store, and then the packer exits with an error.
    let program = packer.split(' ').next().unwrap();
    let mut script = format!(
        "cd tree; {packer} -cf ../archive .; mkdir ../tar; {program} -C ../tar -xpf ../archive"
    );
    // bsdtar pads what it writes to a pipe, and cannot always read such an archive itself.
    if is_piped {
        script += &format!("; {packer} -cf - . | cat >../archive");
    }
    let packed = Command::new("sh").args(["-c", &script]).current_dir(&folder).output().unwrap();
    let expected = describe(&path("tar"));
    assert!(expected.len() > 5, "{packer}: {packed:?}");

    let fields = [("source", Value::Str(path("archive").display().to_string()))];
    let resource = build_values(ARCHIVE, path("out").to_str().unwrap(), &fields).unwrap();
    let cx = Context { state_dir: folder.path().into(), ..context() };
    resource.run(&cx).await?;
    assert!(describe(&path("out")) == expected, "{packer}, piped: {is_piped}");

    // A repair reads the archive in another way.
    fs::remove_file(path("out/sparse")).unwrap();
    resource.run(&cx).await?;
    assert!(describe(&path("out")) == expected, "{packer}, repaired");
    let has_holes = |name| path(name).metadata().unwrap().blocks() * 512 < SPARSE_BYTES / 2;
    assert!(has_holes("out/sparse") || !has_holes("tar/sparse"), "{packer}");
    Ok(())
}

#[tokio::test]
async fn each_format_of_gnu_tar_equals_its_own_result() {
    for options in [
        "--format=v7",
        "--format=ustar",
        "--format=oldgnu --sparse",
        "--format=gnu --sparse --gzip",
        "--format=posix --sparse --sparse-version=0.0",
        "--format=posix --sparse --sparse-version=0.1",
        "--format=posix --sparse --sparse-version=1.0",
        "--format=gnu --label=release",
        "--format=posix --label=release",
        "--format=gnu -g ../snapshot",
        "--format=posix -g ../snapshot",
        "-b 4096",
    ] {
        assert_eq!(compare(&format!("tar {options}"), false).await, Ok(()), "{options}");
    }
}

// tier: long
#[tokio::test]
#[ignore = "needs bsdtar"]
async fn each_output_of_bsdtar_is_unpacked_or_explained() {
    if Command::new("bsdtar").arg("--version").output().is_err() {
        return harness::skip("one test needs bsdtar");
    }
    for is_piped in [false, true] {
        for format in ["v7", "ustar", "gnutar", "pax", "paxr"] {
            for compression in ["", "--gzip", "--bzip2", "--xz", "--zstd"] {
                let packer = format!("bsdtar --format={format} {compression}");
                assert_eq!(compare(&packer, is_piped).await, Ok(()), "{packer}");
            }
        }
        for (option, name) in
            [("--lzma", "lzma"), ("--lzip", "lzip"), ("--lz4", "lz4"), ("-Z", "compress")]
        {
            let error = compare(&format!("bsdtar {option}"), is_piped).await.unwrap_err();
            assert!(error.contains(&format!("compressed with {name};")), "{error}");
        }
    }
}
