//! Converts the bytes of a file to text, and sizes to words.
//!
//! Do not decode a file whose bytes reach the machine, such as a template or a file that `line`
//! edits. It must keep its byte order mark.

use std::borrow::Cow;

use thiserror::Error;

use crate::ident::counted;

/// A file has bytes that are not text.
#[derive(Debug, PartialEq, Eq, Error)]
#[error("line {line} is not UTF-8 text; save the file as UTF-8")]
pub struct NotText {
    line: usize,
    /// The text, with U+FFFD in place of the invalid bytes.
    pub lossy: String,
}

/// Reads UTF-8, or the encoding that a byte order mark names. Drops the mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let valid = text.chars().take_while(|sign| *sign != char::REPLACEMENT_CHARACTER);
        let line = 1 + valid.filter(|sign| *sign == '\n').count();
        return Err(NotText { line, lossy: text.into_owned() });
    }
    Ok(text)
}

/// Formats a size in bytes, or rounded to KiB, MiB or GiB.
pub fn size(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match UNITS.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => format!("{} {name}", bytes.saturating_add(unit / 2) / unit),
        None => counted(bytes as usize, "byte"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_names_the_encoding_and_is_dropped() {
        for bytes in [&b"a\r\n"[..], b"\xef\xbb\xbfa\r\n", b"\xff\xfea\0\r\0\n\0"] {
            assert_eq!(decode(bytes).as_deref(), Ok("a\r\n"), "{bytes:?}");
        }
    }

    #[test]
    fn invalid_byte_is_reported_with_its_line() {
        let wanted = NotText { line: 2, lossy: "a\n\u{fffd}\n".into() };
        assert_eq!(decode(b"a\n\xe4\n"), Err(wanted));
    }

    #[test]
    fn size_is_rounded_to_its_unit() {
        assert_eq!([1, 1023, 1536, 5 << 30].map(size), ["1 byte", "1023 bytes", "2 KiB", "5 GiB"]);
    }
}
