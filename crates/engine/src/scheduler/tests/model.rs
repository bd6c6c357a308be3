//! The tests compare the engine with this simple reference scheduler. The reference scheduler does
//! not use counters or queues to decide which vertices may run. After each step, the reference
//! scheduler computes the expected commands from scratch. The test fails if the engine returned
//! different commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::super::{Command, Engine, Event, Options, RunId, State, Timestamp, VertexId};
use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Limit, Meta, Retry, Semaphore};
use quorate_kinds::kind::{Outcome, Vertex};

/// How long the engine must be idle before it converges.
pub(super) const HOLD: Duration = Duration::from_secs(1);

/// Returns an error from the current function unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($words:tt)+) => {
        if !$holds {
            return Err(format!($($words)+));
        }
    };
}
pub(super) use ensure;

pub(super) type CheckResult = Result<(), String>;

/// The state of each vertex.
pub(super) type States<'a> = BTreeMap<&'a ResourceId, State>;

/// What the model remembers about a vertex's current run.
struct Running {
    run: RunId,
    started: u64,
    pending_change: bool,
    predecessor_changed: bool,
    from_echo: bool,
}

/// A run that has not ended yet. It can outlive its vertex.
pub(super) struct ModelRun {
    pub(super) vertex: VertexId,
    pub(super) run: RunId,
    pub(super) locks: Vec<Semaphore>,
    pub(super) deadline: Option<Timestamp>,
    pub(super) cancelled: bool,
    timed_out: bool,
}

/// A token bucket for the rate limit. The field `level` measures the bucket's content in
/// nanoseconds. One token is worth `limit.every`, the time that the bucket needs to gain a token.
/// For example, if the bucket gains one token per second, a level of 2 seconds means two tokens.
/// The level is negative if a token was taken from an empty bucket.
struct Tokens {
    limit: Limit,
    level: i128,
    at: Timestamp,
}

impl Tokens {
    fn new(limit: Limit, at: Timestamp) -> Self {
        let level = (limit.every * limit.burst).as_nanos() as i128;
        Tokens { limit, level, at }
    }

    /// Takes a token, or returns the time when there will be one.
    fn take(&mut self, now: Timestamp) -> Result<(), Timestamp> {
        let one = self.limit.every.as_nanos() as i128;
        self.owe(now);
        if self.level >= 0 {
            return Ok(());
        }
        let lacks = Duration::from_nanos(-self.level as u64);
        self.level += one;
        Err(now.after(lacks))
    }

    fn owe(&mut self, now: Timestamp) {
        let come = self.level + (now.0 - self.at.0).as_nanos() as i128;
        let full = (self.limit.every * self.limit.burst).as_nanos() as i128;
        self.level = come.min(full) - self.limit.every.as_nanos() as i128;
        self.at = now;
    }
}

/// The model's state for one version of a resource. The `u64` fields are logical timestamps, from a
/// counter that grows with each event.
pub(super) struct ModelVertex {
    pub(super) vertex: VertexId,
    pub(super) spec: Vertex,
    pub(super) watch: Option<Result<(), String>>,
    running: Option<Running>,
    /// The time when the vertex was last triggered. The field `checked` says when the last
    /// completed run began. If the trigger came later (`reason > checked`), the vertex must run
    /// again.
    pub(super) reason: u64,
    pub(super) checked: u64,
    pub(super) refreshes: BTreeMap<ResourceId, u64>,
    pending_change: bool,
    awaits_recovery: bool,
    pub(super) last: Option<Result<Outcome, String>>,
    /// Number of consecutive failures with the same error.
    repeated_failures: u32,
    pub(super) touched: u64,
    pub(super) started: u64,
    tokens: Option<Tokens>,
    /// Set while an event is being delayed by the rate limit. The inner value is the time at which
    /// the next run is allowed, or `None` if that time is not known yet.
    pub(super) has_delayed_event: Option<Option<Timestamp>>,
    expects_echo: bool,
    next_from_echo: bool,
    pub(super) poll: Option<Timestamp>,
    /// True if the current or next run is only a routine check, such as a poll. Such a check should
    /// find nothing to change.
    routine_check: bool,
    used: u32,
    pub(super) retry_at: Option<Timestamp>,
    pub(super) sent: Fields,
    /// The time when the vertex began to wait for its locks.
    pub(super) waiting: Option<u64>,
}

