//! Runs the graph on this machine. The event loop passes each graph to [`Executor::run_graph`].
//!
//! The *engine* decides when each resource runs, but does no I/O. [`Executor::feed`] sends it an
//! event, and carries out the [`commands`] that it returns: [`watching`] sets the watches that
//! detect drift, and [`starting`] starts runs. A *run* checks one resource and changes it if
//! needed. Its result comes back through [`Executor::next`], and is the engine's next event.
//!
//! A *vertex* is a resource in one version of the graph. A *refresh* is a run that a change of
//! another resource has triggered through `notify`, for example to restart a service.
//!
//! Work can wait in five ways:
//!
//! - *queued*: the thread pool has no room for the run ([`run_queue`]).
//! - *parked*: another run may still provide a mount or a package for it ([`prerequisites`]).
//! - *refused*: the run has failed for lack of such a prerequisite, and will be retried.
//! - *held*: its change must wait for a service's turn, or for the end of a pause ([`holding`]).
//! - *braked*: the resource runs too often, so its events and runs are delayed ([`braking`]).

mod batch;
mod braking;
mod causes;
mod clock;
mod commands;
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
pub(crate) mod run;
mod run_queue;
pub(crate) mod runs;
mod safeguards;
mod starting;
mod surroundings;
pub(crate) mod threads;
mod trial_runs;
mod unrefreshed;
mod watching;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::causes::Causes;
pub(super) use self::clock::{Clock, since_1970};
use self::disk_sync::{DiskSync, Synced};
use self::failed_changes::FailedChanges;
use self::log_once::LoggedResults;
use self::monitoring::Monitors;
use self::prerequisites::Prerequisites;
use self::received::ReceivedValues;
use self::run::RunEnd;
use self::runs::Runs;
use self::safeguards::Safeguards;
pub(super) use self::surroundings::RunSurroundings;
use self::trial_runs::TrialRuns;
use self::unrefreshed::{ChangeReviews, ReviewedRun};
use self::watching::next_path_events;
use super::copies::Copies;
use super::event_loop::services::recall_services;
use super::settings::Settings;
use super::watch::vertices::Watches;
use super::watch::{CommandEvents, FileWatcherError, WatchEvent};
use quorate_base::events::Cause;
use quorate_base::ident::ResourceId;
use quorate_base::metrics::Counters;
use quorate_base::store::follow::FollowEvent;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::brake::Brake;
use quorate_engine::scheduler::{Command, Engine, Event, Options, VertexId};
use quorate_exchange::exports::{Address, Export};
use quorate_kinds::kind::{Notes, PathsInGraph, Vertex};
use quorate_kinds::ledger::Ledger;
use quorate_machine::kernel_file::KernelFile;
use quorate_services::HostServices;

/// The running graph, its engine, and everything that its resources need.
pub(super) struct Executor {
    // When a resource may run.
    pub(super) engine: Engine,
    /// Holds back the changes that would interrupt a service before its turn in a rolling restart.
    pub(super) services: HostServices,
    /// Slows down resources that keep triggering each other, or that fight another program.
    pub(super) brake: Brake,

    // The graph and its runs.
    pub(super) running: RunningGraph,
    /// Detects drift of the resources, and edits of the graph file.
    pub(super) watches: Watches,
    /// The runs that are queued or in progress.
    pub(super) runs: Runs,
    pub(super) clock: Clock,
    /// The totals for the metrics.
    pub(super) counters: Counters,
    /// The data that resources need while they run, such as the host name and the store.
    pub(super) surroundings: RunSurroundings,
    /// Why running resources wait.
    pub(super) notes: Notes,

