//! Finds the local files that a chapter's commands use. If one of them changes, the chapter has to
//! run again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::examples;
use crate::document::{Action, Chapter, Place, attributes};

/// Flags whose value is a file or folder that the command writes.
const WRITTEN: [&str; 5] = ["--out", "--junit", "--pictures", "--history", "--report"];

/// Returns each command argument that could name an input file. Considers only the chapter's `host`
/// blocks, which run on this machine. Skips files that an earlier command of the chapter wrote.
fn named(chapter: &Chapter) -> BTreeSet<String> {
    let (mut read, mut written) = (BTreeSet::new(), BTreeSet::new());
    for block in chapter.blocks.iter().filter(|block| block.place == Place::Host) {
        let Action::Console(console) = &block.action else { continue };
        for step in &console.steps {
            let words = attributes::split(&step.command).unwrap_or_default();
            if words.get(2).is_some_and(|verb| verb == "package") {
                read.insert("packaging".to_owned());
            }
            // Skip `cargo xtask` and the subcommand, so that `book`, for example, is not mistaken
            // for a folder.
            let words = words.get(3..).unwrap_or_default();
            // The arguments after `--` form a command that runs in a node, not on this machine.
            let words = words.split(|word| word == "--").next().unwrap_or_default();
            let copies = words.iter().any(|word| word == "cp");
            let before = std::iter::once("").chain(words.iter().map(String::as_str));
            for (at, (word, before)) in words.iter().zip(before).enumerate() {
                let target = copies && at + 1 == words.len();
                let flag = word.split_once('=').map_or(word.as_str(), |(flag, _)| flag);
                let writes = WRITTEN.contains(&before) || WRITTEN.contains(&flag);
                if target || before == "save" || writes {
                    written.insert(word.clone());
                    continue;
                }
                let value = word.split_once('=').map_or(word.as_str(), |(_, value)| value);
                if matches!(before, "--example" | "run") {
                    read.extend(examples::FOLDERS.map(|folder| format!("{folder}/{value}")));
                } else if !value.is_empty() && !written.contains(value) {
                    read.insert(value.to_owned());
                }
            }
        }
    }
    read
}

/// Digests of the files and folders that appear as arguments in a chapter's `host` blocks. Paths
/// are relative to `root`.
pub(crate) fn digests(chapter: &Chapter, root: &Path) -> BTreeMap<String, String> {
    let there = |path: String| {
        let mut digest = Sha256::new();
        add(&root.join(&path), &mut digest).ok()?;
        let digest = hex::encode(digest.finalize());
        Some((path, digest))
    };
    named(chapter).into_iter().filter_map(there).collect()
}

/// Hashes a file and its mode. For a folder, hashes all its files and their names. Skips device
/// files, because reading a device such as `/dev/zero` never ends.
fn add(path: &Path, digest: &mut Sha256) -> io::Result<()> {
    let about = fs::metadata(path)?;
    if !(about.is_dir() || about.is_file()) {
        return Ok(());
    }
    if about.is_file() {
        digest.update(about.len().to_le_bytes());
        digest.update((about.mode() & 0o7777).to_le_bytes());
        let mut reader = BufReader::with_capacity(1 << 16, fs::File::open(path)?);
        loop {
            let piece = reader.fill_buf()?;
            if piece.is_empty() {
                return Ok(());
            }
            digest.update(piece);
            let length = piece.len();
            reader.consume(length);
        }
    }
    let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
    entries.sort();
    // Follow symlinks, as `cluster cp` does. Skip a symlink that points to a parent folder, because
    // following it would cause endless recursion.
    let own = fs::canonicalize(path)?;
    let below = |entry: &&PathBuf| fs::canonicalize(entry).is_ok_and(|to| !own.starts_with(to));
    for entry in entries.iter().filter(below) {
        digest.update(entry.as_os_str().as_encoded_bytes());
        add(entry, digest)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;

    fn host(commands: &[&str]) -> Chapter {
        let commands: String =
            commands.iter().map(|one| format!("$ cargo xtask {one}\n")).collect();
        chapter(&format!("@run host id=a\n```console\n{commands}```\n")).expect("a chapter")
    }

    #[test]
    fn changed_program_for_the_nodes_changes_the_digest() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |path: &str, text: &str| {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            fs::write(path, text).expect("a file");
        };
        write("app", "one");
        write("etc/a.yaml", "one");
        write("examples/undo/site.yaml", "one");
        write("xtask/tests/examples/meta/site.yaml", "one");
        write("packaging/deb/postinst", "one");
        for (command, changed) in [
            ("package", "packaging/deb/postinst"),
            ("cluster cp app all:/usr/bin/app", "app"),
            ("cluster up --agent=app --nodes 1", "app"),
            ("cluster cp etc all:/etc/app", "etc/a.yaml"),
            ("cluster up --example undo", "examples/undo/site.yaml"),
            ("cluster up --example meta", "xtask/tests/examples/meta/site.yaml"),
        ] {
            let chapter = host(&[command]);
            let before = digests(&chapter, folder.path());
            assert_eq!(before.len(), 1, "{command}: {before:?}");
            // The new text has the same length as the old text, so the file size does not reveal
            // the change.
            write(changed, "two");
            assert_ne!(digests(&chapter, folder.path()), before, "{command}");
            write(changed, "one");
            assert_eq!(digests(&chapter, folder.path()), before, "{command}");
        }
    }

    #[test]
    fn files_written_by_the_chapter_are_not_inputs() {
        let chapter = host(&[
            "cluster cp h1:/root/token /tmp/token",
            "cluster cp /tmp/token all:/root/token",
            "cluster snapshot save /tmp/saved",
            "cluster snapshot restore /tmp/saved",
            "cluster snapshot restore /tmp/other",
            "chaos --history /tmp/history --report=/tmp/report",
            "cluster exec h1 -- dd if=/dev/zero of=/tmp/fill",
        ]);
        let named: Vec<String> =
            named(&chapter).into_iter().filter(|word| word.contains("/tmp")).collect();
        assert_eq!(named, ["/tmp/other"]);
    }
}