impl ModelVertex {
    pub(super) fn meta(&self) -> &Meta {
        &self.spec.meta
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.reason > self.checked
    }

    /// How many retries are left, including the next one.
    pub(super) fn left(&self) -> Option<u32> {
        match self.meta().retry {
            Retry::Times(times) => Some(u32::from(times) + 1 - self.used),
            Retry::Unset | Retry::Forever => None,
        }
    }

    fn trigger_run(&mut self, clock: u64) {
        self.reason = clock;
        self.has_delayed_event = None;
        self.routine_check = false;
        self.retry_at = None;
        if matches!(self.last, Some(Err(_))) {
            self.used = 0;
        }
    }

    /// Handles a watch event or a poll: the vertex must run again. The retry count is normally
    /// reset. A vertex with the meta parameter `poll` keeps its count, since a poll does not mean
    /// that anything has changed.
    fn add_event(&mut self, clock: u64) {
        let used = self.used;
        self.trigger_run(clock);
        if self.meta().poll.is_some() {
            self.used = used;
        }
    }

    /// Records an event that comes from the resource's watch or from a poll.
    fn record_event(&mut self, clock: u64, now: Timestamp) {
        self.touched = clock;
        self.routine_check = false;
        self.pending_change |= ticks(&self.spec);
        if self.tokens.is_none() {
            return self.add_event(clock);
        }
        match &self.running {
            Some(running) if self.reason <= running.started => self.has_delayed_event = Some(None),
            Some(_) => {}
            None if self.is_dirty() => {}
            None => {
                self.has_delayed_event = Some(None);
                self.trigger_delayed_event(clock, now);
            }
        }
    }

    fn trigger_delayed_event(&mut self, clock: u64, now: Timestamp) {
        let looks = self.routine_check;
        let Some(tokens) = &mut self.tokens else { return };
        let echo = std::mem::take(&mut self.expects_echo);
        match if echo { Ok(()) } else { tokens.take(now) } {
            Ok(()) => {
                self.add_event(clock);
                (self.next_from_echo, self.routine_check) = (echo, looks);
            }
            Err(next) => self.has_delayed_event = Some(Some(next)),
        }
    }

    /// The delay before the next retry, as documented for users.
    fn wait(&self) -> Duration {
        let (second, minute) = (Duration::from_secs(1), Duration::from_secs(60));
        let meta = self.meta();
        if meta.retry != Retry::Forever && meta.delay > Duration::ZERO {
            return meta.delay;
        }
        let first = meta.delay.max(second);
        let mut wait = first;
        for _ in 1..self.used {
            wait = (wait * 2).min(first.max(minute));
        }
        wait
    }

    /// Schedules a retry after a failed run. No retry is needed if something triggered the vertex
    /// during the run, because the vertex then runs again anyway.
    fn failed(&mut self, now: Timestamp) {
        if self.is_dirty() {
            self.used = if self.meta().poll.is_some() { self.used } else { 0 };
        } else if ![Retry::Unset, Retry::Times(self.used as u16)].contains(&self.meta().retry) {
            self.used += 1;
            self.retry_at = Some(now.after(self.wait()));
        }
    }

    /// Whether the vertex has failed at least three times in a row with the same error. Returns
    /// `false` if a new trigger, such as a watch event, is pending.
    fn keeps_failing(&self) -> bool {
        self.repeated_failures >= 3 && !self.is_dirty() && self.has_delayed_event.is_none()
    }

    /// Whether the current or next run of the vertex is only a routine check, such as a poll.
    pub(super) fn is_routine_check(&self) -> bool {
        self.routine_check
    }

