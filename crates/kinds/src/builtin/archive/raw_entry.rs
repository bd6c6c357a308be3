//! The entries that the readers of tar and zip archives produce, and the limits on them.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Read};

use super::error::ArchiveError;
use super::item::{BUFFER_BYTES, ENTRIES_MAX};

/// An entry as the archive has it. Nothing in it is checked.
pub(super) struct RawEntry {
    /// How many entries come before it.
    pub(super) number: usize,
    pub(super) name: Vec<u8>,
    pub(super) form: RawForm,
    pub(super) mode: u32,
    /// In nanoseconds since 1970.
    pub(super) modified: Option<i64>,
    pub(super) is_sparse: bool,
}

pub(super) enum RawForm {
    File,
    Directory,
    Link(Vec<u8>),
    HardLink(Vec<u8>),
    Special,
    Unknown,
}

/// Gets each entry with its content.
pub(super) type Visitor<'v> =
    &'v mut dyn FnMut(RawEntry, &mut dyn BufRead) -> Result<(), ArchiveError>;

/// Most entries are small, and a large buffer would be cleared for each of them.
pub(super) fn buffer_for<R: Read>(size: u64, content: R) -> BufReader<R> {
    BufReader::with_capacity(size.clamp(1, BUFFER_BYTES as u64) as usize, content)
}

/// Limits the number of entries of one archive, and their total size.
pub(super) struct ContentLimits {
    bytes_max: u64,
    /// The sizes of all entries so far.
    bytes: Cell<u64>,
}

impl ContentLimits {
    pub(super) fn new(bytes_max: u64) -> Self {
        ContentLimits { bytes_max, bytes: Cell::new(0) }
    }

    /// Counts an entry by the size that it claims.
    pub(super) fn admit(&self, number: usize, size: u64) -> Result<(), ArchiveError> {
        self.bytes.set(self.bytes.get().saturating_add(size));
        if number >= ENTRIES_MAX {
            return Err(ArchiveError::TooMany);
        }
        if self.bytes.get() > self.bytes_max {
            return Err(ArchiveError::TooLarge);
        }
        Ok(())
    }
}
