//! The ledger of a host: `undo/ledger.jsonl` in the state directory, and the original content of
//! entry N in `undo/content/N`.
//!
//! Lines are appended. The file is written anew when entries end, so that no old value lingers.
//!
//! The ledger can contain private files and password hashes, so only the agent's user can read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::hash::BuildHasher;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;

use super::asides::Asides;
use super::format::{Line, LineReader, lines_of, push_line};
use super::settled::{self, SettledFile, Settlement};
use super::{Basis, Claim, Entry, Fate, UndoReport};
use quorate_base::collections::QuickHash;
use quorate_base::disk::RECORDS;
use quorate_base::state_file::{self, Log, is_torn};
use quorate_machine::os_error::reason;

const FOLDER: &str = "undo";
const FILE: &str = "ledger.jsonl";
const CONTENT: &str = "content";
/// How many entries a step settles under one lock. The agent's loop and other runs wait that long.
const BATCH_ENTRIES: usize = 512;

/// The entries by their numbers.
pub type Entries = BTreeMap<u64, Entry>;

/// Changes to a ledger.
#[derive(Debug, Default)]
pub struct Revision {
    pub changed: Vec<Entry>,
    pub ended: Vec<u64>,
    pub basis: Option<Basis>,
}

/// The ledger at one moment.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub entries: &'a Entries,
    pub basis: Option<&'a Basis>,
    /// Grows whenever an entry changes.
    pub change_count: u64,
    /// How often the objects of each resource have come back, because a new one has failed.
    pub returns: &'a BTreeMap<String, u32>,
    /// The handle that new steps get. The ledger is locked for as long as the view exists.
    pub for_steps: &'a Arc<Ledger>,
}

#[derive(Debug, Error)]
#[error("cannot write the ledger {}: {}; free some space, and run `quorate retry`",
    path.display(), reason(error))]
pub struct Unwritable {
    path: PathBuf,
    error: io::Error,
}

impl From<Unwritable> for String {
    fn from(error: Unwritable) -> String {
        error.to_string()
    }
}

/// The ledger. All runs share it.
pub struct Ledger {
    folder: PathBuf,
    book: Mutex<Book>,
    reports: Mutex<Vec<UndoReport>>,
    pub asides: Asides,
}

#[derive(Default)]
struct Book {
    /// The file, for as long as nobody has needed all its entries. The other fields are then empty.
    unread: Option<SettledFile>,
    entries: Entries,
    /// The numbers of the open entries, each after the hash of its claim.
    open: BTreeSet<(u64, u64)>,
    hash: QuickHash,
    change_count: u64,
    newest: u64,
    basis: Option<Basis>,
    log: Log,
    /// The entries that an earlier agent has undone.
    done_before: BTreeSet<u64>,
}

impl Book {
    /// Returns `None` if the text is damaged. Its first line was synced, so that cannot be torn.
    fn parse(bytes: &[u8]) -> Option<Book> {
        let mut book = Book::default();
        let mut reader = LineReader::new();
        for (number, line) in state_file::lines(bytes).enumerate() {
            if is_torn(line) {
                (number > 0).then_some(())?;
                continue;
            }
            match reader.read(line)? {
                Line::Basis(basis) => book.basis = Some(basis),
                Line::Entry(entry) => book.put(entry),
            }
        }
        let done = book.entries.values().filter(|entry| entry.is_done());
        book.done_before = done.map(|entry| entry.n).collect();
        Some(book)
    }

    fn open(&self, claim: &Claim) -> Option<&Entry> {
        let hash = self.hash.hash_one(claim);
        let numbers = self.open.range((hash, 0)..=(hash, u64::MAX)).rev();
        numbers.map(|(_, n)| &self.entries[n]).find(|entry| entry.claim == *claim)
    }

    fn put(&mut self, entry: Entry) {
        self.change_count += 1;
        self.newest = self.newest.max(entry.n);
        let old = self.entries.get(&entry.n).filter(|old| old.is_open()).map(|old| &old.claim);
        let new = entry.is_open().then_some(&entry.claim);
        if old != new {
            if let Some(old) = old {
                self.open.remove(&(self.hash.hash_one(old), entry.n));
            }
            if let Some(new) = new {
                self.open.insert((self.hash.hash_one(new), entry.n));
            }
        }
        self.entries.insert(entry.n, entry);
    }

