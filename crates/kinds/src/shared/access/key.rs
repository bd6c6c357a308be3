//! Reads and edits the lines of an `authorized_keys` file, as sshd(8) describes them.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use memchr::memmem::Finder;
use sha2::{Digest, Sha256};

use crate::kind::file_edit::Edit;
use crate::shared::lines;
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

/// Finds the lines that may have the key of `line`, or all lines without one. A key has only one
/// spelling in base64, so the other lines need no fingerprint.
pub(crate) fn finder(line: Option<&str>) -> Finder<'_> {
    Finder::new(line.and_then(KeyLine::parse).map_or("", |line| line.key))
}

/// Like [`plan`], but the `wanted` line replaces the keys with the `earlier` fingerprints.
pub(crate) fn plan_in_place(old: &[u8], key: &str, wanted: &str, earlier: &[&str]) -> Option<Edit> {
    if earlier.is_empty() {
        return plan(old, key, Some(wanted));
    }
    let fingerprint_of =
        |line: &[u8]| KeyLine::parse(&String::from_utf8_lossy(line)).map(|it| fingerprint(it.key));
    let lines = Vec::from_iter(lines::of(old).into_iter().map(|line| (line, fingerprint_of(line))));

    let mut is_missing = lines.iter().all(|(_, found)| found.as_deref() != Some(key));
    let mut content = Vec::with_capacity(old.len());
    for (line, found) in lines {
        if !found.is_some_and(|found| earlier.contains(&found.as_str())) {
            content.extend(line);
        } else if std::mem::take(&mut is_missing) {
            content.extend([wanted.as_bytes(), line_end::of(old)].concat());
        }
    }
    if content == old {
        return plan(old, key, Some(wanted));
    }
    let content = plan(&content, key, Some(wanted)).map_or(content, |edit| edit.content);
    Some(Edit { content, step: "key replaced" })
}

/// Plans a file in which `wanted` is the only line whose key has the fingerprint `key`. Without
/// `wanted`, none stays.
pub(crate) fn plan(old: &[u8], key: &str, wanted: Option<&str>) -> Option<Edit> {
    let mut content = Vec::with_capacity(old.len());
    let mut missing = wanted;
    let finder = finder(wanted);
    for line in lines::of(old) {
        if finder.find(line).is_none() {
            content.extend(line);
            continue;
        }
        let text = String::from_utf8_lossy(line);
        match KeyLine::parse(&text).filter(|found| fingerprint(found.key) == key) {
            None => content.extend(line),
            Some(found) => match missing.take() {
                Some(wanted) if found.text() == wanted => content.extend(line),
                Some(wanted) => content.extend([wanted.as_bytes(), line_end::of(old)].concat()),
                None => {}
            },
        }
    }
    let step = match (missing, wanted) {
        (Some(line), _) => {
            content.extend([line_end::missing(old), line.as_bytes(), line_end::of(old)].concat());
            "key added"
        }
        (None, Some(_)) => "key updated",
        (None, None) => "key removed",
    };
    (content != old).then_some(Edit { content, step })
}
