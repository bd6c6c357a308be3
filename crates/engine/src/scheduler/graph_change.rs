//! Replaces the running graph. If a vertex is unchanged in the new graph, it keeps its state and
//! its current run.

use std::sync::Arc;

use super::phase::Phase;
use super::run_end::RemovedVertex;
use super::vertex::{Successor, VertexState};
use super::view::Tally;
use super::{Command, Engine, Mode, State, Timestamp, VertexId};
use crate::graph::{self, EdgeOrigin, Graph};
use quorate_base::ident::ResourceId;

impl Engine {
    /// Makes `new` the running graph. Does nothing if the engine is stopping or has stopped.
    pub(super) fn replace_graph(&mut self, now: Timestamp, new: Arc<Graph>) {
        if matches!(self.mode, Mode::Stopping { .. } | Mode::Stopped) {
            return;
        }
        self.graph_number += 1;
        self.rules.is_outdated = true;
        if let Some(changed) = self.changed_slots(&new) {
            let had_edits = self.has_edits(&changed);
            self.replace_changed_slots(now, &new, &changed);
            if had_edits || self.has_edits(&changed) {
                self.seat_edits();
            }
            self.place(&new);
            self.graph = Some(new);
            self.newest_slots = changed;
            return;
        }
        let (kept, removed) = self.partition_slots(&new);
        let mut unannounced = Vec::new();
        for slot in &removed {
            if slot.has_pending_change() && !new.vertices.contains_key(&slot.id.resource) {
                unannounced.push((slot.id.resource.clone(), self.lasting_targets(slot)));
            }
            self.commands.push(Command::Unwatch(slot.id.clone()));
            self.keep_removed_run(slot);
        }
        self.build_slots(now, &new, kept, removed);
        let written_order = self.link(&new);
        self.rank(&written_order);
        self.place(&new);
        self.graph = Some(new);
        self.recount_states();
        self.seat_edits();
        for (from, targets) in unannounced {
            self.refresh_all(&from, &targets);
        }
    }

    fn has_edits(&self, slots: &[usize]) -> bool {
        slots.iter().any(|at| self.slots[*at].vertex.edited_file().is_some())
    }

    fn place(&mut self, new: &Graph) {
        for (place, id) in (0..).zip(new.ordered()) {
            let Some(at) = self.position(&id) else { continue };
            self.slots[at].place = Some(place);
            self.mark(at);
        }
    }

    /// If a vertex is removed or replaced while it is running, this function remembers the run. The
    /// run keeps its locks and its deadline.
    pub(super) fn keep_removed_run(&mut self, slot: &VertexState) {
        let Phase::Running(run) = &slot.phase else { return };
        let resource = &slot.id.resource;
        let deadline = run.deadline.filter(|_| !run.cancelled);
        if let Some(due) = deadline {
            self.timers.add_removed_run(due, resource.clone());
        }
        let (vertex, locks) = (slot.id.clone(), slot.vertex.meta.sema.clone());
        let gone = RemovedVertex {
            vertex,
            run: run.id,
            locks,
            since: slot.since,
            deadline,
            cancelled: run.cancelled,
            notifies: self.lasting_targets(slot),
        };
        self.removed_runs.insert(resource.clone(), gone);
    }

    /// Splits the engine's vertices into those to keep, and those to replace or remove. Both lists
    /// are sorted by id. A vertex is kept if it is unchanged in the new graph. But a failed vertex
    /// with the meta parameter `rewatch` is replaced whenever any part of the graph changes.
    fn partition_slots(&mut self, new: &Graph) -> (Vec<VertexState>, Vec<VertexState>) {
        let slots = std::mem::take(&mut self.slots);
        let Some(old) = &self.graph else { return (slots, Vec::new()) };
        let restarts = |slot: &VertexState| slot.vertex.meta.rewatch && slot.state == State::Failed;
        let graph_differs = slots.iter().any(restarts) && **old != *new;
        slots.into_iter().partition(|slot| {
            let next = new.vertices.get(&slot.id.resource);
            let equal = next.is_some_and(|next| *next == slot.vertex || next.runs_as(&slot.vertex));
            equal && !(graph_differs && restarts(slot))
        })
    }

