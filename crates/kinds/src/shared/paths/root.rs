//! Accesses the entries below an open directory by their relative paths.
//!
//! Symbolic links below the directory are never followed, even if they are created during a run.
//! Each part of a path is opened relative to its parent directory. This module never removes an
//! entry that is on a different file system than the open directory.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2};
use nix::sys::stat::{Mode, fstat};
use tokio_util::sync::CancellationToken;

use super::entry::{DirEntry, EntryKind};
use quorate_base::disk::{TEMPORARY, is_leftover};
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::directory::{self, passage, removes_leftovers};

/// The limit on the number of entries in a directory tree. Each entry needs memory during a run.
pub(crate) const ENTRIES_MAX: usize = 1_000_000;

/// An open directory. The handle stays valid even if the directory is moved.
pub(crate) struct Root {
    top: OwnedFd,
    /// The device number of the directory's file system.
    pub(crate) device: u64,
    /// Caches the handle of the most recently used directory. Entries are visited in sorted order,
    /// so the next entry is usually in the same directory.
    last: Option<(PathBuf, OwnedFd)>,
    /// If true, an attempt to enter a mount point fails. A bind mount from the same file system
    /// also counts as a mount point.
    stay: bool,
}

impl Root {
    /// Opens a directory only for reading. A symbolic link in the path is followed only if no other
    /// user could have created the link.
    pub(crate) fn source(path: &Path) -> io::Result<Self> {
        Root::of(directory::directory(path)?)
    }

    /// Creates a `Root` from the handle of a directory that is already open.
    pub(crate) fn of(top: OwnedFd) -> io::Result<Self> {
        let device = fstat(&top)?.st_dev;
        Ok(Root { top, device, last: None, stay: false })
    }

    /// The entry at `path`. An empty path is an error.
    pub(crate) fn at<'a>(&'a mut self, path: &'a Path) -> io::Result<DirEntry<'a>> {
        let name = path.file_name().ok_or_else(|| io::Error::from(ErrorKind::InvalidInput))?;
        let parent = path.parent().unwrap_or(Path::new(""));
        Ok(DirEntry::within(self.directory(parent)?, Path::new(name)))
    }

    /// Like [`Root::names`], in a directory that the agent writes. Its leftovers are removed.
    pub(crate) fn managed_names(&mut self, path: &Path) -> io::Result<Vec<OsString>> {
        let mut names = self.all_names(path)?;
        for name in names.extract_if(.., |it| it.as_bytes().starts_with(TEMPORARY.as_bytes())) {
            if removes_leftovers() && is_leftover(&name) {
                drop(self.at(&path.join(name))?.remove_file());
            }
        }
        Ok(names)
    }

    /// The names in a directory, without the agent's own temporary files.
    pub(crate) fn names(&mut self, path: &Path) -> io::Result<Vec<OsString>> {
        let mut names = self.all_names(path)?;
        names.retain(|name| !name.as_bytes().starts_with(TEMPORARY.as_bytes()));
        Ok(names)
    }

    /// Removes a directory with all its content. If there is a mount point below the directory,
    /// this function fails and removes nothing. To limit memory use, this function keeps directory
    /// listings only for the current directory and its parents.
    pub(crate) fn remove_tree(
        &mut self,
        path: &Path,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        self.forget();
        self.stay = true;
        let done = self.sweep(path, false, cancel).and_then(|()| self.sweep(path, true, cancel));
        self.stay = false;
        self.forget();
        done
    }

    /// Visits all entries below a directory, deepest first. If `remove` is set, removes the entries
    /// and the directory.
    fn sweep(&mut self, path: &Path, remove: bool, cancel: &CancellationToken) -> io::Result<()> {
        let mut open = vec![(path.to_path_buf(), self.all_names(path)?.into_iter())];
        while let Some((directory, names)) = open.last_mut() {
            fail_if_cancelled(cancel)?;
            let Some(name) = names.next() else {
                if remove {
                    gone_is_fine(self.at(directory)?.remove_directory())?;
                }
                open.pop();
                continue;
            };
            let entry = directory.join(name);
            match self.at(&entry)?.look()? {
                Some(seen) if seen.identity.0 != self.device => return Err(Errno::EBUSY.into()),
                Some(seen) if seen.sort == EntryKind::Directory => {
                    let names = self.all_names(&entry)?.into_iter();
                    open.push((entry, names));
                }
                Some(_) if remove => gone_is_fine(self.at(&entry)?.remove_file())?,
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    /// Whether this directory is a mount point. A bind mount from the same file system counts, too.
    pub(crate) fn is_mount(&mut self, path: &Path) -> io::Result<bool> {
        let name = path.file_name().ok_or_else(|| io::Error::from(ErrorKind::InvalidInput))?;
        let dir = self.directory(path.parent().unwrap_or(Path::new("")))?;
        match enter(dir, name, true) {
            Err(Errno::EBUSY) => Ok(true),
            entered => Ok(entered.map(|_| false)?),
        }
    }

    /// The names in a directory, including the agent's own temporary files. To remove a directory,
    /// the caller must remove those files, too.
    pub(crate) fn all_names(&mut self, path: &Path) -> io::Result<Vec<OsString>> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let handle = openat(self.directory(path)?, ".", flags, Mode::empty())?;
        let names: nix::Result<Vec<OsString>> = Dir::from_fd(handle)?
            .iter()
            .map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()))
            .collect();
        Ok(names?.into_iter().filter(|name| name != "." && name != "..").collect())
    }

