//! Line endings: `\n` or `\r\n`.

/// Returns a line without its line ending.
pub fn without(line: &[u8]) -> &[u8] {
    let line = line.trim_suffix(b"\n");
    line.trim_suffix(b"\r")
}

/// Returns the line ending for an added line. The result is `\r\n` or `\n`, whichever the text used
/// last. If the text has no line ending, the result is `\n`.
pub fn of(text: &[u8]) -> &'static [u8] {
    let last = text.iter().rposition(|byte| *byte == b'\n');
    match last {
        Some(at) if text[..at].ends_with(b"\r") => b"\r\n",
        _ => b"\n",
    }
}

/// If the last line of the text has no line ending, returns the ending to append.
pub fn missing(text: &[u8]) -> &'static [u8] {
    if matches!(text.last(), None | Some(b'\n')) { b"" } else { of(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_line_gets_the_line_end_of_the_last_one() {
        for (text, end, between) in [
            ("", "\n", ""),
            ("a", "\n", "\n"),
            ("a\n", "\n", ""),
            ("a\r\n", "\r\n", ""),
            ("a\r\nb", "\r\n", "\r\n"),
            ("a\r\nb\nc", "\n", "\n"),
            ("a\rb", "\n", "\n"),
        ] {
            assert_eq!(of(text.as_bytes()), end.as_bytes(), "{text:?}");
            assert_eq!(missing(text.as_bytes()), between.as_bytes(), "{text:?}");
        }
        assert_eq!([without(b"a\r\n"), without(b"a\n"), without(b"a")], [b"a"; 3]);
    }
}
