//! Keeps the exports that this host uses in the state directory, so that it can start without the
//! store. The file also holds the store's revision, which reveals an emptied or replaced store.
//!
//! A change is on the disk before the agent applies it. So the file is never older than the files
//! of this host. If that cannot be ensured, there is no file. Only the agent's user can read it.
//!
//! The agent could apply a change during that sync. But then every run, acknowledgement and state
//! file would have to wait for it, and the sync is only a small part of an export's way.
//!
//! An agent that restarts during an outage of the store cannot verify who sent an export. It
//! therefore repairs no collected resources of powerful kinds until the store is back.
//!
//! A host without saved exports leaves its collected files alone until the store responds.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::time::Instant;

use crate::FULL_DISK_RETRY;
use quorate_base::disk::Places;
use quorate_base::state_file::{self, Survives};
use quorate_base::store::retry::Backoff;
use quorate_base::task;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::working_set::WorkingSet;
use quorate_exchange::exports::working_set::saved::{self, Header, SavedExports};

/// All versions use this name, so that no upgrade or downgrade leaves an outdated file beside it.
pub const FILE: &str = "collected.json";
/// The file is written anew when the changes are this much larger than its first line.
const SLACK_BYTES: usize = 256 << 10;
/// The longest pause between two attempts to save all exports after a failure.
const RETRY_PAUSE_MAX: std::time::Duration = std::time::Duration::from_secs(30);

/// The writer of the file.
pub(super) struct ExportsFile {
    path: PathBuf,
    file: Option<Arc<File>>,
    /// How many bytes may still be appended.
    room: usize,
    /// The header of the last line. `None` if there is no file.
    saved: Option<Header>,
    /// After a failure: the message for the user, and the time of the next attempt.
    failure: Option<(String, Instant)>,
    backoff: Backoff,
}

impl ExportsFile {
    /// Opens the file. Also returns its content, unless it is missing or unusable.
    pub(super) async fn open(state_dir: &Path) -> (Self, Option<SavedExports>) {
        let path = state_dir.join(FILE);
        let mut writer = ExportsFile {
            path: path.clone(),
            file: None,
            room: 0,
            saved: None,
            failure: None,
            backoff: Backoff::new(FULL_DISK_RETRY, RETRY_PAUSE_MAX),
        };
        let (file, bytes) = match blocking(move || load(&path)).await {
            Ok(loaded) => loaded,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return (writer, None),
            Err(error) => {
                tracing::warn!(path = %writer.path.display(), %error, "ignoring the saved exports");
                return (writer, None);
            }
        };
        let Some(saved) = saved::read(&bytes) else {
            tracing::warn!(
                path = %writer.path.display(),
                "ignoring the saved exports because their file is damaged"
            );
            return (writer, None);
        };
        if saved.is_appendable {
            let first_line = bytes.iter().position(|byte| *byte == b'\n').unwrap_or_default();
            writer.room = (2 * first_line + SLACK_BYTES).saturating_sub(bytes.len());
        }
        writer.file = Some(Arc::new(file));
        writer.saved = Some(saved.header.clone());
        (writer, Some(saved))
    }

    /// Brings the file up to date, and waits for the disk.
    pub(super) async fn save(
        &mut self,
        set: &WorkingSet,
        changed: &BTreeSet<Address>,
        header: Header,
    ) {
        if changed.is_empty() && self.saved.as_ref().is_some_and(|saved| saved.covers(&header)) {
            return;
        }
        // A file that could not be discarded must not wait for the pause.
        if self.file.is_none() && self.next_try().is_some_and(|at| at > Instant::now()) {
            return;
        }
        self.write(set, changed, header).await;
    }

    /// Saves the newest revision when the agent stops.
    pub(super) async fn close(mut self, set: &WorkingSet, header: Header) {
        if self.saved.as_ref().is_some_and(|saved| saved.revision < header.revision) {
            self.write(set, &BTreeSet::new(), header).await;
        }
    }

    async fn write(&mut self, set: &WorkingSet, changed: &BTreeSet<Address>, header: Header) {
        let written = match self.append(set, changed, &header).await {
            Ok(true) => Ok(()),
            Ok(false) => self.rewrite(set, &header).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(()) => {
                self.saved = Some(header);
                if self.failure.take().is_some() {
                    tracing::info!("the collected exports are saved again");
                }
            }
            Err(error) => self.discard(&error).await,
        }
    }

    /// Returns false if the file must be written anew instead.
    async fn append(
        &mut self,
        set: &WorkingSet,
        changed: &BTreeSet<Address>,
        header: &Header,
    ) -> io::Result<bool> {
        // A change is appended with one write, so it must fit into memory beside the exports.
        let Some(file) = self.file.clone().filter(|_| !set.have_most_changed(changed)) else {
            return Ok(false);
        };
        let line = set.line(header, changed.iter()).to_bytes();
        let Some(room) = self.room.checked_sub(line.len()) else { return Ok(false) };
        self.room = room;
        blocking(move || {
            (&*file).write_all(&line)?;
            file.sync_data()
        })
        .await?;
        Ok(true)
    }

    async fn rewrite(&mut self, set: &WorkingSet, header: &Header) -> io::Result<()> {
        let line = set.first_line(header);
        let path = self.path.clone();
        let written = blocking(move || {
            std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
            state_file::write_with(&path, Survives::PowerFailure, |file| line.write_to(file))?;
            let file = File::options().append(true).open(&path)?;
            Ok((file.metadata()?.len(), file))
        });
        let (bytes, file) = written.await?;
        self.file = Some(Arc::new(file));
        self.room = bytes as usize + SLACK_BYTES;
        Ok(())
    }

    /// Makes sure that no later start finds the outdated file.
    async fn discard(&mut self, error: &io::Error) {
        let path = self.path.clone();
        let file = self.file.clone();
        let discarded = blocking(move || match (state_file::remove(&path), file) {
            (Err(_), Some(file)) => file.set_len(0).and_then(|()| file.sync_all()),
            (removed, _) => removed,
        });
        let effect = match discarded.await {
            Ok(()) => {
                self.file = None;
                "this host applies them, but after a restart it needs the store to repair its files"
            }
            Err(_) => "remove this outdated file before the agent starts again",
        };
        self.room = 0;
        self.saved = None;
        let path = self.path.display();
        let message = format!("cannot save the collected exports in {path}: {error}; {effect}");
        self.failure = Some((message, self.backoff.next_try()));
    }

    /// A message for the user while the exports cannot be saved.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.as_ref().map(|(message, _)| message.clone())
    }

    /// When to call [`ExportsFile::save`] again after a failure. No event reports free space.
    pub(super) fn next_try(&self) -> Option<Instant> {
        self.failure.as_ref().map(|(_, at)| *at)
    }
}

/// A file that cannot be written is not read either, because it may have missed a change.
fn load(path: &Path) -> io::Result<(File, Vec<u8>)> {
    let mut file = File::options().read(true).append(true).open(path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    // A killed agent may not have synced its last change.
    let mut places = Places::default();
    places.add_entry(path);
    places.sync()?;
    Ok((file, bytes))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    task::spawn_blocking(work).await.unwrap_or_else(|failure| Err(failure.into()))
}
