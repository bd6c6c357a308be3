//! Waits until changes are on the disk. A few files are synced one by one, because a sync of their
//! file system also waits for the writes of other programs. Many files share one such sync.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fstat};
use nix::unistd::syncfs;

/// Up to this many files and directories are synced one by one.
const FEW: usize = 32;

/// The records that must be on the disk before the next change that they describe.
pub static RECORDS: Unsynced = Unsynced::new();
/// The changes that must be on the disk before the next record that says so.
pub static CHANGES: Unsynced = Unsynced::new();

/// What a sync has to cover.
#[derive(Debug, Default)]
pub struct Places {
    paths: BTreeSet<PathBuf>,
    /// Directories that stand for their whole file system.
    trees: BTreeSet<PathBuf>,
}

impl Places {
    /// Adds the content and the attributes of a file, or the names in a directory.
    pub fn add_content(&mut self, path: &Path) {
        if !self.paths.contains(path) {
            self.paths.insert(path.to_owned());
        }
    }

    /// Adds a path with its name, or its removal.
    pub fn add_entry(&mut self, path: &Path) {
        self.add_content(path);
        self.add_content(path.parent().unwrap_or(path));
    }

    /// Adds all that is below a directory, apart from other file systems.
    pub fn add_tree(&mut self, directory: &Path) {
        self.trees.insert(directory.to_owned());
    }

    /// Waits until all places are on the disk.
    pub fn sync(&self) -> io::Result<()> {
        let mut whole: BTreeSet<&Path> = self.trees.iter().map(PathBuf::as_path).collect();
        for path in &self.paths {
            if self.paths.len() > FEW || !sync_one(path)? {
                whole.insert(path.parent().unwrap_or(path));
            }
        }

        let mut file_systems = FileSystems::default();
        for directory in whole {
            match file_systems.sync(directory) {
                // A user's agent may be allowed to write where it cannot read.
                Err(Errno::EACCES) => {
                    nix::unistd::sync();
                    return Ok(());
                }
                synced => synced?,
            }
        }
        Ok(())
    }
}

/// Whether the error says that the path was removed. FUSE and NFS say so even for an open handle.
fn is_removed(error: Errno) -> bool {
    matches!(error, Errno::ENOENT | Errno::ENOTDIR | Errno::ESTALE)
}

/// Syncs a file or a directory. Returns false if only a sync of its file system can do that.
///
/// Another user may have put anything at the path. So this follows no link, and opens no device.
fn sync_one(path: &Path) -> io::Result<bool> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let found = open(path, flags, Mode::empty()).map(File::from);
    let sync_parent = || path.parent().map_or(Ok(true), sync_one);
    let handle = match found {
        Ok(handle) if handle.metadata().is_ok_and(|it| it.is_file() || it.is_dir()) => handle,
        Ok(_) if path.is_dir() => return Ok(false),
        // A link and a removal are part of their directory.
        Ok(_) => return sync_parent(),
        Err(error) if is_removed(error) => return sync_parent(),
        Err(_) => return Ok(false),
    };
    let Ok(file) = File::open(format!("/proc/self/fd/{}", handle.as_raw_fd())) else {
        return Ok(false);
    };
    match sync_file(&file) {
        Err(error) if error.raw_os_error().map(Errno::from_raw).is_some_and(is_removed) => {
            sync_parent()
        }
        synced => synced.map(|()| true),
    }
}

/// A file system that cannot sync, such as `/proc`, has nothing to wait for.
pub(super) fn sync_file(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

/// Syncs whole file systems, each at most once.
#[derive(Debug, Default)]
pub struct FileSystems {
    synced_devices: BTreeSet<u64>,
}

impl FileSystems {
    /// Syncs the file system of a directory, or that of its nearest ancestor if it was removed.
    pub fn sync(&mut self, directory: &Path) -> nix::Result<()> {
        for ancestor in directory.ancestors() {
            match self.sync_at(ancestor) {
                Err(error) if is_removed(error) => {}
                synced => return synced,
            }
        }
        Err(Errno::ENOENT)
    }

    fn sync_at(&mut self, directory: &Path) -> nix::Result<()> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let handle = open(directory, flags, Mode::empty())?;
        let device = fstat(&handle)?.st_dev;
        if !self.synced_devices.contains(&device) {
            syncfs(&handle)?;
            self.synced_devices.insert(device);
        }
        Ok(())
    }
}

/// Places that wait for a sync. All threads that flush at the same time share one.
#[derive(Debug)]
pub struct Unsynced {
    noted: Mutex<Places>,
    syncing: Mutex<()>,
}

impl Unsynced {
    const fn new() -> Unsynced {
        let noted = Mutex::new(Places { paths: BTreeSet::new(), trees: BTreeSet::new() });
        Unsynced { noted, syncing: Mutex::new(()) }
    }

    /// The places for the next sync. Add a place after it has changed.
    pub fn places(&self) -> MutexGuard<'_, Places> {
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until all places that were added so far are on the disk.
    pub fn flush(&self) -> io::Result<()> {
        let _alone = self.syncing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = std::mem::take(&mut *self.places());
        let synced = taken.sync();
        if synced.is_err() {
            // The threads that wait must not take these for synced.
            let mut places = self.places();
            places.paths.append(&mut taken.paths);
            places.trees.append(&mut taken.trees);
        }
        synced
    }
}

/// Waits for all local disks, because a command may have written anywhere. A broken disk is no
/// error here: most likely the command has not used it.
pub fn sync_after_command() {
    let mounts = fs::read("/proc/self/mounts").unwrap_or_default();
    let mut file_systems = FileSystems::default();
    for point in local_disks(&String::from_utf8_lossy(&mounts)) {
        if let Err(error) = file_systems.sync(&point) {
            tracing::debug!("cannot sync {}: {error}", point.display());
        }
    }
}

/// The mount points of the writable file systems that are on a device.
fn local_disks(mounts: &str) -> Vec<PathBuf> {
    let mut points = Vec::new();
    for line in mounts.lines() {
        if let [source, point, kind, options, ..] = Vec::from_iter(line.split(' '))[..]
            && (source.starts_with("/dev/") || kind == "zfs")
            && options.starts_with("rw")
        {
            points.push(point.replace("\\040", " ").into());
        }
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_followed_by_a_sync_of_local_disks_only() {
        let mounts = "/dev/vda / ext4 rw 0 0\nproc /proc proc rw 0 0\nnas:/a /a nfs4 rw 0 0\n\
                      /dev/vdb /my\\040data xfs rw,noatime 0 0\n/dev/sr0 /cd iso9660 ro 0 0\n";
        assert_eq!(local_disks(mounts), [Path::new("/"), Path::new("/my data")]);
    }

    #[test]
    fn pipes_links_and_missing_paths_are_synced_by_their_parent() {
        let dir = tempfile::tempdir().unwrap();
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        std::os::unix::fs::symlink("pipe", dir.path().join("link")).unwrap();
        for name in ["pipe", "link", "gone/deep"] {
            assert!(sync_one(&dir.path().join(name)).unwrap(), "{name}");
        }
        assert!(sync_one(Path::new("/proc/version")).unwrap());
    }
}
