//! Compares generated content with an existing file, to find out whether a write is needed.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};

/// How many bytes [`Comparison`] reads from the existing file at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A writer that compares its input with a file, without keeping either in memory.
pub struct Comparison {
    old: File,
    same: bool,
    buffer: Vec<u8>,
}

impl Comparison {
    pub fn with(old: File) -> Self {
        Comparison { old, same: true, buffer: vec![0; CHUNK_BYTES] }
    }

    /// Ends the comparison. Returns true if the file contains exactly the bytes that this writer
    /// has received.
    pub fn finish(mut self) -> io::Result<bool> {
        Ok(self.same && self.old.read(&mut [0])? == 0)
    }
}

impl Write for Comparison {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if self.same {
            let old = &mut self.buffer[..part.len()];
            self.same = match self.old.read_exact(old) {
                Ok(()) => old == part,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => false,
                Err(error) => return Err(error),
            };
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::atomic_write::open;

    #[test]
    fn files_are_equal_only_with_equal_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let long = vec![7; 3 * CHUNK_BYTES + 1];
        for (old, new, same) in [
            (&b"abc"[..], &b"abc"[..], true),
            (b"abc", b"abd", false),
            (b"abcd", b"abc", false),
            (b"abc", b"abcd", false),
            (b"", b"", true),
            (&long, &long, true),
            (&long, &long[1..], false),
        ] {
            fs::write(&path, old).unwrap();
            let mut comparison = Comparison::with(open(&path).unwrap().unwrap());
            comparison.write_all(new).unwrap();
            assert_eq!(comparison.finish().unwrap(), same, "{} {}", old.len(), new.len());
        }
    }
}