    /// Whether a retry is scheduled and the number of retries is limited.
    pub(super) fn has_limited_retry(&self) -> bool {
        self.retry_at.is_some() && self.meta().retry != Retry::Forever
    }
}

/// The engine under test, and the state that it should have.
pub(super) struct Model {
    pub(super) engine: Engine,
    pub(super) now: Timestamp,
    pub(super) clock: u64,
    pub(super) graph: Option<Arc<Graph>>,
    pub(super) vertices: BTreeMap<ResourceId, ModelVertex>,
    /// The unfinished runs, oldest first.
    pub(super) open_runs: Vec<ModelRun>,
    /// Every vertex that ever existed.
    pub(super) ever: BTreeSet<VertexId>,
    pub(super) runs: u64,
    pub(super) paused: bool,
    pub(super) complete: bool,
    pub(super) stopping: bool,
    hurried: bool,
    pub(super) stops: usize,
    pub(super) converged: bool,
    /// Set when a routine check, such as a poll, has made a change or ended in a new error.
    pub(super) check_found_work: bool,
    pub(super) quiet_since: Option<Timestamp>,
    pub(super) wake: Option<Timestamp>,
}

/// The commands that the engine must return for the current event. Each command must appear exactly
/// once.
#[derive(Default)]
pub(super) struct ExpectedCommands {
    pub(super) unwatch: BTreeSet<VertexId>,
    pub(super) watch: BTreeSet<ResourceId>,
    pub(super) cancel: BTreeSet<(VertexId, RunId)>,
}

impl Model {
    pub(super) fn new() -> Self {
        Model {
            engine: Engine::new(Options { converged_after: Some(HOLD) }),
            now: Timestamp::default(),
            clock: 0,
            graph: None,
            vertices: BTreeMap::new(),
            open_runs: Vec::new(),
            ever: BTreeSet::new(),
            runs: 0,
            paused: false,
            complete: true,
            stopping: false,
            hurried: false,
            stops: 0,
            converged: false,
            check_found_work: false,
            quiet_since: None,
            wake: None,
        }
    }

    /// Sends an event to the engine and checks the resulting commands. Returns how many there were.
    pub(super) fn send(&mut self, event: Event) -> Result<usize, String> {
        self.clock += 1;
        let mut expected = self.expected_commands(&event);
        self.record_waiting();
        let commands = self.engine.step(self.now, event);
        let count = commands.len();
        let mut reported = Vec::new();
        for command in commands {
            match command {
                Command::Converged(converged) => reported.push(converged),
                Command::WakeAt(at) => self.wake = Some(at),
                command => self.check_command(command, &mut expected)?,
            }
        }
        let ExpectedCommands { unwatch, watch, cancel } = &expected;
        ensure!(unwatch.is_empty(), "still watched: {unwatch:?}");
        ensure!(watch.is_empty(), "not watched: {watch:?}");
        ensure!(cancel.is_empty(), "not cancelled: {cancel:?}");
        let states = self.states();
        self.check_missing_runs(&states)?;
        self.check_states(&states)?;
        let bad = |(id, state): (&ResourceId, State)| {
            matches!(state, State::Failed | State::Blocked).then(|| id.clone())
        };
        let bad: Vec<ResourceId> = states.into_iter().filter_map(bad).collect();
        for id in &bad {
            self.vertices.get_mut(id).expect("it has a state").awaits_recovery = true;
        }
        self.check_timers(&reported)?;
        Ok(count)
    }

