//! Provides the state of each vertex and a summary of the graph. The status output and the exit
//! codes are based on this data.

use std::collections::BTreeSet;

use super::phase::Phase;
use super::vertex::{VertexState, Watch};
use super::{Engine, Timestamp, VertexId};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{Outcome, Vertex};
pub use quorate_protocol::status::State;

/// Every state that a vertex can be in.
const STATES: [State; 6] =
    [State::Pending, State::Running, State::Ok, State::WouldChange, State::Failed, State::Blocked];

/// Whether a vertex lets its successors run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuccessorGate {
    /// The successors can run.
    Open,
    /// The successors have to wait.
    Waiting,
    /// The successors are blocked.
    Blocked,
}

impl SuccessorGate {
    /// The gate of a vertex in this state.
    pub(super) fn of(state: State) -> SuccessorGate {
        match state {
            State::Pending | State::Running => SuccessorGate::Waiting,
            State::Ok | State::WouldChange => SuccessorGate::Open,
            State::Failed | State::Blocked => SuccessorGate::Blocked,
        }
    }
}

/// Number of vertices in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally([usize; STATES.len()]);

impl Tally {
    pub(super) fn count(self, state: State) -> usize {
        self.0[state as usize]
    }

    pub(super) fn add(&mut self, state: State) {
        self.0[state as usize] += 1;
    }

    pub(super) fn shift(&mut self, old: State, new: State) {
        self.0[old as usize] -= 1;
        self.0[new as usize] += 1;
    }
}

/// Public view of one vertex.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VertexView<'a> {
    /// Identifies the resource and its version.
    pub id: &'a VertexId,
    /// The state of the vertex.
    pub state: State,
    /// The error message; `None` unless the state is [`State::Failed`].
    pub error: Option<&'a str>,
    /// The outcome of the vertex's last run; `None` if that run failed.
    pub outcome: Option<&'a Outcome>,
    /// The time when the vertex entered its current state.
    pub since: Timestamp,
    /// The nearest predecessors that failed or are blocked, sorted by id. Empty unless this vertex
    /// is blocked.
    pub blocked_by: Vec<&'a ResourceId>,
    /// The next automatic retry, if there is one.
    pub retry: Option<Attempt>,
}

/// What is known about the host before a run of a vertex ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Past {
    /// Nothing: this is the first run.
    Unknown,
    /// This is the first run of a new version, and the previous version was applied.
    Replaced,
    /// The last run has left the resource applied.
    Applied,
    /// The last run has failed, or has left a difference.
    Unfinished,
}

/// The next retry of a failed vertex.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The time when the retry starts.
    pub at: Timestamp,
    /// How many retries are left, including this one; `None` if they are unlimited.
    pub left: Option<u32>,
}

/// A vertex that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind and name of the resource.
    pub id: ResourceId,
    /// The error message.
    pub error: String,
}

/// A vertex that cannot run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blockage {
    /// The kind and name of the resource.
    pub id: ResourceId,
    /// The nearest predecessors that failed or are blocked; never empty.
    pub by: Vec<ResourceId>,
}

/// Numbers of vertices by state, with the names of the failed and blocked vertices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Vertices that have to run and are not blocked.
    pub pending: usize,
    /// Vertices that are running. This includes vertices that were removed or replaced during their
    /// run.
    pub running: usize,
    /// Vertices that are in the desired state.
    pub ok: usize,
    /// Vertices that need a change but are left unchanged because of `noop`.
    pub would_change: usize,
    /// Vertices that failed, sorted by id.
    pub failed: Vec<Failure>,
    /// Blocked vertices, sorted by id.
    pub blocked: Vec<Blockage>,
}

impl Summary {
    /// Returns true if the graph has no failed vertices and no blocked vertices.
    pub fn is_clean(&self) -> bool {
        self.failed.is_empty() && self.blocked.is_empty()
    }
}

