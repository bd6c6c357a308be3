//! The scheduler. [`Engine::step`] takes the time and one event, and returns the commands that the
//! agent has to carry out.
//!
//! The engine decides when resources are watched, run and cancelled, and when the graph has
//! converged. It reads no clock and does no I/O. The agent answers the engine's commands with
//! events, in any order. A late event does no harm: the engine ignores events about a vertex or run
//! that no longer exists.
//!
//! Most steps visit only the vertices that the event affects, not the whole graph. Each vertex
//! keeps counts of its unfinished and its failed predecessors. When a vertex changes, only its
//! successors need to update their counts.

pub mod brake;
mod convergence;
mod deferral;
mod edit_queues;
mod event;
mod graph_amend;
mod graph_change;
mod locks;
mod phase;
mod rate_limit;
mod rejections;
mod retry;
mod rule_places;
mod run_end;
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
    Going,
    /// The engine starts no new run until it is resumed.
    Paused,
    /// The engine is shutting down and starts no new run. The flag `hurried` means that the
    /// remaining runs were cancelled.
    Stopping { hurried: bool },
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
    last_found: usize,
    /// The vertices that can start a run, each given by its index in `slots`. They stay in this set
    /// while the engine is paused.
    ready: BTreeSet<usize>,
    /// The vertices whose state must be updated before [`Engine::step`] returns, as pairs of rank
    /// and index. The rank sorts predecessors first, so each vertex needs only one update.
    marked: BTreeSet<(usize, usize)>,
    /// The unfinished runs of removed vertices. The key is the resource. A new vertex for the same
    /// resource waits for the old run, so that a resource never has two runs at once.
    removed_runs: BTreeMap<ResourceId, RemovedVertex>,
    locks: Locks,
    edits: EditQueues,
    rules: RulePlaces,
    rejections: rejections::Rejections,
    /// The slots that the newest graph has added or replaced.
    newest_slots: Vec<usize>,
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
    complete: bool,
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
            last_found: 0,
            ready: BTreeSet::new(),
            marked: BTreeSet::new(),
            removed_runs: BTreeMap::new(),
            locks: Locks::default(),
            edits: EditQueues::default(),
            rules: RulePlaces::default(),
            newest_slots: Vec::new(),
            rejections: BTreeMap::new(),
            timers: Timers::default(),
            tally: Tally::default(),
            limited_retries: 0,
            routine_checks: 0,
            check_found_work: false,
            mode: Mode::Going,
            complete: true,
            convergence: ConvergenceTimer::new(options.converged_after),
            inherited_refreshes: BTreeSet::new(),
            graph_number: 0,
            last_run: 0,
            commands: Vec::new(),
        }
    }

    /// Restores the refreshes that were still pending before the agent restarted. A pair `(a, b)`
    /// means that resource `a` has changed and resource `b` has yet to be refreshed. The engine
    /// refreshes `b` as soon as it gets a graph in which `a` notifies `b`.
    pub fn inherit_refreshes(&mut self, refreshes: Vec<(ResourceId, ResourceId)>) {
        self.inherited_refreshes.extend(refreshes);
    }

    /// Discards the refreshes from [`Engine::inherit_refreshes`] that have not been delivered yet.
    pub fn drop_inherited_refreshes(&mut self) {
        self.inherited_refreshes.clear();
    }

    /// Returns the pending refreshes. A pair `(a, b)` means that resource `a` has notified resource
    /// `b`, and `b` has not started a run since then.
    pub fn unhandled_refreshes(&self) -> Vec<(ResourceId, ResourceId)> {
        let of = |slot: &VertexState| {
            let to = slot.id.resource.clone();
            slot.unhandled_refreshes()
                .map(move |from| (from.clone(), to.clone()))
                .collect::<Vec<_>>()
        };
        self.slots.iter().flat_map(of).chain(self.inherited_refreshes.iter().cloned()).collect()
    }

    /// Returns the resources that have notified `to` since its last successful run.
    pub fn notifiers_of(&self, to: &ResourceId) -> impl Iterator<Item = &ResourceId> {
        self.position(to).into_iter().flat_map(|at| self.slots[at].refreshes.keys())
    }

    /// Handles one event and returns the resulting commands, which the agent must carry out in
    /// order.
    pub fn step(&mut self, now: Timestamp, event: Event) -> Vec<Command> {
        match event {
            Event::Graph(graph) => self.replace_graph(now, graph),
            Event::Watching { vertex, error } => self.watching(&vertex, error),
            Event::Touched(vertex) => self.touched(now, &vertex),
            Event::Written(vertex) => self.written(now, &vertex),
            Event::Finished { vertex, run, result, sent } => {
                self.finished(now, RunEnd { vertex, run, result, sent });
            }
            Event::Due => self.due(now),
            Event::Revive => self.revive(),
            Event::Pause if self.mode == Mode::Going => self.mode = Mode::Paused,
            Event::Resume if self.mode == Mode::Paused => self.mode = Mode::Going,
            Event::Pause | Event::Resume => {}
            Event::Complete(complete) => self.complete = complete,
            Event::Stop => self.stop(),
            Event::Hurry => self.hurry(),
        }
        self.follow_rules();
        self.update_states(now);
        self.start_next_edits();
        let open = matches!(self.mode, Mode::Going | Mode::Paused);
        if open {
            if std::mem::take(&mut self.check_found_work) {
                self.convergence.restart(now, &mut self.commands);
            }
            let idle = self.graph.is_some()
                && self.complete
                && self.is_quiescent()
                && self.awaiting_rules() == 0;
            self.convergence.update(now, idle, &mut self.commands);
        }
        if self.mode == Mode::Going {
            self.start_ready(now);
        }
        if matches!(self.mode, Mode::Stopping { .. }) && !self.is_anything_running() {
            self.mode = Mode::Stopped;
            self.commands.push(Command::Stopped);
        }
        if self.mode != Mode::Stopped {
            let idle = if open { self.convergence.due() } else { None };
            self.commands.extend(self.timers.next_wake_up(idle).map(Command::WakeAt));
        }
        std::mem::take(&mut self.commands)
    }

    /// Searches `slots` for the vertex and returns its index. Returns `None` if a newer graph has
    /// removed or replaced the vertex.
    fn find(&mut self, vertex: &VertexId) -> Option<usize> {
        let at = self.position_near(&vertex.resource)?;
        (self.slots[at].id.graph_number == vertex.graph_number).then_some(at)
    }

    /// Does the same as [`Engine::position`], and remembers the result for the next search.
    fn position_near(&mut self, id: &ResourceId) -> Option<usize> {
        let at = self.position(id)?;
        self.last_found = at;
        Some(at)
    }

    /// Whether the engine has started a run of this resource. A resource runs only after all its
    /// predecessors have succeeded. So `true` also means that the predecessors succeeded earlier.
    pub fn was_run(&self, id: &ResourceId) -> bool {
        self.position(id).is_some_and(|at| self.slots[at].was_run())
    }

    /// Returns the vertex with this ID, or `None` if a newer graph has removed or replaced it.
    pub fn vertex(&mut self, id: &VertexId) -> Option<&Arc<Vertex>> {
        let at = self.find(id)?;
        Some(&self.slots[at].vertex)
    }

    /// Searches `slots` for this resource, and returns its index. Tries the slot at `last_found`
    /// and the next one first, because most events come in that order.
    fn position(&self, id: &ResourceId) -> Option<usize> {
        let is = |at: &usize| self.slots.get(*at).is_some_and(|slot| slot.id.resource == *id);
        let near = [self.last_found, self.last_found + 1].into_iter().find(is);
        near.or_else(|| self.slots.binary_search_by(|slot| slot.id.resource.cmp(id)).ok())
    }

    /// Marks the vertex in slot `at`, so that its state is recomputed before the step ends.
    fn mark(&mut self, at: usize) {
        self.marked.insert((self.slots[at].rank, at));
    }

    fn watching(&mut self, vertex: &VertexId, error: Option<String>) {
        let Some(at) = self.find(vertex) else { return };
        let slot = &mut self.slots[at];
        // Run the vertex, since its resource may have changed while no watch was active.
        if error.is_none() {
            slot.add_reason();
        }
        slot.watch = error.map_or(Watch::Armed, Watch::Broken);
        self.mark(at);
    }

    fn touched(&mut self, now: Timestamp, vertex: &VertexId) {
        let Some(at) = self.find(vertex) else { return };
        for at in self.edits_woken_with(at).into_iter().chain([at]) {
            self.slots[at].handle_event(now);
            self.mark(at);
        }
    }

    fn written(&mut self, now: Timestamp, vertex: &VertexId) {
        let Some(at) = self.find(vertex) else { return };
        for at in self.edits_woken_with(at).into_iter().chain([at]) {
            self.slots[at].start_routine_check(now);
            self.mark(at);
        }
    }

    /// Updates the state of all marked slots and of the slots that depend on them.
    fn update_states(&mut self, now: Timestamp) {
        while let Some((_, at)) = self.marked.pop_first() {
            self.slots[at].passes_rejections = self.passes_rejections(at);
            self.update_queues(at);
            let slot = &mut self.slots[at];
            let (old, new) = (slot.state, slot.derive());
            if old != new {
                slot.enter(new, now);
                self.tally.shift(old, new);
            }
            self.update_seat(at);

            let slot = &mut self.slots[at];
            let (old, new) = (slot.gate, slot.derive_gate());
            if old == new {
                continue;
            }
            slot.gate = new;
            for k in 0..self.slots[at].successors.len() {
                let edge = self.slots[at].successors[k];
                self.slots[edge.to].predecessor_moved(edge.sees(old), edge.sees(new), edge);
                self.mark(edge.to);
            }
        }
    }

    /// Updates the set `ready`, the lock queues and the timers to match the state of one vertex.
    /// Also updates the counters `limited_retries` and `routine_checks`.
    fn update_queues(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if !slot.queues() {
            self.ready.remove(&at);
            if let Some(ticket) = slot.ticket.take() {
                self.locks.leave(ticket, at, &slot.vertex.meta.sema);
            }
        } else if slot.vertex.meta.sema.is_empty() {
            self.ready.insert(at);
        } else {
            if let Some(old) = slot.place.and_then(|place| slot.ticket.replace(place.into())) {
                self.locks.leave(old, at, &slot.vertex.meta.sema);
            }
            let ticket = *slot.ticket.get_or_insert_with(|| self.locks.ticket());
            self.locks.join(ticket, at, &slot.vertex.meta.sema);
        }
        let has_retry = slot.has_limited_retry();
        self.limited_retries += usize::from(has_retry);
        self.limited_retries -=
            usize::from(std::mem::replace(&mut slot.counted_as_retry, has_retry));
        let is_check = slot.is_routine_check();
        self.routine_checks += usize::from(is_check);
        self.routine_checks -= usize::from(std::mem::replace(&mut slot.counted_as_check, is_check));
        let next = slot.next_timer();
        self.timers.set_timer(at, &mut slot.timer, next);
        if slot.awaits_rule {
            self.count_waiting(at);
        }
    }

    fn start_ready(&mut self, now: Timestamp) {
        // There is no need to recompute the set `ready` inside this loop. Starting a vertex affects
        // no other vertex: its successors were waiting for it before, and they keep waiting while
        // it runs.
        while let Some(at) = self.ready.pop_first() {
            self.start_with_next_edits(now, at);
        }
        // Next, start the vertices that need locks. A ready vertex stays in the lock queues until
        // it gets all of its locks, so no other vertex can overtake it.
        while let Some(candidates) = self.locks.candidates() {
            for (ticket, at) in candidates {
                let slot = &self.slots[at];
                if slot.is_ready() && self.locks.take(ticket, at, &slot.vertex.meta.sema) {
                    self.start_with_next_edits(now, at);
                }
            }
        }
    }

    fn start(&mut self, now: Timestamp, at: usize) {
        self.last_run += 1;
        let (run, received) = (RunId(self.last_run), self.received(at));
        let slot = &mut self.slots[at];
        slot.start_run(run, now);
        self.tally.shift(slot.state, State::Running);
        slot.enter(State::Running, now);
        let next = slot.next_timer();
        self.timers.set_timer(at, &mut slot.timer, next);
        let (vertex, refresh) = (slot.id.clone(), !slot.refreshes.is_empty());
        self.commands.push(Command::Run { vertex, run, refresh, received });
        self.update_seat(at);
    }

    fn is_anything_running(&self) -> bool {
        self.tally.of(State::Running) > 0 || !self.removed_runs.is_empty()
    }

    /// Whether the engine has no work left. That means that no vertex is pending, running or
    /// waiting for a retry. Routine checks, such as polls, do not count as work, nor do vertices
    /// that are blocked or wait for a rule. A scheduled retry counts as work only if the number of
    /// retries is limited.
    pub fn is_quiescent(&self) -> bool {
        let busy = self.tally.of(State::Pending) + self.tally.of(State::Running);
        busy == self.routine_checks + self.awaiting_rules()
            && self.removed_runs.is_empty()
            && self.limited_retries == 0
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
