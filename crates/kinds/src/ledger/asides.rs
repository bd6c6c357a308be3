//! Remembers the objects that were removed to make room, in case they have to come back.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::RwLock;

use super::snapshot::Snapshot;

/// A path before its undos.
pub(crate) struct Aside {
    pub(crate) before: Snapshot,
    pub(crate) content: Vec<u8>,
    /// The token of the path after the undos. Any other token comes from others.
    pub(crate) left: String,
    pub(crate) entries: Vec<u64>,
}

/// What the agent remembers about the objects that have made room.
#[derive(Default)]
pub struct Asides {
    /// No replacement runs while an old object goes or comes back.
    pub(crate) turn: RwLock<()>,
    pub(crate) paths: Mutex<BTreeMap<PathBuf, Aside>>,
    /// The size of the content in `paths`.
    pub(crate) bytes: AtomicUsize,
    /// How often the objects of each resource have come back.
    pub(crate) returns: Mutex<BTreeMap<String, u32>>,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Asides {
    pub fn returns(&self) -> BTreeMap<String, u32> {
        locked(&self.returns).clone()
    }

    /// Forgets all, because no undo is left.
    pub fn clear(&self) {
        let mut paths = locked(&self.paths);
        paths.clear();
        self.bytes.store(0, Ordering::Relaxed);
        locked(&self.returns).clear();
    }
}
