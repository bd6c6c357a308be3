//! Turns entries into the lines of the ledger's file, and back.
//!
//! Each line ends with its owner. The reader parses the two halves apart, which is several times
//! faster than `flatten`. Consecutive lines often have the same owner, which is then parsed once.

use memchr::memmem::Finder;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Basis, Claim, Deploy, Entry, Fate, Hold, Owner, Part, SharedOwner};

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
    written: Vec<String>,
    deploy: Option<Deploy>,
    fate: Fate,
    #[serde(default)]
    released: bool,
    #[serde(default)]
    directory: bool,
    doubt: Option<Hold>,
    declared_by: Option<u64>,
    #[serde(default)]
    inherited: bool,
    #[serde(default)]
    adopted: bool,
    #[serde(default)]
    in_rollback: bool,
    #[serde(default)]
    may_lock_out: bool,
    #[serde(default)]
    sharers: Vec<Owner>,
}

pub(super) struct LineReader<'a> {
    owner_start: Finder<'static>,
    /// The owner of the last entry, after its text.
    last: Option<(&'a [u8], SharedOwner)>,
    /// One half of a line, as a whole object.
    half: String,
}

impl<'a> LineReader<'a> {
    pub(super) fn new() -> Self {
        LineReader { owner_start: Finder::new(OWNER_START), last: None, half: String::new() }
    }

    /// Returns `None` if the line is damaged.
    pub(super) fn read(&mut self, line: &'a [u8]) -> Option<Line> {
        self.read_halves(line).map(Line::Entry).or_else(|| read_whole(line))
    }

    fn read_halves(&mut self, line: &'a [u8]) -> Option<Entry> {
        let (head, tail) = str::from_utf8(line).ok()?.split_at(self.owner_start.find(line)?);
        let head: Head = self.parse([head, "}"])?;
        let owner = match &self.last {
            Some((text, owner)) if *text == tail.as_bytes() => owner.clone(),
            _ => SharedOwner::from(self.parse::<Owner>(["{", &tail[1..]])?),
        };
        self.last = Some((tail.as_bytes(), owner.clone()));

        let mut written = head.written;
        written.shrink_to_fit();
        (head.v == VERSION).then_some(Entry {
            n: head.n,
            kind: head.kind,
            claim: Claim::new(head.object, head.aspect),
            before: head.before,
            written,
            deploy: head.deploy,
            fate: head.fate,
            released: head.released,
            directory: head.directory,
            doubt: head.doubt,
            declared_by: head.declared_by,
            inherited: head.inherited,
            adopted: head.adopted,
            in_rollback: head.in_rollback,
            may_lock_out: head.may_lock_out,
            sharers: head.sharers,
            owner,
        })
    }

    fn parse<T: DeserializeOwned>(&mut self, parts: [&str; 2]) -> Option<T> {
        self.half.clear();
        self.half.extend(parts);
        serde_json::from_str(&self.half).ok()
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

    #[test]
    fn stored_lines_keep_their_adoption_and_their_exports() {
        let stored = include_bytes!("../../../../tests/compat/ledger-1-collected.jsonl");
        let mut reader = LineReader::new();
        let lines = stored.split_inclusive(|byte| *byte == b'\n');
        let entries = Vec::from_iter(lines.map(|line| reader.read_halves(line).unwrap()));
        assert!(entries[0].adopted && entries[1].owner.collected.is_some());
        assert_eq!(lines_of(None, &entries), stored);
    }

    #[test]
    fn halves_of_a_line_give_the_same_entry_as_the_whole() {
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
            adopted: true,
            doubt: Some(Hold::Label),
            ..entry("archive[a]")
        };
        let command = Entry { declared_by: Some(1), inherited: true, ..full.clone() };
        let entries = [entry("archive[a]"), full, command, entry("archive[b]")];

        let bytes = lines_of(None, &entries);
        let mut reader = LineReader::new();
        for (line, entry) in bytes.split_inclusive(|byte| *byte == b'\n').zip(&entries) {
            assert_eq!(reader.read_halves(line).as_ref(), Some(entry));
            assert_eq!(read_whole(line), Some(Line::Entry(entry.clone())));
        }
    }
}
