//! Checks which ASCII characters a string has.
//!
//! This loop sees each byte of a graph file. It is in this crate because the profile `release`
//! optimises the others for size, and the compiler then uses no vector instructions.

/// Whether the text has a control character of ASCII, other than a line feed.
#[inline(never)]
pub fn has_control(text: &str) -> bool {
    // Without an early exit, the compiler checks 16 bytes at once.
    text.bytes().fold(false, |any, byte| any | (byte.is_ascii_control() & (byte != b'\n')))
}