    /// Updates the model for this event. Returns the commands that the model expects from the
    /// engine.
    fn expected_commands(&mut self, event: &Event) -> ExpectedCommands {
        let mut expected = ExpectedCommands::default();
        match event {
            Event::Graph(graph) if !self.stopping => self.replace_graph(graph, &mut expected),
            Event::Watching { vertex, error } => self.watching(vertex, error.clone()),
            Event::Touched(vertex) => {
                let (clock, now) = (self.clock, self.now);
                let failed = self.failed().contains(&vertex.resource);
                if let Some(life) = self.vertex_mut(vertex) {
                    let failure_expected = failed && life.keeps_failing();
                    life.record_event(clock, now);
                    life.routine_check = failure_expected;
                }
            }
            Event::Written(_) => unreachable!("polled vertices cover routine checks"),
            Event::Finished { vertex, run, result, sent } => {
                self.finished(vertex, *run, result.clone(), sent);
            }
            Event::Due => self.come_due(&mut expected),
            Event::RetryFailed => {
                let clock = self.clock;
                for id in self.failed() {
                    self.vertices.get_mut(&id).expect("it has a state").trigger_run(clock);
                }
            }
            Event::Complete(complete) => self.complete = *complete,
            Event::Pause => self.paused = true,
            Event::Resume => self.paused = false,
            Event::Stop => self.stopping = true,
            Event::Hurry => {
                if !std::mem::replace(&mut self.hurried, true) {
                    for open_run in self.open_runs.iter_mut().filter(|open_run| !open_run.cancelled)
                    {
                        open_run.cancelled = true;
                        expected.cancel.insert((open_run.vertex.clone(), open_run.run));
                    }
                }
                self.stopping = true;
            }
            Event::Graph(_) => {}
        }
        expected
    }

    fn failed(&self) -> Vec<ResourceId> {
        let states = self.states();
        let failed = states.into_iter().filter(|(_, state)| *state == State::Failed);
        failed.map(|(id, _)| id.clone()).collect()
    }

    /// Handles all timers that are due.
    fn come_due(&mut self, expected: &mut ExpectedCommands) {
        self.wake = None;
        let (clock, now) = (self.clock, self.now);
        let well = |state: &State| matches!(state, State::Ok | State::WouldChange);
        let states = self.states().into_iter().filter(|(_, state)| well(state));
        let well: BTreeSet<ResourceId> = states.map(|(id, _)| id.clone()).collect();
        let failed = self.failed();
        for open_run in &mut self.open_runs {
            if !open_run.cancelled && open_run.deadline.is_some_and(|at| at <= now) {
                (open_run.cancelled, open_run.timed_out) = (true, true);
                expected.cancel.insert((open_run.vertex.clone(), open_run.run));
            }
        }
        for (id, life) in &mut self.vertices {
            if !life.is_running() && life.has_delayed_event.is_some() {
                life.trigger_delayed_event(clock, now);
            }
            if life.retry_at.is_some_and(|at| at <= now) {
                let used = life.used;
                life.trigger_run(clock);
                life.used = used;
            }
            if let (Some(at), Some(every)) = (life.poll, life.spec.meta.poll)
                && at <= now
            {
                life.poll = Some(if at.after(every) <= now { now } else { at }.after(every));
                let rests =
                    well.contains(id) && !life.is_dirty() && life.has_delayed_event.is_none();
                let rests = rests || (failed.contains(id) && life.keeps_failing());
                life.record_event(clock, now);
                life.routine_check = rests;
            }
        }
    }

    fn replace_graph(&mut self, graph: &Arc<Graph>, expected: &mut ExpectedCommands) {
        let different = self.graph.as_ref().is_some_and(|old| old != graph);
        let restarts: Vec<ResourceId> = if different { self.failed() } else { Vec::new() };
        let mut old = std::mem::take(&mut self.vertices);
        for (id, spec) in &graph.vertices {
            let former = old.remove(id);
            let restarts = spec.meta.rewatch && restarts.contains(id);
            let life = match former {
                Some(life) if life.spec == **spec && !restarts => life,
                former => {
                    expected.watch.insert(id.clone());
                    let mut born = self.new_vertex(id, spec);
                    if let Some(life) = former {
                        born.pending_change = life.pending_change
                            || life.running.is_some_and(|run| run.pending_change);
                        born.refreshes = life.refreshes;
                        expected.unwatch.insert(life.vertex);
                    }
                    born
                }
            };
            self.vertices.insert(id.clone(), life);
        }
        expected.unwatch.extend(old.into_values().map(|life| life.vertex));
        for (id, life) in &mut self.vertices {
            life.refreshes.retain(|from, _| {
                let edge = graph.edges.get(&(from.clone(), id.clone()));
                let ticks = graph.vertices.get(from).is_some_and(|one| ticks(one));
                edge.is_some_and(|edge| edge.notify || ticks)
            });
        }
        self.graph = Some(graph.clone());
    }

