//! Writes to standard error.

use std::io::Write as _;

use crate::colour::{Palette, Tone};

const LABELS: [(&str, Tone); 2] = [("error:", Tone::Bad), ("warning:", Tone::Changed)];

/// Writes a text to standard error. Errors are ignored, since standard error may be closed.
pub fn tell(text: impl std::fmt::Display) {
    let text: String = text.to_string().split_inclusive('\n').map(with_painted_label).collect();
    // Write the text in one call, so that other processes cannot print in the middle of it.
    let written = std::io::stderr().write_all(text.as_bytes());
    drop(written);
}

fn with_painted_label(line: &str) -> String {
    for (label, tone) in LABELS {
        if let Some(rest) = line.strip_prefix(label) {
            return Palette::stderr().paint(tone, label) + rest;
        }
    }
    line.to_owned()
}
