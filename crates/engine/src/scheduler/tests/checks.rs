//! Compares the engine with the reference model. The engine must issue the commands that the model
//! predicts. After each step, the engine's state must also match the model.

use std::collections::BTreeMap;

use super::super::{Attempt, Command, RunId, State, Timestamp, VertexId};
use super::model::{CheckResult, ExpectedCommands, HOLD, Model, ModelVertex, States, ensure};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Receive, Semaphore};
use quorate_kinds::kind::Outcome;

impl Model {
    /// Checks a command. `Converged` and `WakeAt` are left to `check_timers`.
    pub(super) fn check_command(
        &mut self,
        command: Command,
        expected: &mut ExpectedCommands,
    ) -> CheckResult {
        match command {
            Command::Unwatch(vertex) => {
                ensure!(expected.unwatch.remove(&vertex), "unexpected Unwatch for {vertex}");
            }
            Command::Watch(vertex) => {
                ensure!(expected.watch.remove(&vertex.resource), "unexpected Watch for {vertex}");
                ensure!(self.ever.insert(vertex.clone()), "the id {vertex} was reused");
                let life = self.vertices.get_mut(&vertex.resource).expect("in the model");
                life.vertex = vertex;
            }
            Command::Run { vertex, run, refresh, received } => {
                self.check_run(&vertex, run, refresh, &received)?;
            }
            Command::Cancel { vertex, run } => {
                let known = expected.cancel.remove(&(vertex, run));
                ensure!(known, "unexpected Cancel for {run:?}");
            }
            Command::Stopped => {
                ensure!(self.stopping, "stopped without a Stop event");
                ensure!(
                    self.open_runs.is_empty(),
                    "{} runs outlive the stop",
                    self.open_runs.len()
                );
                self.stops += 1;
            }
            Command::Converged(_) | Command::WakeAt(_) => {}
        }
        Ok(())
    }

    fn check_run(
        &mut self,
        vertex: &VertexId,
        run: RunId,
        refresh: bool,
        received: &Fields,
    ) -> CheckResult {
        ensure!(!self.paused && !self.stopping, "{vertex} runs in a pause or after a stop");
        ensure!(run.0 > self.runs, "{run:?} was used before");
        self.runs = run.0;
        let states = self.states();
        let why = self.obstacle(&vertex.resource, &states);
        ensure!(why.is_none(), "{vertex} runs although {}", why.unwrap_or_default());
        let life = &self.vertices[&vertex.resource];
        ensure!(life.vertex == *vertex, "{vertex} is gone");
        ensure!(refresh != life.refreshes.is_empty(), "{vertex} runs with refresh: {refresh}");
        let earlier = |other: &ModelVertex| other.waiting < life.waiting;
        let lock = self.locked(&vertex.resource, earlier);
        ensure!(lock.is_none(), "{vertex} runs although {lock:?} is taken");
        let value = |one: &Receive| self.vertices.get(&one.from)?.sent.get(&one.key).cloned();
        let all = life.spec.receives.iter();
        let expected: Fields =
            all.filter_map(|(field, one)| Some((field.clone(), value(one)?))).collect();
        ensure!(*received == expected, "{vertex} receives {received:?}, not {expected:?}");
        self.begin(vertex, run);
        Ok(())
    }

    /// Returns a lock that this vertex needs but cannot get now. Each lock has a limited number of
    /// places. Every current holder takes one place, and so does every vertex that is ahead in the
    /// queue. The lock is unavailable if no place is left. The closure `before` says whether a
    /// waiting vertex is ahead of this vertex.
    fn locked(&self, id: &ResourceId, before: impl Fn(&ModelVertex) -> bool) -> Option<&Semaphore> {
        let wants = |life: &ModelVertex, lock| life.meta().sema.contains(lock);
        self.vertices[id].meta().sema.iter().find(|lock| {
            let held =
                self.open_runs.iter().filter(|open_run| open_run.locks.contains(lock)).count();
            let others = self.vertices.iter().filter(|(other, life)| {
                *other != id && life.waiting.is_some() && wants(life, lock) && before(life)
            });
            held + others.count() >= lock.count() as usize
        })
    }

