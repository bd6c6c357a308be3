//! Runs the graph: sends this machine's events to the engine, and carries out the engine's
//! commands.

mod batch;
mod braking;
mod causes;
pub(crate) mod disk_sync;
mod edit_groups;
mod failed_changes;
mod held_changes;
mod holding;
#[cfg(test)]
mod kept_tests;
pub(crate) mod log_once;
mod monitoring;
pub(crate) mod outcome;
mod pending_refreshes;
mod prerequisites;
pub(crate) mod received;
mod retries;
mod run_queue;
pub(crate) mod runs;
mod safeguards;
pub(crate) mod threads;
mod trial_runs;
mod unrefreshed;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::causes::Causes;
use self::disk_sync::{DiskSync, Synced};
use self::failed_changes::FailedChanges;
use self::log_once::LoggedResults;
use self::monitoring::Monitors;
use self::prerequisites::{Obstacle, Prerequisites};
use self::received::{ReceivedValues, ResourceForRun};
use self::run_queue::QueuedRun;
use self::runs::{RunEnd, Runs};
use self::safeguards::Safeguards;
use self::trial_runs::TrialRuns;
use self::unrefreshed::{ChangeReviews, ReviewedRun};
use super::copies::Copies;
use super::event_loop::services::recall_services;
use super::settings::Settings;
use super::watch::vertices::{WatchNews, Watches};
use super::watch::{CommandEvents, FileWatcherError, WatchEvent};
use quorate_base::events::Cause;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::metrics::Counters;
use quorate_base::spec::Fields;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Change, Store};
use quorate_engine::graph::{Graph, catalog};
use quorate_engine::scheduler::brake::{Brake, Start};
use quorate_engine::scheduler::{Command, Engine, Event, Options, VertexId};
use quorate_exchange::exports::{Address, Export};
use quorate_kinds::kind::{Context, InGraph, Notes, PathsInGraph, SentValues, Vertex, Watch};
use quorate_kinds::ledger::Ledger;
use quorate_machine::directory::OpenDirectories;
use quorate_machine::kernel_file::KernelFile;
use quorate_services::{HostServices, RunTerms};

/// How many file events are handled in one batch, and how many watches are added in one batch.
/// Batches keep the cost per path small. After each batch of events, the agent's loop checks its
/// other event sources.
const BATCH: usize = 256;

/// The running graph, its engine, and everything that its resources need.
pub(super) struct Executor {
    pub(super) engine: Engine,
    pub(super) services: HostServices,
    pub(super) brake: Brake,
    pub(super) running: RunningGraph,
    pub(super) watches: Watches,
    pub(super) runs: Runs,
    pub(super) clock: Clock,
    pub(super) counters: Counters,
    /// The data that resources need while they run, such as the host name and the store.
    pub(super) surroundings: RunSurroundings,
    /// Why running resources wait.
    pub(super) notes: Notes,
    monitors: Monitors,
    failed_changes: FailedChanges,
    failures: retries::Failures,
    reviews: ChangeReviews,
    prerequisites: Prerequisites,
    pub(super) causes: Causes,
    pub(super) copies: Copies,
    pub(super) safeguards: Safeguards,
    pub(super) trial_runs: TrialRuns,
    /// The sealed exports whose values are among the secrets of this host.
    pub(super) opened_exports: BTreeMap<Address, Arc<Export>>,
    /// Whether the agent exits once it has converged. It then makes no default retries.
    is_single_run: bool,
    sources: EventSources,
    received: ReceivedValues,
    logged: LoggedResults,
    /// With `--durable`, tracks the changes that are not on the disks yet.
    pub(super) disk_sync: Option<DiskSync>,
    engine_says: EngineState,
    news: ExecutorNews,
    awaited: Awaited,
}

/// The graph that the agent is currently running.
#[derive(Default)]
pub(super) struct RunningGraph {
    pub(super) graph: Arc<Graph>,
    /// How many graphs have run so far.
    pub(super) graph_number: u64,
    /// The time when the graph was applied, in Unix time.
    pub(super) since: Duration,
    paths: PathsInGraph,
}

/// The agent's start time, on the monotonic clock and on the system clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) start: Instant,
    /// The agent's start time, in Unix time.
    pub(super) start_unix: Duration,
}

impl Clock {
    /// Records the current time as the start.
    pub(super) fn new() -> Self {
        Clock { start: Instant::now(), start_unix: since_1970() }
    }
}

