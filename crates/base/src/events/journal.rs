//! The events of this process, and their file in the state directory.
//!
//! Like the log, the journal is global, so that any part of the agent can add to it. The file has
//! one event per line. It is read only when somebody asks for earlier events.
//!
//! Failures have their own size limit in the file, so that a large deploy cannot push them out.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::watch;

use crate::events::{Event, History, Listing, Selection};
use crate::state_file::{self, Survives};
use crate::task;

const FILE: &str = "events.jsonl";
/// Events are collected for this time, and then written together. A killed agent loses them.
const COLLECT: Duration = Duration::from_millis(250);
/// The end of the file that is searched for the newest number, in bytes.
const TAIL: u64 = 64 << 10;
/// The file is written anew, without the events that were pushed out, once it has this many bytes
/// and has doubled.
const REWRITE_BYTES: u64 = 2 << 20;

static HISTORY: LazyLock<Mutex<History>> = LazyLock::new(Mutex::default);
static NEWS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);
/// Lock this before [`HISTORY`]. Only this lock is held while the disk works.
static SAVED: Mutex<Option<Saved>> = Mutex::new(None);

struct Saved {
    path: PathBuf,
    /// The number of the last event in the file.
    newest: u64,
    /// The events up to this number are only in the file.
    unread: u64,
    rewritten_bytes: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Adds an event. Never waits for a reader or for the disk.
pub fn record(mut event: Event) {
    crate::secrets::hide_in(&mut event.text);
    lock(&HISTORY).push(event, now_ms());
    NEWS.send_replace(());
}

/// Reports each new event.
pub fn subscribe() -> watch::Receiver<()> {
    NEWS.subscribe()
}

/// Returns the selected events.
pub async fn read(selection: Selection) -> Listing {
    let read = move || {
        if let Some(saved) = &mut *lock(&SAVED) {
            saved.read_earlier();
        }
        lock(&HISTORY).select(selection, now_ms())
    };
    task::spawn_blocking(read).await.unwrap_or_default()
}

/// Continues the file in `state_dir`, and starts the task that writes it.
pub fn open(state_dir: &Path) {
    let path = state_dir.join(FILE);
    let newest = last_number(&path).unwrap_or_default();
    *lock(&SAVED) = Some(Saved { path, newest, unread: newest, rewritten_bytes: 0 });
    lock(&HISTORY).follow(newest);
    let mut news = subscribe();
    news.mark_changed();
    task::spawn(async move {
        while news.changed().await.is_ok() {
            tokio::time::sleep(COLLECT).await;
            news.mark_unchanged();
            let save = || lock(&SAVED).iter_mut().for_each(Saved::save);
            drop(task::spawn_blocking(save).await);
        }
    });
}

/// Writes the remaining events. Later events are not saved.
pub fn close() {
    lock(&SAVED).take().iter_mut().for_each(Saved::save);
}

fn last_number(path: &Path) -> Option<u64> {
    let mut file = File::open(path).ok()?;
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(TAIL))).ok()?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).ok()?;
    tail.rsplit(|byte| *byte == b'\n').find_map(parse).map(|event| event.n)
}

/// Reads a line. After a power failure or on a full disk, a line may be incomplete.
fn parse(line: &[u8]) -> Option<Event> {
    serde_json::from_slice(line).ok().filter(|event: &Event| event.v == 1)
}

/// The line break comes first, so that an incomplete line does not spoil the next one.
fn lines(listing: &Listing) -> Vec<u8> {
    let mut bytes = Vec::new();
    for event in &listing.events {
        bytes.push(b'\n');
        drop(serde_json::to_writer(&mut bytes, event));
    }
    bytes
}

impl Saved {
    fn read_earlier(&mut self) {
        let unread = std::mem::take(&mut self.unread);
        if unread > 0 {
            let bytes = fs::read(&self.path).unwrap_or_default();
            let mut events: Vec<_> = bytes.split(|byte| *byte == b'\n').filter_map(parse).collect();
            events.retain(|event| event.n <= unread);
            events.sort_by_key(|event| event.n);
            events.dedup_by_key(|event| event.n);
            lock(&HISTORY).add_earlier(events);
        }
    }

    /// After an error, the next event brings another attempt.
    fn save(&mut self) {
        if let Err(error) = self.append() {
            tracing::debug!(%error, "cannot save the events");
        }
    }

    fn append(&mut self) -> io::Result<()> {
        let new = Selection { after: Some(self.newest), ..Selection::default() };
        let new = lock(&HISTORY).select(new, 0);
        if new.events.is_empty() {
            return Ok(());
        }
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)?;
        file.write_all(&lines(&new))?;
        self.newest = new.newest;
        if file.metadata()?.len() > REWRITE_BYTES.max(2 * self.rewritten_bytes) {
            self.read_earlier();
            let all = lock(&HISTORY).select(Selection::default(), 0);
            let bytes = lines(&all);
            state_file::write(&self.path, &bytes, Survives::Restart)?;
            (self.newest, self.rewritten_bytes) = (all.newest, bytes.len() as u64);
        }
        Ok(())
    }
}
