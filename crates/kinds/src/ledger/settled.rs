//! The ledger of an agent that has stopped with nothing left to do.
//!
//! Such an agent writes the file anew, and adds two digests to its last line: one of the other
//! lines, and one of the inputs for which no entry needs a change. The next agent then reads an
//! entry only when it needs it. Any other write, by an editor or by any version of the agent,
//! changes the lines or appends one, so the digests no longer count.

use std::cell::OnceCell;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};
use std::ops::Range;

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

use super::format::{Line, LineReader, lines_of, push_line};
use super::{Basis, Claim, Entries, Entry};
use quorate_base::collections::QuickHash;
use quorate_base::state_file;

/// The keys around the object of an entry. Quotes inside a text are escaped, so no text has them.
const OBJECT_START: &[u8] = br#","object":"#;
const OBJECT_END: &[u8] = br#","aspect":"#;

const FEW_ENTRIES: usize = 12;

/// Says for which inputs a plan would change nothing, and every resource has made its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    pub basis: Basis,
    /// A digest of the graph, and of the host's deploys.
    pub inputs: u64,
}

/// An agent that does not know the key `settled` reads this line as the basis.
#[derive(Serialize, Deserialize)]
struct LastLine {
    #[serde(flatten)]
    basis: Basis,
    settled: Digests,
}

#[derive(Serialize, Deserialize)]
struct Digests {
    inputs: u64,
    lines: u64,
}

/// Another version of the agent may plan differently, so it gets another digest.
fn digest_of(lines: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (env!("CARGO_PKG_VERSION"), lines).hash(&mut hasher);
    hasher.finish()
}

/// The content of the file for these entries.
pub(super) fn file_of(entries: &Entries, Settlement { basis, inputs }: Settlement) -> Vec<u8> {
    let mut bytes = lines_of(None, entries.values());
    let settled = Digests { inputs, lines: digest_of(&bytes) };
    push_line(&mut bytes, LastLine { basis, settled });
    bytes
}

/// A file that is as [`file_of`] has made it. It has one line for each entry, in their order.
pub(super) struct SettledFile {
    pub(super) bytes: Vec<u8>,
    pub(super) settlement: Settlement,
    /// The place of each line after the hash of its object, sorted.
    index: OnceCell<Vec<(u64, Range<usize>)>>,
    hash: QuickHash,
}

impl SettledFile {
    /// Gives the bytes back if they are those of any other ledger.
    pub(super) fn recognise(bytes: Vec<u8>) -> Result<SettledFile, Vec<u8>> {
        let Some(settlement) = settlement_in(&bytes) else { return Err(bytes) };
        Ok(SettledFile { bytes, settlement, index: OnceCell::new(), hash: QuickHash::default() })
    }

    fn index(&self) -> Vec<(u64, Range<usize>)> {
        let object_start = Finder::new(OBJECT_START);
        let object_end = Finder::new(OBJECT_END);
        let mut index = Vec::new();
        let mut offset = 0;

        for line in state_file::lines(&self.bytes) {
            if let (Some(start), Some(end)) = (object_start.find(line), object_end.find(line))
                && let Some(object) = line.get(start + OBJECT_START.len()..end)
            {
                index.push((self.hash.hash_one(object), offset..offset + line.len()));
            }
            offset += line.len();
        }
        index.sort_unstable_by_key(|(hash, place)| (*hash, place.start));
        index
    }

    /// The lines with the hash of this object, the oldest first.
    fn lines_about(&self, object: &str) -> impl Iterator<Item = &[u8]> {
        let quoted = serde_json::to_vec(object).unwrap_or_default();
        let wanted = self.hash.hash_one(quoted.as_slice());
        let index = self.index.get_or_init(|| self.index());

        let first = index.partition_point(|(hash, _)| *hash < wanted);
        let found = index[first..].iter().take_while(move |(hash, _)| *hash == wanted);
        found.map(|(_, place)| &self.bytes[place.clone()])
    }

    pub(super) fn has_object(&self, object: &str) -> bool {
        self.lines_about(object).next().is_some()
    }

    /// Whether [`Self::open`] is quick. It parses all entries of the object.
    pub(super) fn has_few_entries(&self, object: &str) -> bool {
        self.lines_about(object).nth(FEW_ENTRIES).is_none()
    }