/// The current Unix time.
pub(super) fn since_1970() -> Duration {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
}

/// The data that resources need while they run, such as the host name and the store. The other
/// parts of the agent keep this data up to date.
#[derive(Clone)]
pub(super) struct RunSurroundings {
    pub(super) host: HostName,
    /// The labels of this host, once they are known.
    pub(super) labels: Option<Arc<BTreeMap<String, String>>>,
    pub(super) state_dir: Arc<Path>,
    /// The store. It rejects writes if this host is decommissioned.
    pub(super) store: Arc<dyn Store>,
    /// Whether the graph includes everything that this host collects from other hosts.
    pub(super) is_graph_whole: bool,
    /// Whether `purge` can safely remove every file that is not in the graph. False if previously
    /// collected resources might be missing from the graph.
    pub(super) is_graph_sure: bool,
}

impl RunSurroundings {
    /// The context for a dry run of the resource `id`.
    pub(super) fn dry_context(
        &self,
        graph: &Arc<Graph>,
        id: &ResourceId,
        managed: PathsInGraph,
    ) -> Context {
        let in_graph = InGraph { id: id.clone(), graph: graph.clone(), notes: Default::default() };
        let (store, host) = (self.store.clone(), self.host.clone());
        let context = Context::dry(store, host, self.state_dir.clone(), in_graph);
        Context { labels: self.labels.clone(), managed, ..context }
    }
}

/// The sources of events from this machine and from the store.
pub(super) struct EventSources {
    /// Events of watched paths. `None` once the watcher has ended.
    pub(super) paths: Option<mpsc::Receiver<WatchEvent>>,
    /// Events from `watchcmd` commands, for example when such a command prints a line.
    pub(super) commands: CommandEvents,
    /// Some resources manage etcd keys. This channel receives the events for those keys.
    pub(super) keys: mpsc::Receiver<FollowEvent>,
    /// The connection to the store was lost, and no key changes have arrived since.
    pub(super) is_store_lost: bool,
}

/// The last state that the engine reported.
#[derive(Default)]
struct EngineState {
    wake_at: Option<Instant>,
    /// The engine has been idle for the convergence timeout.
    is_quiet: bool,
    has_stopped: bool,
    /// Whether the engine was asked to stop. Stopping can cancel runs, and the executor must not
    /// report those runs as timed out.
    is_ending: bool,
}

/// Events that other parts of the agent wait for.
#[derive(Default)]
struct Awaited {
    /// If true, each resource is added to `started` when it starts to run.
    reports_starts: bool,
    /// Resources that have started running since the last call of [`Executor::take_started`].
    started: Vec<ResourceId>,
    /// Collected resources that are being removed, because their exports were withdrawn.
    removals: BTreeSet<ResourceId>,
}

/// Events that the executor has recorded for other parts of the agent.
#[derive(Debug, Default)]
pub(super) struct ExecutorNews {
    /// The collected resources that have been removed from this host, because no host exports them
    /// any more.
    pub(super) removed: Vec<ResourceId>,
    /// The graph file may have changed.
    pub(super) is_graph_file_touched: bool,
    /// The file watcher has stopped, so file changes are no longer reported.
    pub(super) has_watcher_ended: bool,
    /// A disk sync failed, so written files may not survive a power failure.
    pub(super) has_sync_failed: bool,
}

/// An event that the executor handles. It comes from this machine, or from a watch on the store.
pub(super) enum ExecutorEvent {
    RunsEnded(Vec<RunEnd>),
    /// Runs that have changed files, with the warnings about services that miss the change.
    RunsReviewed(Vec<ReviewedRun>),
    Touched(Vec<WatchEvent>),
    WatcherEnded,
    /// The mounts have changed while one was missing.
    Mounts,
    Keys(FollowEvent),
    Synced(Synced),
    /// The health of a probe, a service or a job has changed.
    Health,
}

