//! Replaces the running graph, when [`Engine::step`] receives a newly compiled one.
//!
//! A vertex that is unchanged in the new graph is *kept*, with its state and its current run. Any
//! other vertex is *retired*: its watch is removed, but a run that is under way may finish. New
//! vertices start by asking the agent for a watch.
//!
//! A *slot* holds the state of one vertex. Its *rank* is its position in a topological order. A
//! *refresh* is a run that a changed predecessor triggers through a `notify` edge.

use std::sync::Arc;

use super::phase::Phase;
use super::run_end::RemovedVertex;
use super::vertex::VertexState;
use super::view::Tally;
use super::{Command, Engine, State, Timestamp, VertexId};
use crate::graph::Graph;
use quorate_base::ident::ResourceId;

/// The slots of the old graph, split by what becomes of them. Both lists are sorted by id.
struct OldSlots {
    kept: Vec<VertexState>,
    /// The vertices that the new graph removes or replaces.
    retired: Vec<VertexState>,
}

/// A change by a vertex that leaves the graph before it has notified its successors.
struct UnnotifiedChange {
    resource: ResourceId,
    /// The resources that must still be refreshed.
    targets: Vec<ResourceId>,
}

impl Engine {
    /// Makes `graph` the running graph. Does nothing if the engine is stopping or has stopped.
    pub(super) fn replace_graph(&mut self, now: Timestamp, graph: Arc<Graph>) {
        if self.is_shutting_down() {
            return;
        }
        self.graph_number += 1;

        // The end of the step must work out again which vertices wait for a collect rule.
        self.rules.is_outdated = true;

        match self.slots_to_replace_in_place(&graph) {
            Some(changed) => self.amend_graph(now, graph, changed),
            None => self.rebuild_graph(now, graph),
        }
    }

    /// The fast path, for a graph with the same resources and edges as the running one. It replaces
    /// only the `changed` slots.
    fn amend_graph(&mut self, now: Timestamp, graph: Arc<Graph>, changed: Vec<usize>) {
        // Resources that edit the same file, such as `line`, run through one queue for each file.
        let had_edits = self.any_slot_edits_a_file(&changed);
        self.replace_changed_slots(now, &graph, &changed);
        if had_edits || self.any_slot_edits_a_file(&changed) {
            self.rebuild_edit_queues();
        }

        self.assign_lock_queue_positions(&graph);
        self.graph = Some(graph);
        self.newest_slots = changed;
    }

    /// The general path. Slots get new indexes, so everything that refers to one is rebuilt.
    fn rebuild_graph(&mut self, now: Timestamp, graph: Arc<Graph>) {
        // Retire first, so that a new vertex can see that it must wait for an old run.
        let old_slots = self.take_old_slots(&graph);
        let unnotified_changes = self.retire_slots(&old_slots.retired, &graph);
        self.build_slots(now, &graph, old_slots);

        // The new edges decide which pending refreshes are still valid, including those that were
        // inherited from before a restart of the agent.
        let edges_between_edits = self.rebuild_edges(&graph);
        self.discard_obsolete_refreshes();
        self.deliver_inherited_refreshes();

        // The queues depend on the ranks.
        self.rank_slots(&edges_between_edits);
        self.assign_lock_queue_positions(&graph);
        self.graph = Some(graph);
        self.reset_queues_and_counters();
        self.rebuild_edit_queues();

        for change in unnotified_changes {
            self.send_refreshes(&change.resource, &change.targets);
        }
    }

    /// Empties `self.slots`, and decides which of them the new graph keeps.
    fn take_old_slots(&mut self, new_graph: &Graph) -> OldSlots {
        let slots = std::mem::take(&mut self.slots);
        let Some(old_graph) = &self.graph else {
            return OldSlots { kept: slots, retired: Vec::new() };
        };

        // With `meta.rewatch`, a failed vertex is replaced whenever any part of the graph changes.
        // The graphs are compared only if there is such a vertex.
        let wants_rewatch =
            |slot: &VertexState| slot.vertex.meta.rewatch && slot.state == State::Failed;
        let must_rewatch = slots.iter().any(wants_rewatch) && **old_graph != *new_graph;

        let (kept, retired) = slots.into_iter().partition(|slot| {
            let Some(new_vertex) = new_graph.vertices.get(&slot.id.resource) else { return false };
            // `runs_as` ignores the fields that only control a rolling restart.
            let is_unchanged = *new_vertex == slot.vertex || new_vertex.runs_as(&slot.vertex);
            let is_rewatched = must_rewatch && wants_rewatch(slot);
            is_unchanged && !is_rewatched
        });
        OldSlots { kept, retired }
    }

