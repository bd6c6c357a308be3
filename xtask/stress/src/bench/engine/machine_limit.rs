//! The baseline for the engine benchmarks. The baseline does only the work that no engine could
//! avoid, such as writing the files. It runs on one thread. The result table
//! shows the baseline in the column `limit`.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use super::workload;

/// Writes `n` files into a folder. Each is written under a temporary name and then renamed.
pub(super) fn write(folder: &Path, n: usize) -> anyhow::Result<Duration> {
    let files = files(n);
    let started = Instant::now();
    for (name, content) in &files {
        put(folder, name, content.as_bytes())?;
    }
    Ok(started.elapsed())
}

/// Generates the name and content of each file, before the measurement starts.
fn files(n: usize) -> Vec<(String, String)> {
    (0..n).map(|at| (workload::name(at), workload::content(at))).collect()
}

/// Gives the `n` files of a folder other content.
pub(super) fn outdate(folder: &Path, n: usize) -> anyhow::Result<()> {
    (0..n).try_for_each(|at| put(folder, &workload::name(at), format!("old {at}\n").as_bytes()))
}

/// Replaces `n` files so that a power loss leaves each one old or new. It compares each, writes
/// all under temporary names, syncs them with one call, and renames them.
pub(super) fn replace(folder: &Path, n: usize) -> anyhow::Result<Duration> {
    let files = files(n);
    let started = Instant::now();
    let mut drafts = Vec::new();
    for (name, content) in &files {
        if !is_right(&folder.join(name), content.as_bytes()) {
            drafts.push((draft(folder, name, content.as_bytes())?.0, name));
        }
    }
    nix::unistd::syncfs(File::open(folder)?).context("cannot sync the files to disk")?;
    for (beside, name) in drafts {
        fs::rename(beside, folder.join(name))?;
    }
    Ok(started.elapsed())
}

fn draft(folder: &Path, name: &str, content: &[u8]) -> anyhow::Result<(PathBuf, File)> {
    let beside = folder.join(format!(".{name}.tmp"));
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o644).open(&beside)?;
    file.write_all(content)?;
    Ok((beside, file))
}

/// Writes one file under a temporary name and renames it.
pub(super) fn put(folder: &Path, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let (beside, _) = draft(folder, name, content)?;
    fs::rename(beside, folder.join(name)).context("cannot rename")
}

/// Like [`put`], but syncs the content before it replaces a file.
pub(super) fn repair(folder: &Path, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let path = folder.join(name);
    if fs::read(&path).is_ok_and(|found| found == content) {
        return Ok(fs::set_permissions(path, Permissions::from_mode(0o644))?);
    }
    let (beside, file) = draft(folder, name, content)?;
    if path.exists() {
        file.sync_all()?;
    }
    drop(file);
    fs::rename(beside, path).context("cannot rename")
}

/// Measures how long it takes to check the content and mode of the `n` files in a folder.
pub(super) fn check(folder: &Path, n: usize) -> anyhow::Result<Duration> {
    let files = files(n);
    let started = Instant::now();
    let mut buffer = [0; 128];
    for (name, content) in &files {
        let mut file = File::open(folder.join(name))?;
        let mode = file.metadata()?.mode() & 0o7777;
        let read = file.read(&mut buffer)?;
        ensure!(buffer[..read] == *content.as_bytes(), "file {name} has the wrong content");
        ensure!(mode == 0o644, "file {name} has mode {mode:o}");
    }
    Ok(started.elapsed())
}

/// Checks that the folder contains exactly `n` files with the correct content and mode. This check
/// follows each timed run.
pub(super) fn verify(folder: &Path, n: usize) -> anyhow::Result<()> {
    let found = fs::read_dir(folder).context("cannot list the folder")?.count();
    if found != n {
        bail!("{} holds {found} files instead of {n}", folder.display());
    }
    check(folder, n).map(drop)
}

/// The ways to damage a file.
pub(super) const DAMAGES: [&str; 4] = ["unlink", "truncate", "chmod", "replace"];

/// Damages a file. `how` is one of [`DAMAGES`].
pub(super) fn damage(how: &str, folder: &Path, name: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    match how {
        "truncate" => drop(OpenOptions::new().write(true).truncate(true).open(path)?),
        "chmod" => fs::set_permissions(path, Permissions::from_mode(0o600))?,
        "replace" => put(folder, name, b"damage")?,
        _ => fs::remove_file(path)?,
    }
    Ok(())
}

/// Whether a file has this content and mode 0644.
pub(super) fn is_right(path: &Path, content: &[u8]) -> bool {
    let Ok(mut file) = File::open(path) else { return false };
    let mut found = Vec::with_capacity(content.len() + 1);
    let mode = file.metadata().map(|it| it.mode() & 0o7777);
    file.read_to_end(&mut found).is_ok() && found == content && mode.is_ok_and(|it| it == 0o644)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_files_are_verified_and_damage_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), 4).unwrap();
        verify(folder.path(), 4).unwrap();
        assert!(verify(folder.path(), 3).is_err(), "one file too many");
        for (at, how) in DAMAGES.into_iter().enumerate() {
            let (name, content) = (workload::name(at), workload::content(at));
            assert!(is_right(&folder.path().join(&name), content.as_bytes()), "{how}");
            damage(how, folder.path(), &name).unwrap();
            assert!(!is_right(&folder.path().join(&name), content.as_bytes()), "{how}");
        }
    }
}
