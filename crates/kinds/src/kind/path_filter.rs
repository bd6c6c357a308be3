//! Tells the file watcher which paths of a tree matter to a resource.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// A set of relative paths that a run fills. Clones share it. It holds only hashes, which saves
/// memory; a collision causes no more than a needless run.
#[derive(Clone, Debug, Default)]
pub struct PathFilter(Arc<Mutex<HashSet<u64>>>);

impl PathFilter {
    /// Replaces the paths. They must include the directories that lead to them.
    pub fn set<'a>(&self, paths: impl Iterator<Item = &'a Path>) {
        let hashes = paths.map(hash_of).collect();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = hashes;
    }

    /// Whether an event at `path` matters. All events at and above the `tree` itself do.
    pub fn admits(&self, tree: &Path, path: &Path) -> bool {
        let Ok(below) = path.strip_prefix(tree) else { return true };
        below.is_empty()
            || self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&hash_of(below))
    }
}

fn hash_of(path: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.as_os_str().hash(&mut hasher);
    hasher.finish()
}

impl PartialEq for PathFilter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for PathFilter {}
