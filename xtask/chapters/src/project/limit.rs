//! Keeps a book from reading or writing outside its repository. A cloned book chooses its paths
//! and its symbolic links, so each of them is resolved before it is used.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::document::source;

/// A directory that no path may leave. Its `.git` counts as outside, because that holds
/// credentials, and commands that git runs.
#[derive(Clone, Debug)]
pub struct Limit(pub(crate) PathBuf);

impl Limit {
    /// Returns `path` without links and `..`. The file need not exist.
    pub fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let full = resolved(path)?;
        let text = match full.strip_prefix(&self.0) {
            Ok(inner) if inner.iter().all(|part| part != ".git") => return Ok(full),
            Ok(_) => "leads into .git".to_owned(),
            Err(_) => format!("leads out of {}; copy the file there", self.0.display()),
        };
        Err(io::Error::other(text))
    }

    /// Reads a file. Rejects a pipe or a device, because reading it might never end.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let full = self.resolve(path)?;
        if !fs::metadata(&full)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        fs::read(full)
    }

    /// Like [`Self::read`], for text. A byte order mark selects the encoding, and is dropped.
    pub(crate) fn read_text(&self, path: &Path) -> io::Result<String> {
        let bytes = self.read(path)?;
        let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
        if is_malformed {
            let text = "the file is not in UTF-8; save it in that encoding";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(text.into_owned())
    }

    /// Replaces a file in one step, and keeps its mode.
    pub(crate) fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let full = self.resolve(path)?;
        let parent = self.resolve(full.parent().unwrap_or(&full))?;
        fs::create_dir_all(&parent)?;
        let usual = fs::Permissions::from_mode(0o666);
        let mut file = tempfile::Builder::new().permissions(usual).tempfile_in(parent)?;
        if let Ok(old) = fs::metadata(&full) {
            file.as_file().set_permissions(old.permissions())?;
        }
        file.write_all(bytes)?;
        file.persist(full)?;
        Ok(())
    }

    /// Checks a path that the user has named for a result. It may lie anywhere, but a link of the
    /// book must not lead it out of the limit.
    pub(crate) fn check_result(&self, path: &Path) -> anyhow::Result<()> {
        for link in std::path::absolute(path)?.ancestors() {
            let (Some(parent), Some(name)) = (link.parent(), link.file_name()) else { continue };
            let link = self.resolve(parent).map(|parent| parent.join(name));
            if let Some(link) = link.ok().filter(|link| link.is_symlink()) {
                let text = "is a link that leaves the repository; name its target instead";
                ensure!(self.resolve(&link).is_ok(), "{} {text}", link.display());
            }
        }
        Ok(())
    }

    /// Checks a file that mdBook reads, or a directory with all files below it.
    pub fn check_tree(&self, path: &Path) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        let mut left = vec![path.to_owned()];
        while let Some(path) = left.pop() {
            let full = self.resolve(&path).with_context(|| path.display().to_string())?;
            if !full.is_dir() {
                let is_regular = full.is_file() || !full.exists();
                ensure!(is_regular, "{} is not a regular file", path.display());
            } else if seen.insert(full.clone()) {
                for entry in fs::read_dir(full)? {
                    let entry = entry?;
                    // In a submodule, such as a theme, `.git` is only a file with a path.
                    if entry.file_name() != ".git" || !entry.file_type()?.is_file() {
                        left.push(entry.path());
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the directory of the chapters, and the links in its `SUMMARY.md`.
    pub fn check_sources(&self, src: &Path) -> anyhow::Result<()> {
        self.check_tree(src)?;
        let summary = self.read_text(&src.join("SUMMARY.md"))?;
        let links = source::links(&summary);
        links.iter().try_for_each(|link| check_downward("SUMMARY.md", Path::new(link)))
    }

    /// Checks the files that mdBook includes in a page in `folder`, directly or not.
    pub fn check_includes(&self, text: &str, folder: &Path) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        let mut left = vec![(text.to_owned(), folder.to_owned())];
        while let Some((text, folder)) = left.pop() {
            for (directive, target) in source::directives(&text) {
                // mdBook drops or changes lines of an included file, and could read another path.
                ensure!(!directive.contains('\n'), "write {directive:?} on one line");
                let file = folder.join(target);
                let bytes = match self.read(&file) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    read => read.with_context(|| format!("cannot include {target:?}"))?,
                };
                let folder = resolved(file.parent().unwrap_or(&folder))?;
                if seen.insert((resolved(&file)?, folder.clone())) {
                    left.push((String::from_utf8_lossy_owned(bytes), folder));
                }
            }
        }
        Ok(())
    }
}

/// Checks a path that also names a file of the built pages. `place` says where it is written.
pub fn check_downward(place: &str, path: &Path) -> anyhow::Result<()> {
    let is_name = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    ensure!(
        path.components().all(is_name),
        "{place}: {} leads out of the built pages; use a relative path without `..`",
        path.to_string_lossy().escape_debug()
    );
    Ok(())
}

/// Like [`fs::canonicalize`], but parts of the path may be missing.
pub(crate) fn resolved(path: &Path) -> io::Result<PathBuf> {
    let mut full = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        if part == Component::ParentDir {
            full.pop();
            continue;
        }
        full.push(part);
        if full.is_symlink() {
            full = fs::canonicalize(&full)?;
        }
    }
    Ok(full)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// A directory with the file `secret`, and beside it the limit `repo`.
    fn repository() -> (tempfile::TempDir, Limit) {
        let parent = tempfile::tempdir().unwrap();
        let repo = fs::canonicalize(parent.path()).unwrap().join("repo");
        fs::create_dir_all(repo.join(".git")).unwrap();
        fs::write(parent.path().join("secret"), "old").unwrap();
        (parent, Limit(repo))
    }

    #[test]
    fn links_are_followed_only_inside_the_limit() {
        let (parent, limit) = repository();
        let path = |name: &str| limit.0.join(name);
        fs::write(path("real"), "").unwrap();
        fs::set_permissions(path("real"), fs::Permissions::from_mode(0o640)).unwrap();
        for (link, to) in [("in", "real"), ("out", "../secret"), ("up", ".."), ("lost", "../new")] {
            symlink(to, path(link)).unwrap();
        }
        for name in ["out", "up/new", "lost", "none/../out", ".git/config"] {
            assert!(limit.write(&path(name), b"new").is_err(), "{name}");
            assert!(limit.read(&path(name)).is_err(), "{name}");
        }
        assert!(limit.check_result(&path("up/site")).is_err());
        assert!(limit.check_result(&path("../site")).is_ok());
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 2);
        limit.write(&path("in"), b"new").unwrap();
        assert_eq!(fs::read(path("real")).unwrap(), b"new");
        assert_eq!(fs::metadata(path("real")).unwrap().permissions().mode() & 0o777, 0o640);
    }

    #[test]
    fn includes_of_pipes_and_of_outside_files_are_rejected() {
        let (_parent, limit) = repository();
        nix::unistd::mkfifo(&limit.0.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::write(limit.0.join("nested"), "{{#title\n{{ #include ../secret}}").unwrap();
        fs::write(limit.0.join("loop"), "{{#include loop}}").unwrap();
        for (text, is_allowed) in [
            ("{{#include loop}} {{#include missing}} \\{{#include ../secret}}", true),
            ("a {{#rustdoc_include ../secret:1}}", false),
            ("{{#playground ../secret editable}}", false),
            ("{{#include nested:2}}", false),
            ("{{\nANCHOR: a\n#include loop}}", false),
            ("{{#include pipe}}", false),
        ] {
            assert_eq!(limit.check_includes(text, &limit.0).is_ok(), is_allowed, "{text}");
        }
    }
}
