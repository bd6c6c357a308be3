//! Writes to standard error.

/// Writes a text to standard error. Errors are ignored, since standard error may be closed.
pub(crate) fn tell(text: impl std::fmt::Display) {
    use std::io::Write as _;
    // Write the text in one call, so that other processes cannot print in the middle of it.
    let written = std::io::stderr().write_all(text.to_string().as_bytes());
    drop(written);
}