    /// The open entry of a part.
    pub(super) fn open(&self, claim: &Claim) -> Option<Entry> {
        let mut reader = LineReader::new();
        let mut newest = None;
        for line in self.lines_about(&claim.object) {
            if let Some(Line::Entry(entry)) = reader.read(line)
                && entry.is_open()
                && entry.claim == *claim
            {
                newest = Some(entry);
            }
        }
        newest
    }
}

fn settlement_in(bytes: &[u8]) -> Option<Settlement> {
    let end_of_entries = memchr::memrchr(b'\n', bytes.strip_suffix(b"\n")?)? + 1;
    let (lines, last) = bytes.split_at(end_of_entries);
    let LastLine { basis, settled } = serde_json::from_slice(last).ok()?;

    // The whole file is read by the usual rules later, so the line must meet those too.
    let is_basis = matches!(LineReader::new().read(last), Some(Line::Basis(_)));
    (is_basis && settled.lines == digest_of(lines))
        .then_some(Settlement { basis, inputs: settled.inputs })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::ledger::{Fate, Ledger, Owner, Part, Revision};

    const FILE: &str = "undo/ledger.jsonl";
    const OBJECTS: [&str; 3] = ["/a", r#"/a,"aspect":"#, "the package ä\n"];

    fn entry(n: u64, object: &str, part: Part, fate: Fate) -> Entry {
        let entry = Entry::new("file", Claim::new(object, part), n.into(), Owner::default().into());
        Entry { n, fate, ..entry }
    }

    /// Leaves a settled file with several entries for each part.
    fn settle(state_dir: &Path) -> Arc<Ledger> {
        let mut changed = Vec::new();
        for fate in [Fate::Managed, Fate::Managed, Fate::Left] {
            for object in OBJECTS {
                for part in [Part::Existence, Part::Mode] {
                    changed.push(entry(changed.len() as u64 + 1, object, part, fate));
                }
            }
        }

        let ledger = Arc::new(Ledger::empty(state_dir));
        ledger.revise(|_| Revision { changed, ..Revision::default() }).unwrap();
        ledger.note_settlement(|_| Some(Settlement { basis: Basis::default(), inputs: 7 }));
        ledger
    }

    #[test]
    fn unread_ledger_gives_the_same_entries() {
        let folder = tempfile::tempdir().unwrap();
        let whole = settle(folder.path());
        let unread = Ledger::read(folder.path()).unwrap();

        for object in OBJECTS.into_iter().chain(["/b"]) {
            for claim in Claim::all(object, [Part::Existence, Part::Mode, Part::Content]) {
                assert_eq!(unread.open(&claim), whole.open(&claim));
            }
            assert_eq!(unread.has_settled(object), object != "/b");
        }
        assert_eq!(unread.settlement().map(|it| it.inputs), Some(7));
        assert_eq!(unread.with(Entries::clone), whole.with(Entries::clone));
        assert_eq!(unread.settlement(), None);
    }

    #[test]
    fn any_edit_or_cut_of_the_entries_ends_the_settlement() {
        let folder = tempfile::tempdir().unwrap();
        settle(folder.path());
        let bytes = fs::read(folder.path().join(FILE)).unwrap();
        assert!(settlement_in(&bytes).is_some());

        let last_line = state_file::lines(&bytes).last().unwrap().len();
        for at in 0..bytes.len() {
            assert_eq!(settlement_in(&bytes[..at]), None, "cut at {at}");
        }
        for at in 0..bytes.len() - last_line {
            let mut edited = bytes.clone();
            edited[at] ^= 1;
            assert_eq!(settlement_in(&edited), None, "edit at {at}");
        }
    }

    #[test]
    fn later_entry_ends_the_settlement() {
        let folder = tempfile::tempdir().unwrap();
        settle(folder.path());
        let new = entry(0, "/b", Part::Existence, Fate::Managed);
        let numbers = Ledger::read(folder.path()).unwrap().add(vec![new], true).unwrap();
        assert_eq!(numbers, [19]);

        let ledger = Ledger::read(folder.path()).unwrap();
        assert_eq!(ledger.settlement(), None);
        assert_eq!(ledger.with(Entries::len), 19);
    }

    #[test]
    fn stored_settlement_of_another_version_is_read_whole() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("undo")).unwrap();
        let stored = include_str!("../../../../tests/compat/ledger-1-settled.jsonl");
        fs::write(folder.path().join(FILE), stored).unwrap();

        let ledger = Ledger::read(folder.path()).unwrap();
        assert_eq!(ledger.settlement(), None);
        assert_eq!(ledger.with(Entries::len), 1);
        assert_eq!(ledger.basis().unwrap().site, "5c94");
    }
}
