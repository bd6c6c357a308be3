//! Keeps the state of the rules' guards in the state directory, so that `expect` holds back the
//! same changes after a restart. There is a file only if a guard has something to remember.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_base::state_file;
use quorate_exchange::exchange::collector::SavedGuards;

const FILE: &str = "guards.json";

pub(in crate::agent) struct GuardsFile {
    path: PathBuf,
    /// The Unix time at which the planner's clock was zero.
    start: Duration,
    /// The state that was saved last, or that could not be saved.
    last: SavedGuards,
    /// A message for the user, if `last` could not be saved.
    pub(in crate::agent) failure: Option<String>,
}

impl GuardsFile {
    pub(super) fn new(state_dir: &Path, start: Duration) -> Self {
        let path = state_dir.join(FILE);
        GuardsFile { path, start, last: SavedGuards::default(), failure: None }
    }

    /// Reads the state that the previous agent has left.
    pub(super) fn recall(&mut self) -> SavedGuards {
        let Ok(bytes) = std::fs::read(&self.path) else { return SavedGuards::default() };
        match SavedGuards::decode(&bytes, self.start) {
            Some(guards) => self.last = guards,
            None => tracing::warn!(
                path = %self.path.display(),
                "ignoring a damaged state file; `max_drop` starts with the present exports"
            ),
        }
        self.last.clone()
    }

    /// Saves a changed state, and waits for the disk.
    pub(in crate::agent) async fn keep(&mut self, guards: SavedGuards) {
        if guards == self.last && self.failure.is_none() {
            return;
        }
        let path = self.path.clone();
        let bytes = (guards != SavedGuards::default()).then(|| guards.encode(self.start));
        let written = tokio::task::spawn_blocking(move || replace(&path, bytes.as_deref())).await;
        self.last = guards;
        self.failure = written.unwrap_or_else(|failure| Err(failure.into())).err().map(|error| {
            let path = self.path.display();
            format!("cannot save {path}: {error}; a restart would end the holds of `max_drop`")
        });
    }
}

/// An outdated file could bring back older exports, so a failure leaves none.
fn replace(path: &Path, bytes: Option<&[u8]>) -> io::Result<()> {
    let Some(bytes) = bytes else { return state_file::remove(path) };
    state_file::write_durably(path, bytes).inspect_err(|_| drop(state_file::remove(path)))
}
