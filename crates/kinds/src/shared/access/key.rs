//! Reads and edits the lines of an `authorized_keys` file, as sshd(8) describes them.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use sha2::{Digest, Sha256};

use crate::kind::file_edit::Edit;
use crate::shared::lines::{LineIndex, Naming};
use quorate_machine::line_end;

/// The parts of one line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KeyLine<'a> {
    /// The options with commas between them, or empty.
    pub(crate) options: &'a str,
    pub(crate) algorithm: &'a str,
    /// The key in base64.
    pub(crate) key: &'a str,
    pub(crate) comment: &'a str,
}

impl<'a> KeyLine<'a> {
    /// Returns `None` for a comment, and for a line without a complete public key.
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.starts_with('#') {
            return None;
        }
        let with_options = |(options, rest): (&'a str, &'a str)| {
            let (algorithm, rest) = word(rest)?;
            let (key, comment) = word(rest)?;
            (algorithm_of(key)? == algorithm).then_some(KeyLine {
                options,
                algorithm,
                key,
                comment,
            })
        };
        with_options(("", line)).or_else(|| with_options(word(line)?))
    }

    pub(crate) fn text(&self) -> String {
        let parts = [self.options, self.algorithm, self.key, self.comment];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    }
}

/// Splits off the first word. White space in double quotes belongs to the word. Returns `None` if a
/// quote is not closed.
pub(crate) fn word(text: &str) -> Option<(&str, &str)> {
    let mut quoted = false;
    let mut previous = ' ';
    for (at, character) in text.char_indices() {
        match character {
            '"' if previous != '\\' => quoted = !quoted,
            ' ' | '\t' if !quoted => return Some((&text[..at], text[at..].trim_start())),
            _ => {}
        }
        previous = character;
    }
    (!quoted).then_some((text, ""))
}

/// The algorithm that a public key names. Returns `None` if the key is damaged. A key is a sequence
/// of strings, each after its length (RFC 4253, 6.6), and the first one is the algorithm.
pub(crate) fn algorithm_of(key: &str) -> Option<String> {
    let bytes = STANDARD.decode(key).ok()?;
    let mut rest = &bytes[..];
    let mut strings = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (string, after) = after.split_at_checked(length)?;
        strings.push(string);
        rest = after;
    }
    let [name, _, ..] = strings[..] else { return None };
    let is_name = !name.is_empty() && name.iter().all(u8::is_ascii_graphic);
    is_name.then(|| String::from_utf8_lossy(name).into_owned())
}

/// The fingerprint of a key, as `ssh-keygen -l` prints it.
pub(crate) fn fingerprint(key: &str) -> String {
    let digest = Sha256::digest(STANDARD.decode(key).unwrap_or_default());
    format!("SHA256:{}", STANDARD_NO_PAD.encode(digest))
}

/// Names a line by the fingerprint of its key. A key has only one spelling in base64.
#[derive(Default)]
pub(crate) struct ByFingerprint;

impl Naming for ByFingerprint {
    fn part(line: &[u8]) -> Option<Vec<u8>> {
        Some(KeyLine::parse(&String::from_utf8_lossy(line))?.key.into())
    }

    fn name(key: &[u8]) -> String {
        fingerprint(&String::from_utf8_lossy(key))
    }
}

/// Finds the lines that have the key with a given fingerprint.
pub(crate) type KeyIndex = LineIndex<ByFingerprint>;

/// A line with single spaces between its parts. `None` if it has no key.
pub(crate) fn normalized(line: &[u8]) -> Option<String> {
    Some(KeyLine::parse(&String::from_utf8_lossy(line))?.text())
}

/// Like [`plan`], but the `wanted` line replaces the keys with the `earlier` fingerprints.
pub(crate) fn plan_in_place(
    old: &[u8],
    key: &str,
    wanted: &str,
    earlier: &[&str],
    index: &KeyIndex,
) -> Option<Edit> {
    let mut places = Vec::from_iter(earlier.iter().flat_map(|earlier| index.find(earlier, old)));
    if places.is_empty() {
        return plan(old, key, Some(wanted), index);
    }
    places.sort_by_key(|place| place.start);

    let line = if index.has(key, old) { Vec::new() } else { with_ending(wanted, old) };
    let content = replace_lines(old, &places, &line);
    let content = plan(&content, key, Some(wanted), index).map_or(content, |edit| edit.content);
    Some(Edit { content, step: "key replaced" })
}

/// Plans a file in which `wanted` is the only line whose key has the fingerprint `key`. Without
/// `wanted`, none stays.
pub(crate) fn plan(old: &[u8], key: &str, wanted: Option<&str>, index: &KeyIndex) -> Option<Edit> {
    let places = Vec::from_iter(index.find(key, old));
    let (content, step) = match (places.first(), wanted) {
        (None, None) => return None,
        (None, Some(wanted)) => {
            ([old, line_end::missing(old), &with_ending(wanted, old)].concat(), "key added")
        }
        (Some(_), None) => (replace_lines(old, &places, b""), "key removed"),
        (Some(first), Some(wanted)) => {
            let present = &old[first.clone()];
            let is_right = normalized(present).as_deref() == Some(wanted);
            let line = if is_right { present.to_vec() } else { with_ending(wanted, old) };
            (replace_lines(old, &places, &line), "key updated")
        }
    };
    (content != old).then_some(Edit { content, step })
}

/// The line with the ending that the file uses.
fn with_ending(line: &str, file: &[u8]) -> Vec<u8> {
    [line.as_bytes(), line_end::of(file)].concat()
}

/// Puts `line` in the first of these places, and removes the lines in the others.
fn replace_lines(old: &[u8], places: &[Range<usize>], mut line: &[u8]) -> Vec<u8> {
    let mut content = Vec::with_capacity(old.len() + line.len());
    let mut copied = 0;
    for place in places {
        content.extend(&old[copied..place.start]);
        content.extend(std::mem::take(&mut line));
        copied = place.end;
    }
    content.extend(&old[copied..]);
    content
}
