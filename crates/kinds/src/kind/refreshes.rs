//! `refreshes.jsonl` in the state directory: the refreshes that a power loss must not lose.
//!
//! A refresh is owed from just before the change that causes it, until its run begins. The next
//! agent delivers an owed refresh. It only reports one that has begun, because that may have been
//! the reboot.
//!
//! Puppet does not announce its changes, so its refreshes are saved only afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use quorate_base::disk::{self, CHANGES, RECORDS};
use quorate_base::ident::ResourceId;
use quorate_base::state_file::{self, Log, is_torn};
use quorate_base::task;
use quorate_machine::os_error::reason;

const FILE: &str = "refreshes.jsonl";
const VERSION: u32 = 2;
/// The file of version 1: a list of the kind and name of a sender, and those of its target.
const FILE_1: &str = "refreshes.json";

/// A kind and a name.
type Id = (String, String);

#[derive(Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
enum Record {
    Owed {
        from: Id,
        to: Id,
    },
    Dropped {
        from: Id,
        to: Id,
    },
    /// This also ends all that is owed to the resource.
    Begun {
        to: Id,
    },
    Over {
        to: Id,
    },
}

#[derive(Serialize, Deserialize)]
struct Line {
    v: u32,
    #[serde(flatten)]
    record: Record,
}

fn stored(id: &ResourceId) -> Id {
    (id.kind().to_owned(), id.name().to_owned())
}

fn id_of((kind, name): &Id) -> ResourceId {
    ResourceId::new(&**kind, &**name)
}

fn lines_of(records: impl IntoIterator<Item = Record>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        serde_json::to_writer(&mut bytes, &Line { v: VERSION, record }).expect("all keys are text");
        bytes.push(b'\n');
    }
    bytes
}

/// What the records add up to.
#[derive(Debug, Default)]
struct State {
    /// The senders of each target.
    owed: BTreeMap<ResourceId, BTreeSet<ResourceId>>,
    /// The number of senders in `owed`.
    count: usize,
    begun: BTreeSet<ResourceId>,
}