    /// Returns why a vertex cannot run now. `None` means that the engine must start the vertex.
    /// Ignores pauses and locks.
    pub(super) fn obstacle(&self, id: &ResourceId, states: &States<'_>) -> Option<String> {
        let life = &self.vertices[id];
        if life.watch != Some(Ok(())) {
            return Some("its watch is not armed".into());
        }
        if !life.is_dirty() {
            return Some("nothing triggered it".into());
        }
        if self.open_runs.iter().any(|open_run| open_run.vertex.resource == *id) {
            return Some("another run of it is under way".into());
        }
        let bad =
            self.ancestor(id, &|from| !matches!(states[from], State::Ok | State::WouldChange))?;
        Some(format!("{bad} is {}", states[bad]))
    }

    /// Finds a vertex before this one. All edges of the model are declared, so each chain counts.
    fn ancestor<'a>(
        &'a self,
        id: &'a ResourceId,
        is_meant: &dyn Fn(&ResourceId) -> bool,
    ) -> Option<&'a ResourceId> {
        self.predecessors(id).find_map(|from| {
            if is_meant(from) { Some(from) } else { self.ancestor(from, is_meant) }
        })
    }

    /// Whether a predecessor has failed or is blocked, directly or behind finished vertices.
    fn is_blocked(&self, id: &ResourceId, states: &States<'_>) -> bool {
        self.predecessors(id).any(|from| match states.get(from) {
            Some(State::Failed | State::Blocked) => true,
            Some(State::Ok | State::WouldChange) => self.is_blocked(from, states),
            _ => false,
        })
    }

    fn predecessors<'a>(&'a self, id: &'a ResourceId) -> impl Iterator<Item = &'a ResourceId> {
        let edges = self.graph.iter().flat_map(|graph| graph.edges.keys());
        edges.filter(move |(_, to)| to == id).map(|(from, _)| from)
    }

    /// The states of all vertices. They are computed in the order of names, which is a topological
    /// order in these graphs.
    pub(super) fn states(&self) -> States<'_> {
        let mut states = BTreeMap::new();
        for (id, life) in &self.vertices {
            let is_blocked = self.is_blocked(id, &states);
            let wants = life.is_dirty() || life.has_delayed_event.is_some();
            let state = match (life.is_running(), &life.watch, &life.last) {
                (true, ..) => State::Running,
                (false, Some(Err(_)), _) => State::Failed,
                _ if wants && is_blocked => State::Blocked,
                _ if wants => State::Pending,
                (_, _, Some(Err(_))) => State::Failed,
                (_, _, Some(Ok(Outcome::WouldChange(_) | Outcome::NotYet(_)))) => {
                    State::WouldChange
                }
                _ => State::Ok,
            };
            states.insert(id, state);
        }
        states
    }

    /// Checks that all required runs have started.
    pub(super) fn check_missing_runs(&self, states: &States<'_>) -> CheckResult {
        let waiting = |id: &&ResourceId| self.obstacle(id, states).is_none();
        let open = !self.paused && !self.stopping;
        let waiting: Vec<&ResourceId> = self.vertices.keys().filter(waiting).collect();
        for id in waiting.iter().filter(|_| open) {
            let since = self.vertices[*id].waiting;
            let lock = self.locked(id, |other| other.waiting <= since);
            ensure!(lock.is_some(), "{id} should run and does not");
        }
        let free = self.open_runs.iter().all(|open_run| open_run.locks.is_empty());
        ensure!(!open || !free || waiting.is_empty(), "{waiting:?} wait for locks nobody holds");
        let over = self.stopping && self.open_runs.is_empty();
        ensure!(self.stops == usize::from(over), "stopped {} times", self.stops);
        Ok(())
    }

    pub(super) fn check_states(&self, states: &States<'_>) -> CheckResult {
        let views: Vec<_> = self.engine.vertices().collect();
        ensure!(views.len() == states.len(), "{} vertices, not {}", views.len(), states.len());
        for (view, (id, state)) in views.iter().zip(states) {
            let life = &self.vertices[*id];
            ensure!(*view.id == life.vertex, "{} is not {}", view.id, life.vertex);
            ensure!(view.state == *state, "{id} is {state}, not {}", view.state);
            ensure!(view.error.is_some() == (*state == State::Failed), "{id}: {:?}", view.error);
            let by: Vec<_> = view.blocked_by.iter().map(|by| states[*by]).collect();
            ensure!(by.is_empty() != (*state == State::Blocked), "{id} is {state} by {by:?}");
            let bad = by.iter().all(|by| matches!(by, State::Failed | State::Blocked));
            ensure!(bad, "{id} is blocked by {by:?}");
            let retry = life.retry_at.map(|at| Attempt { at, left: life.left() });
            ensure!(view.retry == retry, "{id} is tried again {:?}, not {retry:?}", view.retry);
        }
        let summary = self.engine.summary();
        let count = |state| states.values().filter(|of| **of == state).count();
        ensure!(
            summary.running == self.open_runs.len(),
            "wrong count: {} running",
            summary.running
        );
        ensure!(summary.pending == count(State::Pending), "{} pending", summary.pending);
        ensure!(summary.ok == count(State::Ok), "{} ok", summary.ok);
        let listed = (summary.would_change, summary.failed.len(), summary.blocked.len());
        let counted = (State::WouldChange, State::Failed, State::Blocked);
        let counted = (count(counted.0), count(counted.1), count(counted.2));
        ensure!(listed == counted, "the summary counts {listed:?}, expected {counted:?}");
        Ok(())
    }

    /// Whether there is no work left. A pending or running vertex counts as work, but a routine
    /// check does not. A scheduled retry counts as work if the number of retries is limited.
    pub(super) fn is_quiet(&self) -> bool {
        let busy = |(id, state): (&ResourceId, State)| {
            matches!(state, State::Pending | State::Running)
                && !self.vertices[id].is_routine_check()
        };
        let awaited = self.vertices.values().any(ModelVertex::has_limited_retry);
        let here = |open_run: &super::model::ModelRun| {
            self.vertices
                .get(&open_run.vertex.resource)
                .is_some_and(|life| life.vertex == open_run.vertex)
        };
        let over = self.open_runs.iter().all(here) && !awaited;
        let due = self.graph.is_some() && self.complete;
        due && over && !self.states().into_iter().any(busy)
    }

    pub(super) fn check_timers(&mut self, reported: &[bool]) -> CheckResult {
        let before = self.converged;
        let mut due = None;
        if !self.stopping {
            let disturbed = std::mem::take(&mut self.check_found_work);
            let since = self.quiet_since.filter(|_| !disturbed);
            let since = self.is_quiet().then(|| since.unwrap_or(self.now));
            self.quiet_since = since;
            due = since.map(|since| since.after(HOLD));
            let still = before && !disturbed;
            self.converged = due.is_some_and(|due| still || self.now >= due);
            due = due.filter(|_| !self.converged);
        }
        let next = self.next_time().into_iter().chain(due).min();
        let asked = self.stops > 0 || next.is_none() || self.wake == next;
        ensure!(asked, "{next:?} is due, but {:?} was asked for", self.wake);
        let expected: &[bool] = if self.converged == before { &[] } else { &[self.converged] };
        ensure!(reported == expected, "converged: got {reported:?}, expected {expected:?}");
        ensure!(self.engine.is_converged() == self.converged, "converged: {before}");
        Ok(())
    }

    /// The earliest time at which something is due: a poll, a retry, a run that the rate limit has
    /// delayed, or the timeout of a run.
    fn next_time(&self) -> Option<Timestamp> {
        let open_runs = self.open_runs.iter().filter(|open_run| !open_run.cancelled);
        let lives = self.vertices.values().flat_map(|life| {
            let token = life.has_delayed_event.flatten().filter(|_| !life.is_running());
            [token, life.poll, life.retry_at]
        });
        open_runs.map(|open_run| open_run.deadline).chain(lives).flatten().min()
    }

    /// Returns each vertex of the graph with a flag that says whether the vertex's watch is active.
    pub(super) fn vertices(&self) -> Vec<(VertexId, bool)> {
        let lives = self.vertices.values();
        lives.map(|life| (life.vertex.clone(), life.watch == Some(Ok(())))).collect()
    }

    /// Checks that every event was followed by a run.
    pub(super) fn check_events(&self) -> CheckResult {
        for life in self.vertices.values() {
            // A poll counts as an event too. The rate limit may delay the run for a poll, but that
            // does not mean that the poll was lost. `is_routine_check` returns true during the
            // delay.
            let known = life.touched <= life.started || life.is_routine_check();
            ensure!(known, "an event of {} was lost", life.vertex);
        }
        Ok(())
    }
}
