//! Confines a collected resource to the directory that its collect rule allows. The resource's path
//! comes from another host, so the path is not trusted.
//!
//! A symbolic link cannot lead out of the allowed directory, even if the link is created during a
//! run. The path is opened one component at a time, and each directory on the way stays open. A
//! `..` in a link's target goes back to the parent directory. Opening the path fails if that parent
//! is outside the allowed directory.
//!
//! The kernel's `RESOLVE_BENEATH` alone would not do, because it also rejects harmless absolute
//! links, such as `/srv/current -> /srv/releases/5`.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2};
use nix::sys::stat::Mode;
use thiserror::Error;

use super::directory::{self, LINKS_MAX, link_at, parts, passage};

/// A path, and optionally a directory that the path must stay inside. Both are normalized and
/// absolute.
#[derive(Clone, Copy, Debug)]
pub struct ConfinedPath<'a> {
    pub path: &'a Path,
    pub within: Option<&'a Path>,
}

impl<'a> From<&'a Path> for ConfinedPath<'a> {
    fn from(path: &'a Path) -> Self {
        ConfinedPath { path, within: None }
    }
}

impl<'a> From<&'a PathBuf> for ConfinedPath<'a> {
    fn from(path: &'a PathBuf) -> Self {
        ConfinedPath::from(path.as_path())
    }
}

/// The error for a path that leads out of the directory that its collect rule allows.
#[derive(Debug, Error)]
#[error("{what} outside the collect rule's directory {within}/ (XC04); {remedy}")]
struct Outside {
    within: String,
    /// The start of the error message: "the path leads" or "the symbolic link PATH leads".
    what: String,
    remedy: &'static str,
}

impl ConfinedPath<'_> {
    /// Opens `directory`, an ancestor of `self.path`. Returns an `O_PATH` handle for calls such as
    /// `openat`.
    pub fn directory(&self, directory: &Path) -> io::Result<OwnedFd> {
        let Some(within) = self.within else { return directory::directory(directory) };
        if !self.path.starts_with(within) {
            return Err(outside(within, None));
        }
        match directory.strip_prefix(within) {
            Ok(rest) => beneath(directory::directory(within)?, within, rest),
            // Here, `directory` is above the allowed directory (`within`). The exporting host
            // cannot choose that part of the path, so open `directory` without confinement.
            Err(_) if within.starts_with(directory) => directory::directory(directory),
            Err(_) => Err(outside(within, None)),
        }
    }
}

fn outside(within: &Path, link: Option<&Path>) -> io::Error {
    let (what, remedy) = match link {
        Some(link) => (
            format!("the symbolic link {} leads", link.display()),
            "remove the link, or change `within` in the rule",
        ),
        None => ("the path leads".to_owned(), "change the path, or change the rule's `within`"),
    };
    io::Error::other(Outside { within: within.display().to_string(), what, remedy })
}

/// Opens a directory below `base`. For nearly all paths, a single `openat2` call is enough. That
/// call fails if the path contains a symbolic link, or if the kernel lacks `openat2`. The function
/// then opens the parts of the path one by one.
fn beneath(base: OwnedFd, within: &Path, rest: &Path) -> io::Result<OwnedFd> {
    if rest.is_empty() {
        return Ok(base);
    }
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS;
    match openat2(&base, rest, OpenHow::new().flags(passage()).resolve(resolve)) {
        Ok(handle) => Ok(handle),
        // Fall back to opening the parts of the path one by one. These errors mean that the path
        // contains a link, that a directory was renamed during the call, or that `openat2` is
        // unavailable.
        Err(Errno::ELOOP | Errno::EXDEV | Errno::EAGAIN | Errno::ENOSYS | Errno::EPERM) => {
            walk(base, within, rest)
        }
        Err(error) => Err(error.into()),
    }
}

