//! A file under a temporary name, which takes the place of another one in its directory.
//!
//! Creating every file with `O_TMPFILE` would halve the processor time. But programs that watch a
//! directory, such as dbus-daemon, would miss the inotify events that they wait for. So only large
//! copies use it, of which a crash would otherwise leave a part behind.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, openat, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, linkat, symlinkat, unlinkat};
use rustix::fs::{RenameFlags, renameat_with};

use super::names;
use super::sync::sync_file;

/// The maximum number of attempts to find an unused name.
const TRIES: usize = 16;

const READING: OFlag =
    OFlag::O_RDONLY.union(OFlag::O_NOFOLLOW).union(OFlag::O_NONBLOCK).union(OFlag::O_CLOEXEC);

/// A temporary file. It is removed if this value is dropped before [`Temporary::put`].
pub struct Temporary<'a> {
    dir: BorrowedFd<'a>,
    pub name: PathBuf,
    is_synced: bool,
    stays: bool,
}

impl<'a> Temporary<'a> {
    fn make<T>(
        dir: BorrowedFd<'a>,
        make: impl Fn(&Path) -> nix::Result<T>,
    ) -> io::Result<(Self, T)> {
        for _ in 0..TRIES {
            let name = names::fresh();
            match make(&name) {
                Ok(made) => {
                    return Ok((Temporary { dir, name, is_synced: false, stays: false }, made));
                }
                Err(Errno::EEXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Errno::EEXIST.into())
    }

    /// Creates an empty file with this mode.
    pub fn file(dir: BorrowedFd<'a>, mode: Mode) -> io::Result<(Self, File)> {
        let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        Self::make(dir, |name| openat(dir, name, flags, mode).map(File::from))
    }

    /// Creates a symbolic link. It has no content that could lag behind its name.
    pub fn link(dir: BorrowedFd<'a>, target: &Path) -> io::Result<Self> {
        let (mut link, ()) = Self::make(dir, |name| symlinkat(target, dir, name))?;
        link.is_synced = true;
        Ok(link)
    }

    /// Gives a temporary name to a file that was created with [`unnamed`].
    pub fn of(dir: BorrowedFd<'a>, file: &File) -> io::Result<Self> {
        let inode = format!("/proc/self/fd/{}", file.as_raw_fd());
        let follow = AtFlags::AT_SYMLINK_FOLLOW;
        Ok(Self::make(dir, |name| linkat(AT_FDCWD, &*inode, dir, name, follow))?.0)
    }

    /// Leaves the file to a batch, and returns its name.
    pub fn leave(mut self) -> PathBuf {
        self.stays = true;
        std::mem::take(&mut self.name)
    }

    /// Takes a file back from a batch, which has synced it.
    pub fn of_batch(dir: BorrowedFd<'a>, name: PathBuf) -> Self {
        Temporary { dir, name, is_synced: true, stays: false }
    }

    /// Waits until the content is on the disk. `file` is this file.
    pub fn sync(&mut self, file: &File) -> io::Result<()> {
        sync_file(file)?;
        self.is_synced = true;
        Ok(())
    }

    /// Renames the file to `name`. It replaces an existing entry only when its content is on the
    /// disk. If `name` is a mount point, a rename is impossible, so that is overwritten instead.
    pub fn put(mut self, name: &Path) -> io::Result<()> {
        if !self.is_synced {
            if renameat_with(self.dir, &self.name, self.dir, name, RenameFlags::NOREPLACE).is_ok() {
                self.stays = true;
                return Ok(());
            }
            match openat(self.dir, &self.name, READING, Mode::empty()) {
                Ok(file) => sync_file(&file.into())?,
                // Its mode may forbid even its owner to read.
                Err(Errno::EACCES) => nix::unistd::sync(),
                Err(error) => return Err(error.into()),
            }
        }
        match renameat(self.dir, &self.name, self.dir, name) {
            Err(Errno::EBUSY) => return self.write_over(name),
            moved => moved?,
        }
        self.stays = true;
        Ok(())
    }

    fn write_over(&self, name: &Path) -> io::Result<()> {
        let writing = OFlag::O_WRONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let open =
            |name: &Path, flags| openat(self.dir, name, flags, Mode::empty()).map(File::from);
        let busy = |_| io::Error::from(Errno::EBUSY);
        let mut new = open(&self.name, READING).map_err(busy)?;
        let mut old = open(name, writing)?;
        let (wanted, found) = (new.metadata()?, old.metadata()?);
        if !(wanted.is_file() && found.is_file()) {
            return Err(Errno::EBUSY.into());
        }
        if (found.uid(), found.gid()) != (wanted.uid(), wanted.gid()) {
            fchown(&old, Some(wanted.uid()), Some(wanted.gid()))?;
        }
        if found.mode() != wanted.mode() {
            old.set_permissions(wanted.permissions())?;
        }
        // Copy the content only after the owner and mode are set, because the content may be
        // secret.
        io::copy(&mut new, &mut old)?;
        old.set_len(wanted.len())?;
        // Unlike a rename, an overwrite is not atomic: a crash could leave a mix of old and new
        // content. So wait until the new content is on the disk.
        old.sync_all()
    }
}

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        if !self.stays
            && let Err(error) = unlinkat(self.dir, &self.name, UnlinkatFlags::NoRemoveDir)
        {
            tracing::debug!("cannot remove the temporary file {}: {error}", self.name.display());
        }
    }
}

/// Creates a file without a name, so that nothing remains if the agent is killed. `None` if the
/// file system does not support this.
pub fn unnamed(dir: BorrowedFd<'_>, mode: Mode) -> Option<File> {
    let flags = OFlag::O_TMPFILE | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
    openat(dir, ".", flags, mode).map(File::from).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn file_takes_a_free_or_a_used_name_and_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let dir = File::open(folder.path()).unwrap();
        for content in ["new", "replaced"] {
            let (temporary, mut file) = Temporary::file(dir.as_fd(), Mode::S_IRWXU).unwrap();
            file.write_all(content.as_bytes()).unwrap();
            temporary.put(Path::new("f")).unwrap();
            drop(Temporary::file(dir.as_fd(), Mode::S_IRWXU).unwrap());
            assert_eq!(std::fs::read_to_string(folder.path().join("f")).unwrap(), content);
            assert_eq!(folder.path().read_dir().unwrap().count(), 1);
        }
    }
}
