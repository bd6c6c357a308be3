//! Writes log lines in batches, to reduce the number of system calls. Without batches, ten thousand
//! changed files would cause ten thousand writes.
//!
//! A thread buffers its lines only while it polls the agent's event loop. Outside of such a poll,
//! each line is written directly.

use std::cell::RefCell;
use std::io::{self, Write};
use std::mem;

/// The buffer is written when it reaches this size in bytes.
const BUFFER_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// This thread's log buffer. While it is `None`, log lines go directly to standard error.
    static LINES: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// Writes the log to standard error.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogBuffer;

impl Write for LogBuffer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let full = LINES.try_with(|lines| {
            let mut lines = lines.try_borrow_mut().ok()?;
            let lines = lines.as_mut()?;
            lines.extend_from_slice(line);
            Some(if lines.len() < BUFFER_BYTES_MAX { Vec::new() } else { mem::take(lines) })
        });
        match full {
            Ok(Some(full)) => io::stderr().write_all(&full)?,
            // This thread is not buffering, so write the line directly.
            Ok(None) | Err(_) => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// A guard that buffers this thread's log lines, and writes them when it is dropped.
#[derive(Debug)]
pub(super) struct BufferedLines(());

impl BufferedLines {
    pub(super) fn begin() -> BufferedLines {
        let begin = |lines: &RefCell<Option<Vec<u8>>>| {
            if let Ok(mut lines) = lines.try_borrow_mut() {
                lines.get_or_insert_default();
            }
        };
        // A thread that is ending has no buffer. Its lines are written directly.
        LINES.try_with(begin).ok();
        BufferedLines(())
    }
}

impl Drop for BufferedLines {
    fn drop(&mut self) {
        let lines = LINES.try_with(|lines| lines.try_borrow_mut().ok()?.take());
        if let Ok(Some(lines)) = lines
            && !lines.is_empty()
        {
            // Ignore a failed write: it only means that nobody reads the log.
            drop(io::stderr().write_all(&lines));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines() -> Option<usize> {
        LINES.with_borrow(|lines| lines.as_ref().map(Vec::len))
    }

    #[test]
    fn lines_are_buffered_for_one_step() {
        assert_eq!(lines(), None);
        let step = BufferedLines::begin();
        LogBuffer.write_all(b"").unwrap();
        assert_eq!(lines(), Some(0));
        let line = [b' '; 1];
        LogBuffer.write_all(&line).unwrap();
        assert_eq!(lines(), Some(1));
        std::thread::spawn(|| assert_eq!(lines(), None)).join().unwrap();
        LINES.with_borrow_mut(|lines| lines.as_mut().unwrap().clear());
        drop(step);
        assert_eq!(lines(), None);
    }
}
