//! Polls the paths that cannot be watched because the kernel has run out of inotify watches.
//!
//! Symbolic links are not followed, and the number of entries per path is limited.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::paths::Scope;

/// The time between two checks of a path. It is short enough for the agent to repair a change
/// promptly. It is long enough to keep the cost low for thousands of paths.
pub const POLL: Duration = Duration::from_secs(5);

/// The maximum number of entries to check below one polled directory. If the directory has more
/// entries, the agent misses changes to the rest.
const ENTRIES_MAX: usize = 20_000;

/// A hash of each path's state at the last check.
#[derive(Debug, Default)]
pub(super) struct Polled {
    stamps: BTreeMap<u64, u64>,
}

impl Polled {
    /// Starts to poll this path.
    pub(super) fn keep(&mut self, id: u64, path: &Path, scope: Scope) {
        self.stamps.entry(id).or_insert_with(|| stamp(path, scope));
    }

    /// Stops polling for this ID.
    pub(super) fn forget(&mut self, id: u64) {
        self.stamps.remove(&id);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stamps.is_empty()
    }

    /// Checks all paths and returns the IDs of those that have changed.
    pub(super) fn check<'a>(
        &mut self,
        wanted: impl Fn(u64) -> Option<(&'a Path, Scope)>,
    ) -> BTreeSet<u64> {
        let mut changed = BTreeSet::new();
        self.stamps.retain(|id, before| {
            let Some((path, scope)) = wanted(*id) else { return false };
            let now = stamp(path, scope);
            if std::mem::replace(before, now) != now {
                changed.insert(*id);
            }
            true
        });
        changed
    }
}

/// Hashes the state of a path and of the entries below it. `scope` decides which entries are
/// included.
fn stamp(path: &Path, scope: Scope) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut left = ENTRIES_MAX;
    let mut dirs = VecDeque::from([(path.to_owned(), 0_usize)]);
    hash_metadata(path, &mut hasher);
    let depth_max = match scope {
        Scope::Entry => 0,
        Scope::Children => 1,
        Scope::Tree => usize::MAX,
    };
    while let Some((dir, depth)) = dirs.pop_front().filter(|(_, depth)| *depth < depth_max) {
        for path in entries(&dir) {
            if left == 0 {
                return hasher.finish();
            }
            left -= 1;
            path.hash(&mut hasher);
            if hash_metadata(&path, &mut hasher).is_some_and(|about| about.is_dir()) {
                dirs.push_back((path, depth + 1));
            }
        }
    }
    hasher.finish()
}

/// Lists a directory. The entries are sorted, because the file system may return them in a
/// different order each time.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).take(ENTRIES_MAX).collect();
    paths.sort_unstable();
    paths
}

/// Hashes the metadata of one path, or the fact that it is missing.
fn hash_metadata(path: &Path, hasher: &mut impl Hasher) -> Option<Metadata> {
    let about = std::fs::symlink_metadata(path).ok();
    let seen = about.as_ref().map(|about| {
        let (mtime, ctime) = (about.mtime_nsec(), about.ctime_nsec());
        let times = (about.mtime(), mtime, about.ctime(), ctime);
        (about.dev(), about.ino(), times, about.size())
    });
    seen.hash(hasher);
    about
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_changed_paths_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("t/a")).unwrap();
        let (file, tree) = (at("f"), at("t"));
        let wanted = |id| match id {
            1 => Some((file.as_path(), Scope::Entry)),
            2 => Some((tree.as_path(), Scope::Children)),
            _ => Some((tree.as_path(), Scope::Tree)),
        };
        let mut polled = Polled::default();
        for id in [1, 2, 3] {
            let (path, scope) = wanted(id).unwrap();
            polled.keep(id, path, scope);
        }
        let mut check = |ids: &[u64], what: &str| {
            assert_eq!(polled.check(wanted), ids.iter().copied().collect(), "{what}");
            assert_eq!(polled.check(wanted), BTreeSet::new(), "{what} is reported once");
        };
        check(&[], "nothing");
        fs::write(&file, "1").unwrap();
        check(&[1], "a new file");
        fs::write(&file, "22").unwrap();
        check(&[1], "its content");
        fs::remove_file(&file).unwrap();
        check(&[1], "its removal");
        fs::write(at("t/a/f"), "").unwrap();
        check(&[2, 3], "a new file that changes the metadata of a subdirectory");
        fs::write(at("t/a/f"), "1").unwrap();
        check(&[3], "its content");
        std::os::unix::fs::symlink("/nowhere", &file).unwrap();
        check(&[1], "a link, wherever it leads");
    }

    #[test]
    fn removed_ids_are_not_polled() {
        let mut polled = Polled::default();
        polled.keep(1, Path::new("/"), Scope::Entry);
        assert_eq!(polled.check(|_| None), BTreeSet::new());
        assert!(polled.is_empty());
    }
}
