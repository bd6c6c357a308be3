//! Watches for tasks outside the agent's loop. They need no second inotify instance.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use super::{FileWatcherHandle, Scope};

/// The first ID of such a watch.
pub(super) const ASIDE_IDS: u64 = 1 << 63;

/// How long a written file can stay open until it counts, although it may be incomplete.
const CLOSE_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Listener {
    changed: Notify,
    written: Notify,
}

/// The listener of each watch.
#[derive(Clone, Debug, Default)]
pub(super) struct Listeners(Arc<Mutex<BTreeMap<u64, Arc<Listener>>>>);

impl Listeners {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Listener>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn notify(&self, id: u64, is_unclosed: bool) {
        if let Some(listener) = self.lock().get(&id) {
            if is_unclosed { &listener.written } else { &listener.changed }.notify_one();
        }
    }

    fn add(&self, listener: Arc<Listener>) -> u64 {
        let mut all = self.lock();
        let id = all.last_key_value().map_or(ASIDE_IDS, |(last, _)| last + 1);
        all.insert(id, listener);
        id
    }
}

/// The watches of one task. To end them, watch no paths.
pub(crate) struct Aside {
    files: FileWatcherHandle,
    listener: Arc<Listener>,
    watches: Vec<(u64, PathBuf)>,
}

impl Aside {
    pub(crate) fn new(files: FileWatcherHandle) -> Self {
        Aside { files, listener: Arc::default(), watches: Vec::new() }
    }

    /// Watches exactly these paths. Returns whether they differ from the last ones.
    pub(crate) async fn watch(&mut self, paths: Vec<PathBuf>) -> bool {
        if self.watches.iter().map(|(_, path)| path).eq(&paths) {
            return false;
        }
        for (id, _) in std::mem::take(&mut self.watches) {
            self.files.remove(id).await;
            self.files.aside.lock().remove(&id);
        }
        for path in paths {
            let id = self.files.aside.add(self.listener.clone());
            let added = self.files.add(id, path.as_path().into(), Scope::Entry).await;
            // The watcher ends with the agent. The event loop reports any other end.
            if let Err(error) = added
                && !self.files.has_ended()
            {
                tracing::warn!(error = error.message, "cannot watch {}", path.display());
            }
            self.watches.push((id, path));
        }
        true
    }

    pub(crate) async fn changed(&self) {
        let stays_open = async {
            self.listener.written.notified().await;
            tokio::time::sleep(CLOSE_PATIENCE).await;
        };
        tokio::select! {
            () = self.listener.changed.notified() => {}
            () = stays_open => {}
        }
    }
}
