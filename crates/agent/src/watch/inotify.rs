//! The task that owns the inotify instance. Callers register each path under a watch ID of their
//! choice, and receive events for that ID through a channel.
//!
//! The task keeps reading the kernel's events even if the channel is full. Events that wait to be
//! sent are merged if they have the same ID.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use inotify::{Inotify, WatchDescriptor, WatchMask, Watches};
use nix::dir::{Dir, Type};
use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::{Mode, SFlag, fstatat};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::aside::{ASIDE_IDS, Listeners};
use super::error::{Refusal, WatchError};
use super::mounted::Mounted;
use super::paths::{Happened, PathRegistry, Scope, WatchCommand, Wd};
use super::polling::{POLL, Polled};
use super::queue::{Event, InotifyQueue, Moved};
use super::unclosed::Unclosed;
use quorate_base::deadline::until;
use quorate_base::task;
use quorate_kinds::kind::PathFilter;
use quorate_machine::own_moves::{MoveAnnouncer, OwnMoves};

/// The capacity of the event channel: large enough to deliver events in batches. Further events
/// wait in [`Pending`].
const EVENT_QUEUE: usize = 256;

/// The capacity of the command channel. Callers wait while it is full.
const COMMAND_QUEUE: usize = 64;

/// How long the kernel needs to free removed watches.
const MOMENT: Duration = Duration::from_millis(1);

/// Reports that a watched path has changed, or that its watch has failed or recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// The id that was given to [`FileWatcherHandle::add`].
    pub id: u64,
    /// True if something has changed at the watched path. If false, only the state of the watch has
    /// changed.
    pub happened: bool,
    /// Why the path is not fully watched; `None` if the watch is complete.
    pub error: Option<WatchError>,
    /// The file was written or truncated and is still open, so its content may be incomplete.
    pub unclosed: bool,
}

/// Why files cannot be watched.
#[derive(Debug, Error)]
pub enum FileWatcherError {
    /// The inotify instance could not be created.
    #[error("cannot start watching files: {0}; raise fs.inotify.max_user_instances with sysctl")]
    Instance(#[source] io::Error),
    /// The inotify instance could not be registered with the Tokio runtime.
    #[error("cannot wait for file events: {0}")]
    Runtime(#[source] io::Error),
    /// The [`FileWatcher`] task has ended, so changes are no longer reported.
    #[error("the file watcher has stopped; restart the agent")]
    Ended,
}

/// A path to watch, and its ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// The watch ID. Every event for this path contains this ID.
    pub id: u64,
    /// An absolute path without `.` or `..`.
    pub path: Arc<Path>,
    /// How much to watch. There are three choices: the path alone, the path with its direct
    /// entries, or the whole tree.
    pub scope: Scope,
    /// Set if only some paths of a tree matter.
    pub filter: Option<PathFilter>,
}

enum Command {
    Add { wanted: Vec<WatchRequest>, done: oneshot::Sender<Vec<Option<WatchError>>> },
    Remove { id: u64 },
    End,
}

/// Sends commands to the [`FileWatcher`]. The watcher's task ends when the last clone of this
/// handle is dropped.
#[derive(Clone, Debug)]
pub struct FileWatcherHandle {
    commands: mpsc::Sender<Command>,
    moves: OwnMoves,
    pub(super) aside: Listeners,
}

impl FileWatcherHandle {
    /// Starts to watch an absolute, normalized path. Every change after this call is reported in an
    /// event that carries `id`.
    ///
    /// An error means that a directory needed for this path could not be watched. The error states
    /// the cause and how to fix it. The other directories are still watched. Once the problem is
    /// gone, a [`WatchEvent`] without an error follows.
    pub async fn add(&self, id: u64, path: Arc<Path>, scope: Scope) -> Result<(), WatchError> {
        let errors = self.add_all(vec![WatchRequest { id, path, scope, filter: None }]).await;
        errors.into_iter().flatten().next().map_or(Ok(()), Err)
    }

    /// Like [`FileWatcherHandle::add`] for many paths, but wakes the [`FileWatcher`] task only
    /// once. Returns one result for each path, in the same order.
    pub async fn add_all(&self, wanted: Vec<WatchRequest>) -> Vec<Option<WatchError>> {
        let (count, (done, armed)) = (wanted.len(), oneshot::channel());
        if self.commands.send(Command::Add { wanted, done }).await.is_ok()
            && let Ok(errors) = armed.await
        {
            return errors;
        }
        let ended = WatchError { message: FileWatcherError::Ended.to_string(), exhausted: false };
        vec![Some(ended); count]
    }

