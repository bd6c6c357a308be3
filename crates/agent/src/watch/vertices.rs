//! The watches of all vertices in the running graph: paths, keys of the store, timers and commands.
//! This module maps each watch event to its vertex.
//!
//! The module also watches the graph file and the file of collect rules.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::time::{Duration, Instant};

use super::id_map::IdMap;
use super::{Commands, FileWatcherHandle, POLL, Scope, WatchError, WatchEvent, WatchRequest};
use quorate_base::task;
use quorate_engine::scheduler::VertexId;
use quorate_kinds::kind::{PathFilter, Watch};
use quorate_machine::directory::led_to;
use quorate_machine::own_moves::MoveAnnouncer;

/// How many watch IDs are reserved for each source file (the graph file and the `--collect` file).
/// One ID is for the file itself. If the file is reached through symbolic links, the other IDs are
/// for the targets of these links.
const IDS_PER_SOURCE: u64 = 16;
/// Watch IDs below this value are reserved for watching the graph file, the `--collect` file and
/// the other files of a site.
const SOURCE_IDS: u64 = (1 << 28) * IDS_PER_SOURCE;

/// The watches of a vertex. Most vertices watch only one path. Any further watches go into the
/// field `more`, which is allocated only if needed.
struct VertexWatches {
    /// A counter that changes each time the vertex's watches are replaced.
    epoch: u64,
    /// The watch ID of the vertex's first path.
    first: Option<NonZero<u64>>,
    more: Option<Box<OtherWatches>>,
}

#[derive(Default)]
struct OtherWatches {
    /// The watch IDs of the vertex's second and later paths. The ID of the first path is in
    /// [`VertexWatches::first`].
    paths: Vec<u64>,
    commands: Vec<u64>,
    /// The commands that have not yet reported a successful or failed start.
    starting: BTreeSet<u64>,
    keys: Vec<String>,
    /// How many interval timers the vertex has now.
    ticks: usize,
    /// The watches that were requested, if they vary with the host.
    requested: Vec<Watch>,
}

impl VertexWatches {
    fn more(&mut self) -> &mut OtherWatches {
        self.more.get_or_insert_default()
    }

    /// Adds the watch ID of a path. IDs are never zero.
    fn add_path(&mut self, id: u64) {
        match self.first {
            None => self.first = NonZero::new(id),
            Some(_) => self.more().paths.push(id),
        }
    }

    fn is_starting(&self) -> bool {
        self.more.as_ref().is_some_and(|more| !more.starting.is_empty())
    }
}

/// A timer that triggers a vertex.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Tick {
    at: Instant,
    vertex: VertexId,
    interval: Duration,
    /// The value of [`VertexWatches::epoch`] when the timer was set. Replacing the vertex's watches
    /// changes that value. A tick with an outdated value is dropped.
    epoch: u64,
}

/// A notification from the watches of one vertex. It reports that something has changed, such as a
/// watched file. It can also report that the watches have failed, or that they work again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchNews {
    /// The vertex that this watch belongs to.
    pub(crate) vertex: VertexId,
    /// The new state of the vertex's watches, or `None` if the state is unchanged.
    /// `Some(Some(error))` reports a new error, and `Some(None)` means that all watches now work.
    pub(crate) watching: Option<Option<String>>,
    /// Whether a watch of this vertex has reported a change.
    pub(crate) happened: bool,
}

/// All watches of the running graph.
pub(crate) struct Watches {
    file_watcher: FileWatcherHandle,
    commands: Commands,
    next: u64,
    /// Maps the watch ID of each path or command to the vertex that requested the watch.
    paths: IdMap<VertexId>,
    keys: BTreeMap<String, BTreeSet<VertexId>>,
    ticks: BinaryHeap<Reverse<Tick>>,
    /// How many entries in `ticks` belong to watches that were removed.
    stale: usize,
    /// For each vertex, a map from the ID of a failed watch to its error message.
    errors: HashMap<VertexId, BTreeMap<u64, String>>,
    /// For each vertex, the paths that are polled instead of watched.
    polled: HashMap<VertexId, BTreeSet<u64>>,
    vertex_watches: HashMap<VertexId, VertexWatches>,
    /// The graph file and the `--collect` file, with the paths that their symbolic links lead to.
    sources: Vec<(Arc<Path>, Vec<PathBuf>)>,
    /// The graph file and the `--collect` file are polled if they cannot be watched. For each
    /// polled file, this map holds the watch error and the time of the next poll.
    unwatched: BTreeMap<u64, (String, Instant)>,
}