impl Engine {
    /// All vertices of the graph, sorted by id.
    pub fn vertices(&self) -> impl Iterator<Item = VertexView<'_>> {
        (0..self.slots.len()).map(|at| self.view(at))
    }

    /// The resources in this state, in the order of their IDs.
    pub fn in_state(&self, state: State) -> impl Iterator<Item = VertexView<'_>> {
        let slots = 0..self.slots.len();
        slots.filter(move |at| self.slots[*at].shown_state() == state).map(|at| self.view(at))
    }

    /// The state of a resource, if the graph has it.
    pub fn state_of(&self, id: &ResourceId) -> Option<State> {
        self.slot_of(id).map(|at| self.slots[at].shown_state())
    }

    fn view(&self, at: usize) -> VertexView<'_> {
        let slot = &self.slots[at];
        VertexView {
            id: &slot.id,
            state: slot.shown_state(),
            error: slot.error().filter(|_| slot.shown_state() == State::Failed),
            outcome: slot.last.as_ref().and_then(|last| last.as_ref().ok()),
            since: slot.since,
            blocked_by: if slot.state == State::Blocked { self.blockers(at) } else { Vec::new() },
            retry: slot.retries.next.map(|at| {
                let left = slot.retries.left(&slot.vertex.meta).map(|left| left.saturating_add(1));
                Attempt { at, left }
            }),
        }
    }

    /// Returns the resources that have an edge to `to`.
    pub fn predecessors_of(&self, to: &ResourceId) -> impl Iterator<Item = &ResourceId> {
        let all = self.slot_of(to).into_iter().flat_map(|at| &self.slots[at].predecessors);
        all.map(|from| &self.slots[*from].id.resource)
    }

    /// The nearest predecessors that have failed or are blocked, also behind unchanged ones.
    fn blockers(&self, at: usize) -> Vec<&ResourceId> {
        let mut seen = BTreeSet::new();
        let mut open = vec![at];
        let is_bad =
            |at: usize| SuccessorGate::of(self.slots[at].shown_state()) == SuccessorGate::Blocked;
        while let Some(at) = open.pop() {
            for &from in &self.slots[at].predecessors {
                let earlier = &self.slots[from];
                // The successors are sorted, as the edges of the graph are.
                let edge = earlier.successors.binary_search_by_key(&at, |edge| edge.to);
                let blocks = earlier.gate == SuccessorGate::Blocked
                    && !edge.is_ok_and(|index| earlier.successors[index].only_orders);
                if blocks && seen.insert(from) && !is_bad(from) {
                    open.push(from);
                }
            }
        }
        seen.into_iter().filter(|at| is_bad(*at)).map(|at| &self.slots[at].id.resource).collect()
    }

    /// What is known about the host from the earlier runs of this vertex.
    pub fn past(&mut self, vertex: &VertexId) -> Past {
        let Some(at) = self.slot_of_vertex(vertex) else { return Past::Unknown };
        let slot = &self.slots[at];
        match slot.last {
            None if slot.replaces_applied => Past::Replaced,
            None => Past::Unknown,
            Some(Ok(Outcome::Unchanged | Outcome::Changed(_))) => Past::Applied,
            Some(_) => Past::Unfinished,
        }
    }

    /// A resource of this kind that is not applied yet, and for which `vertex` can wait. `waiting`
    /// are the other vertices that wait in this way.
    pub fn unfinished_beside<'v>(
        &mut self,
        vertex: &VertexId,
        waiting: impl Iterator<Item = &'v VertexId>,
        (kind, is_meant): (&str, impl Fn(&Vertex) -> bool),
    ) -> Option<ResourceId> {
        let first = self.slots.partition_point(|slot| slot.id.resource.kind() < kind);
        let of_kind = (first..).zip(&self.slots[first..]);
        let of_kind = of_kind.take_while(|(_, slot)| slot.id.resource.kind() == kind);
        let open = of_kind.filter(|(_, it)| {
            it.state != State::Ok && !it.vertex.meta.noop && is_meant(&it.vertex)
        });
        let open: Vec<usize> = open.map(|(at, _)| at).collect();
        open.first()?;
        let mut later = self.all_after([vertex].into_iter());
        // Another vertex may wait for what comes after this one. They must not wait for each other.
        if open.iter().any(|at| later.contains(at)) {
            later.extend(self.all_after(waiting));
        }
        open.iter().find(|at| !later.contains(at)).map(|at| self.slots[*at].id.resource.clone())
    }

    /// The chosen vertices among those that come after this one.
    pub fn chosen_after(
        &mut self,
        vertex: &VertexId,
        is_chosen: impl Fn(&Vertex) -> bool,
    ) -> Vec<VertexId> {
        let later = self.all_after([vertex].into_iter()).into_iter().map(|at| &self.slots[at]);
        later.filter(|slot| is_chosen(&slot.vertex)).map(|slot| slot.id.clone()).collect()
    }

    fn all_after<'v>(&mut self, vertices: impl Iterator<Item = &'v VertexId>) -> BTreeSet<usize> {
        let mut next: Vec<usize> =
            vertices.filter_map(|vertex| self.slot_of_vertex(vertex)).collect();
        let mut later = BTreeSet::new();
        while let Some(at) = next.pop() {
            let successors = self.slots[at].successors.iter().map(|it| it.to);
            let successors = successors.chain(self.edits.follower(at));
            next.extend(successors.filter(|to| later.insert(*to)));
        }
        later
    }

    /// The resources that the newest graph has changed, and those that these may trigger or delay.
    pub fn affected_by_graph(&self) -> impl Iterator<Item = &ResourceId> {
        let mut affected = BTreeSet::new();
        let mut open = self.newest_slots.clone();
        while let Some(at) = open.pop() {
            if !affected.insert(at) {
                continue;
            }
            for edge in &self.slots[at].successors {
                let next = &self.slots[edge.to];
                if edge.notify || next.state == State::Pending || !next.vertex.receives.is_empty() {
                    open.push(edge.to);
                }
            }
        }
        affected.into_iter().map(|at| &self.slots[at].id.resource)
    }

    /// Whether a resource is running or about to, for more than a routine check.
    pub fn is_busy(&self, id: &ResourceId) -> bool {
        let Some(slot) = self.slot_of(id).map(|at| &self.slots[at]) else { return false };
        matches!(slot.state, State::Pending | State::Running)
            && !slot.counted_as_check
            && !slot.awaits_rule
    }

    /// Whether more than this many runs are under way, or a resource is about to get its watch.
    pub fn has_more_work_than(&self, runs: usize) -> bool {
        self.tally.count(State::Running) + self.removed_runs.len() > runs
            || self.slots.iter().any(|slot| matches!(slot.watch, Watch::Arming))
    }

    /// Number of vertices in this state.
    pub fn count(&self, state: State) -> usize {
        let is_affected = matches!(state, State::Pending | State::Running | State::Failed);
        if is_affected && self.routine_checks > 0 {
            return self.slots.iter().filter(|slot| slot.shown_state() == state).count();
        }
        self.tally.count(state)
    }

    /// Number of vertices that failed or are blocked. A failed vertex still counts while it runs
    /// again for a routine check, such as a poll.
    pub fn bad(&self) -> usize {
        let again =
            |slot: &&VertexState| slot.counted_as_check && matches!(slot.last, Some(Err(_)));
        let again =
            if self.routine_checks > 0 { self.slots.iter().filter(again).count() } else { 0 };
        self.tally.count(State::Failed) + self.tally.count(State::Blocked) + again
    }

    /// Counts the vertices by state and lists those that failed or are blocked.
    pub fn summary(&self) -> Summary {
        let mut summary = Summary {
            pending: self.count(State::Pending),
            running: self.count(State::Running) + self.removed_runs.len(),
            ok: self.tally.count(State::Ok),
            would_change: self.tally.count(State::WouldChange),
            ..Summary::default()
        };
        for view in self.vertices() {
            let id = view.id.resource.clone();
            match view.state {
                State::Failed => {
                    let error = view.error.unwrap_or_default().to_owned();
                    summary.failed.push(Failure { id, error });
                }
                State::Blocked => {
                    let by = view.blocked_by.into_iter().cloned().collect();
                    summary.blocked.push(Blockage { id, by });
                }
                _ => {}
            }
        }
        summary
    }

    /// The resources that were removed or replaced during their run, and still run.
    pub fn old_runs(&self) -> impl Iterator<Item = &ResourceId> {
        self.removed_runs.keys()
    }

    /// Returns all vertices that are running. This includes vertices that were removed or replaced
    /// during their run. A shutdown waits for all of them.
    pub fn running(&self) -> impl Iterator<Item = &VertexId> {
        let gone = self.removed_runs.values().map(|gone| &gone.vertex);
        let here = self.slots.iter().filter(|slot| matches!(slot.phase, Phase::Running(_)));
        gone.chain(here.map(|slot| &slot.id))
    }
}