    // What happens before, after and between the runs of a resource.
    /// Checks the health of each probe, service and job.
    monitors: Monitors,
    /// Keeps the side effects of a failed change from triggering that change again.
    failed_changes: FailedChanges,
    /// Why runs have failed, so that a retry can wait, for example until the disk has room.
    failure_causes: retries::Failures,
    /// A *review* asks systemd whether a changed file belongs to a service that nothing refreshes.
    reviews: ChangeReviews,
    /// The parked and refused runs, and the mounts that they wait for.
    prerequisites: Prerequisites,
    /// Why each resource runs next, for the journal.
    pub(super) causes: Causes,
    /// Backups of replaced content that the agent had not written, such as hand edits.
    pub(super) copies: Copies,
    /// Makes changes reversible, with the undo ledger and the commands of `validate`.
    pub(super) safeguards: Safeguards,
    /// The runs around which a deploy on trial (commit-confirm) checks the store.
    pub(super) trial_runs: TrialRuns,
    /// The encrypted exports whose values have been registered as secrets of this host.
    pub(super) opened_exports: BTreeMap<Address, Arc<Export>>,
    /// Whether the agent exits once it has converged. It then makes no default retries.
    is_single_run: bool,

    // Inputs and outputs.
    sources: EventSources,
    /// The values that resources have received through `recv`.
    received: ReceivedValues,
    /// The last logged result of each resource, so that the log does not repeat an error.
    logged_results: LoggedResults,
    /// With `--durable`, tracks the changes that are not on the disks yet.
    pub(super) disk_sync: Option<DiskSync>,
    engine_state: EngineState,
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
    /// The paths that the graph manages.
    paths: PathsInGraph,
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
    tracks_starts: bool,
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
    /// The reviews of these runs have ended. They warn about services that miss a changed file.
    RunsReviewed(Vec<ReviewedRun>),
    /// Watches have reported possible drift.
    Touched(Vec<WatchEvent>),
    WatcherEnded,
    /// The mounts have changed, and a resource was waiting for a missing mount.
    Mounts,
    /// An event from the watch on the keys that resources manage in the store.
    Keys(FollowEvent),
    /// A disk sync has finished.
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

