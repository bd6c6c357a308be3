//! Skips the zeros between and after compressed streams.

use std::io::{self, BufRead};

/// Skips the zeros with which bsdtar fills its output to a pipe. Returns whether more follows.
pub(super) fn skip_padding(from: &mut dyn BufRead) -> io::Result<bool> {
    loop {
        let buffered = from.fill_buf()?;
        match buffered.iter().take_while(|byte| **byte == 0).count() {
            0 => return Ok(!buffered.is_empty()),
            zeros => from.consume(zeros),
        }
    }
}
