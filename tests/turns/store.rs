//! A model of the store, with revisions and transactions.

use std::collections::BTreeMap;

use quorate_base::store::{Batch, Change, Committed, Compare, Entry, Op, Snapshot, Txn};

#[derive(Clone, Default)]
pub(super) struct Store {
    entries: BTreeMap<String, Entry>,
    revision: i64,
    /// The revisions that no watch has got yet.
    pub(super) news: Vec<Batch>,
}

impl Store {
    /// All entries below a prefix.
    pub(super) fn range(&self, prefix: &str) -> Snapshot {
        let below = self.entries.values().filter(|entry| entry.key.starts_with(prefix));
        Snapshot { entries: below.cloned().collect(), revision: self.revision }
    }

    /// Runs a transaction completely or not at all.
    pub(super) fn txn(&mut self, txn: Txn) -> Committed {
        let holds = |compare: &Compare| match compare {
            Compare::Missing(key) => !self.entries.contains_key(key),
            Compare::Revision(key, revision) => {
                self.entries.get(key).is_some_and(|entry| entry.revision == *revision)
            }
        };
        if !txn.when.iter().all(holds) {
            return Committed { applied: false, repeated: false, revision: self.revision };
        }
        self.revision += 1;
        let mut changes = Vec::new();
        for op in txn.then {
            match op {
                Op::Put { key, value, lease } => {
                    let entry = Entry { key: key.clone(), value, revision: self.revision, lease };
                    self.entries.insert(key, entry.clone());
                    changes.push(Change::Put(entry));
                }
                Op::Delete { key } => {
                    if self.entries.remove(&key).is_some() {
                        changes.push(Change::Delete { key });
                    }
                }
            }
        }
        self.news.push(Batch { revision: self.revision, changes });
        Committed { applied: true, repeated: false, revision: self.revision }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(super) fn has_key_ending(&self, suffix: &str) -> bool {
        self.entries.keys().any(|key| key.ends_with(suffix))
    }

    /// As with a real restore, the revisions go on, and no lease survives.
    pub(super) fn restore(&mut self, backup: Store) {
        self.entries = backup.entries;
        self.entries.retain(|_, entry| entry.lease.is_none());
        self.news.clear();
    }
}

/// The changes as one line of a trace.
pub(super) fn story(batch: &Batch) -> String {
    let mut text = String::new();
    for change in &batch.changes {
        text += &match change {
            Change::Put(entry) => {
                format!("  {}={}", entry.key, String::from_utf8_lossy(&entry.value))
            }
            Change::Delete { key } => format!("  -{key}"),
        };
    }
    text
}
