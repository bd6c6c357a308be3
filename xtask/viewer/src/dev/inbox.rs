//! The news for the main thread. Only the latest of each kind is kept, so nothing piles up.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use super::report::{Status, Statuses};

#[derive(Default)]
pub(super) struct Inbox {
    content: Mutex<Content>,
    arrival: Condvar,
}

#[derive(Default)]
struct Content {
    unread: Option<News>,
    failure: Option<anyhow::Error>,
    statuses: Statuses,
}

#[derive(Default)]
pub(super) struct News {
    /// Whether a file has changed, and not only a status.
    pub(super) is_saved: bool,
    /// The names of the changed files, without their directories.
    pub(super) saved_names: BTreeSet<OsString>,
    /// The hosts whose failed resources the user wants to run again.
    pub(super) retries: BTreeSet<String>,
    /// The hosts that the user wants to start from nothing.
    pub(super) rebuilds: BTreeSet<String>,
}

impl Inbox {
    pub(super) fn note_save(&self, names: BTreeSet<OsString>) {
        self.update(|content| {
            let news = content.unread.get_or_insert_default();
            news.is_saved = true;
            news.saved_names.extend(names);
        });
    }

    pub(super) fn note_retry(&self, host: String) {
        self.update(|content| _ = content.unread.get_or_insert_default().retries.insert(host));
    }

    pub(super) fn note_rebuild(&self, host: String) {
        self.update(|content| _ = content.unread.get_or_insert_default().rebuilds.insert(host));
    }

    pub(super) fn forget_host(&self, host: &str) {
        self.update(|content| drop(content.statuses.remove(host)));
    }

    pub(super) fn note_status(&self, host: &str, status: Option<Status>) {
        self.update(|content| drop(content.statuses.insert(host.to_owned(), status)));
    }

    /// Ends the command.
    pub(super) fn fail(&self, failure: anyhow::Error) {
        self.update(|content| content.failure = Some(failure));
    }

    pub(super) fn statuses(&self) -> Statuses {
        self.lock().statuses.clone()
    }

    pub(super) fn wait(&self) -> anyhow::Result<News> {
        let content = self.arrival.wait_while(self.lock(), |content| content.unread.is_none());
        let mut content = content.unwrap_or_else(PoisonError::into_inner);
        match content.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(content.unread.take().unwrap_or_default()),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Content)) {
        let mut content = self.lock();
        content.unread.get_or_insert_default();
        change(&mut content);
        self.arrival.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
