//! Compares the free space of a file system with what a run needs.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use rustix::fs::StatVfs;
use thiserror::Error;

/// The path itself, or the closest directory above it that exists.
pub fn existing_part(path: &Path) -> &Path {
    path.ancestors().find(|above| above.exists()).unwrap_or(path)
}

/// What must be free on the file system of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskNeed {
    pub path: PathBuf,
    pub bytes: u64,
    pub files: u64,
}

impl DiskNeed {
    /// Says what is lacking. A file system that does not tell its size counts as large enough.
    pub fn shortage(&self) -> Option<String> {
        let disk = rustix::fs::statvfs(existing_part(&self.path)).ok()?;
        let path = self.path.display();

        // The free space is left out, because the same failure should have the same text.
        if disk.f_blocks > 0 && free_bytes(&disk) < self.bytes {
            let mebibytes = self.bytes.div_ceil(1 << 20);
            return Some(format!("no space left for {mebibytes} MiB on the disk of {path}"));
        }
        if disk.f_files > 0 && disk.f_ffree < self.files {
            let files = self.files;
            return Some(format!("no space left for {files} inodes on the disk of {path}"));
        }
        None
    }
}

fn free_bytes(disk: &StatVfs) -> u64 {
    // Only root may use the reserve of a file system.
    let blocks = if Uid::effective().is_root() { disk.f_bfree } else { disk.f_bavail };
    blocks.saturating_mul(disk.f_frsize)
}

/// The content of an `io::Error` about a full disk. It knows how much room the write needs at
/// least.
#[derive(Debug, Error)]
#[error("no space left on device")]
pub struct DiskFull {
    bytes: u64,
}

impl DiskFull {
    /// Notes in the error of a full disk that the write needs at least `bytes`. Other errors stay
    /// as they are.
    pub fn needing(bytes: u64, error: io::Error) -> io::Error {
        if error.kind() != io::ErrorKind::StorageFull {
            return error;
        }
        let bytes = bytes.max(DiskFull::bytes_in(&error).unwrap_or(0));
        io::Error::new(error.kind(), DiskFull { bytes })
    }

    /// Notes that the write to this temporary file needs more than the disk has without the file.
    pub fn measured(file: &File, error: io::Error) -> io::Error {
        let written = file.metadata().map_or(0, |found| found.blocks() * 512);
        // A file system can refuse a write although it reports some free blocks.
        let unusable = rustix::fs::fstatvfs(file).map_or(0, |disk| free_bytes(&disk));
        DiskFull::needing(written + unusable + 1, error)
    }

    pub fn bytes_in(error: &io::Error) -> Option<u64> {
        Some(error.get_ref()?.downcast_ref::<DiskFull>()?.bytes)
    }
}