impl Executor {
    /// Creates an executor, which stays idle until it gets a graph.
    pub(super) fn new(
        settings: &Settings,
        watches: Watches,
        sources: EventSources,
        surroundings: RunSurroundings,
        ledger: Ledger,
    ) -> Self {
        let converged_after = settings.converged.map(|converged| converged.after);
        let mut engine = Engine::new(Options { converged_after });
        let notes = Notes::default();
        // This comes first, because the next step forgets the interrupted refreshes.
        let services = recall_services(&surroundings.host, &surroundings.state_dir, settings.noop);
        if !settings.noop {
            pending_refreshes::inherit(&mut engine, &notes, &surroundings.state_dir);
        }
        Executor {
            engine,
            services,
            brake: Brake::default(),
            running: RunningGraph::default(),
            watches,
            runs: Runs::new(),
            clock: Clock::new(),
            counters: Counters::default(),
            causes: Causes::default(),
            copies: Copies::new(&surroundings.state_dir),
            opened_exports: BTreeMap::new(),
            safeguards: Safeguards::new(ledger),
            trial_runs: TrialRuns::default(),
            is_single_run: settings.converged.is_some_and(|converged| converged.exit),
            surroundings,
            monitors: Monitors::new(notes.health()),
            notes,
            failed_changes: FailedChanges::default(),
            failures: retries::Failures::default(),
            reviews: ChangeReviews::default(),
            prerequisites: Prerequisites::default(),
            sources,
            received: ReceivedValues::default(),
            logged: LoggedResults::default(),
            disk_sync: DiskSync::new(settings),
            engine_says: EngineState::default(),
            news: ExecutorNews::default(),
            awaited: Awaited::default(),
        }
    }

    /// Waits for the next event. Dropping the future loses no event.
    pub(super) async fn next(&mut self) -> ExecutorEvent {
        let EventSources { paths, commands, keys, .. } = &mut self.sources;
        let mounts =
            OptionFuture::from(self.prerequisites.mount_changes.as_ref().map(KernelFile::changed));
        tokio::select! {
            Ok(()) = self.monitors.changes.changed() => ExecutorEvent::Health,
            Some(()) = mounts => ExecutorEvent::Mounts,
            ended = self.runs.next() => ExecutorEvent::RunsEnded(ended),
            Some(reviewed) = self.reviews.next() => ExecutorEvent::RunsReviewed(reviewed),
            touched = touched_paths(paths) => match touched {
                Some(touched) => ExecutorEvent::Touched(touched),
                None => ExecutorEvent::WatcherEnded,
            },
            touched = commands.recv() => ExecutorEvent::Touched(vec![touched]),
            Some(follow) = keys.recv() => ExecutorEvent::Keys(follow),
            synced = DiskSync::next(&mut self.disk_sync) => ExecutorEvent::Synced(synced),
        }
    }

    /// Handles an event. [`Executor::take_news`] then returns any results that concern other parts
    /// of the agent.
    pub(super) async fn take(&mut self, event: ExecutorEvent) {
        match event {
            ExecutorEvent::RunsEnded(all) => {
                for ended in self.review_changed_files(all) {
                    self.run_ended(ended).await;
                }
                self.go_on_after_runs().await;
            }
            ExecutorEvent::RunsReviewed(all) => {
                for reviewed in all {
                    self.reviewed_run_ended(reviewed).await;
                }
                self.go_on_after_runs().await;
            }
            ExecutorEvent::Health => self.review_health().await,
            ExecutorEvent::Mounts => {
                self.prerequisites.mount_changes = None;
                self.try_refused_again().await;
            }
            ExecutorEvent::Touched(all) => {
                self.prerequisites.mounts.expire();
                for touched in all {
                    self.touched(touched).await;
                }
            }
            ExecutorEvent::WatcherEnded => {
                self.sources.paths = None;
                tracing::error!("{}", FileWatcherError::Ended);
                self.news.has_watcher_ended = true;
            }
            ExecutorEvent::Keys(follow) => self.keys_changed(&follow).await,
            ExecutorEvent::Synced(synced) => self.synced(synced),
        }
    }

    async fn go_on_after_runs(&mut self) {
        self.start_more().await;
        self.release_events().await;
        self.review_health().await;
    }

    /// Returns the events recorded since the last call.
    pub(super) fn take_news(&mut self) -> ExecutorNews {
        std::mem::take(&mut self.news)
    }

    /// If `wanted` is true, the executor keeps a list of the resources that start to run.
    /// [`Executor::take_started`] returns this list.
    pub(super) fn report_starts(&mut self, wanted: bool) {
        self.awaited.reports_starts = wanted;
    }

    /// Returns the resources that have started running since the last call.
    pub(super) fn take_started(&mut self) -> Vec<ResourceId> {
        std::mem::take(&mut self.awaited.started)
    }

