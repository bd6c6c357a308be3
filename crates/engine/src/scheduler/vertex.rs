//! The state that the engine keeps for one vertex. A vertex does not store the states of its
//! predecessors; it only counts the unfinished and the failed ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::locks::Ticket;
use super::phase::{Phase, Run};
use super::rate_limit::TokenBucket;
use super::retry::Retries;
use super::view::{State, SuccessorGate};
use super::{RunId, Timestamp, VertexId};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Meta};
use quorate_kinds::kind::{Outcome, Vertex};

/// After this many consecutive failures with the same error, the engine treats the failure as
/// expected. Further failures with that error do not delay convergence.
pub(super) const EXPECTED_AFTER: u8 = 3;

/// The state of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Watch {
    /// The engine has requested the watch, and does not know yet whether it was set up.
    Arming,
    /// The watch is active, and misses no event from now on.
    Armed,
    /// The watch could not be set up or was lost. The string holds the error message.
    Broken(String),
}

/// An edge to a successor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Successor {
    /// The successor's index in `slots`, the engine's list of vertex states.
    pub(super) to: usize,
    /// Whether the successor gets a refresh when the predecessor makes a change.
    pub(super) notify: bool,
    /// Whether the successor runs even if the predecessor has failed.
    pub(super) only_orders: bool,
    /// Whether the site declares the edge. Such an order also holds for all later vertices.
    pub(super) is_declared: bool,
}

impl Successor {
    /// The gate of the predecessor, as it affects this successor.
    pub(super) fn sees(self, gate: SuccessorGate) -> SuccessorGate {
        if self.only_orders && gate == SuccessorGate::Blocked { SuccessorGate::Open } else { gate }
    }
}

/// The state of one vertex of the running graph.
#[derive(Clone, Debug)]
pub(super) struct VertexState {
    pub(super) id: VertexId,
    /// Whether each watch event is treated as a change of the resource. True for a `timer`.
    pub(super) events_are_changes: bool,
    /// The resource that this state belongs to. The graph holds the same `Arc`.
    pub(super) vertex: Arc<Vertex>,
    /// The latest value of each output that this resource sends to other resources.
    pub(super) sent: Fields,
    pub(super) watch: Watch,
    pub(super) phase: Phase,
    /// The vertex must wait, because an earlier version of its resource is still running.
    pub(super) awaits_old_run: bool,
    /// The vertex must wait, because another edit of its file goes first.
    pub(super) awaits_edit: bool,
    /// The vertex must wait, because a collect rule before it has no result yet.
    pub(super) awaits_rule: bool,
    /// Counts the triggers that this vertex has received, such as watch events and refreshes. A
    /// flag would not be enough: clearing it after a run would lose a trigger that arrived during
    /// the run.
    pub(super) triggers: u64,
    /// How many triggers this vertex has handled. A run handles all triggers that arrived before
    /// its start. The count is updated when the run ends. The vertex needs a run if
    /// `handled_triggers` is less than `triggers`, the number of triggers received.
    pub(super) handled_triggers: u64,
    /// The triggers of a run that was deferred, or 0. They start no further run.
    pub(super) deferred_triggers: u64,
    /// The pending refreshes. The key is the resource that sent the refresh. The value is the
    /// sequence number of the trigger that the refresh belongs to: the counter `triggers`, just
    /// after it has counted that trigger. A successful run removes only the refreshes that arrived
    /// before the run started. It recognizes these refreshes by their sequence numbers.
    pub(super) refreshes: BTreeMap<ResourceId, u64>,
    /// The resource has changed, and its successors have not been notified yet.
    pub(super) pending_change: bool,
    /// The token bucket that enforces the meta parameter `limit`. It restricts how often events can
    /// start a run.
    pub(super) bucket: Option<Box<TokenBucket>>,
    /// Set while the rate limit is delaying an event. If something else triggers a run in the
    /// meantime, that run handles the event too. The flag is then cleared.
    pub(super) has_delayed_event: bool,
    /// Whether the engine expects an echo. When a run changes something, the watch usually reports
    /// that change as an event. This event is called an echo, and is exempt from the rate limit.
    /// The engine expects no echo from a polled resource. The flag also stays false after a run
    /// that was triggered by an echo.
    pub(super) expects_echo: bool,
    /// Whether an echo is the trigger for the next run. An echo is a watch event that the previous
    /// run probably caused.
    pub(super) next_from_echo: bool,
    /// The time when the next poll is due, or `None` if no poll is scheduled.
    pub(super) poll: Option<Timestamp>,
    pub(super) retries: Retries,
    /// The time when the timer of this vertex expires, as registered in [`super::timers::Timers`].
    pub(super) timer: Option<Timestamp>,
    /// While this vertex waits for locks (`sema`), this number gives its place in the queue.
    pub(super) ticket: Option<Ticket>,
    /// The ticket of a vertex that has a fixed place in the queue; see `Graph::ordered`.
    pub(super) place: Option<u32>,
    /// Set if the current or next run is only a routine check, such as a poll, and should find
    /// nothing to change.
    pub(super) routine_check: bool,
    /// Whether this vertex is included in the engine's counter `routine_checks`. That counter
    /// covers the vertices whose current or next run is only a routine check, such as a poll.
    pub(super) counted_as_check: bool,
    /// Whether this vertex is included in the engine's counter `limited_retries`. A vertex is
    /// counted while it waits for a retry, unless its retries are unlimited.
    pub(super) counted_as_retry: bool,
    /// Whether the next successful run counts as a recovery. After a recovery, the engine retries
    /// the failed successors. The flag starts as true. A successful run clears it, and it is set
    /// again when the vertex fails or is blocked.
    pub(super) awaits_recovery: bool,
    pub(super) last: Option<Result<Outcome, String>>,
    /// Whether the host was as the previous version of the resource describes it.
    pub(super) replaces_applied: bool,
    /// Number of consecutive failures with the same error.
    pub(super) repeated_failures: u8,
    pub(super) state: State,
    /// The time when the vertex entered its current `state`.
    pub(super) since: Timestamp,
    /// The topological rank, which is higher than the rank of every predecessor.
    pub(super) rank: usize,
    pub(super) successors: Vec<Successor>,
    pub(super) predecessors: Vec<usize>,
    /// How many predecessors this vertex has to wait for. These are the pending and running
    /// predecessors, plus any finished predecessor that may still receive a refresh and run again.
    pub(super) unfinished_predecessors: usize,
    /// Number of predecessors that failed or are blocked.
    failed_predecessors: usize,
    /// Whether the vertex may run despite them; see [`super::rejections`].
    pub(super) passes_rejections: bool,
    /// How many of the unfinished predecessors may refresh this vertex, or are declared before it.
    /// Its successors wait for them too.
    unfinished_in_chain: usize,
    /// How many of the failed predecessors are declared before it, and so block its successors.
    failed_in_chain: usize,
    /// The effect of this vertex on its successors: they may run, must wait, or are blocked. The
    /// successors derive their counts of unfinished and failed predecessors from this value.
    pub(super) gate: SuccessorGate,
}