    /// Drops the cached directory handle, because that directory may have been removed or replaced.
    pub(crate) fn forget(&mut self) {
        self.last = None;
    }

    fn directory(&mut self, path: &Path) -> io::Result<BorrowedFd<'_>> {
        if path.is_empty() {
            return Ok(self.top.as_fd());
        }
        if !matches!(&self.last, Some((last, _)) if last == path) {
            let handle = self.descend(path)?;
            self.last = Some((path.to_path_buf(), handle));
        }
        Ok(self.last.as_ref().map_or(self.top.as_fd(), |(_, handle)| handle.as_fd()))
    }

    fn descend(&self, path: &Path) -> io::Result<OwnedFd> {
        // One call usually does it. If it fails, the walk finds the cause.
        let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS;
        let how = OpenHow::new().flags(passage()).resolve(resolve);
        if !self.stay
            && let Ok(handle) = openat2(&self.top, path, how)
        {
            return Ok(handle);
        }

        let mut here: Option<OwnedFd> = None;
        let mut rest = path;
        if let Some((last, handle)) = &self.last
            && let Ok(below) = path.strip_prefix(last)
        {
            here = Some(handle.try_clone()?);
            rest = below;
        }
        for part in rest.components() {
            let Component::Normal(name) = part else {
                return Err(ErrorKind::InvalidInput.into());
            };
            let dir = here.as_ref().map_or(self.top.as_fd(), |handle| handle.as_fd());
            here = Some(enter(dir, name, self.stay)?);
        }
        here.ok_or_else(|| ErrorKind::InvalidInput.into())
    }
}

/// Opens a directory with `O_PATH`. If `stay` is true and the directory is a mount point, the call
/// fails with `EBUSY`.
fn enter(dir: BorrowedFd<'_>, name: &OsStr, stay: bool) -> nix::Result<OwnedFd> {
    let flags = passage() | OFlag::O_NOFOLLOW;
    if !stay {
        return openat(dir, name, flags, Mode::empty());
    }
    let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_XDEV);
    match openat2(dir, name, how) {
        Err(Errno::EXDEV) => Err(Errno::EBUSY),
        // Fall back if `openat2` is unavailable. Kernels before Linux 5.6 lack the call, and some
        // container runtimes forbid it.
        Err(Errno::ENOSYS | Errno::EPERM) => enter_same_mount(dir, name),
        entered => entered,
    }
}

/// Opens a directory without `openat2`. Fails with `EBUSY` if the directory is a mount point.
/// Detecting a mount point needs `/proc`. If `/proc` is missing, a mount point is opened like any
/// other directory.
fn enter_same_mount(dir: BorrowedFd<'_>, name: &OsStr) -> nix::Result<OwnedFd> {
    let entered = openat(dir, name, passage() | OFlag::O_NOFOLLOW, Mode::empty())?;
    match mount_id(dir)? == mount_id(entered.as_fd())? {
        true => Ok(entered),
        false => Err(Errno::EBUSY),
    }
}

/// Returns the ID of the mount that contains an open file, or `None` if `/proc` is not mounted.
fn mount_id(file: BorrowedFd<'_>) -> nix::Result<Option<u64>> {
    let info = match std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())) {
        Ok(info) => info,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.raw_os_error().map_or(Errno::EIO, Errno::from_raw)),
    };
    Ok(info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok()))
}