    /// Fills `self.slots` with the state of each vertex in the new graph, sorted by id.
    fn build_slots(
        &mut self,
        now: Timestamp,
        new: &Graph,
        kept: Vec<VertexState>,
        removed: Vec<VertexState>,
    ) {
        let mut kept = kept.into_iter().peekable();
        let mut removed = removed.into_iter().peekable();
        self.slots.reserve(new.vertices.len());
        self.newest_slots.clear();
        for (id, vertex) in &new.vertices {
            if let Some(mut slot) = kept.next_if(|slot| slot.id.resource == *id) {
                // Use the new graph's copy of the vertex, so that the old graph can be freed.
                slot.vertex = Arc::clone(vertex);
                self.slots.push(slot);
                continue;
            }
            let vertex_id = VertexId { resource: id.clone(), graph_number: self.graph_number };
            let mut slot = VertexState::new(vertex_id, vertex, now);
            slot.awaits_old_run = self.removed_runs.contains_key(id);
            while let Some(old) = removed.next_if(|old| old.id.resource <= *id) {
                if old.id.resource == *id {
                    slot.inherit(&old);
                }
            }
            self.commands.push(Command::Watch(slot.id.clone()));
            self.newest_slots.push(self.slots.len());
            self.slots.push(slot);
        }
    }

    /// Rebuilds each vertex's predecessors and successors from the edges of the new graph. If
    /// vertex A no longer notifies vertex B, any pending refresh from A to B is discarded, unless
    /// A was collected and has left.
    ///
    /// Returns the edges of the written order, which count only for the ranks.
    fn link(&mut self, new: &Graph) -> Vec<(usize, usize)> {
        let mut written_order = Vec::new();
        for slot in &mut self.slots {
            slot.unlink();
        }
        for ((from, to), edge) in &new.edges {
            // The function `graph::compile` never produces an edge to a missing vertex. If the
            // graph has such an edge anyway, ignore the edge.
            let (from, to) = (self.position_near(from), self.position_near(to));
            let (Some(from), Some(to)) = (from, to) else { continue };
            if edge.is_written_order() {
                written_order.push((from, to));
                continue;
            }
            let only_orders = edge.only_orders();
            let notify = edge.notify || (self.slots[from].events_are_changes && !only_orders);
            let is_declared = edge.origin == EdgeOrigin::Declared;
            let successor = Successor { to, notify, only_orders, is_declared };
            self.slots[from].successors.push(successor);
            let gate = successor.sees(self.slots[from].gate);
            self.slots[to].link_predecessor(from, gate, successor);
        }
        for at in 0..self.slots.len() {
            if self.slots[at].refreshes.is_empty() {
                continue;
            }
            let mut refreshes = std::mem::take(&mut self.slots[at].refreshes);
            refreshes.retain(|from, _| self.notifies(from, at) || self.is_withdrawn(from));
            self.slots[at].refreshes = refreshes;
        }
        self.apply_inherited_refreshes();
        written_order
    }

    /// Delivers the refreshes that were still pending when the agent restarted. Each refresh has a
    /// sending and a receiving resource. It is delivered only if the graph has a `notify` edge from
    /// the sender to the receiver.
    fn apply_inherited_refreshes(&mut self) {
        for (from, to) in std::mem::take(&mut self.inherited_refreshes) {
            match self.position(&to).filter(|at| self.notifies(&from, *at)) {
                Some(at) => self.slots[at].refresh(from),
                None => drop(self.inherited_refreshes.insert((from, to))),
            }
        }
    }

    fn notifies(&self, from: &ResourceId, to: usize) -> bool {
        self.position(from).is_some_and(|from| {
            self.slots[from].successors.iter().any(|edge| edge.to == to && edge.notify)
        })
    }

    /// Numbers the vertices in topological order: each gets a higher rank than its predecessors.
    /// The graph has no cycles, because quorate checks for cycles when it builds the graph. If
    /// there were a cycle, its vertices would wait for each other forever.
    fn rank(&mut self, written_order: &[(usize, usize)]) {
        let edges = self.slots.iter().enumerate().flat_map(|(from, slot)| {
            slot.successors.iter().map(move |successor| (from, successor.to))
        });
        let ranks = graph::ranks(self.slots.len(), edges.chain(written_order.iter().copied()));
        for (slot, rank) in self.slots.iter_mut().zip(ranks) {
            slot.rank = rank;
        }
    }

    /// Recounts how many vertices are in each state, after the graph was replaced. Also queues all
    /// vertices for a state update, because their predecessors may have changed.
    fn recount_states(&mut self) {
        self.tally = Tally::default();
        for slot in &self.slots {
            self.tally.enter(slot.state);
        }
        self.ready.clear();
        self.locks.forget_queues();
        self.timers.forget_slots();
        (self.limited_retries, self.routine_checks) = (0, 0);
        for slot in &mut self.slots {
            (slot.timer, slot.counted_as_retry, slot.counted_as_check) = (None, false, false);
        }
        self.marked = self.slots.iter().enumerate().map(|(at, slot)| (slot.rank, at)).collect();
    }
}