impl VertexState {
    /// Creates the state of a new vertex. The vertex is not watched yet, and is due for its first
    /// run.
    pub(super) fn new(id: VertexId, vertex: &Arc<Vertex>, now: Timestamp) -> Self {
        VertexState {
            id,
            events_are_changes: vertex.resource.event_is_change(),
            vertex: Arc::clone(vertex),
            sent: Fields::new(),
            watch: Watch::Arming,
            phase: Phase::Idle,
            awaits_old_run: false,
            awaits_edit: false,
            awaits_rule: false,
            triggers: 1,
            handled_triggers: 0,
            deferred_triggers: 0,
            refreshes: BTreeMap::new(),
            pending_change: false,
            bucket: vertex.meta.limit.map(|limit| Box::new(TokenBucket::new(limit))),
            has_delayed_event: false,
            expects_echo: false,
            next_from_echo: false,
            poll: vertex.meta.poll.map(|every| now.after(every)),
            retries: Retries::default(),
            timer: None,
            ticket: None,
            place: None,
            routine_check: false,
            counted_as_check: false,
            counted_as_retry: false,
            awaits_recovery: true,
            last: None,
            replaces_applied: false,
            repeated_failures: 0,
            state: State::Pending,
            since: now,
            rank: 0,
            successors: Vec::new(),
            predecessors: Vec::new(),
            unfinished_predecessors: 0,
            failed_predecessors: 0,
            passes_rejections: false,
            unfinished_in_chain: 0,
            failed_in_chain: 0,
            gate: SuccessorGate::Waiting,
        }
    }

    /// The meta parameters of the resource.
    pub(super) fn meta(&self) -> &Meta {
        &self.vertex.meta
    }

    /// Takes over unfinished work from `old`, the previous version of this vertex. This vertex
    /// inherits any refreshes that `old` has not handled. If `old` made a change but has not
    /// notified its successors yet, this vertex must notify them instead.
    pub(super) fn inherit_unfinished_work(&mut self, old: &VertexState) {
        self.refreshes = old.refreshes.keys().map(|from| (from.clone(), 1)).collect();
        self.pending_change = old.has_pending_change();
        self.replaces_applied = match old.last {
            Some(Ok(Outcome::Unchanged | Outcome::Changed(_))) => !old.is_dirty(),
            Some(_) => false,
            None => old.replaces_applied,
        };
    }

