//! The scheduler: decides when resources are watched, run and cancelled, and when the graph has
//! converged.
//!
//! The agent passes each event to [`Engine::step`], starting with a compiled graph, and carries out
//! the commands that it gets back. The engine itself reads no clock and does no I/O. Events may
//! arrive in any order, because the engine ignores those about a vertex or run that no longer
//! exists.
//!
//! A *vertex* is one resource in the graph, and its *slot* holds its state. A *refresh* is a run
//! that a change of a predecessor has triggered. A *routine check*, such as a poll, is a run that
//! should find nothing to change, so it does not delay convergence. A *collect rule* adds
//! resources that other hosts export, and an *edit* is a resource that changes a part of a file,
//! such as one line.

pub mod brake;
mod convergence;
mod deferral;
mod edges;
mod edit_queues;
mod event;
mod graph_amend;
mod graph_change;
mod locks;
mod phase;
mod rate_limit;
mod refreshes;
mod rejections;
mod retry;
mod rule_places;
mod run_end;
mod run_start;
mod slots;
#[cfg(test)]
mod tests;
mod timeouts;
mod timers;
mod vertex;
mod view;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::convergence::ConvergenceTimer;
use self::edit_queues::EditQueues;
pub use self::event::{Command, Event, Options, RunId, Timestamp, VertexId};
use self::locks::Locks;
use self::rejections::Rejections;
use self::rule_places::RulePlaces;
pub use self::run_end::timeout_message;
use self::run_end::{RemovedVertex, RunEnd};
use self::timers::Timers;
use self::vertex::{VertexState, Watch};
use self::view::Tally;
pub use self::view::{Attempt, Blockage, Failure, Past, State, Summary, VertexView};
use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Vertex;

/// Whether runs may start, and how far a shutdown has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// As soon as a vertex is ready, the engine starts it.
    Active,
    /// The engine starts no new run until it is resumed.
    Paused,
    /// The engine is shutting down and starts no new run. The flag `runs_cancelled` means that the
    /// remaining runs were cancelled.
    Stopping { runs_cancelled: bool },
    /// The engine has reported that it stopped.
    Stopped,
}

/// The scheduler of one graph.
#[derive(Debug)]
pub struct Engine {
    /// The running graph; `None` before the first one.
    graph: Option<Arc<Graph>>,
    /// One slot per vertex, holding its state. The slots are sorted by resource id.
    slots: Vec<VertexState>,
    /// The slot that the last lookup found. Most lookups ask for the same slot or the next one.
    last_found_slot: usize,
    /// The vertices that can start a run, each given by its index in `slots`. They stay in this set
    /// while the engine is paused.
    ready: BTreeSet<usize>,
    /// The vertices whose state must be updated before [`Engine::step`] returns, as pairs of rank
    /// and index. The rank sorts predecessors first, so each vertex needs only one update.
    marked: BTreeSet<(usize, usize)>,
    /// The unfinished runs of removed vertices. The key is the resource. A new vertex for the same
    /// resource waits for the old run, so that a resource never has two runs at once.
    removed_runs: BTreeMap<ResourceId, RemovedVertex>,
    /// The semaphores of `meta.sema`, which limit concurrent runs, and
    /// the vertices that wait for them.
    locks: Locks,
    /// One queue for each edited file, so that its edits run in order.
    edits: EditQueues,
    /// Tracks the vertices that wait for the first result of a collect rule.
    rules: RulePlaces,
    /// The file changes that were reverted because their `validate` command failed.
    rejections: Rejections,
    /// The slots that the newest graph has added or replaced.
    newest_slots: Vec<usize>,
    /// The times of polls, retries and timeouts.
    timers: Timers,
    /// Number of vertices in each state.
    tally: Tally,
    /// How many failed vertices are waiting for a retry. Vertices that retry forever are not
    /// counted.
    limited_retries: usize,
    /// Number of vertices whose current or next run is only a routine check, such as a poll.
    routine_checks: usize,
    /// Set when a routine check, such as a poll, has made a change or ended in a new error.
    check_found_work: bool,
    mode: Mode,
    /// True if all expected resources from other hosts have arrived. The engine cannot converge
    /// until this flag is true.
    has_all_exports: bool,
    /// Reports convergence once the engine has been idle for long enough.
    convergence: ConvergenceTimer,
    /// Refreshes that were still pending before the agent restarted. Each pair holds the notifying
    /// resource and the resource to refresh.
    inherited_refreshes: BTreeSet<(ResourceId, ResourceId)>,
    /// Number of the newest graph.
    graph_number: u64,
    /// Number of the newest run.
    last_run: u64,
    /// The commands that the current call of [`Engine::step`] will return.
    commands: Vec<Command>,
}

