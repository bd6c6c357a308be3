//! Turns entries into the lines of the ledger's file, and back.
//!
//! Each line ends with its owner. Consecutive lines often have the same one, so the reader compares
//! that text instead of parsing it again.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Basis, Claim, Deploy, Entry, Fate, Hold, Part, SharedOwner};

const VERSION: u32 = 1;
/// The first key of an owner. Quotes inside a text are escaped, so no text contains this.
const OWNER_START: &[u8] = br#","resource":"#;

#[derive(Serialize)]
struct Versioned<T> {
    v: u32,
    #[serde(flatten)]
    body: T,
}

pub(super) fn push_line(bytes: &mut Vec<u8>, body: impl Serialize) {
    serde_json::to_writer(&mut *bytes, &Versioned { v: VERSION, body }).expect("all keys are text");
    bytes.push(b'\n');
}

pub(super) fn lines_of<'a>(
    basis: Option<&Basis>,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1024);
    entries.into_iter().for_each(|entry| push_line(&mut bytes, entry));
    basis.into_iter().for_each(|basis| push_line(&mut bytes, basis));
    bytes
}

#[derive(Debug, PartialEq)]
pub(super) enum Line {
    Entry(Entry),
    Basis(Basis),
}

/// The keys of an [`Entry`] before its owner.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    v: u32,
    n: u64,
    kind: String,
    object: String,
    aspect: Part,
    before: Json,
    #[serde(default)]
    written: Box<[String]>,
    deploy: Option<Deploy>,
    fate: Fate,
    #[serde(default)]
    released: bool,
    #[serde(default)]
    directory: bool,
    doubt: Option<Hold>,
}

#[derive(Default)]
pub(super) struct LineReader<'a> {
    /// The owner of the last entry, after its text.
    last: Option<(&'a [u8], SharedOwner)>,
}

impl<'a> LineReader<'a> {
    /// Returns `None` if the line is damaged.
    pub(super) fn read(&mut self, line: &'a [u8]) -> Option<Line> {
        if let Some(entry) = self.with_last_owner(line) {
            return Some(Line::Entry(entry));
        }

        let read = read_whole(line)?;
        if let Line::Entry(entry) = &read {
            let start = memchr::memmem::find(line, OWNER_START);
            self.last = start.map(|start| (&line[start..], entry.owner.clone()));
        }
        Some(read)
    }

    fn with_last_owner(&self, line: &[u8]) -> Option<Entry> {
        let (text, owner) = self.last.as_ref()?;
        let head = [line.strip_suffix(*text)?, b"}"].concat();
        let head: Head = serde_json::from_slice(&head).ok()?;
        let claim = Claim::new(head.object, head.aspect);
        (head.v == VERSION).then(|| Entry {
            n: head.n,
            written: head.written.into(),
            deploy: head.deploy,
            fate: head.fate,
            released: head.released,
            directory: head.directory,
            doubt: head.doubt,
            ..Entry::new(&head.kind, claim, head.before, owner.clone())
        })
    }
}

fn read_whole(line: &[u8]) -> Option<Line> {
    let json = serde_json::from_slice(line).ok().filter(|it: &Json| it["v"] == VERSION)?;
    match json.get("site") {
        Some(_) => Basis::deserialize(json).ok().map(Line::Basis),
        None => Entry::deserialize(json).ok().map(Line::Entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Owner;

    #[test]
    fn lines_with_a_repeated_owner_are_read_like_others() {
        let entry = |resource: &str| {
            let owner = Owner { resource: resource.to_owned(), ..Owner::default() };
            let claim = Claim::new(r#"/a,"resource":"#, Part::Existence);
            Entry::new("file", claim, false.into(), owner.into())
        };
        let full = Entry {
            n: 7,
            written: vec!["x".to_owned()],
            deploy: Some(Deploy::new(1, "ab")),
            fate: Fate::Left,
            released: true,
            directory: true,
            doubt: Some(Hold::Label),
            ..entry("archive[a]")
        };
        let command = Entry { declared_by: Some(1), inherited: true, ..full.clone() };
        let entries = [entry("archive[a]"), full, command, entry("archive[b]")];

        let bytes = lines_of(None, &entries);
        let mut reader = LineReader::default();
        for (line, entry) in bytes.split_inclusive(|byte| *byte == b'\n').zip(&entries) {
            assert_eq!(reader.with_last_owner(line).is_some(), *entry == entries[1]);
            assert_eq!(reader.read(line), Some(Line::Entry(entry.clone())));
        }
    }
}
