//! `undo/private.json` in the state directory: the paths that hold a private value.
//!
//! The entries of the ledger cannot tell that, because they end with `forget`, while the value
//! stays in its file. A path leaves this record only when the agent takes the value out again.
//!
//! Version 0.10 had no such record. The first run of each resource fills it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::{Entries, Entry, Fate, Part};
use quorate_base::state_file;
use quorate_machine::os_error::reason;

const FOLDER: &str = "undo";
const FILE: &str = "undo/private.json";
const VERSION: u32 = 1;

/// The record of one host. It is read at its first use.
#[derive(Debug, Default)]
pub struct PrivatePaths(Mutex<Option<PrivateRecord>>);

#[derive(Debug, Serialize, Deserialize)]
struct PrivateRecord {
    v: u32,
    /// For each path, the resources that have put a private value there.
    paths: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip)]
    is_unsaved: bool,
}

impl PrivateRecord {
    fn read(state_dir: &Path) -> PrivateRecord {
        let bytes = fs::read(state_dir.join(FILE)).unwrap_or_default();
        let stored = serde_json::from_slice::<PrivateRecord>(&bytes).ok();
        let empty = PrivateRecord { v: VERSION, paths: BTreeMap::new(), is_unsaved: false };
        stored.filter(|record| record.v == VERSION).unwrap_or(empty)
    }

    /// A full disk must not stop the repair of a file, so the next use tries again.
    fn save(&mut self, state_dir: &Path) {
        let bytes = serde_json::to_vec(self).expect("all keys are strings");
        let created = DirBuilder::new().recursive(true).mode(0o700).create(state_dir.join(FOLDER));
        match created.and_then(|()| state_file::write_durably(&state_dir.join(FILE), &bytes)) {
            Ok(()) => self.is_unsaved = false,
            Err(error) => tracing::warn!(error = reason(&error), "cannot save the private paths"),
        }
    }

    /// Removes one writer of a path, or all of them.
    fn release(&mut self, path: &str, writer: Option<&str>) {
        let Some(writers) = self.paths.get_mut(path) else { return };
        let count = writers.len();
        writers.retain(|own| writer.is_some_and(|writer| writer != own));
        self.is_unsaved |= writers.len() != count;
        if writers.is_empty() {
            self.paths.remove(path);
        }
    }
}

/// Whether the undo of an entry takes out of its path what the owner has written.
pub fn removes_content(entry: &Entry) -> bool {
    entry.is_creation() || entry.claim.aspect == Part::Content || entry.claim.aspect.is_edit()
}

impl PrivatePaths {
    fn with<T>(&self, state_dir: &Path, work: impl FnOnce(&mut PrivateRecord) -> T) -> T {
        let mut record = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        work(record.get_or_insert_with(|| PrivateRecord::read(state_dir)))
    }

    fn change(&self, state_dir: &Path, work: impl FnOnce(&mut PrivateRecord)) {
        self.with(state_dir, |record| {
            work(record);
            if record.is_unsaved {
                record.save(state_dir);
            }
        });
    }

    /// The resources whose private values the path holds.
    pub(crate) fn writers(&self, state_dir: &Path, path: &Path) -> BTreeSet<String> {
        self.with(state_dir, |record| {
            if record.paths.is_empty() {
                return BTreeSet::new();
            }
            record.paths.get(&*path.to_string_lossy()).cloned().unwrap_or_default()
        })
    }

    pub(crate) fn add(&self, state_dir: &Path, path: &Path, writer: String) {
        self.change(state_dir, |record| {
            let writers = record.paths.entry(path.to_string_lossy().into_owned()).or_default();
            record.is_unsaved |= writers.insert(writer);
        });
    }

    /// Notes that the value of one writer is gone, or that the whole content is.
    pub(crate) fn release(&self, state_dir: &Path, path: &Path, writer: Option<&str>) {
        self.change(state_dir, |record| record.release(&path.to_string_lossy(), writer));
    }

    /// Releases the values that undos have removed. `ended` are the entries that leave `entries`.
    pub fn note_undos(&self, state_dir: &Path, ended: &[u64], entries: &Entries) {
        let ended = ended.iter().filter_map(|n| entries.get(n));
        let mut undone = ended
            .filter(|entry| entry.fate == Fate::Done { changed: true } && removes_content(entry))
            .peekable();
        if undone.peek().is_none() {
            return;
        }

        self.change(state_dir, |record| {
            for entry in undone {
                let (path, writer) = (&entry.claim.object, &entry.owner.resource);
                // The resource may have replaced its line by another private one.
                let writes_again = |other: &Entry| {
                    other.fate == Fate::Managed
                        && other.claim.object == *path
                        && other.owner.resource == *writer
                        && other.claim.aspect.is_edit()
                };
                if record.paths.contains_key(path) && !entries.values().any(writes_again) {
                    record.release(path, Some(writer));
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn stored_path_stays_private_until_its_last_value_is_gone() {
        let state = tempfile::tempdir().unwrap();
        let (state_dir, path) = (state.path(), Path::new("/etc/app.ini"));
        let stored = include_str!("../../../../tests/compat/private-1.json");
        fs::create_dir(state_dir.join(FOLDER)).unwrap();
        fs::write(state_dir.join(FILE), stored).unwrap();

        PrivatePaths::default().add(state_dir, path, "line[token]".to_owned());
        assert_eq!(PrivatePaths::default().writers(state_dir, path).len(), 2);
        PrivatePaths::default().release(state_dir, path, Some("line[token]"));
        assert_eq!(fs::read_to_string(state_dir.join(FILE)).unwrap(), stored.trim_end());
        PrivatePaths::default().release(state_dir, path, None);
        assert!(PrivatePaths::default().writers(state_dir, path).is_empty());
    }
}