impl Engine {
    /// Creates an engine without a graph. It has no work, but does not count as converged.
    pub fn new(options: Options) -> Self {
        Engine {
            graph: None,
            slots: Vec::new(),
            last_found_slot: 0,
            ready: BTreeSet::new(),
            marked: BTreeSet::new(),
            removed_runs: BTreeMap::new(),
            locks: Locks::default(),
            edits: EditQueues::default(),
            rules: RulePlaces::default(),
            newest_slots: Vec::new(),
            rejections: Rejections::new(),
            timers: Timers::default(),
            tally: Tally::default(),
            limited_retries: 0,
            routine_checks: 0,
            check_found_work: false,
            mode: Mode::Active,
            has_all_exports: true,
            convergence: ConvergenceTimer::new(options.converged_after),
            inherited_refreshes: BTreeSet::new(),
            graph_number: 0,
            last_run: 0,
            commands: Vec::new(),
        }
    }

    /// Handles one event and returns the resulting commands, which the agent must carry out in
    /// order.
    pub fn step(&mut self, now: Timestamp, event: Event) -> Vec<Command> {
        // Handling an event only marks the affected vertices. Their states are brought up to date
        // afterwards, because all further steps depend on those states.
        self.handle_event(now, event);
        self.update_waits_for_rules();
        self.update_states(now);
        self.start_next_edits();

        // The agent learns that the engine has work again before it gets the runs for that work.
        if !self.is_shutting_down() {
            self.update_convergence(now);
        }
        if self.mode == Mode::Active {
            self.start_ready_vertices(now);
        }
        self.finish_shutdown_if_idle();

        // This comes last, because starting a run can set a timer for its deadline.
        self.request_wake_up();
        std::mem::take(&mut self.commands)
    }

    fn handle_event(&mut self, now: Timestamp, event: Event) {
        match event {
            Event::Graph(graph) => self.replace_graph(now, graph),
            Event::Watching { vertex, error } => self.handle_watch_result(&vertex, error),
            Event::Touched(vertex) => self.handle_watch_event(now, &vertex),
            Event::Written(vertex) => self.handle_foreign_write(now, &vertex),
            Event::Finished { vertex, run, result, sent } => {
                self.handle_run_end(now, RunEnd { vertex, run, result, sent });
            }
            Event::Due => self.handle_due_timers(now),
            Event::RetryFailed => self.rerun_failed_vertices(),
            Event::Pause if self.mode == Mode::Active => self.mode = Mode::Paused,
            Event::Resume if self.mode == Mode::Paused => self.mode = Mode::Active,
            Event::Pause | Event::Resume => {}
            Event::Complete(complete) => self.has_all_exports = complete,
            Event::Stop => self.begin_shutdown(),
            Event::Hurry => self.stop_and_cancel_runs(),
        }
    }

    fn handle_watch_result(&mut self, vertex: &VertexId, error: Option<String>) {
        let Some(index) = self.slot_of_vertex(vertex) else { return };
        let slot = &mut self.slots[index];
        match error {
            Some(error) => slot.watch = Watch::Broken(error),
            None => {
                // Run the vertex, since its resource may have changed while no watch was active.
                slot.trigger_run();
                slot.watch = Watch::Armed;
            }
        }
        self.mark_for_update(index);
    }