    /// Removes the watches of the retired vertices, and remembers their unfinished runs.
    fn retire_slots(
        &mut self,
        retired: &[VertexState],
        new_graph: &Graph,
    ) -> Vec<UnnotifiedChange> {
        let mut unnotified_changes = Vec::new();
        for slot in retired {
            // A replaced vertex passes its pending change on to its new version instead.
            let resource = &slot.id.resource;
            if slot.has_pending_change() && !new_graph.vertices.contains_key(resource) {
                let targets = self.refresh_targets_after_removal(slot);
                unnotified_changes.push(UnnotifiedChange { resource: resource.clone(), targets });
            }

            self.commands.push(Command::Unwatch(slot.id.clone()));
            self.remember_removed_run(slot);
        }
        unnotified_changes
    }

    /// Remembers the run of a retired vertex, if it has one. The run keeps its locks and its
    /// deadline.
    pub(super) fn remember_removed_run(&mut self, slot: &VertexState) {
        let Phase::Running(run) = &slot.phase else { return };
        let resource = &slot.id.resource;

        let deadline = if run.cancelled { None } else { run.deadline };
        if let Some(deadline) = deadline {
            self.timers.add_removed_run(deadline, resource.clone());
        }

        let removed = RemovedVertex {
            vertex: slot.id.clone(),
            run: run.id,
            locks: slot.vertex.meta.sema.clone(),
            since: slot.since,
            deadline,
            cancelled: run.cancelled,
            notifies: self.refresh_targets_after_removal(slot),
        };
        self.removed_runs.insert(resource.clone(), removed);
    }

    /// Fills `self.slots` with a slot for each vertex of the new graph, and asks for the watches of
    /// the new ones.
    fn build_slots(&mut self, now: Timestamp, graph: &Graph, old_slots: OldSlots) {
        self.slots.reserve(graph.vertices.len());
        self.newest_slots.clear();

        // All three sequences are sorted by id, so one pass merges them.
        let mut kept = old_slots.kept.into_iter().peekable();
        let mut retired = old_slots.retired.into_iter().peekable();
        for (id, vertex) in &graph.vertices {
            if let Some(mut slot) = kept.next_if(|slot| slot.id.resource == *id) {
                // Use the new graph's copy of the vertex, so that the old graph can be freed.
                slot.vertex = Arc::clone(vertex);
                self.slots.push(slot);
                continue;
            }

            let vertex_id = VertexId { resource: id.clone(), graph_number: self.graph_number };
            let mut slot = VertexState::new(vertex_id, vertex, now);
            slot.awaits_old_run = self.removed_runs.contains_key(id);
            while let Some(old_slot) = retired.next_if(|old_slot| old_slot.id.resource <= *id) {
                if old_slot.id.resource == *id {
                    slot.inherit_unfinished_work(&old_slot);
                }
            }

            self.commands.push(Command::Watch(slot.id.clone()));
            self.newest_slots.push(self.slots.len());
            self.slots.push(slot);
        }
    }

    fn any_slot_edits_a_file(&self, indexes: &[usize]) -> bool {
        indexes.iter().any(|index| self.slots[*index].vertex.edited_file().is_some())
    }

    /// The resources of a Puppet catalog share a lock, and must get it in Puppet's order. This
    /// gives each of them a fixed position in the queue of that lock.
    fn assign_lock_queue_positions(&mut self, graph: &Graph) {
        let catalog_order = graph.ordered();
        for (position, id) in (0..).zip(catalog_order) {
            let Some(index) = self.slot_of(&id) else { continue };
            self.slots[index].place = Some(position);
            self.mark_for_update(index);
        }
    }

    /// Recounts the states, empties the queues and timers, and marks every vertex. The update at
    /// the end of the step then fills them again.
    fn reset_queues_and_counters(&mut self) {
        self.tally = Tally::default();
        for slot in &mut self.slots {
            self.tally.add(slot.state);
            slot.timer = None;
            slot.counted_as_retry = false;
            slot.counted_as_check = false;
        }

        self.ready.clear();
        self.locks.clear_queues();
        self.timers.clear_slot_timers();
        self.limited_retries = 0;
        self.routine_checks = 0;

        let slots = self.slots.iter().enumerate();
        self.marked = slots.map(|(index, slot)| (slot.rank, index)).collect();
    }
}
