//! Reads the directory of the project that the header key `directory` gives to the nodes.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::{Project, git, inputs};
use crate::document::{Chapter, digest, printable, sum};
use lab::FileEntry;

/// Each node gets a copy, which passes through memory.
const MEBIBYTES_MAX: u64 = 256;

/// The files and directories that the nodes get. Their paths start at the home directory.
pub(crate) fn entries(project: &Project, chapter: &Chapter) -> anyhow::Result<Vec<FileEntry>> {
    let all = copied_files(project, chapter)?.into_iter().map(|(_, entry)| entry);
    // The home directory is there already.
    Ok(all.filter(|entry| !entry.path.is_empty()).collect())
}

/// The [`entries`] and the directory itself, each with its path on this machine.
pub(crate) fn copied_files(
    project: &Project,
    chapter: &Chapter,
) -> anyhow::Result<Vec<(PathBuf, FileEntry)>> {
    let machines = chapter.header.machines.as_ref();
    let Some(written) = machines.and_then(|machines| machines.directory.as_ref()) else {
        return Ok(Vec::new());
    };

    // As with `cp -r`, a path that ends with dots stands for its content.
    let name = written.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let start = if matches!(name, "" | "." | "..") { String::new() } else { format!("{name}/") };

    let mut copy = DirectoryCopy {
        project,
        entries: Vec::new(),
        bytes: 0,
        ignored: BTreeSet::new(),
        parents: Vec::new(),
    };
    copy.add_directory(&inputs::locate(project, chapter, written), &start).map_err(|why| {
        let at = chapter.source.at(0);
        anyhow::anyhow!(printable(&format!("{at}: cannot copy the directory {written}: {why:#}")))
    })?;
    Ok(copy.entries)
}

/// A digest of the [`entries`]. `None` if there are none.
pub(crate) fn fingerprint(project: &Project, chapter: &Chapter) -> Option<String> {
    let entries = entries(project, chapter).ok().filter(|entries| !entries.is_empty())?;
    let line = |entry: &FileEntry| format!("{} {} {}", entry.mode, sum(&entry.bytes), entry.path);
    Some(digest(&Vec::from_iter(entries.iter().map(line))))
}

struct DirectoryCopy<'a> {
    project: &'a Project,
    entries: Vec<(PathBuf, FileEntry)>,
    bytes: u64,
    /// What git ignores. A reader's clone lacks these files, and they may be large or secret.
    ignored: BTreeSet<PathBuf>,
    /// The directories that are being read. A link to one of them would never end.
    parents: Vec<PathBuf>,
}

impl DirectoryCopy<'_> {
    /// Adds the content of a directory. `to` is empty, or ends with a slash.
    fn add_directory(&mut self, path: &Path, to: &str) -> anyhow::Result<()> {
        let full = self.project.limit.resolve(path)?;
        if self.parents.contains(&full) {
            return Ok(());
        }
        let mut names = Vec::new();
        for entry in fs::read_dir(&full)? {
            let name = entry?.file_name().into_string();
            names.push(name.map_err(|name| anyhow::anyhow!("{} is not UTF-8", name.display()))?);
        }
        names.sort();

        if self.parents.is_empty() {
            self.ignored = git::ignored(self.project, &full);
        }
        names.retain(|name| name != ".git" && !self.ignored.contains(&full.join(name)));

        let entry = FileEntry { path: to.to_owned(), bytes: Vec::new(), mode: 0o755 };
        self.entries.push((full.clone(), entry));
        self.parents.push(full.clone());
        for name in names {
            let path = full.join(&name);
            let added = match path.is_dir() {
                true => self.add_directory(&path, &format!("{to}{name}/")),
                false => self.add_file(&path, format!("{to}{name}")),
            };
            added.context(name)?;
        }
        self.parents.pop();
        Ok(())
    }

    fn add_file(&mut self, path: &Path, to: String) -> anyhow::Result<()> {
        let metadata = fs::metadata(self.project.limit.resolve(path)?)?;
        self.bytes += metadata.len();
        ensure!(
            self.bytes <= MEBIBYTES_MAX << 20,
            "with this file, it has over {MEBIBYTES_MAX} MiB; name a smaller directory"
        );

        // Like git, this keeps only whether a file is a program.
        let mode = if metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 };
        let entry = FileEntry { path: to, bytes: self.project.limit.read(path)?, mode };
        self.entries.push((path.to_owned(), entry));
        Ok(())
    }
}