    /// Whether the [`FileWatcher`] task has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.commands.is_closed()
    }

    /// A handle for tests. It watches nothing, and calls `answer` to get the result for each path.
    #[cfg(test)]
    pub fn answering(answer: impl Fn(&str) -> Option<WatchError> + Send + 'static) -> Self {
        let (commands, mut requests) = mpsc::channel(COMMAND_QUEUE);
        task::spawn(async move {
            while let Some(command) = requests.recv().await {
                if let Command::Add { wanted, done } = command {
                    let errors = wanted.iter().map(|one| answer(&one.path.to_string_lossy()));
                    done.send(errors.collect()).ok();
                }
            }
        });
        FileWatcherHandle { commands, moves: OwnMoves::default(), aside: Listeners::default() }
    }

    /// Returns a handle that a resource uses to announce a rename in advance. The parameter `id` is
    /// the resource's watch ID. When the rename happens, the watcher sends no event for this ID. So
    /// the resource is not triggered by its own change.
    pub fn mover(&self, id: u64) -> MoveAnnouncer {
        MoveAnnouncer::new(self.moves.clone(), id)
    }

    /// Removes the watch with this ID. Earlier events may still be reported.
    pub async fn remove(&self, id: u64) {
        if self.commands.send(Command::Remove { id }).await.is_err() {
            tracing::debug!(
                "no need to remove the file watch {id}: the file watcher has already stopped"
            );
        }
    }

    /// Ends the [`FileWatcher`] task. Returns after the kernel has freed all watches.
    pub async fn end(&self) {
        // An error means that the task has already ended.
        self.commands.send(Command::End).await.ok();
        self.commands.closed().await;
    }
}

/// Owns the inotify instance and all watches.
pub struct FileWatcher {
    queue: InotifyQueue,
    /// Adds and removes watches in the kernel.
    kernel: Watches,
    descriptors: HashMap<Wd, WatchDescriptor>,
    registry: PathRegistry,
    pending: Pending,
    aside: Listeners,
    moves: OwnMoves,
    /// The renames that the agent has begun. For each rename, inotify sends `MOVED_FROM` and then
    /// `MOVED_TO`, both with the same cookie. Between these two events, this map holds the cookie
    /// and the watch ID. See [`FileWatcherHandle::mover`].
    moves_begun: HashMap<u32, u64>,
    mounted: Mounted,
    unclosed: Unclosed,
    polled: Polled,
    /// The time of the next poll of the paths that have no watch.
    poll_at: Option<Instant>,
    /// A limit on the number of watches, which tests use to simulate the kernel's limit.
    watches_max: usize,
}

impl FileWatcher {
    /// Starts the watcher's task on the current Tokio runtime. Returns a handle to the task, and a
    /// channel that delivers the events.
    pub fn start() -> Result<(FileWatcherHandle, mpsc::Receiver<WatchEvent>), FileWatcherError> {
        FileWatcher::with_watches_max(usize::MAX)
    }

    fn with_watches_max(
        watches_max: usize,
    ) -> Result<(FileWatcherHandle, mpsc::Receiver<WatchEvent>), FileWatcherError> {
        let inotify = Inotify::init().map_err(FileWatcherError::Instance)?;
        let kernel = inotify.watches();
        let queue = InotifyQueue::open(inotify).map_err(FileWatcherError::Runtime)?;
        let (commands, requests) = mpsc::channel(COMMAND_QUEUE);
        let (events, receiver) = mpsc::channel(EVENT_QUEUE);
        let (moves, aside) = (OwnMoves::default(), Listeners::default());
        let watcher = FileWatcher {
            queue,
            kernel,
            descriptors: HashMap::new(),
            registry: PathRegistry::default(),
            pending: Pending::default(),
            aside: aside.clone(),
            moves: moves.clone(),
            moves_begun: HashMap::new(),
            mounted: Mounted::follow(),
            unclosed: Unclosed::default(),
            polled: Polled::default(),
            poll_at: None,
            watches_max,
        };
        task::spawn(watcher.run(requests, events));
        Ok((FileWatcherHandle { commands, moves, aside }, receiver))
    }