        // Both steps read the refreshes that the previous agent has left unfinished. The services
        // come first, because the second step forgets the interrupted ones.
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
            failure_causes: retries::Failures::default(),
            reviews: ChangeReviews::default(),
            prerequisites: Prerequisites::default(),
            sources,
            received: ReceivedValues::default(),
            logged_results: LoggedResults::default(),
            disk_sync: DiskSync::new(settings),
            engine_state: EngineState::default(),
            news: ExecutorNews::default(),
            awaited: Awaited::default(),
        }
    }

    /// Replaces the running graph.
    ///
    /// A resource that leaves the graph loses its pending refresh. So if `graph` may rename a
    /// resource, call [`Self::move_refreshes_to_successors`] first.
    pub(super) async fn run_graph(&mut self, graph: Arc<Graph>) {
        // Freeing a large graph takes time. Keep the old graph until this function returns, so that
        // the changed resources start first.
        let _old_graph = std::mem::replace(&mut self.running.graph, graph.clone());
        let graph_for_paths = graph.clone();
        let graph_for_copies = graph.clone();
        self.running.paths = PathsInGraph::new(move || graph_for_paths.managed_paths())
            .with_copies(move || graph_for_copies.copied_directories());

        // The engine starts runs at once, so all other parts must know the graph before it does.
        self.invalidate_mount_cache();
        self.safeguards.take_graph(&graph);
        self.trial_runs.take_graph(&graph);
        self.monitor_recorded_probes();
        self.services.held.take_graph(&graph);
        self.running.graph_number += 1;
        self.causes.record_graph(self.running.graph_number);
        self.running.since = since_1970();

        self.feed(Event::Graph(graph)).await;
    }

    /// Makes the next run read the mounts and `/etc/fstab` again. Call this whenever new work
    /// arrives, because either may have changed since the last run.
    fn invalidate_mount_cache(&mut self) {
        self.prerequisites.mounts.invalidate();
    }

    /// Sends an event to the engine, and carries out all resulting commands. A command can cause
    /// further events, which the engine also receives before this function returns.
    pub(super) async fn feed(&mut self, event: Event) {
        self.announce_event(&event);

        // The first event bypasses the queue, which then rarely has to allocate.
        let mut next_event = Some(event);
        let mut queue = VecDeque::new();
        while let Some(event) = next_event {
            let now = self.now();
            let mut to_watch = Vec::new();
            for command in self.engine.step(now, event) {
                if let Command::Watch(vertex) = command {
                    to_watch.push(vertex);
                } else if let Some(reply) = self.execute_command(command).await {
                    queue.push_back(reply);
                }
            }
            if !to_watch.is_empty() {
                queue.extend(self.watch_vertices(&to_watch).await);
            }

            // Once the engine has all events, check whether the parked runs can start.
            if !self.prerequisites.parked.is_empty() && queue.is_empty() {
                queue.extend(Box::pin(self.resume_parked()).await);
            }
            next_event = queue.pop_front();
        }
    }

    /// Passes a request to stop or to retry on to the parts outside the engine.
    fn announce_event(&mut self, event: &Event) {
        match event {
            Event::Stop | Event::Hurry => {
                self.engine_state.is_ending = true;
                self.services.held.end();
                self.notes.announce_stop();
            }
            Event::RetryFailed => {
                self.brake.revive(self.now(), |_| true);
                self.monitors.retry();
                self.failure_causes.revive();
            }
            _ => {}
        }
    }

    /// Waits for the next event. Dropping the future loses no event.
    pub(super) async fn next(&mut self) -> ExecutorEvent {
        let EventSources { paths, commands, keys, .. } = &mut self.sources;
        let mounts_changed =
            OptionFuture::from(self.prerequisites.mount_changes.as_ref().map(KernelFile::changed));
        tokio::select! {
            Ok(()) = self.monitors.changes.changed() => ExecutorEvent::Health,
            Some(()) = mounts_changed => ExecutorEvent::Mounts,
            ended = self.runs.next() => ExecutorEvent::RunsEnded(ended),
            Some(reviewed) = self.reviews.next() => ExecutorEvent::RunsReviewed(reviewed),
            touched = next_path_events(paths) => match touched {
                Some(touched) => ExecutorEvent::Touched(touched),
                None => ExecutorEvent::WatcherEnded,
            },
            touched = commands.recv() => ExecutorEvent::Touched(vec![touched]),
            Some(event) = keys.recv() => ExecutorEvent::Keys(event),
            synced = DiskSync::next(&mut self.disk_sync) => ExecutorEvent::Synced(synced),
        }
    }

    /// Handles an event from [`Executor::next`]. [`Executor::take_news`] then returns any results
    /// that concern other parts of the agent.
    pub(super) async fn handle_event(&mut self, event: ExecutorEvent) {
        match event {
            ExecutorEvent::RunsEnded(runs) => {
                // A run that has changed a file may need a review. It returns as `RunsReviewed`.
                for ended in self.review_changed_files(runs) {
                    self.run_ended(ended).await;
                }
                self.resume_waiting_work().await;
            }
            ExecutorEvent::RunsReviewed(runs) => {
                for reviewed in runs {
                    self.reviewed_run_ended(reviewed).await;
                }
                self.resume_waiting_work().await;
            }
            ExecutorEvent::Health => self.handle_health_changes().await,
            ExecutorEvent::Mounts => {
                self.prerequisites.mount_changes = None;
                self.retry_refused_runs().await;
            }
            ExecutorEvent::Touched(events) => {
                self.invalidate_mount_cache();
                for event in events {
                    self.handle_watch_event(event).await;
                }
            }
            ExecutorEvent::WatcherEnded => {
                self.sources.paths = None;
                tracing::error!("{}", FileWatcherError::Ended);
                self.news.has_watcher_ended = true;
            }
            ExecutorEvent::Keys(event) => self.handle_key_event(&event).await,
            ExecutorEvent::Synced(synced) => self.handle_sync_result(synced),
        }
    }

    /// Continues with the queued runs and the braked events, after some runs have ended.
    async fn resume_waiting_work(&mut self) {
        self.start_queued_runs().await;
        self.release_braked_events().await;
        self.handle_health_changes().await;
    }

    /// The time when the next timer is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let brake_due = self.brake.next_due().map(|due| self.clock.start + due.0);
        [self.engine_state.wake_at, self.watches.next_tick(), brake_due].into_iter().flatten().min()
    }

    /// Handles all timers that are due.
    pub(super) async fn handle_timers(&mut self, now: Instant) {
        self.news.is_graph_file_touched |= self.watches.take_due_source_poll(now);
        self.invalidate_mount_cache();
        for vertex in self.watches.due(now) {
            self.feed(Event::Touched(vertex)).await;
        }
        self.release_braked_events().await;

        if self.engine_state.wake_at.is_some_and(|due| due <= now) {
            self.engine_state.wake_at = None;
            self.feed(Event::Due).await;
        }
    }

    /// Reruns the resources that need to know which paths the graph manages, such as a directory
    /// with `purge`.
    pub(super) async fn rerun_path_dependents(&mut self) {
        self.rerun_matching(|vertex| vertex.resource.depends_on_managed_paths()).await;
    }

    /// Updates the labels of this host. Resources that depend on them run again.
    pub(super) async fn take_labels(&mut self, labels: &BTreeMap<String, String>) {
        if self.surroundings.labels.as_deref() != Some(labels) {
            self.surroundings.labels = Some(Arc::new(labels.clone()));
            self.rerun_matching(|vertex| vertex.resource.depends_on_labels()).await;
        }
    }

    /// Runs the chosen resources again, because of the current input.
    pub(super) async fn rerun_matching(&mut self, is_chosen: impl Fn(&Vertex) -> bool) {
        self.rerun(Some(self.causes.input), is_chosen).await;
    }

    /// Runs the chosen resources again. Without a `cause`, whatever they find is drift.
    pub(super) async fn rerun(
        &mut self,
        cause: Option<Cause>,
        is_chosen: impl Fn(&Vertex) -> bool,
    ) {
        let chosen = self.running.graph.vertices.values().filter(|vertex| is_chosen(vertex));
        let resources: BTreeSet<&ResourceId> = chosen.map(|vertex| &vertex.id).collect();
        let in_engine = self.engine.vertices().map(|vertex| vertex.id);
        let vertices: Vec<VertexId> =
            in_engine.filter(|id| resources.contains(&id.resource)).cloned().collect();

        for vertex in vertices {
            if let Some(cause) = cause {
                self.causes.set_next_cause(&vertex.resource, cause);
            }
            // This run is requested, so the brake must not count it as part of a loop.
            self.brake.allow_one_run(&vertex.resource);
            self.feed(Event::Touched(vertex)).await;
        }
    }

    /// Gives up on the resources that are still running, so that the agent can exit.
    pub(super) fn abandon_runs(&mut self) {
        let names: Vec<String> =
            self.engine.running().map(|vertex| vertex.resource.to_string()).collect();
        tracing::error!(resources = %names.join(", "), "exiting while resources are still running");
        self.engine_state.has_stopped = true;
    }

    /// Returns the events recorded since the last call.
    pub(super) fn take_news(&mut self) -> ExecutorNews {
        std::mem::take(&mut self.news)
    }

    /// If `wanted` is true, the executor keeps a list of the resources that start to run.
    /// [`Executor::take_started`] returns this list.
    pub(super) fn set_tracks_starts(&mut self, wanted: bool) {
        self.awaited.tracks_starts = wanted;
    }

    /// Returns the resources that have started running since the last call.
    pub(super) fn take_started(&mut self) -> Vec<ResourceId> {
        std::mem::take(&mut self.awaited.started)
    }

    /// Sets the list of collected resources that are being removed, and discards the previous list.
    /// Once a listed resource is gone from this host, its ID appears in [`ExecutorNews::removed`].
    pub(super) fn set_awaited_removals(&mut self, removals: BTreeSet<ResourceId>) {
        self.awaited.removals = removals;
    }

    /// Whether the engine was asked to stop and has no runs left.
    pub(super) fn has_stopped(&self) -> bool {
        self.engine_state.has_stopped
    }

    /// Whether the engine has been idle for the convergence timeout.
    pub(super) fn is_quiet(&self) -> bool {
        self.engine_state.is_quiet && self.brake.waiting().next().is_none()
    }
}