    fn take(&mut self, n: u64) -> Option<Entry> {
        let old = self.entries.remove(&n)?;
        self.change_count += 1;
        if old.is_open() {
            self.open.remove(&(self.hash.hash_one(&old.claim), n));
        }
        Some(old)
    }

    /// Brings the file up to date. `lines` has the changes since the last call.
    fn write(&mut self, folder: &Path, lines: &[u8]) -> io::Result<()> {
        self.log.append(&folder.join(FILE), lines, self.entries.len(), || {
            DirBuilder::new().recursive(true).mode(0o700).create(folder.join(CONTENT))?;
            Ok(lines_of(self.basis.as_ref(), self.entries.values()))
        })
    }
}

impl Ledger {
    /// A ledger that has not read its file.
    pub fn empty(state_dir: &Path) -> Ledger {
        Ledger {
            folder: state_dir.join(FOLDER),
            book: Mutex::default(),
            reports: Mutex::default(),
            asides: Asides::default(),
        }
    }

    /// Reads the ledger. A damaged one moves to `archive/` with its originals.
    pub fn read(state_dir: &Path) -> io::Result<Ledger> {
        let ledger = Ledger::empty(state_dir);
        let book = match fs::read(ledger.folder.join(FILE)).map(SettledFile::recognise) {
            Ok(Ok(file)) => Book { unread: Some(file), ..Book::default() },
            Ok(Err(bytes)) => ledger.load(Some(&bytes))?,
            Err(error) if quorate_machine::directory::missing(&error) => Book::default(),
            Err(_) => ledger.load(None)?,
        };
        *ledger.lock_unread() = book;
        Ok(ledger)
    }

    /// Reads the ledger for a dry run, which changes nothing on the disk.
    pub fn look(state_dir: &Path) -> Ledger {
        let ledger = Ledger::empty(state_dir);
        let bytes = fs::read(ledger.folder.join(FILE)).unwrap_or_default();
        *ledger.lock_unread() = Book::parse(&bytes).unwrap_or_default();
        ledger
    }

    /// Parses the file, and deletes the originals without an entry. `None` if it cannot be read.
    fn load(&self, bytes: Option<&[u8]>) -> io::Result<Book> {
        let Some(mut book) = bytes.and_then(Book::parse) else {
            let archive = self.archive()?;
            tracing::warn!(
                archive = %archive.display(),
                "the ledger is damaged, so earlier changes will not be undone"
            );
            return Ok(Book::default());
        };
        book.log = Log::resume(&self.folder.join(FILE), bytes.unwrap_or_default());
        for found in fs::read_dir(self.folder.join(CONTENT)).into_iter().flatten().flatten() {
            let n = found.file_name().to_str().and_then(|name| name.parse().ok());
            if n.is_none_or(|n| !book.entries.contains_key(&n)) {
                drop(fs::remove_file(found.path()));
            }
        }
        Ok(book)
    }