fn gone_is_fine(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_on_the_way_down_are_not_followed_even_if_made_late() {
        let dir = tempfile::tempdir().unwrap();
        let (top, out) = (dir.path().join("top"), dir.path().join("out"));
        fs::create_dir_all(top.join("sub/deep")).unwrap();
        fs::create_dir(&out).unwrap();
        fs::write(out.join("f"), "untouched").unwrap();
        let mut root = Root::source(&top).unwrap();
        let ours = Path::new("sub/f");
        root.at(ours)
            .unwrap()
            .make_file(quorate_machine::permissions::Ids::default(), None)
            .unwrap();
        fs::rename(top.join("sub"), dir.path().join("moved")).unwrap();
        symlink(&out, top.join("sub")).unwrap();
        // The cached handle still refers to the moved directory.
        root.at(ours).unwrap().remove_file().unwrap();
        assert!(!dir.path().join("moved/f").exists());
        root.forget();
        for path in ["sub/f", "sub/deep/f"] {
            let refused = root.at(Path::new(path)).unwrap_err();
            assert_eq!(refused.raw_os_error(), Some(Errno::ENOTDIR as i32), "{path}");
        }
        assert!(root.names(Path::new("sub")).is_err());
        assert!(root.remove_tree(Path::new("sub"), &CancellationToken::new()).is_err());
        assert_eq!(fs::read_to_string(out.join("f")).unwrap(), "untouched");
        for path in ["../out/f", "/etc/f", "."] {
            assert!(root.at(Path::new(path)).is_err(), "{path} leads outside");
        }
    }

    #[test]
    fn cancelled_removal_stops_and_a_deep_tree_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut root = Root::source(dir.path()).unwrap();
        let mut deep = dir.path().join("d");
        for _ in 0..200 {
            deep.push("e");
        }
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("f"), "").unwrap();
        let cancel = CancellationToken::new();
        cancel.cancel();
        assert!(root.remove_tree(Path::new("d"), &cancel).is_err());
        assert!(deep.join("f").exists());
        root.remove_tree(Path::new("d"), &CancellationToken::new()).unwrap();
        assert!(!dir.path().join("d").exists());
    }

    /// The test below creates a bind mount and starts a copy of itself as a child process. This
    /// environment variable tells the child process which directory contains the mount.
    const BOUND: &str = "QUORATE_TEST_BOUND";

    /// This test needs the permission to mount. It creates its bind mount in a separate mount
    /// namespace.
    #[test]
    #[ignore = "needs root"]
    fn bind_mount_is_not_removed() {
        if let Some(dir) = std::env::var_os(BOUND).map(PathBuf::from) {
            let mut root = Root::source(&dir).unwrap();
            assert!(root.is_mount(Path::new("d/bound")).unwrap());
            assert!(!root.is_mount(Path::new("d")).unwrap());
            let parent = enter_same_mount(root.top.as_fd(), OsStr::new("d")).unwrap();
            let bound = enter_same_mount(parent.as_fd(), OsStr::new("bound"));
            assert_eq!(bound.unwrap_err(), Errno::EBUSY, "without openat2");
            for path in ["d", "d/bound"] {
                let refused = root.remove_tree(Path::new(path), &CancellationToken::new());
                let code = refused.unwrap_err().raw_os_error();
                assert_eq!(code, Some(Errno::EBUSY as i32), "{path}");
            }
            assert!(dir.join("d/other").exists(), "all or nothing");
            return;
        }
        let trial = std::process::Command::new("unshare").args(["--mount", "true"]).output();
        if !trial.is_ok_and(|trial| trial.status.success()) {
            return harness::skip("one test needs the right to mount");
        }
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("d/bound")).unwrap();
        fs::create_dir(dir.path().join("precious")).unwrap();
        fs::write(dir.path().join("precious/f"), "untouched").unwrap();
        fs::write(dir.path().join("d/other"), "").unwrap();
        let script = "mount --bind precious d/bound && exec \"$0\" --ignored --exact \"$1\"";
        let name = std::thread::current().name().unwrap().to_owned();
        let mut run = std::process::Command::new("unshare");
        run.args(["--mount", "sh", "-c", script]).arg(std::env::current_exe().unwrap()).arg(name);
        let done = run.current_dir(dir.path()).env(BOUND, dir.path()).output().unwrap();
        let said = String::from_utf8_lossy(&done.stdout);
        assert!(said.contains("ok. 1 passed"), "{said}{}", String::from_utf8_lossy(&done.stderr));
        assert_eq!(fs::read_to_string(dir.path().join("precious/f")).unwrap(), "untouched");
    }
}