impl Watches {
    pub(crate) fn new(file_watcher: FileWatcherHandle, commands: Commands) -> Self {
        Watches {
            file_watcher,
            commands,
            next: SOURCE_IDS,
            paths: IdMap::default(),
            keys: BTreeMap::new(),
            ticks: BinaryHeap::new(),
            stale: 0,
            errors: HashMap::new(),
            polled: HashMap::new(),
            vertex_watches: HashMap::new(),
            sources: Vec::new(),
            unwatched: BTreeMap::new(),
        }
    }

    /// A handle for watches that belong to no vertex.
    pub(crate) fn file_watcher(&self) -> FileWatcherHandle {
        self.file_watcher.clone()
    }

    /// Makes room for the watches of `count` more vertices. A map that grows step by step hashes
    /// its keys again at each step.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.vertex_watches.reserve(count);
    }

    /// Watches the graph file or the `--collect` file. If the limit on inotify watches has been
    /// reached, the agent polls the file instead.
    pub(crate) async fn add_source(&mut self, path: Arc<Path>) -> Result<(), String> {
        self.add_sources([&*path]).await.map(drop)
    }

    /// Like [`Self::add_source`], for several files. Returns whether one of them is new.
    pub(crate) async fn add_sources(
        &mut self,
        paths: impl IntoIterator<Item = &Path>,
    ) -> Result<bool, String> {
        // The file watcher compares paths as text, so it needs them normalized.
        let paths = paths.into_iter().map(|path| path.components().collect::<PathBuf>().into());
        let mut paths: BTreeSet<Arc<Path>> = paths.collect();
        self.sources.iter().for_each(|(known, _)| _ = paths.remove(known));
        for path in &paths {
            let id = IDS_PER_SOURCE * self.sources.len() as u64;
            match self.file_watcher.add(id, path.clone(), Scope::Entry).await {
                Err(error) if !error.exhausted => return Err(error.message),
                result => self.take_source_event(id, result.err(), Instant::now()),
            }
            self.sources.push((path.clone(), Vec::new()));
        }
        if !paths.is_empty() {
            self.follow_links().await;
        }
        Ok(!paths.is_empty())
    }

    /// Whether this watch ID is reserved for watching the graph file or the `--collect` file.
    pub(crate) fn is_source(id: u64) -> bool {
        id < SOURCE_IDS
    }

    /// Watches the targets of symbolic links. The links are those in the path of the graph file and
    /// in the path of the `--collect` file.
    pub(crate) async fn follow_links(&mut self) {
        let paths: Vec<Arc<Path>> = self.sources.iter().map(|(path, _)| path.clone()).collect();
        let follow = move || paths.iter().map(|path| led_to(path)).collect::<Vec<_>>();
        let all = task::spawn_blocking(follow).await.unwrap_or_default();
        for (at, mut found) in all.into_iter().enumerate() {
            let known = self.sources[at].1.clone();
            found.truncate(IDS_PER_SOURCE as usize - 1);
            for step in 0..known.len().max(found.len()) {
                let (id, now) = (IDS_PER_SOURCE * at as u64 + step as u64 + 1, found.get(step));
                if now == known.get(step) {
                    continue;
                }
                let error = match now {
                    Some(now) => {
                        self.file_watcher.add(id, now.as_path().into(), Scope::Entry).await.err()
                    }
                    None => {
                        self.file_watcher.remove(id).await;
                        None
                    }
                };
                self.take_source_event(id, error, Instant::now());
            }
            self.sources[at].1 = found;
        }
    }

    /// Records whether a source file is being watched successfully. The source files are the graph
    /// file and the `--collect` file. If `error` is set, the file is polled instead. An error is
    /// logged only if it differs from the previous one.
    pub(crate) fn take_source_event(&mut self, id: u64, error: Option<WatchError>, now: Instant) {
        let before = self.unwatched.remove(&id);
        let Some(WatchError { message, .. }) = error else { return };
        if before.is_none_or(|(before, _)| before != message) {
            let seconds = POLL.as_secs();
            tracing::warn!(
                interval_seconds = seconds,
                error = %message,
                "cannot watch the graph file, polling instead"
            );
        }
        self.unwatched.insert(id, (message, now + POLL));
    }

    /// Whether it is time to poll a source file. The source files are the graph file and the
    /// `--collect` file. The agent polls a source file only if the file has no watch.
    pub(crate) fn take_due_source_poll(&mut self, now: Instant) -> bool {
        let due = self.unwatched.values_mut().filter(|(_, at)| *at <= now);
        due.map(|(_, at)| *at = now + POLL).count() > 0
    }

    /// Adds all watches of these vertices, with one request to the file watcher. If one watch
    /// fails, the others are still added.
    ///
    /// Returns a result for each vertex that has no `watchcmd`. A vertex with a `watchcmd` gets its
    /// result later, from [`Watches::take_event`]. That happens when all its commands have started
    /// or failed.
    pub(crate) async fn add_all(
        &mut self,
        vertices: Vec<(VertexId, Vec<Watch>)>,
        now: Instant,
    ) -> Vec<(VertexId, Result<(), String>)> {
        let (mut wanted, mut answers) = (Vec::new(), Vec::with_capacity(vertices.len()));
        for (vertex, watches) in vertices {
            self.next += 1;
            let mut vertex_watches = VertexWatches { epoch: self.next, first: None, more: None };
            for watch in watches {
                if matches!(watch, Watch::Command(_) | Watch::Source(_)) {
                    let id = self.new_id(&vertex);
                    vertex_watches.more().commands.push(id);
                    vertex_watches.more().starting.insert(id);
                    // Do not wait for the command to start, since looking up its user can be slow.
                    // `take_event` reports later whether the start worked.
                    match watch {
                        Watch::Command(line) => self.commands.add(id, line),
                        Watch::Source(source) => self.commands.add_source(id, source),
                        _ => {}
                    }
                } else if let Some((path, scope, filter)) =
                    self.add_other(&vertex, watch, &mut vertex_watches, now)
                {
                    let id = self.new_id(&vertex);
                    vertex_watches.add_path(id);
                    // The file watcher may fail to watch the path, but this ID stays valid. If
                    // possible, the path's parent directories are still watched. When the problem
                    // is gone, the watcher sends an event with this ID.
                    wanted.push((answers.len(), WatchRequest { id, path, scope, filter }));
                }
            }
            let is_known = !vertex_watches.is_starting();
            self.vertex_watches.insert(vertex.clone(), vertex_watches);
            answers.push((vertex, is_known));
        }
        let (positions, wanted): (Vec<_>, Vec<_>) =
            wanted.into_iter().map(|(at, one)| ((at, one.id), one)).unzip();
        if !wanted.is_empty() {
            for ((at, id), error) in
                positions.into_iter().zip(self.file_watcher.add_all(wanted).await)
            {
                self.record_state(id, &answers[at].0, error);
            }
        }
        let result = |vertex: &VertexId| self.error_of(vertex).map_or(Ok(()), Err);
        let answers = answers.into_iter().filter(|(_, is_known)| *is_known);
        answers.map(|(vertex, _)| (vertex.clone(), result(&vertex))).collect()
    }

    /// Remembers the watches that were just added for a vertex, for [`Self::has_exactly`].
    pub(crate) fn remember(&mut self, vertex: &VertexId, requested: Vec<Watch>) {
        if let Some(vertex_watches) = self.vertex_watches.get_mut(vertex) {
            vertex_watches.more().requested = requested;
        }
    }

    /// Whether the remembered watches of a vertex are these.
    pub(crate) fn has_exactly(&self, vertex: &VertexId, wanted: &[Watch]) -> bool {
        let more = self.vertex_watches.get(vertex).and_then(|watches| watches.more.as_ref());
        more.is_some_and(|more| more.requested == wanted)
    }

    /// Returns why the vertex is not fully watched. If several watches have errors, only one error
    /// is returned.
    pub(crate) fn error_of(&self, vertex: &VertexId) -> Option<String> {
        self.errors.get(vertex)?.values().next().cloned()
    }

    /// Returns a handle that stops a vertex from triggering itself.
    ///
    /// A vertex manages the first of its watched paths, and may rename a file to that path. Before
    /// it does so, the vertex announces the rename through this handle. The vertex's own watch on
    /// that path then ignores the rename.
    pub(crate) fn mover(&self, vertex: &VertexId) -> MoveAnnouncer {
        let first = self.vertex_watches.get(vertex).and_then(|vertex_watches| vertex_watches.first);
        first.map_or_else(MoveAnnouncer::default, |id| self.file_watcher.mover(id.get()))
    }

    /// Returns the vertex that manages the path of this watch. A vertex can watch several paths,
    /// but manages only the first one. Returns `None` if the watch is on one of the other paths.
    pub(crate) fn managing(&self, watch: u64) -> Option<&VertexId> {
        let vertex = self.paths.get(&watch)?;
        let first = self.vertex_watches.get(vertex)?.first;
        (first.map(NonZero::get) == Some(watch)).then_some(vertex)
    }

    /// Creates an ID for a path or a command of the vertex.
    fn new_id(&mut self, vertex: &VertexId) -> u64 {
        let id = self.next;
        self.next += 1;
        self.paths.insert(id, vertex.clone());
        id
    }

    /// Adds a timer, or a watch on a store key. A watch on a path is not added here. Instead, the
    /// path is returned, and the caller passes it to the file watcher.
    fn add_other(
        &mut self,
        vertex: &VertexId,
        watch: Watch,
        vertex_watches: &mut VertexWatches,
        now: Instant,
    ) -> Option<(Arc<Path>, Scope, Option<PathFilter>)> {
        match watch {
            Watch::Path { path, children: false } => return Some((path, Scope::Entry, None)),
            Watch::Path { path, children: true } => return Some((path, Scope::Children, None)),
            Watch::Tree(path) => return Some((path, Scope::Tree, None)),
            Watch::PartOfTree(path, filter) => return Some((path, Scope::Tree, Some(filter))),
            Watch::Key(key) => {
                self.keys.entry(key.clone()).or_default().insert(vertex.clone());
                vertex_watches.more().keys.push(key);
            }
            Watch::Every(interval) => {
                let (at, vertex) = (now + interval, vertex.clone());
                let epoch = vertex_watches.epoch;
                vertex_watches.more().ticks += 1;
                self.ticks.push(Reverse(Tick { at, vertex, interval, epoch }));
            }
            Watch::Command(_) | Watch::Source(_) => {}
        }
        None
    }

    /// Removes all watches of a vertex.
    pub(crate) async fn remove(&mut self, vertex: &VertexId) {
        let Some(VertexWatches { first, more, .. }) = self.vertex_watches.remove(vertex) else {
            return;
        };
        let OtherWatches { paths, commands, keys, ticks, .. } = *more.unwrap_or_default();
        self.errors.remove(vertex);
        self.stale += ticks;
        if self.stale * 2 > self.ticks.len() {
            let lives = |tick: &Tick| {
                self.vertex_watches
                    .get(&tick.vertex)
                    .is_some_and(|vertex_watches| vertex_watches.epoch == tick.epoch)
            };
            self.ticks.retain(|Reverse(tick)| lives(tick));
            self.stale = 0;
        }
        for id in first.map(NonZero::get).into_iter().chain(paths) {
            self.file_watcher.remove(id).await;
            self.paths.remove(&id);
            self.unpoll(id, vertex);
        }
        for id in commands {
            self.commands.remove(id);
            self.paths.remove(&id);
        }
        for key in keys {
            if let Some(vertices) = self.keys.get_mut(&key) {
                vertices.remove(vertex);
                if vertices.is_empty() {
                    self.keys.remove(&key);
                }
            }
        }
    }

    /// Ends all watches. Each `watchcmd` process normally gets SIGTERM first. If `at_once` is set,
    /// the process gets SIGKILL immediately.
    pub(crate) async fn stop(&mut self, at_once: bool) {
        self.file_watcher.end().await;
        self.commands.stop(at_once).await;
    }

    /// Handles an event from the file watcher or from a `watchcmd`. Returns `None` if the watch
    /// that sent the event has been removed.
    pub(crate) fn take_event(&mut self, event: WatchEvent) -> Option<WatchNews> {
        let vertex = self.paths.get(&event.id)?.clone();
        let before = self.error_of(&vertex);
        self.record_state(event.id, &vertex, event.error);
        let after = self.error_of(&vertex);
        let more = self
            .vertex_watches
            .get_mut(&vertex)
            .and_then(|vertex_watches| vertex_watches.more.as_mut());
        let starting = more.map(|more| &mut more.starting);
        let answered = starting.is_some_and(|ids| ids.remove(&event.id) && ids.is_empty());
        let known = self
            .vertex_watches
            .get(&vertex)
            .is_some_and(|vertex_watches| !vertex_watches.is_starting());
        let watching = (answered || before != after && known).then_some(after);
        Some(WatchNews { vertex, watching, happened: event.happened })
    }

    /// Records the state of one watch. Running out of inotify watches does not count as an error,
    /// since the path is then polled.
    fn record_state(&mut self, id: u64, vertex: &VertexId, error: Option<WatchError>) {
        let works = error.as_ref().is_none_or(|error| error.exhausted);
        if works && let Some(errors) = self.errors.get_mut(vertex) {
            errors.remove(&id);
            if errors.is_empty() {
                self.errors.remove(vertex);
            }
        }
        match error {
            Some(WatchError { message, exhausted: true }) => {
                let paths = self.polled.entry(vertex.clone()).or_default();
                if paths.is_empty() {
                    let (resource, seconds) = (&vertex.resource, POLL.as_secs());
                    tracing::warn!(
                        %resource,
                        interval_seconds = seconds,
                        error = %message,
                        "cannot watch a file, polling instead"
                    );
                }
                paths.insert(id);
            }
            error => {
                self.unpoll(id, vertex);
                if let Some(WatchError { message, .. }) = error {
                    self.errors.entry(vertex.clone()).or_default().insert(id, message);
                }
            }
        }
    }

    fn unpoll(&mut self, id: u64, vertex: &VertexId) {
        let Some(paths) = self.polled.get_mut(vertex) else { return };
        paths.remove(&id);
        if paths.is_empty() {
            self.polled.remove(vertex);
        }
    }

    /// The vertices that watch this key or one of its prefixes. A prefix must end with a slash:
    /// `a/` matches the key `a/b`, but `a` does not.
    pub(crate) fn of_key(&self, key: &str) -> BTreeSet<VertexId> {
        let parts = key.match_indices('/').map(|(slash, _)| &key[..=slash]);
        let watched = parts.chain([key]).filter_map(|part| self.keys.get(part));
        watched.flatten().cloned().collect()
    }

    /// Returns all vertices that watch at least one key in the store.
    pub(crate) fn of_any_key(&self) -> BTreeSet<VertexId> {
        self.keys.values().flatten().cloned().collect()
    }

    /// The time of the next timer or poll, whichever comes first. The polls check the graph file
    /// and the `--collect` file.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        let tick = self.ticks.peek().map(|Reverse(tick)| tick.at);
        let sources = self.unwatched.values().map(|(_, at)| *at);
        tick.into_iter().chain(sources).min()
    }

    /// Returns the vertices whose timers are due, and restarts these timers. A timer fires only
    /// once, even if several of its intervals have passed.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<VertexId> {
        let mut due = Vec::new();
        while let Some(Reverse(tick)) = self.ticks.peek() {
            if tick.at > now {
                break;
            }
            let Some(Reverse(tick)) = self.ticks.pop() else { break };
            let epoch =
                self.vertex_watches.get(&tick.vertex).map(|vertex_watches| vertex_watches.epoch);
            if epoch != Some(tick.epoch) {
                self.stale = self.stale.saturating_sub(1);
            } else {
                let next = tick.at + tick.interval;
                let at = if next > now { next } else { now + tick.interval };
                due.push(tick.vertex.clone());
                self.ticks.push(Reverse(Tick { at, ..tick }));
            }
        }
        due
    }
}

#[cfg(test)]
mod tests;
