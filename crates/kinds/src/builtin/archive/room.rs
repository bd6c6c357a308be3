//! Adds up what a run writes to each file system, so that it can fail before it fills one.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::error::ArchiveError;
use quorate_machine::free_space::{DiskNeed, existing_part};

/// The least that a file takes on most file systems.
const BLOCK_BYTES: u64 = 4096;

#[derive(Default)]
pub(super) struct RoomEstimate {
    by_device: HashMap<u64, DiskNeed>,
    /// The last directory and its device. The paths of a plan are sorted.
    last: Option<(PathBuf, u64)>,
}

impl RoomEstimate {
    /// Counts a new file in a directory that need not exist yet.
    pub(super) fn add(&mut self, directory: &Path, bytes: u64) -> io::Result<()> {
        let device = match &self.last {
            Some((last, device)) if last == directory => *device,
            _ => existing_part(directory).metadata()?.dev(),
        };
        self.last = Some((directory.to_owned(), device));

        let nothing = || DiskNeed { path: existing_part(directory).into(), bytes: 0, files: 0 };
        let need = self.by_device.entry(device).or_insert_with(nothing);
        need.bytes += bytes.next_multiple_of(BLOCK_BYTES);
        need.files += 1;
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), ArchiveError> {
        for need in self.by_device.values() {
            if let Some(shortage) = need.shortage() {
                return Err(ArchiveError::NoRoom { need: need.clone(), shortage });
            }
        }
        Ok(())
    }
}