    async fn run(
        mut self,
        mut requests: mpsc::Receiver<Command>,
        events: mpsc::Sender<WatchEvent>,
    ) {
        loop {
            tokio::select! {
                permit = events.reserve(), if !self.pending.is_empty() => {
                    let Ok(permit) = permit else { return };
                    match self.pending.pop() {
                        Some((id @ ASIDE_IDS.., unclosed)) => self.aside.notify(id, unclosed),
                        None => {}
                        Some((id, unclosed)) => {
                            let error = self.error(id);
                            permit.send(WatchEvent { id, happened: true, error, unclosed });
                        }
                    }
                }
                () = until(self.unclosed.next()) => {
                    let at_rest = self.unclosed.at_rest(Instant::now());
                    self.pending.extend_unclosed(at_rest);
                }
                () = until(self.poll_at) => self.poll(),
                points = self.mounted.changed() => self.mounts_changed(&points),
                command = requests.recv() => match command {
                    Some(Command::Add { wanted, done }) => self.add(wanted, done),
                    Some(Command::Remove { id }) => self.remove(id),
                    Some(Command::End) => return self.end().await,
                    None => return,
                },
                events = self.queue.next_events() => match events {
                    Ok(events) => self.events(&events),
                    Err(error) => {
                        tracing::error!("cannot read file events: {error}");
                        return;
                    }
                },
            }
        }
    }

    fn add(&mut self, wanted: Vec<WatchRequest>, done: oneshot::Sender<Vec<Option<WatchError>>>) {
        let mut ids = Vec::with_capacity(wanted.len());
        for WatchRequest { id, path, scope, filter } in wanted {
            ids.push(id);
            let mounted = scope == Scope::Entry && self.mounted.is_one(&path);
            let file = mounted.then(|| path.clone());
            let retried = self.registry.add(id, path, scope);
            if let Some(filter) = filter {
                self.registry.restrict(id, filter);
            }
            self.pending.extend(retried);
            if let Some(file) = file {
                self.watch_mount_point(id, &file);
            }
        }
        self.run_commands();
        let errors = ids.into_iter().map(|id| self.error(id)).collect();
        // Sending fails if the caller has stopped waiting. The new watches can stay, because the
        // caller is responsible for removing them.
        done.send(errors).ok();
    }

    /// Moves the watches to the directories and files that the paths lead to now, and reports the
    /// paths that are affected. All directories are checked, because a symbolic link can lead to a
    /// mount point from anywhere.
    fn mounts_changed(&mut self, points: &[PathBuf]) {
        let before = self.registry.arm_again();
        self.run_commands();
        let moved = self.registry.moved_since(before);
        let ids: BTreeSet<u64> =
            points.iter().chain(&moved).flat_map(|path| self.registry.affected_by(path)).collect();
        for id in &ids {
            for wd in self.mounted.remove(*id) {
                self.disarm(wd);
            }
            if let Some((path, Scope::Entry)) = self.registry.wanted(*id)
                && self.mounted.is_one(path)
            {
                let file = path.to_owned();
                self.watch_mount_point(*id, &file);
            }
        }
        self.pending.extend(ids);
    }

    /// Adds a watch on a file that is a mount point. If that fails, the file's directory is still
    /// watched.
    fn watch_mount_point(&mut self, id: u64, file: &Path) {
        let mask = WatchMask::CLOSE_WRITE | WatchMask::MODIFY | WatchMask::ATTRIB;
        match self.kernel.add(file, mask) {
            Ok(descriptor) => {
                let wd = descriptor.get_watch_descriptor_id();
                self.descriptors.insert(wd, descriptor);
                self.mounted.add(wd, id);
            }
            Err(error) => {
                tracing::debug!(
                    "cannot add an inotify watch for the mounted file {}: {error}",
                    file.display()
                )
            }
        }
    }

    fn remove(&mut self, id: u64) {
        for wd in self.mounted.remove(id) {
            self.disarm(wd);
        }
        self.unclosed.forget(id);
        let retried = self.registry.remove(id);
        self.run_commands();
        self.pending.forget(id);
        self.polled.forget(id);
        self.pending.extend(retried);
    }

    /// Removes all watches, so that closing the inotify file descriptor is fast. If any watches
    /// remain, `close` takes 8 to 16 ms, which is about ten times longer.
    async fn end(mut self) {
        for descriptor in self.descriptors.drain().map(|(_, one)| one) {
            // An error means that the directory and its watch are already gone.
            self.kernel.remove(descriptor).ok();
        }
        tokio::time::sleep(MOMENT).await;
    }