    /// Sets the list of collected resources that are being removed, and discards the previous list.
    /// Once a listed resource is gone from this host, its ID appears in [`ExecutorNews::removed`].
    pub(super) fn report_removals(&mut self, of: BTreeSet<ResourceId>) {
        self.awaited.removals = of;
    }

    /// Whether the engine was asked to stop and has no runs left.
    pub(super) fn has_stopped(&self) -> bool {
        self.engine_says.has_stopped
    }

    /// Whether the engine has been idle for the convergence timeout.
    pub(super) fn is_quiet(&self) -> bool {
        self.engine_says.is_quiet && self.brake.waiting().next().is_none()
    }

    /// The time when the next timer is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let braked = self.brake.next_due().map(|due| self.clock.start + due.0);
        [self.engine_says.wake_at, self.watches.next_tick(), braked].into_iter().flatten().min()
    }

    /// Handles all timers that are due.
    pub(super) async fn time_came(&mut self, now: Instant) {
        self.news.is_graph_file_touched |= self.watches.source_due(now);
        self.prerequisites.mounts.expire();
        for vertex in self.watches.due(now) {
            self.feed(Event::Touched(vertex)).await;
        }
        self.release_events().await;
        if self.engine_says.wake_at.is_some_and(|at| at <= now) {
            self.engine_says.wake_at = None;
            self.feed(Event::Due).await;
        }
    }

    /// Gives up on the resources that are still running, so that the agent can exit.
    pub(super) fn abandon(&mut self) {
        let left = self.engine.running().map(|one| one.resource.to_string());
        let left: Vec<String> = left.collect();
        tracing::error!(resources = %left.join(", "), "exiting while resources are still running");
        self.engine_says.has_stopped = true;
    }

    /// Sends an event to the engine, and carries out all resulting commands.
    pub(super) async fn feed(&mut self, event: Event) {
        if matches!(event, Event::Stop | Event::Hurry) {
            self.engine_says.is_ending = true;
            self.services.held.end();
            self.notes.announce_stop();
        }
        if matches!(event, Event::Revive) {
            self.brake.revive(self.now(), |_| true);
            self.monitors.retry();
            self.failures.revive();
        }
        let mut first = Some(event);
        let mut events = VecDeque::new();
        while let Some(event) = first.take().or_else(|| events.pop_front()) {
            let now = self.now();
            let mut to_watch = Vec::new();
            for command in self.engine.step(now, event) {
                match command {
                    Command::Watch(vertex) => to_watch.push(vertex),
                    command => events.extend(self.execute(command).await),
                }
            }
            if !to_watch.is_empty() {
                events.extend(self.arm_all(&to_watch).await);
            }
            if !self.prerequisites.parked.is_empty() && events.is_empty() {
                events.extend(Box::pin(self.resume_parked()).await);
            }
        }
    }

    /// Replaces the running graph. If resources may leave, call `pass_on_refreshes` first.
    pub(super) async fn run_graph(&mut self, graph: Arc<Graph>) {
        // Freeing a large graph takes time. Keep the old graph until this function returns, so that
        // the changed resources start first.
        let _old = std::mem::replace(&mut self.running.graph, graph.clone());
        let (managing, copying) = (graph.clone(), graph.clone());
        self.running.paths = PathsInGraph::new(move || managing.managed_paths())
            .with_copies(move || copying.copied_directories());
        self.prerequisites.mounts.expire();
        self.safeguards.take_graph(&graph);
        self.trial_runs.take_graph(&graph);
        self.monitor_recorded_probes();
        self.services.held.take_graph(&graph);
        self.running.graph_number += 1;
        self.causes.graph(self.running.graph_number);
        self.running.since = since_1970();
        self.feed(Event::Graph(graph)).await;
    }

    /// Reruns the resources that need to know which paths the graph manages, such as a directory
    /// with `purge`.
    pub(super) async fn managed_paths_changed(&mut self) {
        self.touch_all(|one| one.resource.depends_on_managed_paths()).await;
    }

    /// Updates the labels of this host. Resources that depend on them run again.
    pub(super) async fn take_labels(&mut self, labels: &BTreeMap<String, String>) {
        if self.surroundings.labels.as_deref() != Some(labels) {
            self.surroundings.labels = Some(Arc::new(labels.clone()));
            self.touch_all(|one| one.resource.depends_on_labels()).await;
        }
    }

    /// Runs the chosen resources again.
    pub(super) async fn touch_all(&mut self, chosen: impl Fn(&Vertex) -> bool) {
        let in_graph = self.running.graph.vertices.values().filter(|one| chosen(one));
        let wanted: BTreeSet<&ResourceId> = in_graph.map(|one| &one.id).collect();
        let vertices = self.engine.vertices().map(|one| one.id);
        let all: Vec<VertexId> =
            vertices.filter(|id| wanted.contains(&id.resource)).cloned().collect();
        for vertex in all {
            self.causes.expect(&vertex.resource, self.causes.input);
            self.brake.grant(&vertex.resource);
            self.feed(Event::Touched(vertex)).await;
        }
    }

    async fn touched(&mut self, touched: WatchEvent) {
        if touched.unclosed {
            return self.written(touched.id).await;
        }
        if Watches::is_source(touched.id) {
            self.watches.take_source_event(touched.id, touched.error, Instant::now());
            // The graph file may be a symlink with a new target. Watch that target before the agent
            // reads the file, so that no change is missed.
            self.watches.follow_links().await;
            self.news.is_graph_file_touched = true;
            return;
        }
        let Some(news) = self.watches.take_event(touched) else { return };
        let WatchNews { vertex, watching, happened } = news;
        if let Some(error) = watching {
            warn_unwatched(&vertex, error.as_ref());
            self.feed(Event::Watching { vertex: vertex.clone(), error }).await;
        }
        if happened && self.failed_changes.admits_event(&vertex) {
            self.wake(vertex, Event::Touched).await;
        }
    }

    /// Handles a write to a file that another program still has open. A truncation counts as a
    /// write.
    ///
    /// If a resource manages the file's content, this method notifies the engine immediately. If a
    /// resource only reads the file, that resource waits until the other program has finished
    /// writing.
    async fn written(&mut self, watch: u64) {
        const CONTENT: [&str; 4] = ["content", "source", "fragments", "template"];
        let Some(vertex) = self.watches.managing(watch).cloned() else { return };
        let manages_content = |one: &Arc<Vertex>| {
            let has = |field: &&str| one.fields.contains_key(field);
            one.resource.hints().path.is_some()
                && (CONTENT.iter().any(has) || !one.receives.is_empty())
        };
        if self.engine.vertex(&vertex).is_some_and(manages_content) {
            self.wake(vertex, Event::Written).await;
        }
    }

    async fn keys_changed(&mut self, follow: &FollowEvent) {
        let touched: Vec<VertexId> = match follow {
            FollowEvent::Reset(_) => self.watches.of_any_key().into_iter().collect(),
            // The store is available again. Run all resources that watch keys, since they may have
            // failed during the outage.
            FollowEvent::Changes(_) if std::mem::take(&mut self.sources.is_store_lost) => {
                self.watches.of_any_key().into_iter().collect()
            }
            FollowEvent::Changes(batch) => batch
                .changes
                .iter()
                .flat_map(|change| match change {
                    Change::Put(entry) => self.watches.of_key(&entry.key),
                    Change::Delete { key } => self.watches.of_key(key),
                })
                .collect(),
            FollowEvent::Lost(_) => {
                self.sources.is_store_lost = true;
                Vec::new()
            }
        };
        for vertex in touched {
            self.wake(vertex, Event::Touched).await;
        }
    }

    /// Sets the watches of these vertices in batches. None of the vertices starts to run until the
    /// last batch is done. With ten thousand files, delaying the runs saves 9 MiB of memory.
    async fn arm_all(&mut self, vertices: &[VertexId]) -> Vec<Event> {
        self.watches.reserve(vertices.len());
        let mut events = Vec::with_capacity(vertices.len());
        for some in vertices.chunks(BATCH) {
            let mut varying = Vec::new();
            let wanted = some.iter().filter_map(|vertex| {
                let found = self.engine.vertex(vertex)?;
                let polled = found.meta.poll.is_some();
                found.resource.recall_secrets(&found.id, &self.surroundings.state_dir);
                let watches = if polled { Vec::new() } else { found.resource.watches() };
                if found.resource.watches_vary() {
                    varying.push((vertex, watches.clone()));
                }
                Some((vertex.clone(), watches))
            });
            let wanted = wanted.collect();
            events.extend(self.arm(wanted).await);
            for (vertex, watches) in varying {
                self.watches.remember(vertex, watches);
            }
        }
        events
    }

    async fn arm(&mut self, wanted: Vec<(VertexId, Vec<Watch>)>) -> Vec<Event> {
        if wanted.is_empty() {
            return Vec::new();
        }
        let answers = self.watches.add_all(wanted, Instant::now()).await;
        let answers = answers.into_iter().map(|(vertex, result)| {
            let error = result.err();
            warn_unwatched(&vertex, error.as_ref());
            Event::Watching { vertex, error }
        });
        answers.collect()
    }

    async fn execute(&mut self, command: Command) -> Option<Event> {
        match command {
            // `feed` collects these commands and sets the watches in batches.
            Command::Watch(_) => {}
            Command::Unwatch(vertex) => {
                self.watches.remove(&vertex).await;
                self.received.forget(&vertex);
                self.prerequisites.refused.remove(&vertex);
                self.failed_changes.forget(&vertex);
                self.brake.forget(self.now(), &vertex.resource);
                if !self.running.graph.vertices.contains_key(&vertex.resource) {
                    self.logged.forget(&vertex.resource);
                    self.notes.forget(&vertex.resource);
                    self.failures.forget(&vertex.resource);
                    self.causes.take(&vertex.resource);
                }
            }
            Command::Run { vertex, run, refresh, received } => {
                if self.awaited.reports_starts {
                    self.awaited.started.push(vertex.resource.clone());
                }
                return self.start_or_queue(QueuedRun { vertex, run, refresh, received }).await;
            }
            Command::Cancel { vertex, run } => {
                // The engine cancels a run for two reasons: the run has timed out, or the agent is
                // stopping. Record a timeout only in the first case.
                let limit = self.engine.vertex(&vertex).and_then(|one| one.meta.timeout);
                let late = limit.filter(|_| !self.engine_says.is_ending);
                self.runs.late.extend(late.map(|limit| (run, limit)));
                return self.cancel(run);
            }
            // If the wake-up time is too far ahead for the clock to represent, set no timer.
            Command::WakeAt(at) => {
                self.engine_says.wake_at = self.clock.start.checked_add(at.0);
            }
            Command::Converged(quiet) => self.engine_says.is_quiet = quiet,
            Command::Stopped => self.engine_says.has_stopped = true,
        }
        None
    }

    /// Starts a run, after filling in the values that the resource receives through `recv`. If
    /// these values are invalid, returns an event that reports the run as failed.
    ///
    /// A received value can change which path the resource must watch. This method then replaces
    /// the resource's watch. If the old or the new watch has an error, the method returns an
    /// `Event::Watching`. That event clears the old error or reports the new one.
    async fn start(&mut self, queued: QueuedRun) -> Option<Event> {
        let QueuedRun { vertex, run, refresh, received } = queued;
        if let Err(why) = self.begin_attempt(&vertex) {
            return Some(Event::Finished { vertex, run, result: Err(why), sent: Fields::new() });
        }
        let may_change = self.services.held.may_change(&mut self.engine, &vertex, run);
        let found = self.engine.vertex(&vertex)?;
        let mut apply = may_change && !found.meta.noop;
        let polled = found.meta.poll.is_some();
        let is_ordered = apply && found.meta.autoedge;
        let kept = (!received.is_empty()).then(|| received.clone());
        let (timeout, within) = (found.meta.timeout, found.origin.within());
        let ResourceForRun { result, rearm } = self.received.resource(&vertex, found, received);
        let resource = match result {
            Ok(resource) => resource,
            Err(why) => {
                let result = Err(why);
                self.log_result(&vertex, &result, refresh, &[]);
                return Some(Event::Finished { vertex, run, result, sent: Fields::new() });
            }
        };
        if !found.receives.is_empty() {
            let none = Fields::new();
            let received = kept.as_ref().unwrap_or(&none);
            self.monitors.follow(&found.id, &found.fields, Some(received), &*resource);
        }
        let recorder = self.safeguards.recorder(found);
        let guarded = self.safeguards.guarded(found, &resource);
        if is_ordered && let Some(Obstacle { why, may_pass }) = self.obstacle(&vertex, &*resource) {
            if may_pass {
                self.notes.set(&vertex.resource, Some(why));
                let received = kept.unwrap_or_default();
                self.prerequisites.parked.push(QueuedRun { vertex, run, refresh, received });
                return None;
            }
            self.prerequisites.checking.insert(run, why);
            apply = false;
        }
        if rearm {
            self.causes.expect(&vertex.resource, Cause::Refresh);
        }
        let RunTerms { refresh, protected } =
            self.services.held.start_run(&vertex.resource, run, refresh);
        if let Some(services) = protected {
            self.notes.permits().withhold(&vertex.resource, services);
        }
        let Start { delay, only_checks } = self.brake_start(&vertex, refresh, &*resource);
        apply &= !only_checks;
        // A dry run of the compiler would bring a new catalog too.
        let is_skipped = only_checks && catalog::is_compiler(&vertex.resource);
        let guarded = if is_skipped { Some(catalog::outdated()) } else { guarded };
        let has_moved =
            || resource.watches_vary() && !self.watches.has_exactly(&vertex, &resource.watches());
        let is_stale = !polled && (rearm || has_moved());
        let armed = if is_stale { self.rearm(&vertex, &*resource).await } else { None };
        let around = &self.surroundings;
        let managed = self.running.paths.clone();
        let context = Context {
            store: around.store.clone(),
            host: around.host.clone(),
            labels: around.labels.clone(),
            state_dir: around.state_dir.clone(),
            apply,
            refresh,
            outbox: SentValues::default(),
            managed: managed.as_known(around.is_graph_whole).as_sure(around.is_graph_sure),
            mover: self.watches.mover(&vertex),
            directories: OpenDirectories::default(),
            within,
            recorder: recorder.filter(|_| apply),
            validation: None,
            replaces: None,
            edits: None,
            in_graph: InGraph {
                id: vertex.resource.clone(),
                graph: self.running.graph.clone(),
                notes: self.notes.clone(),
            },
            cancel: tokio_util::sync::CancellationToken::new(),
        };
        let (edited, is_guarded) = (resource.edit_group(), guarded.is_some());
        let resource = guarded.unwrap_or(resource);
        self.failed_changes.run_starts(&vertex, &*resource);
        // The delay counts towards the timeout.
        let delay = timeout.map_or(delay, |timeout| delay.min(timeout / 4));
        if apply && let Some(checks) = self.checks_around(&vertex.resource, run, refresh, timeout) {
            self.runs.start_task(vertex, run, resource, context, delay, Some(checks));
            return armed;
        }
        match edited.filter(|_| delay.is_zero()) {
            Some(file) => self.runs.start_edit(file, is_guarded, vertex, run, resource, context),
            None => self.runs.start(vertex, run, resource, context, delay),
        }
        armed
    }

    /// Replaces the watches of a vertex. Returns an event if they have failed or work again.
    async fn rearm(
        &mut self,
        vertex: &VertexId,
        resource: &dyn quorate_kinds::kind::Resource,
    ) -> Option<Event> {
        let lost = self.watches.error_of(vertex).is_some();
        self.watches.remove(vertex).await;
        let watches = resource.watches();
        let event = self.arm(vec![(vertex.clone(), watches.clone())]).await.pop();
        if resource.watches_vary() {
            self.watches.remember(vertex, watches);
        }
        // Notify the engine only if the old or the new watch has an error. A file may change
        // while the watch is being replaced. Such a change needs no event, because the resource
        // is about to run and will see it.
        let news = lost || self.watches.error_of(vertex).is_some();
        event.filter(|_| news)
    }

    /// Replaces the watches of a vertex whose run has found new ones.
    pub(super) async fn watch_again(&mut self, vertex: &VertexId) {
        if let Some(found) = self.engine.vertex(vertex).cloned()
            && let Some(event) = self.rearm(vertex, &*found.resource).await
        {
            self.feed(event).await;
        }
    }
}

fn warn_unwatched(vertex: &VertexId, error: Option<&String>) {
    if let Some(why) = error {
        tracing::warn!(resource = %vertex.resource, error = %why, "cannot watch for changes");
    }
}

/// Waits for an event from the file watcher. Returns that event, followed by up to [`BATCH`] events
/// that are already in the queue. Returns `None` when the watcher ends.
async fn touched_paths(paths: &mut Option<mpsc::Receiver<WatchEvent>>) -> Option<Vec<WatchEvent>> {
    let Some(queue) = paths else { return std::future::pending().await };
    let mut all = vec![queue.recv().await?];
    all.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(BATCH));
    Some(all)
}