    fn handle_watch_event(&mut self, now: Timestamp, vertex: &VertexId) {
        let Some(index) = self.slot_of_vertex(vertex) else { return };

        // All edits of a file wake together, so that the order of their events does not matter.
        for woken in self.edits_to_wake_with(index).into_iter().chain([index]) {
            self.slots[woken].handle_event(now);
            self.mark_for_update(woken);
        }
    }

    /// Starts a routine check, because another program is writing to the file of this vertex.
    fn handle_foreign_write(&mut self, now: Timestamp, vertex: &VertexId) {
        let Some(index) = self.slot_of_vertex(vertex) else { return };
        for woken in self.edits_to_wake_with(index).into_iter().chain([index]) {
            self.slots[woken].start_routine_check(now);
            self.mark_for_update(woken);
        }
    }

    /// Tells the convergence timer whether the engine is idle.
    fn update_convergence(&mut self, now: Timestamp) {
        // The engine counts as idle during a routine check. If the check found work after all, the
        // idle time must start again.
        if self.check_found_work {
            self.check_found_work = false;
            self.convergence.restart(now, &mut self.commands);
        }

        let has_whole_graph = self.graph.is_some() && self.has_all_exports;
        let is_idle = has_whole_graph && self.is_quiescent() && self.awaiting_rules() == 0;
        self.convergence.update(now, is_idle, &mut self.commands);
    }

    fn finish_shutdown_if_idle(&mut self) {
        if matches!(self.mode, Mode::Stopping { .. }) && !self.is_anything_running() {
            self.mode = Mode::Stopped;
            self.commands.push(Command::Stopped);
        }
    }

    /// Asks the agent for an [`Event::Due`] when the next timer expires.
    fn request_wake_up(&mut self) {
        let convergence_due = match self.mode {
            Mode::Active | Mode::Paused => self.convergence.due(),
            Mode::Stopping { .. } => None,
            Mode::Stopped => return,
        };
        if let Some(time) = self.timers.next_wake_up(convergence_due) {
            self.commands.push(Command::WakeAt(time));
        }
    }

    fn is_shutting_down(&self) -> bool {
        matches!(self.mode, Mode::Stopping { .. } | Mode::Stopped)
    }

    fn is_anything_running(&self) -> bool {
        self.tally.count(State::Running) > 0 || !self.removed_runs.is_empty()
    }

    /// Whether the engine has started a run of this resource. A resource runs only after all its
    /// predecessors have succeeded. So `true` also means that the predecessors succeeded earlier.
    pub fn was_run(&self, id: &ResourceId) -> bool {
        self.slot_of(id).is_some_and(|index| self.slots[index].was_run())
    }

    /// Returns the vertex with this ID, or `None` if a newer graph has removed or replaced it.
    pub fn vertex(&mut self, id: &VertexId) -> Option<&Arc<Vertex>> {
        let index = self.slot_of_vertex(id)?;
        Some(&self.slots[index].vertex)
    }

    /// Whether the engine has no work left. That means that no vertex is pending, running or
    /// waiting for a retry. Routine checks, such as polls, do not count as work, nor do vertices
    /// that are blocked or wait for a rule. A scheduled retry counts as work only if the number of
    /// retries is limited.
    pub fn is_quiescent(&self) -> bool {
        let pending_or_running =
            self.tally.count(State::Pending) + self.tally.count(State::Running);
        let not_counted_as_work = self.routine_checks + self.awaiting_rules();
        let has_active_work = pending_or_running != not_counted_as_work;
        let has_leftover_work = !self.removed_runs.is_empty() || self.limited_retries > 0;
        !has_active_work && !has_leftover_work
    }

    /// Whether the last [`Command::Converged`] was `true`.
    pub fn is_converged(&self) -> bool {
        self.convergence.is_converged()
    }

    /// The running graph, or `None` if the engine has not received a graph yet.
    pub fn graph(&self) -> Option<&Arc<Graph>> {
        self.graph.as_ref()
    }
}
