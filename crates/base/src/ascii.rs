//! Checks which ASCII characters a string has.
//!
//! These loops see each byte of a graph file. They are in this crate because the profile `release`
//! optimises the others for size, and the compiler then uses no vector instructions.

/// Whether the text has only printable ASCII characters and line feeds.
#[inline(never)]
pub fn is_printable(text: &str) -> bool {
    consists_of(text, |byte| matches!(byte, b' '..=b'~' | b'\n'))
}

/// Whether the text has only letters, digits and the signs `-./_~+=`.
#[inline(never)]
pub fn is_path_like(text: &str) -> bool {
    consists_of(text, |byte| {
        let is_sign = (byte == b'_') | (byte == b'~') | (byte == b'+') | (byte == b'=');
        byte.is_ascii_alphanumeric() | matches!(byte, b'-'..=b'/') | is_sign
    })
}

/// Whether all bytes are allowed. Without an early exit, the compiler checks 16 bytes at once.
fn consists_of(text: &str, is_allowed: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & is_allowed(byte))
}