/// Opens the parts of the path one by one. Follows a link only if its target is inside `within` and
/// the link is trusted. The module [`directory`] defines which links are trusted.
fn walk(base: OwnedFd, within: &Path, rest: &Path) -> io::Result<OwnedFd> {
    let mut passed: Vec<(OsString, OwnedFd)> = Vec::new();
    let mut todo = parts(rest);
    let mut links = 0;
    // The link that was followed last, for the error message.
    let mut last: Option<PathBuf> = None;
    while let Some(part) = todo.pop_front() {
        if part == ".." {
            if passed.pop().is_none() {
                return Err(outside(within, last.as_deref()));
            }
            continue;
        }
        let here = passed.last().map_or(base.as_fd(), |(_, handle)| handle.as_fd());
        let shown: PathBuf = [within.as_os_str()]
            .into_iter()
            .chain(passed.iter().map(|(name, _)| &**name))
            .collect();
        let Some(target) = link_at(here, &part, &shown)? else {
            let flags = passage() | OFlag::O_NOFOLLOW;
            let handle = openat(here, part.as_os_str(), flags, Mode::empty())?;
            passed.push((part, handle));
            continue;
        };
        links += 1;
        if links > LINKS_MAX {
            return Err(Errno::ELOOP.into());
        }
        let link = shown.join(&part);
        let mut inner = if target.is_absolute() {
            let Ok(inner) = target.strip_prefix(within) else {
                return Err(outside(within, Some(&link)));
            };
            passed.clear();
            parts(inner)
        } else {
            parts(&target)
        };
        inner.append(&mut todo);
        todo = inner;
        last = Some(link);
    }
    Ok(passed.pop().map_or(base, |(_, handle)| handle))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use nix::sys::stat::fstat;

    use super::*;

    fn number(handle: &OwnedFd) -> (u64, u64) {
        let found = fstat(handle).unwrap();
        (found.st_dev, found.st_ino)
    }

    #[test]
    fn inner_links_are_followed_and_outer_links_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        let srv = top.join("srv");
        fs::create_dir_all(srv.join("real/deep")).unwrap();
        fs::create_dir(top.join("out")).unwrap();
        symlink("real", srv.join("relative")).unwrap();
        symlink(srv.join("real/deep"), srv.join("absolute")).unwrap();
        symlink("../../relative/deep/..", srv.join("real/deep/round")).unwrap();
        symlink("../out", srv.join("up")).unwrap();
        symlink(top.join("out"), srv.join("away")).unwrap();
        symlink(srv.join("../out"), srv.join("real/sly")).unwrap();
        symlink("../../srv/real", srv.join("real/back")).unwrap();
        symlink("loop", srv.join("loop")).unwrap();
        let open = |name: &str| {
            let (path, within) = (srv.join(name).join("f"), Some(srv.as_path()));
            ConfinedPath { path: &path, within }.directory(&srv.join(name))
        };
        for (name, real) in [
            ("", ""),
            ("real/deep", "real/deep"),
            ("relative", "real"),
            ("absolute", "real/deep"),
            ("absolute/round", "real"),
        ] {
            let real = number(&directory::directory(&srv.join(real)).unwrap());
            assert_eq!(number(&open(name).unwrap()), real, "{name}");
        }
        for name in ["up", "away", "real/sly", "relative/sly", "real/back"] {
            let error = open(name).unwrap_err().to_string();
            let shown = srv.display();
            let start = format!("the symbolic link {shown}/");
            let end = format!(" leads outside the collect rule's directory {shown}/ (XC04); ");
            assert!(error.starts_with(&start) && error.contains(&end), "{name}: {error}");
        }
        for (name, code) in [("loop", Errno::ELOOP), ("none", Errno::ENOENT)] {
            assert_eq!(open(name).unwrap_err().raw_os_error(), Some(code as i32), "{name}");
        }
    }

    #[test]
    fn only_paths_in_the_permitted_directory_are_opened() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        fs::create_dir_all(top.join("real/in")).unwrap();
        symlink("real", top.join("srv")).unwrap();
        let (path, srv) = (top.join("srv/in/f"), top.join("srv"));
        let at = ConfinedPath { path: &path, within: Some(&srv) };
        let real = number(&directory::directory(&top.join("real/in")).unwrap());
        assert_eq!(number(&at.directory(&top.join("srv/in")).unwrap()), real);
        assert!(at.directory(&top).is_ok(), "needed to create the directory");
        let refused = at.directory(&top.join("real")).unwrap_err().to_string();
        assert!(refused.contains("leads outside"), "{refused}");
    }
}