    /// The resources that have sent a refresh to this vertex since the start of its latest run.
    pub(super) fn unhandled_refreshes(&self) -> impl Iterator<Item = &ResourceId> {
        let begun = self.triggers_at_latest_run();
        self.refreshes.iter().filter(move |(_, event)| **event > begun).map(|(from, _)| from)
    }

    /// How many triggers, such as watch events, this vertex had received when its latest run
    /// started.
    fn triggers_at_latest_run(&self) -> u64 {
        match &self.phase {
            Phase::Running(run) => run.handled_triggers,
            Phase::Idle => self.handled_triggers,
        }
    }

    /// Adds a refresh from the resource `from`, which sent it before a restart or has left since.
    pub(super) fn add_refresh(&mut self, from: ResourceId) {
        if self.triggers <= self.triggers_at_latest_run() || self.retries.is_default_retry {
            self.trigger_run();
        }
        self.refreshes.insert(from, self.triggers);
    }

    /// Whether at least one run has started.
    pub(super) fn was_run(&self) -> bool {
        self.handled_triggers > 0 || matches!(self.phase, Phase::Running(_))
    }

    /// Whether a trigger, such as a watch event, is still unhandled. A trigger counts as handled
    /// only when the resulting run has finished.
    pub(super) fn is_dirty(&self) -> bool {
        self.triggers != self.handled_triggers
    }

    /// Whether the vertex needs a run. Also true while the rate limit is delaying that run.
    fn wants_to_run(&self) -> bool {
        self.is_dirty() || self.has_delayed_event
    }

    /// Records a trigger, such as a watch event or a refresh, so that the vertex runs again. The
    /// new run replaces any scheduled retry. If the rate limit has delayed an event, the new run
    /// handles that event too. If the last run failed, the retry count is reset.
    pub(super) fn trigger_run(&mut self) {
        self.triggers += 1;
        (self.has_delayed_event, self.routine_check) = (false, false);
        self.retries.next = None;
        self.retries.is_default_retry = false;
        if matches!(self.last, Some(Err(_))) {
            self.retries.used = 0;
        }
    }

    /// Triggers a run because of an event. This normally resets the retry count. A vertex with the
    /// meta parameter `poll` keeps its count, since a poll does not mean that anything has changed.
    fn add_event(&mut self) {
        let used = self.retries.used;
        self.trigger_run();
        if self.poll.is_some() {
            self.retries.used = used;
        }
    }

    /// Triggers a routine check, such as a poll. A routine check is a run that is expected to
    /// change nothing.
    pub(super) fn start_routine_check(&mut self, now: Timestamp) {
        let rests = matches!(self.state, State::Ok | State::WouldChange) && !self.wants_to_run();
        let rests = rests || self.keeps_failing() || self.is_in_default_retry();
        self.record_event(now);
        self.routine_check = rests;
    }

    /// Handles a watch event. If the vertex keeps failing with the same error, the next run will
    /// probably fail too. That run is then marked as a routine check, so that convergence does not
    /// wait for it.
    pub(super) fn handle_event(&mut self, now: Timestamp) {
        let alike = self.keeps_failing();
        self.record_event(now);
        self.routine_check = alike;
    }

    /// Whether the vertex is expected to fail again, because it has repeatedly failed with the same
    /// error.
    fn keeps_failing(&self) -> bool {
        self.state == State::Failed
            && self.repeated_failures >= EXPECTED_AFTER
            && !self.wants_to_run()
    }

    /// Whether the current or next run of the vertex is only a routine check. The engine can report
    /// convergence without waiting for such a run.
    pub(super) fn is_routine_check(&self) -> bool {
        self.routine_check && matches!(self.derive(), State::Pending | State::Running)
    }

    /// Records an event. The event will trigger a run as soon as the rate limit allows.
    fn record_event(&mut self, now: Timestamp) {
        self.pending_change |= self.events_are_changes;
        self.routine_check = false;
        match &self.phase {
            _ if self.bucket.is_none() => self.add_event(),
            // This vertex has a rate limit. Postpone the event until the current run ends. The run
            // itself may have caused the event by changing the resource. If the run reports a
            // change, the event can be exempt from the rate limit (see `expects_echo`).
            Phase::Running(run) => self.has_delayed_event |= self.triggers == run.handled_triggers,
            Phase::Idle if self.is_dirty() => {}
            Phase::Idle => {
                self.has_delayed_event = true;
                self.trigger_delayed_event(now);
            }
        }
    }

