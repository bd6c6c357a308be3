//! Remembers the entry that a resource has written, and removes entries.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::unistd::User;
use serde::{Deserialize, Serialize};

use crate::kind::{Context, KeyEntry, Name, Outcome};
use crate::shared::access::key::{self, KeyIndex};
use crate::shared::access::key_file::KeyFile;
use crate::shared::access::key_search::{KEYS, OLD_KEYS, look_up};
use crate::shared::edit;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::resource_state::{state_file, write_state};

/// The format version of a [`Record`].
const VERSION: u32 = 1;

/// The state file of a resource.
#[derive(Serialize, Deserialize)]
struct Record {
    v: u32,
    /// The current entry, and earlier ones that could not be removed yet.
    entries: Vec<KeyEntry>,
}

/// The keys that the resources of the graph want, by their fingerprints.
#[derive(Default)]
struct DeclaredKeys(OnceLock<HashMap<String, Vec<KeyEntry>>>);

impl DeclaredKeys {
    fn with_fingerprint(&self, fingerprint: &str, cx: &Context) -> &[KeyEntry] {
        let all = self.0.get_or_init(|| {
            let mut all = HashMap::<String, Vec<KeyEntry>>::new();
            for name in cx.in_graph.declared() {
                if let Name::Key(entry) = name {
                    all.entry(entry.fingerprint.clone()).or_default().push(*entry);
                }
            }
            all
        });
        all.get(fingerprint).map_or(&[], Vec::as_slice)
    }
}

impl KeyEntry {
    /// The files in which sshd may find the key. The agent writes it to the first one.
    pub(crate) fn files(&self, user: Option<&User>) -> Vec<PathBuf> {
        match (&self.file, user) {
            (Some(file), _) => vec![file.clone()],
            (None, Some(user)) => vec![user.dir.join(KEYS), user.dir.join(OLD_KEYS)],
            (None, None) => Vec::new(),
        }
    }

    /// Whether this entry has the key with this fingerprint in the file at `path`.
    fn is_at(&self, fingerprint: &str, path: &Path) -> bool {
        let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
        self.fingerprint == fingerprint && {
            let files = self.files(look_up(&self.user).ok().flatten().as_ref());
            files.first().is_some_and(|file| inode(file) == inode(path))
        }
    }

    /// Removes the key from those of its files for which `stays` is false.
    pub(super) fn remove(
        &self,
        user: Option<&User>,
        stays: impl Fn(&Path) -> bool,
        cx: &Context,
    ) -> Result<Outcome, String> {
        let index = cx.cache.get::<KeyIndex>();
        let remove = |path: &PathBuf| {
            let at = ConfinedPath { path, within: cx.within.as_deref() };
            let plan = |old: &[u8]| {
                Ok(key::plan(old, &self.fingerprint, None, &index).filter(|_| !stays(path)))
            };
            match user {
                Some(user) => edit::announced(&KeyFile { at, user, mkdir: false }, cx, plan),
                // A later user of this name must not inherit the key.
                None => edit::announced(&at, cx, plan),
            }
        };
        let mut files = self.files(user);
        // The second file is often a link to the first.
        files.dedup_by(|second, first| {
            second.canonicalize().is_ok_and(|real| first.canonicalize().is_ok_and(|it| it == real))
        });
        // A group has only one file, and the second one is mostly missing.
        if cx.edits.is_some()
            && files.get(1).is_some_and(|second| second.symlink_metadata().is_err())
        {
            files.truncate(1);
        }
        // A problem with one file must not leave the key in the other.
        let results: Vec<_> = files.iter().map(remove).collect();
        let outcomes = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(outcomes.into_iter().find(|it| *it != Outcome::Unchanged).unwrap_or(Outcome::Unchanged))
    }

    /// Whether a resource of the graph wants this key in the file at `path`.
    pub(super) fn is_declared_in(&self, path: &Path, cx: &Context) -> bool {
        let declared = cx.cache.get::<DeclaredKeys>();
        let mut entries = declared.with_fingerprint(&self.fingerprint, cx).iter();
        entries.any(|entry| entry.is_at(&self.fingerprint, path))
    }
}

/// Removes the entries that the resource had before `current`. Returns whether there was one.
pub(super) fn retire_earlier(current: Option<&KeyEntry>, cx: &Context) -> Result<bool, String> {
    let file = state_file(&cx.state_dir, cx.in_graph.id());
    let record =
        std::fs::read(&file).ok().and_then(|it| serde_json::from_slice::<Record>(&it).ok());
    let before = record.filter(|it| it.v == VERSION).map(|it| it.entries).unwrap_or_default();
    let mut entries = Vec::from_iter(current.cloned());
    let mut result = Ok(false);
    for old in before.iter().filter(|old| Some(*old) != current) {
        let is_replaced = current.is_some_and(|key| super::replaced_keys(key, cx).contains(old));
        if is_replaced || super::undo::is_left_to_the_ledger(old, cx)? {
            continue;
        }
        // The record below must not forget a key that only a draft has lost.
        if let Some(group) = &cx.edits {
            group.dissolve();
            return Ok(false);
        }
        let stays = |path: &Path| {
            current.is_some_and(|it| it.is_at(&old.fingerprint, path))
                || old.is_declared_in(path, cx)
        };
        match look_up(&old.user).and_then(|user| old.remove(user.as_ref(), stays, cx)) {
            Ok(outcome) => result = result.map(|any| any || outcome != Outcome::Unchanged),
            Err(why) => {
                result = Err(format!("the earlier key of {} may still log in: {why}", old.user));
                entries.push(old.clone());
            }
        }
    }
    if cx.apply && entries != before {
        let record = serde_json::to_vec(&Record { v: VERSION, entries });
        write_state(&file, &record.map_err(|error| error.to_string())?)?;
    }
    result
}
