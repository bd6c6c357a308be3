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
    line.contains(&0) || (line.starts_with(b"{") && !line.ends_with(b"\n"))
}

impl Log {
    /// Goes on with a file that has the content `read`. A killed agent may not have synced that.
    pub fn resume(path: &Path, read: &[u8]) -> Log {
        RECORDS.places().add_content(path);
        let lines = read.split_inclusive(|byte| *byte == b'\n');
        if lines.clone().any(is_torn) {
            return Log::default();
        }
        Log { file: File::options().append(true).open(path).ok(), lines: lines.count() }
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
        self.lines += new.split_inclusive(|byte| *byte == b'\n').count();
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