    /// Triggers a run if an event is waiting and the rate limit now allows a run. The flag
    /// `has_delayed_event` marks a waiting event. An event that was probably caused by the
    /// previous run is exempt from the rate limit (see `expects_echo`).
    pub(super) fn trigger_delayed_event(&mut self, now: Timestamp) {
        let (echo, looks) = (std::mem::take(&mut self.expects_echo), self.routine_check);
        if self.has_delayed_event
            && (echo || self.bucket.as_mut().is_none_or(|bucket| bucket.take(now)))
        {
            self.add_event();
            (self.next_from_echo, self.routine_check) = (echo, looks);
        }
    }

    /// Starts a run. The run handles all triggers, such as watch events, that have arrived so far.
    pub(super) fn start_run(&mut self, id: RunId, now: Timestamp) {
        self.ticket = None;
        self.phase = Phase::Running(Box::new(Run {
            id,
            handled_triggers: self.triggers,
            pending_change: std::mem::take(&mut self.pending_change),
            predecessor_changed: false,
            deadline: self.meta().timeout.map(|timeout| now.after(timeout)),
            cancelled: false,
            timed_out: false,
            from_echo: std::mem::take(&mut self.next_from_echo),
        }));
    }

    /// The earliest time at which this vertex needs attention. There are four possible triggers: a
    /// run's timeout, the end of a rate-limit delay, a poll, or a retry.
    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        let run = match &self.phase {
            Phase::Running(run) => run.deadline.filter(|_| !run.cancelled),
            Phase::Idle if self.has_delayed_event => {
                self.bucket.as_ref().map(|bucket| bucket.next())
            }
            Phase::Idle => None,
        };
        [run, self.poll, self.retries.next].into_iter().flatten().min()
    }

    /// Whether a retry is scheduled and the number of retries is limited.
    pub(super) fn has_limited_retry(&self) -> bool {
        self.retries.next.is_some() && self.retries.left(self.meta()).is_some()
    }

    /// Whether a default retry is about to run, or is running.
    pub(super) fn is_in_default_retry(&self) -> bool {
        self.retries.is_default_retry && self.is_routine_check()
    }

    /// The state for everybody but the scheduler.
    pub(super) fn shown_state(&self) -> State {
        if self.is_in_default_retry() { State::Failed } else { self.state }
    }

    /// Computes the state from the other fields.
    pub(super) fn derive(&self) -> State {
        match (&self.phase, &self.watch) {
            (Phase::Running(_), _) => State::Running,
            (Phase::Idle, Watch::Broken(_)) => State::Failed,
            (Phase::Idle, _) if self.wants_to_run() && self.has_obstacle() => State::Blocked,
            (Phase::Idle, _) if self.wants_to_run() => State::Pending,
            (Phase::Idle, _) => match &self.last {
                Some(Ok(Outcome::WouldChange(_) | Outcome::NotYet(_))) => State::WouldChange,
                Some(Ok(_)) => State::Ok,
                Some(Err(_)) => State::Failed,
                None => State::Pending,
            },
        }
    }

    /// Whether the vertex can start a run. The caller must still check the locks and the engine's
    /// mode.
    pub(super) fn is_ready(&self) -> bool {
        !self.awaits_edit && self.awaits_only_its_file()
    }

    /// Whether the vertex is ready, apart from the earlier edits of its file.
    pub(super) fn awaits_only_its_file(&self) -> bool {
        self.watch == Watch::Armed && self.is_due()
    }

    /// Whether the vertex waits for its locks. One with a fixed place already does while its watch
    /// is armed, so that no other overtakes it.
    pub(super) fn queues(&self) -> bool {
        let keeps_place = self.place.is_some() && self.watch == Watch::Arming && !self.awaits_edit;
        self.is_ready() || (keeps_place && self.is_due())
    }

    fn is_due(&self) -> bool {
        matches!(self.phase, Phase::Idle)
            && self.is_dirty()
            && self.triggers > self.deferred_triggers
            && !self.awaits_old_run
            && !self.awaits_rule
            && self.unfinished_predecessors == 0
            && !self.has_obstacle()
    }

    fn has_obstacle(&self) -> bool {
        self.failed_predecessors > 0 && !self.passes_rejections
    }

    /// Puts the vertex into a new state, and records the time of the change. The caller computes
    /// the state with [`Self::derive`].
    pub(super) fn enter(&mut self, state: State, now: Timestamp) {
        self.state = state;
        if !self.retries.is_default_retry {
            self.since = now;
        }
        self.awaits_recovery |= SuccessorGate::of(state) == SuccessorGate::Blocked;
    }

    /// Whether the resource has changed and its successors have not been notified yet. The flag
    /// `pending_change` is normally stored in the vertex, but `start_run` moves it into the
    /// [`Run`]. This function therefore checks both the vertex and the run.
    pub(super) fn has_pending_change(&self) -> bool {
        self.pending_change || matches!(&self.phase, Phase::Running(run) if run.pending_change)
    }

    /// Whether the successors must be notified after a successful run. True if the run changed
    /// something, or if the notification of an earlier change is still pending.
    pub(super) fn counts_as_change(&self, run: &Run, outcome: &Outcome) -> bool {
        match outcome {
            _ if self.meta().noop => false,
            Outcome::Changed(_) => true,
            Outcome::Unchanged => run.pending_change,
            Outcome::WouldChange(_) | Outcome::NotYet(_) => false,
        }
    }

    /// Why the vertex failed. A watch error takes precedence over a run error, since without a
    /// watch the vertex does not run again.
    pub(super) fn error(&self) -> Option<&str> {
        match (&self.watch, &self.last) {
            (Watch::Broken(error), _) | (_, Some(Err(error))) => Some(error),
            _ => None,
        }
    }

    /// Computes whether the successors may run, have to wait or are blocked.
    ///
    /// Suppose `a` notifies `b`, and `b` comes before `c`. While `a` is unfinished, it may still
    /// refresh `b`. So `b` makes `c` wait, even if `b` itself has nothing to do. Otherwise `c`
    /// could run before `b` is refreshed. A declared order leads through `b` in the same way.
    pub(super) fn derive_gate(&self) -> SuccessorGate {
        match SuccessorGate::of(self.shown_state()) {
            // In a catalog, an order leads through the borders of classes, which are seldom dirty.
            SuccessorGate::Open if self.place.is_some() && self.failed_predecessors > 0 => {
                SuccessorGate::Blocked
            }
            SuccessorGate::Open if self.place.is_some() && self.unfinished_predecessors > 0 => {
                SuccessorGate::Waiting
            }
            SuccessorGate::Open if self.failed_in_chain > 0 => SuccessorGate::Blocked,
            SuccessorGate::Open if self.unfinished_in_chain > 0 => SuccessorGate::Waiting,
            gate => gate,
        }
    }

    /// Takes over the edges and the predecessor counts from the previous version of the resource.
    pub(super) fn take_edges(&mut self, old: VertexState) {
        (self.rank, self.gate) = (old.rank, old.gate);
        (self.successors, self.predecessors) = (old.successors, old.predecessors);
        self.unfinished_predecessors = old.unfinished_predecessors;
        self.failed_predecessors = old.failed_predecessors;
        self.unfinished_in_chain = old.unfinished_in_chain;
        self.failed_in_chain = old.failed_in_chain;
    }

    /// Removes all edges.
    pub(super) fn unlink(&mut self) {
        self.successors.clear();
        self.predecessors.clear();
        self.rank = 0;
        self.unfinished_predecessors = 0;
        self.failed_predecessors = 0;
        self.unfinished_in_chain = 0;
        self.failed_in_chain = 0;
    }

    /// Adds a predecessor, and updates the counts of unfinished and failed predecessors.
    pub(super) fn link_predecessor(&mut self, from: usize, gate: SuccessorGate, edge: Successor) {
        self.predecessors.push(from);
        self.predecessor_moved(SuccessorGate::Open, gate, edge);
    }

    /// Updates this vertex's counts of unfinished and failed predecessors after one predecessor has
    /// changed its state.
    pub(super) fn predecessor_moved(
        &mut self,
        old: SuccessorGate,
        new: SuccessorGate,
        edge: Successor,
    ) {
        if edge.notify || edge.is_declared {
            self.unfinished_in_chain += usize::from(new == SuccessorGate::Waiting);
            self.unfinished_in_chain -= usize::from(old == SuccessorGate::Waiting);
        }
        if edge.is_declared {
            self.failed_in_chain += usize::from(new == SuccessorGate::Blocked);
            self.failed_in_chain -= usize::from(old == SuccessorGate::Blocked);
        }
        match old {
            SuccessorGate::Open => {}
            SuccessorGate::Waiting => self.unfinished_predecessors -= 1,
            SuccessorGate::Blocked => self.failed_predecessors -= 1,
        }
        match new {
            SuccessorGate::Open => {}
            SuccessorGate::Waiting => self.unfinished_predecessors += 1,
            SuccessorGate::Blocked => self.failed_predecessors += 1,
        }
    }
}