    /// Returns why the path for this watch ID is not fully watched, or `None` if there is no
    /// problem.
    ///
    /// This method also turns polling of the path on or off. The path is polled only if the kernel
    /// has run out of watches.
    fn error(&mut self, id: u64) -> Option<WatchError> {
        let error = self.registry.error(id);
        match self.registry.wanted(id) {
            Some((path, scope)) if error.as_ref().is_some_and(|error| error.exhausted) => {
                self.polled.keep(id, path, scope);
                self.poll_at.get_or_insert_with(|| Instant::now() + POLL);
            }
            _ => self.polled.forget(id),
        }
        error
    }

    /// Polls the paths that have no watch because of the kernel's limit on watches. This method
    /// first makes a new attempt to watch each path. It then queues an event for each path that is
    /// now watched or has changed.
    fn poll(&mut self) {
        let retried = self.registry.retry_starved();
        self.run_commands();
        let watched = |id: &u64| !self.registry.error(*id).is_some_and(|error| error.exhausted);
        let watched: BTreeSet<u64> = retried.into_iter().filter(watched).collect();
        self.pending.extend(watched);
        self.pending.extend(self.polled.check(|id| self.registry.wanted(id)));
        self.poll_at = (!self.polled.is_empty()).then(|| Instant::now() + POLL);
    }

    fn has_room(&self) -> bool {
        self.descriptors.len() < self.watches_max
    }

    fn events(&mut self, events: &[Event]) {
        let mut relevant = false;
        for event in events {
            let mut ids = self.registry.event(event.wd, event.happened, event.name.as_deref());
            ids.extend(self.mounted.ids(event.wd));
            if let Some(id) = self.mover(event) {
                ids.remove(&id);
            }
            if event.unclosed {
                self.note_writes(ids);
                continue;
            }
            ids.iter().for_each(|id| self.unclosed.forget(*id));
            // Add new watches before reporting the event, for example a watch on a directory that
            // was just created. In this order, no change is missed. The new watches catch every
            // change from now on. The receiver of the event inspects the path, and so finds any
            // earlier change.
            self.run_commands();
            relevant |= !ids.is_empty();
            self.pending.extend(ids);
        }
        self.queue.note_relevance(relevant, Instant::now());
    }

    /// Remembers that a watched file was modified and is still open.
    ///
    /// The method skips each watch in `ids` that covers a whole directory. Such a watch reports the
    /// write only when the file is closed. Otherwise, a log file that stays open for days would
    /// trigger the directory's watch again and again.
    fn note_writes(&mut self, ids: BTreeSet<u64>) {
        let itself = |id: &u64| self.registry.wanted(*id).is_some_and(|(_, it)| it == Scope::Entry);
        for id in ids.into_iter().filter(itself) {
            self.unclosed.wrote(id, Instant::now());
        }
    }

    /// Detects the renames that the agent makes itself. A resource announces such a rename in
    /// advance. The announcement contains the resource's watch ID and the name of the temporary
    /// file. If `event` completes an announced rename, returns that watch ID.
    fn mover(&mut self, event: &Event) -> Option<u64> {
        if event.happened == Happened::Overflow {
            self.moves.clear();
            self.moves_begun.clear();
        }
        match event.moved? {
            Moved::From(number) => {
                let id = self.moves.take(event.name.as_deref()?)?;
                self.moves_begun.insert(number, id);
                None
            }
            Moved::To(number) => self.moves_begun.remove(&number),
        }
    }

    fn run_commands(&mut self) {
        while let Some(command) = self.registry.next_command() {
            match command {
                WatchCommand::Arm { dir, content, follow } => {
                    let result = match self.has_room() {
                        true => {
                            self.kernel.add(&dir, mask(content, follow)).map_err(|e| refusal(&e))
                        }
                        false => Err(Refusal::Limit),
                    };
                    let result = result.map(|descriptor| {
                        let wd = descriptor.get_watch_descriptor_id();
                        self.descriptors.insert(wd, descriptor);
                        wd
                    });
                    trace(&dir, &result);
                    self.registry.armed(&dir, content, result);
                }
                WatchCommand::List { dir, follow } => {
                    self.registry.listed(&dir, directories(&dir, follow));
                }
                WatchCommand::Disarm(wd) => self.disarm(wd),
            }
        }
    }