    fn archive(&self) -> io::Result<PathBuf> {
        let state_dir = self.folder.parent().unwrap_or(&self.folder);
        let mut names = (1..u32::MAX).map(|n| state_dir.join(format!("archive/undo-{n}")));
        let archive = names.find(|path| !path.exists()).unwrap_or_default();
        DirBuilder::new().recursive(true).mode(0o700).create(&archive)?;
        for name in [CONTENT, FILE] {
            match fs::rename(self.folder.join(name), archive.join(name)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(archive)
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The file with the original content of an entry.
    pub(crate) fn original(state_dir: &Path, n: u64) -> PathBuf {
        state_dir.join(FOLDER).join(CONTENT).join(n.to_string())
    }

    fn lock_unread(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the book, with all its entries.
    fn lock(&self) -> MutexGuard<'_, Book> {
        let mut book = self.lock_unread();
        if let Some(file) = book.unread.take() {
            // Only a damaged file causes an error, and the digest has ruled that out.
            *book = self.load(Some(&file.bytes)).unwrap_or_default();
        }
        book
    }

    fn view<'a>(
        self: &'a Arc<Self>,
        book: &'a Book,
        returns: &'a BTreeMap<String, u32>,
    ) -> View<'a> {
        View {
            entries: &book.entries,
            basis: book.basis.as_ref(),
            change_count: book.change_count,
            returns,
            for_steps: self,
        }
    }

    fn unwritable(&self, error: io::Error) -> Unwritable {
        Unwritable { path: self.folder.join(FILE), error }
    }

    /// Lets `read` see all entries.
    pub fn with<T>(&self, read: impl FnOnce(&Entries) -> T) -> T {
        read(&self.lock().entries)
    }

    pub fn basis(&self) -> Option<Basis> {
        self.lock().basis.clone()
    }

    /// The digest of the site with which the ledger was last compared. This reads no entry.
    pub fn last_site(&self) -> Option<String> {
        let book = self.lock_unread();
        let settled = book.unread.as_ref().map(|file| &file.settlement.basis);
        Some(settled.or(book.basis.as_ref())?.site.clone())
    }

    /// Notes that these entries have no original. If a crash loses that, their undos ask first.
    pub(super) fn adopt(&self, numbers: &[u64]) {
        let mut book = self.lock();
        let mut lines = Vec::new();
        for n in numbers {
            if let Some(old) = book.entries.get(n) {
                let entry = Entry { adopted: true, ..old.clone() };
                push_line(&mut lines, &entry);
                book.put(entry);
            }
        }
        drop(book.write(&self.folder, &lines));
    }

    /// Whether the undo of one of these entries has changed something since the agent started.
    pub(crate) fn has_changed_any(&self, numbers: &[u64]) -> bool {
        let book = self.lock();
        let mut entries = numbers.iter().filter_map(|n| book.entries.get(n));
        entries
            .any(|it| it.fate == Fate::Done { changed: true } && !book.done_before.contains(&it.n))
    }

    /// The open entry of a part.
    pub(crate) fn open(&self, claim: &Claim) -> Option<Entry> {
        if let Some(file) = &self.lock_unread().unread
            && file.has_few_entries(&claim.object)
        {
            return file.open(claim);
        }
        self.lock().open(claim).cloned()
    }

    /// What the last agent has settled, for as long as nobody has needed all entries.
    pub fn settlement(&self) -> Option<Settlement> {
        Some(self.lock_unread().unread.as_ref()?.settlement.clone())
    }

    /// Whether the resources have made their entries for this object under the last agent, and are
    /// still the same. A plan for any other graph reads all entries before its resources run.
    pub(crate) fn has_settled(&self, object: &str) -> bool {
        self.lock_unread().unread.as_ref().is_some_and(|file| file.has_object(object))
    }

    /// Writes the file anew with the settlement that `find` gives. Call this after the last run.
    pub fn note_settlement(self: &Arc<Self>, find: impl FnOnce(View<'_>) -> Option<Settlement>) {
        let mut book = self.lock_unread();
        if book.unread.is_some() || book.entries.is_empty() {
            return;
        }
        let Some(settlement) = find(self.view(&book, &self.asides.returns())) else { return };

        // After an error, the old file stays, and the next agent reads all of it.
        let bytes = settled::file_of(&book.entries, settlement);
        drop(state_file::write_durably(&self.folder.join(FILE), &bytes));
        book.log = Log::default();
    }

    /// Applies the changes that `decide` makes of the entries. They hold in memory even if the file
    /// cannot be written. A ledger that has never had an entry gets no file.
    pub fn revise(&self, decide: impl FnOnce(&Entries) -> Revision) -> Result<(), Unwritable> {
        let book = self.lock();
        let revision = decide(&book.entries);
        self.save(book, revision)
    }

    /// Like [`Ledger::revise`], but `decide` sees more, and may leave the file alone.
    pub fn decide(
        self: &Arc<Self>,
        decide: impl FnOnce(View<'_>) -> Option<Revision>,
    ) -> Option<Result<(), Unwritable>> {
        let book = self.lock();
        let revision = decide(self.view(&book, &self.asides.returns()))?;
        Some(self.save(book, revision))
    }

    fn save(&self, mut book: MutexGuard<'_, Book>, revision: Revision) -> Result<(), Unwritable> {
        let Revision { changed, mut ended, basis } = revision;
        let basis = basis.filter(|basis| book.basis.as_ref() != Some(basis));
        let lines = lines_of(basis.as_ref(), &changed);
        let needs_sync = !changed.is_empty();
        book.basis = basis.or(book.basis.take());
        changed.into_iter().for_each(|entry| book.put(entry));
        if !ended.is_empty() {
            book.log = Log::default();
        }
        // What the agent has created has no original to delete.
        ended.retain(|n| book.take(*n).is_some_and(|entry| !entry.is_creation()));
        if book.newest == 0 {
            book.log = Log::default();
            return Ok(());
        }
        book.write(&self.folder, &lines).map_err(|it| self.unwritable(it))?;
        drop(book);
        for n in ended {
            drop(fs::remove_file(self.folder.join(CONTENT).join(n.to_string())));
        }
        if needs_sync { RECORDS.flush().map_err(|it| self.unwritable(it)) } else { Ok(()) }
    }

    /// Adds the entries of a run, and returns the numbers of the new ones. Of a part that has an
    /// open entry, only `written` changes.
    ///
    /// If the file cannot be written, this fails only for a new entry that `must_be_saved`. All
    /// else holds in memory until the next write. If a crash loses a `written`, the undo takes the
    /// value for one from others, and keeps it.
    pub(crate) fn add(
        &self,
        entries: Vec<Entry>,
        must_be_saved: bool,
    ) -> Result<Vec<u64>, Unwritable> {
        let mut book = self.lock();
        let mut lines = Vec::with_capacity(1024);
        let mut replaced = Vec::new();
        for new in entries {
            let old = book.open(&new.claim).cloned();
            let entry = match &old {
                Some(old) if old.n == new.n => {
                    Entry { before: new.before, written: new.written, ..old.clone() }
                }
                // Another resource has seen the part first.
                Some(_) if new.written.is_empty() => continue,
                Some(old) => Entry { written: new.written, ..old.clone() },
                None => Entry { n: book.newest + 1, ..new },
            };
            push_line(&mut lines, &entry);
            replaced.push((entry.n, old));
            book.put(entry);
        }
        let new = replaced.iter().filter(|(_, old)| old.is_none()).map(|(n, _)| *n);
        let new = Vec::from_iter(new);

        if let Err(error) = book.write(&self.folder, &lines)
            && must_be_saved
            && !new.is_empty()
        {
            for (n, old) in replaced {
                book.take(n);
                old.into_iter().for_each(|old| book.put(old));
            }
            return Err(self.unwritable(error));
        }
        Ok(new)
    }

    /// Notes what a step has done. If the write fails, the next revision repeats it.
    ///
    /// An entry stays if a resource has claimed it again meanwhile. That resource needs it for the
    /// change that it makes next.
    pub(crate) fn settle(&self, fates: Vec<(u64, Fate)>, reports: Vec<UndoReport>) {
        for batch in fates.chunks(BATCH_ENTRIES) {
            let mut book = self.lock();
            let mut lines = Vec::new();
            for &(n, fate) in batch {
                if let Some(old) = book.entries.get(&n).filter(|old| old.fate != Fate::Managed) {
                    let entry = Entry { fate, ..old.clone() };
                    push_line(&mut lines, &entry);
                    book.done_before.remove(&n);
                    book.put(entry);
                }
            }
            drop(book.write(&self.folder, &lines));
        }
        self.reports.lock().unwrap_or_else(PoisonError::into_inner).extend(reports);
    }

    /// What the steps have reported since the last call.
    pub fn take_reports(&self) -> Vec<UndoReport> {
        std::mem::take(&mut self.reports.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Owner, Part};

    fn entry(path: &str, written: &str) -> Entry {
        let claim = Claim::new(path, Part::Existence);
        let entry = Entry::new("file", claim, false.into(), Owner::default().into());
        Entry { written: vec![written.to_owned()], ..entry }
    }

    #[test]
    fn unwritable_ledger_stops_only_a_first_change() {
        let state = tempfile::tempdir().unwrap();
        let ledger = Ledger::empty(state.path());
        let obstacle = state.path().join(FOLDER);
        fs::write(&obstacle, "no directory").unwrap();

        assert!(ledger.add(vec![entry("/declared", "one")], true).is_err());
        assert_eq!(ledger.add(vec![entry("/list", "one")], false).unwrap().len(), 1);
        ledger.add(vec![entry("/list", "two")], true).unwrap();

        // The next write saves what was only in memory.
        fs::remove_file(&obstacle).unwrap();
        ledger.add(vec![entry("/other", "one")], true).unwrap();
        let saved = Ledger::read(state.path()).unwrap();
        assert_eq!(saved.open(&entry("/list", "").claim).unwrap().written, ["two"]);
        assert_eq!(saved.open(&entry("/declared", "").claim), None);
    }
}
