//! Compares the free space of a file system with what a run needs.

use std::path::{Path, PathBuf};

use nix::unistd::Uid;

/// The path itself, or the closest directory above it that exists.
pub(crate) fn existing_part(path: &Path) -> &Path {
    path.ancestors().find(|above| above.exists()).unwrap_or(path)
}

/// What must be free on the file system of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DiskNeed {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
    pub(crate) files: u64,
}

impl DiskNeed {
    /// Says what is lacking. A file system that does not tell its size counts as large enough.
    pub(crate) fn shortage(&self) -> Option<String> {
        let disk = rustix::fs::statvfs(existing_part(&self.path)).ok()?;
        // Only root may use the reserve of a file system.
        let blocks = if Uid::effective().is_root() { disk.f_bfree } else { disk.f_bavail };
        let path = self.path.display();

        // The free space is left out, because the same failure should have the same text.
        if disk.f_blocks > 0 && blocks.saturating_mul(disk.f_frsize) < self.bytes {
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
