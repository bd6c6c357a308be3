//! A file of records, one on each line. A change is appended, so its cost does not grow with the
//! file. The file is written anew when most of its lines are outdated.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use crate::disk::RECORDS;

/// How many outdated lines the file may have, besides one for each line that counts.
const SLACK: usize = 100;

/// The default value writes its file anew at the next change.
#[derive(Debug, Default)]
pub struct Log {
    file: Option<File>,
    lines: usize,
}

/// Whether a power loss has cut this line short, or has left a hole in it. Such a line was never
/// synced, so the change that it announces has not begun.
pub fn is_torn(line: &[u8]) -> bool {
    memchr::memchr(0, line).is_some() || (line.starts_with(b"{") && !line.ends_with(b"\n"))
}

/// The lines, each with its line break. `split_inclusive` needs ten times as many instructions.
pub fn lines(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1);
        let (line, rest) = bytes.split_at(end);
        bytes = rest;
        (!line.is_empty()).then_some(line)
    })
}

impl Log {
    /// Goes on with a file that has the content `read`. A killed agent may not have synced that.
    pub fn resume(path: &Path, read: &[u8]) -> Log {
        RECORDS.places().add_content(path);
        if lines(read).any(is_torn) {
            return Log::default();
        }
        Log { file: File::options().append(true).open(path).ok(), lines: lines(read).count() }
    }

    /// Adds the `new` lines. They are on the disk after the next flush of [`RECORDS`]. `all` gives
    /// the whole present state, which has about `live` lines.
    pub fn append(
        &mut self,
        path: &Path,
        new: &[u8],
        live: usize,
        all: impl FnOnce() -> io::Result<Vec<u8>>,
    ) -> io::Result<()> {
        self.lines += lines(new).count();
        match self.file.take() {
            Some(file) if new.is_empty() => self.file = Some(file),
            Some(mut file) if self.lines <= 2 * live + SLACK => {
                file.write_all(new)?;
                RECORDS.places().add_content(path);
                self.file = Some(file);
            }
            _ => {
                super::write_durably(path, &all()?)?;
                *self = Log { file: Some(File::options().append(true).open(path)?), lines: live };
            }
        }
        Ok(())
    }
}