impl State {
    /// A damaged line is skipped.
    fn read(path: &Path) -> State {
        let mut state = State::default();
        for line in fs::read(path).unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
            if let (false, Ok(Line { v: VERSION, record })) =
                (is_torn(line), serde_json::from_slice(line))
            {
                state.apply(&record);
            }
        }
        state
    }

    /// Returns whether the record changes anything.
    fn apply(&mut self, record: &Record) -> bool {
        match record {
            Record::Owed { from, to } => {
                let is_new = self.owed.entry(id_of(to)).or_default().insert(id_of(from));
                self.count += usize::from(is_new);
                is_new
            }
            Record::Dropped { from, to } => {
                let to = id_of(to);
                let Some(senders) = self.owed.get_mut(&to) else { return false };
                let was_owed = senders.remove(&id_of(from));
                if senders.is_empty() {
                    self.owed.remove(&to);
                }
                self.count -= usize::from(was_owed);
                was_owed
            }
            Record::Begun { to } => {
                self.count -= self.owed.remove(&id_of(to)).map_or(0, |senders| senders.len());
                self.begun.insert(id_of(to));
                true
            }
            Record::Over { to } => self.begun.remove(&id_of(to)),
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (&ResourceId, &ResourceId)> {
        self.owed.iter().flat_map(|(to, senders)| senders.iter().map(move |from| (from, to)))
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        let begun = self.begun.iter().map(|to| Record::Begun { to: stored(to) });
        begun.chain(self.pairs().map(|(from, to)| owed(from, to)))
    }
}

fn owed(from: &ResourceId, to: &ResourceId) -> Record {
    Record::Owed { from: stored(from), to: stored(to) }
}

fn dropped(from: &ResourceId, to: &ResourceId) -> Record {
    Record::Dropped { from: stored(from), to: stored(to) }
}

/// The owed refreshes of an agent. All its runs share them.
#[derive(Debug)]
pub struct Refreshes {
    path: PathBuf,
    book: Mutex<Book>,
}

#[derive(Debug, Default)]
struct Book {
    state: State,
    log: Log,
    /// The targets that are owed only because a running resource is about to change something.
    announced: HashMap<ResourceId, Vec<ResourceId>>,
    /// The commands that have succeeded, and whose results may not be on the disk yet. Each has the
    /// number of syncs that had begun before its end.
    ended: BTreeMap<ResourceId, u64>,
    syncs: u64,
    /// Whether there is work for [`Refreshes::catch_up`], and whether a thread does it.
    is_behind: bool,
    is_catching_up: bool,
    has_warned: bool,
}

impl Refreshes {
    /// The resources whose refresh was interrupted. This leaves the file as it is.
    pub fn interrupted(state_dir: &Path) -> BTreeSet<ResourceId> {
        State::read(&state_dir.join(FILE)).begun
    }

    /// Reads the file, and removes the interrupted refreshes from it. Also returns their resources.
    pub fn read(state_dir: &Path) -> (Refreshes, BTreeSet<ResourceId>) {
        let path = state_dir.join(FILE);
        let state = State::read(&path);
        let refreshes = Refreshes { path, book: Mutex::new(Book { state, ..Book::default() }) };

        let old = fs::read(state_dir.join(FILE_1)).unwrap_or_default();
        let old: Vec<[String; 4]> = serde_json::from_slice(&old).unwrap_or_default();
        let mut book = refreshes.lock();
        for [kind, name, to_kind, to_name] in old {
            book.state.apply(&Record::Owed { from: (kind, name), to: (to_kind, to_name) });
        }
        let interrupted = std::mem::take(&mut book.state.begun);
        refreshes.rewrite(&mut book);
        if !book.has_warned {
            drop(state_file::remove(&state_dir.join(FILE_1)));
        }
        drop(book);
        (refreshes, interrupted)
    }

    fn lock(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, book: &mut Book, mut records: Vec<Record>) {
        records.retain(|record| book.state.apply(record));
        if !records.is_empty() {
            self.append(book, &lines_of(records));
        }
    }

    /// A refresh matters more than its record, so a full disk is only a warning.
    fn append(&self, book: &mut Book, lines: &[u8]) {
        let Book { state, log, .. } = book;
        let live = state.count + state.begun.len();
        match log.append(&self.path, lines, live, || Ok(lines_of(state.records()))) {
            Ok(()) => (book.is_behind, book.has_warned) = (true, false),
            Err(error) => {
                // The old content could repeat a refresh. Deleting works even on a full disk.
                drop(state_file::remove(&self.path));
                if !std::mem::replace(&mut book.has_warned, true) {
                    let path = self.path.display();
                    tracing::warn!(%path, %error, "cannot save which refreshes are still owed");
                }
            }
        }
    }

    /// Leaves only the lines that count, and no file without them.
    fn rewrite(&self, book: &mut Book) {
        book.log = Log::default();
        if book.state.records().next().is_some() {
            self.append(book, &[]);
        } else {
            drop(state_file::remove(&self.path));
        }
    }

    /// The owed refreshes, as pairs of a sender and its target.
    pub fn pairs(&self) -> Vec<(ResourceId, ResourceId)> {
        self.lock().state.pairs().map(|(from, to)| (from.clone(), to.clone())).collect()
    }

    /// Notes that a running resource is about to change something.
    pub(crate) fn announce(&self, from: &ResourceId, mut targets: Vec<ResourceId>) {
        let mut book = self.lock();
        targets.retain(|to| book.state.owed.get(to).is_none_or(|all| !all.contains(from)));
        self.write(&mut book, targets.iter().map(|to| owed(from, to)).collect());
        book.announced.entry(from.clone()).or_default().extend(targets);
    }

    /// Ends the run of a sender. `targets` is empty unless it has changed something.
    pub fn sent(&self, from: &ResourceId, targets: &[ResourceId]) {
        let mut book = self.lock();
        if targets.is_empty() && book.announced.is_empty() {
            return;
        }
        let announced = book.announced.remove(from).unwrap_or_default();
        let records = if targets.is_empty() {
            announced.iter().map(|to| dropped(from, to)).collect()
        } else {
            targets.iter().map(|to| owed(from, to)).collect()
        };
        self.write(&mut book, records);
    }

    /// Notes that a refresh begins, after the changes that have caused it. This blocks.
    pub fn begin(&self, to: &ResourceId) {
        if !self.lock().state.owed.contains_key(to) {
            return;
        }
        let changes = CHANGES.flush();
        let mut book = self.lock();
        book.ended.remove(to);
        self.write(&mut book, vec![Record::Begun { to: stored(to) }]);
        drop(book);
        if let Err(error) = changes.and(RECORDS.flush()) {
            tracing::warn!("{to}: cannot sync the disk before the refresh: {}", reason(&error));
        }
    }

    /// Ends the run of a target, to which only `senders` still owe a refresh. `awaits_disks` says
    /// that the refresh is over only when all disks are synced.
    pub fn end(&self, to: &ResourceId, senders: &BTreeSet<&ResourceId>, awaits_disks: bool) {
        let mut book = self.lock();
        let before = book.state.owed.get(to).into_iter().flatten();
        let served = before.filter(|it| !senders.contains(it) && !book.announced.contains_key(it));
        let mut records: Vec<_> = served.map(|from| dropped(from, to)).collect();
        records.extend(senders.iter().map(|from| owed(from, to)));
        if awaits_disks && book.state.begun.contains(to) {
            let syncs = book.syncs;
            book.ended.insert(to.clone(), syncs);
            book.is_behind = true;
        } else {
            records.push(Record::Over { to: stored(to) });
        }
        self.write(&mut book, records);
    }

    /// Owes the `pending` refreshes, and of the others only those that `stays` accepts.
    pub fn revise(
        &self,
        pending: &BTreeSet<(ResourceId, ResourceId)>,
        stays: impl Fn(&(ResourceId, ResourceId)) -> bool,
    ) {
        let mut outdated = self.pairs();
        outdated.retain(|pair| !pending.contains(pair) && !stays(pair));
        let mut records: Vec<_> = pending.iter().map(|(from, to)| owed(from, to)).collect();
        records.extend(outdated.iter().map(|(from, to)| dropped(from, to)));
        self.write(&mut self.lock(), records);
    }

    /// Lets another thread bring the disk up to date, if that is needed.
    pub fn sync_soon(self: &Arc<Self>) {
        let mut book = self.lock();
        if !book.is_behind || std::mem::replace(&mut book.is_catching_up, true) {
            return;
        }
        let refreshes = self.clone();
        task::spawn_blocking(move || {
            loop {
                refreshes.catch_up();
                let mut book = refreshes.lock();
                if !book.is_behind {
                    book.is_catching_up = false;
                    return;
                }
            }
        });
    }

    fn catch_up(&self) {
        let mut book = self.lock();
        book.is_behind = false;
        if !book.ended.is_empty() {
            book.syncs += 1;
            let sync = book.syncs;
            drop(book);
            disk::sync_after_command();

            book = self.lock();
            let over = book.ended.extract_if(.., |_, before| *before < sync);
            let records = over.map(|(to, _)| Record::Over { to: stored(&to) }).collect();
            self.write(&mut book, records);
        }
        drop(book);
        // The next change reports an error of the disk.
        drop(RECORDS.flush());
    }

    /// Brings the disk up to date when the agent ends. This blocks.
    pub fn close(&self) {
        self.catch_up();
        self.rewrite(&mut self.lock());
    }
}

/// Waits until the records of the next change are on the disk. The error is a message for the user.
pub(crate) fn await_records() -> Result<(), String> {
    RECORDS.flush().map_err(|error| format!("cannot sync the state directory: {}", reason(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> ResourceId {
        ResourceId::new("exec", name)
    }

    /// What the next agent finds: the owed pairs, and the interrupted targets.
    fn next(state_dir: &Path) -> (Vec<String>, Vec<String>) {
        let (refreshes, interrupted) = Refreshes::read(state_dir);
        let owed = refreshes.pairs().into_iter().map(|(from, to)| format!("{from} {to}"));
        (owed.collect(), interrupted.iter().map(ResourceId::to_string).collect())
    }

    #[test]
    fn refresh_is_owed_until_it_begins_and_reported_until_synced() {
        type Step = fn(&Refreshes);
        let announce: Step = |it| it.announce(&id("a"), vec![id("b")]);
        let unchanged: Step = |it| it.sent(&id("a"), &[]);
        let changed: Step = |it| it.sent(&id("a"), &[id("b")]);
        let begin: Step = |it| it.begin(&id("b"));
        let succeed: Step = |it| it.end(&id("b"), &BTreeSet::new(), true);
        let fail: Step = |it| it.end(&id("b"), &BTreeSet::from([&id("a")]), false);
        let histories: [(&[Step], _); 9] = [
            (&[announce], (1, 0)),
            (&[announce, unchanged], (0, 0)),
            (&[changed, announce, unchanged], (1, 0)),
            (&[announce, changed, begin], (0, 1)),
            (&[changed, begin, succeed], (0, 1)),
            (&[changed, begin, succeed, Refreshes::close], (0, 0)),
            (&[changed, begin, succeed, changed, begin, Refreshes::close], (0, 1)),
            (&[changed, begin, announce, succeed, Refreshes::close], (1, 0)),
            (&[changed, begin, fail], (1, 0)),
        ];
        for (number, (steps, expected)) in histories.into_iter().enumerate() {
            let state = tempfile::tempdir().unwrap();
            let (refreshes, _) = Refreshes::read(state.path());
            steps.iter().for_each(|step| step(&refreshes));
            let (owed, interrupted) = next(state.path());
            assert_eq!((owed.len(), interrupted.len()), expected, "history {number}");
            assert_eq!(next(state.path()), (owed, Vec::new()), "it is reported once");
        }
    }

    #[test]
    fn stored_files_of_both_versions_are_read() {
        let state = tempfile::tempdir().unwrap();
        let first = include_str!("../../../../tests/compat/refreshes-1.json");
        fs::write(state.path().join(FILE_1), first).unwrap();
        let second = include_str!("../../../../tests/compat/refreshes-2.jsonl");
        fs::write(state.path().join(FILE), format!("{second}\0\0\0\"]}}\n{{\"v\":2,")).unwrap();

        let (owed, interrupted) = next(state.path());
        assert_eq!(owed, ["file[/etc/aliases] exec[newaliases]", "file[/etc/a.conf] svc[nginx]"]);
        assert_eq!(interrupted, ["exec[reboot]"]);
        assert!(!state.path().join(FILE_1).exists());
        assert_eq!(next(state.path()).0, owed);
    }
}