    /// Creates the state of a new vertex. The vertex starts with graph number 0 as a placeholder.
    /// The model later takes the real value from the engine's `Watch` command.
    fn new_vertex(&self, id: &ResourceId, spec: &Vertex) -> ModelVertex {
        ModelVertex {
            vertex: VertexId { resource: id.clone(), graph_number: 0 },
            spec: spec.clone(),
            watch: None,
            running: None,
            reason: self.clock,
            checked: 0,
            refreshes: BTreeMap::new(),
            pending_change: false,
            awaits_recovery: true,
            last: None,
            repeated_failures: 0,
            touched: 0,
            started: 0,
            tokens: spec.meta.limit.map(|limit| Tokens::new(limit, self.now)),
            has_delayed_event: None,
            expects_echo: false,
            next_from_echo: false,
            routine_check: false,
            poll: spec.meta.poll.map(|every| self.now.after(every)),
            used: 0,
            retry_at: None,
            sent: Fields::new(),
            waiting: None,
        }
    }

    fn vertex_mut(&mut self, vertex: &VertexId) -> Option<&mut ModelVertex> {
        self.vertices.get_mut(&vertex.resource).filter(|life| life.vertex == *vertex)
    }

    fn watching(&mut self, vertex: &VertexId, error: Option<String>) {
        let clock = self.clock;
        let Some(life) = self.vertex_mut(vertex) else { return };
        if error.is_none() {
            life.trigger_run(clock);
        }
        life.watch = Some(error.map_or(Ok(()), Err));
    }

    fn finished(
        &mut self,
        vertex: &VertexId,
        run: RunId,
        result: Result<Outcome, String>,
        sent: &Fields,
    ) {
        let is_this = |open_run: &ModelRun| open_run.vertex == *vertex && open_run.run == run;
        let open_run = self.open_runs.iter().position(is_this).map(|at| self.open_runs.remove(at));
        let (is_this, late) =
            (open_run.is_some(), open_run.is_some_and(|open_run| open_run.timed_out));
        let (clock, now) = (self.clock, self.now);
        if self.vertex_mut(vertex).is_none() {
            // The vertex was removed or replaced during its run. Suppose it was replaced, and the
            // run made a change. The new vertex must then notify the vertices that depend on it.
            let successor = self.vertices.get_mut(&vertex.resource).filter(|_| is_this);
            if let (Some(successor), Ok(Outcome::Changed(_))) = (successor, &result) {
                successor.pending_change = true;
            }
        }
        let Some(life) = self.vertex_mut(vertex) else { return };
        let Some(ended) = life.running.take_if(|running| running.run == run) else { return };
        life.checked = ended.started;
        let same = result.is_err() && life.last.as_ref() == Some(&result);
        let as_expected = same
            || matches!(
                result,
                Ok(Outcome::Unchanged | Outcome::WouldChange(_) | Outcome::NotYet(_))
            );
        let disturbs = std::mem::take(&mut life.routine_check) && (late || !as_expected);
        self.check_found_work |= disturbs;
        let Some(life) = self.vertex_mut(vertex) else { return };
        let nothing_done = matches!(result, Ok(Outcome::Unchanged));
        if let (true, Some(tokens)) = (ended.from_echo && !nothing_done, &mut life.tokens) {
            tokens.owe(now);
        }
        let changed = match &result {
            Ok(Outcome::Changed(_)) => true,
            Ok(Outcome::Unchanged) => ended.pending_change,
            Ok(Outcome::WouldChange(_) | Outcome::NotYet(_)) | Err(_) => false,
        };
        let changed = changed && !life.meta().noop;
        if !late && matches!(result, Ok(Outcome::WouldChange(_) | Outcome::NotYet(_))) {
            life.pending_change |= ended.pending_change;
        }
        if late || result.is_err() {
            let why = if late { Err("no result within its time".into()) } else { result };
            life.repeated_failures =
                if life.last.as_ref() == Some(&why) { life.repeated_failures + 1 } else { 1 };
            life.last = Some(why);
            life.awaits_recovery = true;
            life.pending_change |= ended.pending_change || changed;
            life.expects_echo = false;
            if ended.predecessor_changed {
                life.trigger_run(clock);
            }
            if life.has_delayed_event.is_some() {
                life.trigger_delayed_event(clock, now);
            }
            return life.failed(now);
        }
        life.refreshes.retain(|_, since| *since > ended.started);
        let recovered = std::mem::take(&mut life.awaits_recovery);
        let made = matches!(result, Ok(Outcome::Changed(_)));
        life.expects_echo = made && life.meta().poll.is_none() && !ended.from_echo;
        life.last = Some(result);
        life.repeated_failures = 0;
        if life.meta().retryreset {
            life.used = 0;
        }
        if life.has_delayed_event.is_some() {
            life.trigger_delayed_event(clock, now);
        }
        let mut news = sent.clone();
        news.retain(|key, value| life.sent.get(key) != Some(value));
        life.sent.extend(news.clone());
        let always = ticks(&life.spec);
        self.deliver(&vertex.resource, &news);
        self.notify_successors(&vertex.resource, changed, recovered, always);
    }