    /// Removes a watch. Errors are expected, since the kernel itself removes the watch of a deleted
    /// directory.
    fn disarm(&mut self, wd: Wd) {
        if let Some(descriptor) = self.descriptors.remove(&wd)
            && let Err(error) = self.kernel.remove(descriptor)
        {
            tracing::trace!("watch {wd} was already removed: {error}");
        }
    }
}

/// The names of the directories in `dir`. Errors are ignored: if `dir` is deleted or its
/// permissions change, the watch on `dir` gets an event anyway.
fn directories(dir: &Path, follow: bool) -> Vec<OsString> {
    let nofollow = if follow { OFlag::empty() } else { OFlag::O_NOFOLLOW };
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | nofollow;
    let Ok(mut opened) = Dir::open(dir, flags, Mode::empty()) else { return Vec::new() };
    let entries: Vec<_> = opened.iter().flatten().collect();
    let named = entries.iter().filter(|entry| ![c".", c".."].contains(&entry.file_name()));
    let directory = named.filter(|entry| match entry.file_type() {
        Some(kind) => kind == Type::Directory,
        // On some file systems, a directory listing does not include the file type of each entry.
        None => fstatat(&opened, entry.file_name(), AtFlags::AT_SYMLINK_NOFOLLOW)
            .is_ok_and(|about| about.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFDIR.bits()),
    });
    directory.map(|entry| OsStr::from_bytes(entry.file_name().to_bytes()).to_owned()).collect()
}

fn trace(dir: &Path, result: &Result<Wd, Refusal>) {
    tracing::trace!(dir = %dir.display(), ?result, "asked inotify to watch a directory");
}

/// The events to request from the kernel. Several watched paths can share one directory, and each
/// may need different events. So `MASK_ADD` extends the directory's existing mask instead of
/// replacing it.
fn mask(content: bool, follow: bool) -> WatchMask {
    let entries = WatchMask::CREATE
        | WatchMask::DELETE
        | WatchMask::MOVED_FROM
        | WatchMask::MOVED_TO
        | WatchMask::DELETE_SELF
        | WatchMask::MOVE_SELF
        | WatchMask::ATTRIB
        | WatchMask::EXCL_UNLINK
        | WatchMask::ONLYDIR
        | WatchMask::MASK_ADD;
    // Request MODIFY too, since truncate(2) triggers no CLOSE_WRITE.
    let written = WatchMask::CLOSE_WRITE | WatchMask::MODIFY;
    let entries = if content { entries | written } else { entries };
    if follow { entries } else { entries | WatchMask::DONT_FOLLOW }
}

fn refusal(error: &io::Error) -> Refusal {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => Refusal::Missing,
        ErrorKind::PermissionDenied => Refusal::Denied,
        ErrorKind::StorageFull | ErrorKind::OutOfMemory => Refusal::Limit,
        _ => Refusal::Other(error.to_string()),
    }
}

/// A queue of the watches whose events have not been reported yet, oldest first. The queue holds
/// each watch ID at most once, so its length is limited by the number of watches.
#[derive(Debug, Default)]
struct Pending {
    order: VecDeque<u64>,
    known: HashSet<u64>,
    /// A subset of the queued watch IDs. An ID is in this set if the changed file may still be open
    /// for writing.
    unclosed: HashSet<u64>,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn extend(&mut self, ids: BTreeSet<u64>) {
        if !self.unclosed.is_empty() {
            self.unclosed.retain(|id| !ids.contains(id));
        }
        self.order.extend(ids.into_iter().filter(|id| self.known.insert(*id)));
    }

    fn extend_unclosed(&mut self, ids: BTreeSet<u64>) {
        for id in ids.into_iter().filter(|id| self.known.insert(*id)) {
            self.order.push_back(id);
            self.unclosed.insert(id);
        }
    }

    /// Takes the oldest watch ID from the queue. The flag is true if the watched file may still be
    /// open for writing.
    fn pop(&mut self) -> Option<(u64, bool)> {
        let id = self.order.pop_front()?;
        self.known.remove(&id);
        Some((id, self.unclosed.remove(&id)))
    }

    fn forget(&mut self, id: u64) {
        self.unclosed.remove(&id);
        if self.known.remove(&id) {
            self.order.retain(|other| *other != id);
        }
    }
}

#[cfg(test)]
mod tests;
