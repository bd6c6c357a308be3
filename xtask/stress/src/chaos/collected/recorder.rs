//! Records the events of a run. A thread adds each version of each collected file, and each reload.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use lab::inotify::wait_for_events;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};

use super::timeline::{CollectedFile, Event, Moment};
use crate::chaos::recipes::{END_OF_RELOAD, Recipe};

/// How soon the thread notices that the run is over.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The moments of a run so far.
pub(super) struct Recorder {
    start: Instant,
    moments: Mutex<Vec<Moment>>,
    added: Condvar,
    is_over: AtomicBool,
}

impl Recorder {
    pub(super) fn new() -> Arc<Recorder> {
        Arc::new(Recorder {
            start: Instant::now(),
            moments: Mutex::default(),
            added: Condvar::new(),
            is_over: AtomicBool::new(false),
        })
    }

    pub(super) fn moments(&self) -> MutexGuard<'_, Vec<Moment>> {
        self.moments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, event: Event) {
        self.record_in(&mut self.moments(), event);
    }

    /// Records an event while the caller holds the moments, so that nothing comes in between.
    pub(super) fn record_in(&self, moments: &mut Vec<Moment>, event: Event) {
        moments.push(Moment { at: self.start.elapsed(), event });
        self.added.notify_all();
    }

    /// Waits until there are more than `count` moments, but at most for `limit`.
    pub(super) fn await_more_than(&self, count: usize, limit: Duration) {
        drop(self.added.wait_timeout_while(self.moments(), limit, |all| all.len() <= count));
    }

    /// Ends the thread of a [`Watcher`].
    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }
}

/// The thread that watches the hosts' directories.
pub(super) struct Watcher(JoinHandle<anyhow::Result<usize>>);

impl Watcher {
    /// Creates the directories `files` and `reloads` in the folder of each host, and watches them.
    pub(super) fn start(
        recorder: &Arc<Recorder>,
        folders: &BTreeMap<u8, PathBuf>,
    ) -> anyhow::Result<Watcher> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let written = AddWatchFlags::IN_CLOSE_WRITE;
        let changed = written | AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_DELETE;
        let mut directories = BTreeMap::new();
        for (host, folder) in folders {
            for (name, flags) in [("files", changed), ("reloads", written)] {
                let path = folder.join(name);
                fs::create_dir_all(&path)?;
                let watch = inotify.add_watch(&path, flags).context("cannot watch a directory")?;
                directories.insert(watch, Directory { host: *host, path });
            }
        }
        let recorder = recorder.clone();
        let reader = Reader { recorder, directories, last: BTreeMap::new(), unread: 0 };
        Ok(Watcher(std::thread::spawn(move || reader.run(&inotify))))
    }

    /// Waits for the thread after [`Recorder::end`]. Returns how many versions were replaced before
    /// it could read them.
    pub(super) fn join(self) -> anyhow::Result<usize> {
        self.0.join().map_err(|_| anyhow!("the watcher of the files panicked"))?
    }
}

struct Directory {
    host: u8,
    path: PathBuf,
}

struct Reader {
    recorder: Arc<Recorder>,
    directories: BTreeMap<WatchDescriptor, Directory>,
    /// The last recorded version of each file that exists.
    last: BTreeMap<CollectedFile, String>,
    unread: usize,
}

impl Reader {
    fn run(mut self, inotify: &Inotify) -> anyhow::Result<usize> {
        while !self.recorder.is_over.load(Ordering::SeqCst) {
            for event in wait_for_events(inotify, STOP_CHECK_INTERVAL)? {
                ensure!(!event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW), "inotify lost events");
                if let Some(seen) = self.read(&event) {
                    self.recorder.record(seen);
                }
            }
        }
        Ok(self.unread)
    }

    fn read(&mut self, event: &InotifyEvent) -> Option<Event> {
        let directory = self.directories.get(&event.wd)?;
        let host = directory.host;
        let name = event.name.as_ref()?.to_str()?;
        let path = directory.path.join(name);
        if directory.path.ends_with("reloads") {
            let recipe = Recipe::named(name.split_once('.')?.0)?;
            return read_reload(CollectedFile { host, recipe }, &path);
        }

        let file = CollectedFile { host, recipe: Recipe::named(name)? };
        if event.mask.contains(AddWatchFlags::IN_DELETE) {
            self.last.remove(&file);
            return Some(Event::Changed { file, text: None });
        }
        let text = String::from_utf8_lossy_owned(fs::read(path).ok()?);
        if self.last.insert(file, text.clone()).is_some_and(|last| last == text) {
            // An agent writes only changes, so an earlier event has read this version too soon.
            self.unread += usize::from(event.mask.contains(AddWatchFlags::IN_MOVED_TO));
            return None;
        }
        Some(Event::Changed { file, text: Some(text) })
    }
}

fn read_reload(file: CollectedFile, record: &Path) -> Option<Event> {
    let text = fs::read_to_string(record).ok()?.strip_suffix(END_OF_RELOAD)?.to_owned();
    // Ignore errors: the record is deleted with the folder of the run.
    drop(fs::remove_file(record));
    Some(Event::Reloaded { file, text })
}