    fn deliver(&mut self, from: &ResourceId, news: &Fields) {
        let clock = self.clock;
        for life in self.vertices.values_mut() {
            let mut receives = life.spec.receives.values();
            if receives.any(|one| one.from == *from && news.contains_key(&one.key)) {
                life.trigger_run(clock);
            }
        }
    }

    fn notify_successors(
        &mut self,
        from: &ResourceId,
        changed: bool,
        recovered: bool,
        always: bool,
    ) {
        let Some(graph) = self.graph.clone() else { return };
        let edges = graph.edges.iter().filter(|((first, _), _)| first == from);
        for ((_, to), edge) in edges {
            let Some(life) = self.vertices.get_mut(to) else { continue };
            if changed && (edge.notify || always) {
                life.trigger_run(self.clock);
                life.refreshes.insert(from.clone(), self.clock);
            } else if changed || recovered {
                match &mut life.running {
                    Some(running) => running.predecessor_changed = true,
                    None if matches!(life.last, Some(Err(_))) => life.trigger_run(self.clock),
                    None => {}
                }
            }
        }
    }

    /// Finds the vertices that could run if their locks were free. Records when each of them began
    /// to wait.
    fn record_waiting(&mut self) {
        let states = self.states();
        let ready: BTreeSet<ResourceId> = self
            .vertices
            .keys()
            .filter(|id| self.obstacle(id, &states).is_none())
            .cloned()
            .collect();
        for (id, life) in &mut self.vertices {
            life.waiting = ready.contains(id).then(|| life.waiting.unwrap_or(self.clock));
        }
    }

    /// Starts a run.
    pub(super) fn begin(&mut self, vertex: &VertexId, run: RunId) {
        let (clock, now) = (self.clock, self.now);
        let Some(life) = self.vertex_mut(vertex) else { return };
        let (tick, echo) =
            (std::mem::take(&mut life.pending_change), std::mem::take(&mut life.next_from_echo));
        life.running = Some(Running {
            run,
            started: clock,
            pending_change: tick,
            predecessor_changed: false,
            from_echo: echo,
        });
        life.started = clock;
        life.waiting = None;
        let deadline = life.meta().timeout.map(|timeout| now.after(timeout));
        let (locks, vertex) = (life.meta().sema.clone(), vertex.clone());
        let open_run =
            ModelRun { vertex, run, locks, deadline, cancelled: false, timed_out: false };
        self.open_runs.push(open_run);
    }
}

pub(super) fn ticks(spec: &Vertex) -> bool {
    spec.resource.event_is_change()
}
