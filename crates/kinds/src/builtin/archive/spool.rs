//! Holds the content of entries in a file without a name, so that an archive is decompressed only
//! once, although the agent checks all of it before the first change.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::item::BUFFER_BYTES;
use super::sparse;

/// The spool takes at most this part of the free space, because the files may need the same disk.
const FREE_SPACE_DIVISOR: u64 = 3;

pub(super) struct Spool {
    file: BufWriter<File>,
    /// Where the content of each entry is. An empty file has no range.
    ranges: HashMap<usize, Range<u64>>,
    length: u64,
    length_max: u64,
    buffer: Vec<u8>,
}

impl Spool {
    /// Creates a spool in the state directory. `/tmp` would often keep it in memory.
    pub(super) fn new(state_dir: &Path) -> io::Result<Spool> {
        let file = tempfile::tempfile_in(state_dir)?;
        let disk = rustix::fs::fstatvfs(&file)?;
        Ok(Spool {
            file: BufWriter::with_capacity(4 * BUFFER_BYTES, file),
            ranges: HashMap::new(),
            length: 0,
            length_max: disk.f_bavail.saturating_mul(disk.f_frsize) / FREE_SPACE_DIVISOR,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Adds the next chunk of an entry. After an error, the spool is useless.
    pub(super) fn append(&mut self, entry: usize, chunk: &[u8]) -> io::Result<()> {
        let start = self.length;
        self.length += chunk.len() as u64;
        if self.length > self.length_max {
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.ranges.entry(entry).or_insert(start..start).end = self.length;
        self.file.write_all(chunk)
    }

    /// How many bytes of an entry the spool has.
    pub(super) fn size_of(&self, entry: usize) -> u64 {
        self.ranges.get(&entry).map_or(0, |range| range.end - range.start)
    }

    pub(super) fn copy(&mut self, entry: usize, to: &File, makes_holes: bool) -> io::Result<()> {
        self.file.flush()?;
        let range = self.ranges.get(&entry).cloned().unwrap_or_default();
        for offset in range.clone().step_by(BUFFER_BYTES) {
            let count = (range.end - offset).min(BUFFER_BYTES as u64);
            let chunk = &mut self.buffer[..count as usize];
            self.file.get_ref().read_exact_at(chunk, offset)?;
            sparse::append(to, chunk, makes_holes)?;
        }
        Ok(())
    }
}
