//! Keeps the saved [`Refreshes`] in step with the engine, so that the next agent can deliver them.
//!
//! If the agent crashes during a reload that a rule has triggered, the next agent reports the lost
//! reload, but does not repeat it. Only a turn repeats its restart.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::Executor;
use super::run::RunEnd;
use quorate_base::disk::CHANGES;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::task;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_kinds::kind::{GraphView, Notes, Outcome, Refreshes};

/// Gives the engine the refreshes that the last agent owed, and reports those that it had begun.
pub(super) fn inherit(engine: &mut Engine, notes: &Notes, state_dir: &Path) {
    let (refreshes, interrupted) = Refreshes::read(state_dir);
    for id in &interrupted {
        let text = format!(
            "{id}: its refresh was interrupted, and is not repeated, because it may have been a \
             reboot; check its result"
        );
        tracing::warn!("{text}");
        journal::record(Event::new(Kind::Resource, Action::Abandoned, id, text));
    }
    engine.inherit_refreshes(refreshes.pairs());
    notes.set_refreshes(Arc::new(refreshes));
}

impl Executor {
    /// Saves the refreshes that a run has caused, and notes its change for the next record.
    pub(super) fn note_change(&self, ended: &RunEnd) {
        let Some(refreshes) = self.notes.refreshes() else { return };
        let (id, resource) = (&ended.vertex.resource, &ended.resource);
        // A timer ticks again anyway.
        if !matches!(ended.result, Ok(Outcome::Changed(_))) || resource.event_is_change() {
            refreshes.sent(id, &[]);
            return;
        }
        let mut targets = self.running.graph.notified_by(id);
        targets.extend_from_slice(self.engine.notified_by_old_run(id));
        refreshes.sent(id, &targets);
        refreshes.sync_soon();

        let is_recorded = !targets.is_empty()
            || self.awaited.removals.contains(id)
            || self.running.graph.vertices.get(id).is_some_and(|it| self.safeguards.records(it));
        match is_recorded.then(|| resource.writes_at()).flatten() {
            Some(path) if resource.copies_directory() => CHANGES.places().add_tree(&path),
            Some(path) => CHANGES.places().add_entry(&path),
            None => {}
        }
    }

    /// Ends the refresh of a run that the engine knows to be over. A refresh that fails while the
    /// agent stops may be the reason for the stop, so it stays begun.
    pub(super) fn end_refresh(&self, to: &ResourceId, has_failed: bool) {
        let Some(refreshes) = self.notes.refreshes() else { return };
        if (has_failed && self.engine_state.is_ending) || self.services.held.keeps_refresh(to) {
            return;
        }
        let vertex = self.running.graph.vertices.get(to);
        let writes = vertex.is_some_and(|it| it.resource.refresh_writes_anywhere());
        refreshes.end(to, &self.engine.notifiers_of(to).collect(), writes && !has_failed);
        refreshes.sync_soon();
    }

    /// The failed refreshes that the graph still needs, and those that have not begun.
    fn pending_refreshes(&self) -> BTreeSet<(ResourceId, ResourceId)> {
        let mut pending = BTreeSet::from_iter(self.engine.unhandled_refreshes());
        let saved = self.notes.refreshes().map(|it| it.pairs()).unwrap_or_default();
        let edges = &self.running.graph.edges;
        pending.extend(saved.into_iter().filter(|pair @ (from, to)| {
            edges.get(pair).is_some_and(|edge| edge.notify)
                || self.engine.owes_refresh(from, to)
                || self.engine.notified_by_old_run(from).contains(to)
        }));
        pending
    }

    /// Gives the refreshes of a resource that is about to leave to its successor: a new one of its
    /// kind that the same resource notifies. The name of a command is often its text, so a
    /// correction of the command renames it.
    pub(crate) fn move_refreshes_to_successors(&mut self, new: &Graph) {
        let old = &self.running.graph;
        let mut orphans = self.pending_refreshes();
        orphans.retain(|(_, to)| old.vertices.contains_key(to) && !new.vertices.contains_key(to));
        if orphans.is_empty() {
            return;
        }
        let owed: BTreeSet<_> = orphans.iter().map(|(from, to)| (from, to.kind())).collect();
        let mut passed = Vec::new();
        for ((from, to), edge) in &new.edges {
            if edge.notify && owed.contains(&(from, to.kind())) && !old.vertices.contains_key(to) {
                passed.push((from.clone(), to.clone()));
            }
        }
        for (from, kind) in owed.into_iter().filter(|(from, _)| !new.vertices.contains_key(from)) {
            let targets = self.engine.notified_by_rules(from.kind());
            let heirs = targets.filter(|to| to.kind() == kind && !old.vertices.contains_key(to));
            passed.extend(heirs.map(|to| (from.clone(), to.clone())));
        }
        if let Some(refreshes) = self.notes.refreshes() {
            refreshes.revise(&passed.iter().cloned().collect(), |_| true);
        }
        self.engine.inherit_refreshes(passed);
    }

    /// The resources from which a refresh is pending.
    pub(crate) fn owed_refreshes(&self) -> BTreeSet<ResourceId> {
        self.pending_refreshes().into_iter().map(|(from, _)| from).collect()
    }

    /// Drops the saved refreshes that the graph no longer has.
    pub(crate) fn prune_refreshes(&self) {
        if let Some(refreshes) = self.notes.refreshes().filter(|it| !it.pairs().is_empty()) {
            let pending = self.pending_refreshes();
            refreshes.revise(&BTreeSet::new(), |pair| pending.contains(pair));
            refreshes.sync_soon();
        }
    }

    /// Saves the pending refreshes when the agent ends.
    pub(crate) async fn keep_refreshes(&mut self) {
        let Some(refreshes) = self.notes.refreshes().cloned() else { return };
        refreshes.revise(&self.pending_refreshes(), |_| false);
        drop(task::spawn_blocking(move || refreshes.close()).await);
    }
}
