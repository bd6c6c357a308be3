//! Finds the destructive changes of `quorate apply` before its first resource runs, so that the
//! command can ask as a deploy does.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::Agent;
use crate::undo::HostSite;
use quorate_base::ident::ResourceId;
use quorate_engine::undo::{self, Inputs, Undoer};
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_kinds::builtin::file::copied_mode::find_widenings;
use quorate_kinds::kind::{self, Damage, Origin, Outcome, PathsInGraph, Stake, Vertex};
use quorate_kinds::ledger::{Entries, Entry, Fate, Hold, Reason};
use quorate_kinds::risk::Risk;
use quorate_kinds::shared::validate;
use quorate_kinds::steps::UndoForecast;

/// Marks the undos as too many, if a host would not run them unasked.
pub(super) fn note_many_undos(forecasts: &mut [UndoForecast]) {
    let is_due = |forecast: &UndoForecast| forecast.held.is_none() && forecast.changes;
    if forecasts.iter().filter(|forecast| is_due(forecast)).count() > undo::LIMIT {
        for forecast in forecasts.iter_mut().filter(|forecast| is_due(forecast)) {
            forecast.harms.push(Risk::UndoesMany);
        }
    }
}

/// The risk of a resource that stops or removes its object.
fn explicit_risk(Vertex { id, fields, .. }: &Vertex) -> Option<Risk> {
    let harm = Damage::of(id.kind());
    let removes = harm.is_present(fields) == Some(false);
    match harm.stake {
        Some(Stake::Service) if removes => Some(Risk::DeclaredStop),
        Some(Stake::Package) if removes => Some(Risk::DeclaredRemoval),
        _ => kind::deletes_files(id, fields).then_some(Risk::Deletes),
    }
}

impl Agent {
    /// Returns whether the first graph may run. Otherwise the command has got its question.
    pub(super) async fn ask_before_changes(&mut self) -> bool {
        let Some(asker) = self.settings.asker.clone().filter(|_| !self.settings.noop) else {
            return true;
        };
        // The last run has finished this very site, and reading its ledger would only cost time.
        // The digest of a site does not cover the modes of its files, though.
        let is_settled = self.executor.safeguards.ledger.settlement().is_some();
        if is_settled && !self.is_new_site() && self.widenings().is_empty() {
            return true;
        }

        let forecasts = self.forecast_changes().await;
        if !asker.allows(&DestructiveChanges::of_host(&self.settings.host, &forecasts)) {
            asker.show(forecasts);
            return false;
        }
        let due = forecasts.into_iter().filter(|forecast| forecast.held.is_none());
        self.undos.confirmed = Arc::new(due.map(|forecast| forecast.resource).collect());
        true
    }

    /// Tells the command of a dry run what the real run would undo, or ask about.
    pub(super) async fn preview_undos(&mut self) {
        let Some(asker) = self.settings.asker.clone() else { return };
        let moment = Some((self.executor.running.graph_number, self.undo_conditions()));
        if self.undos.previewed != moment {
            asker.show(self.forecast_changes().await);
            self.undos.previewed = moment;
        }
    }

    fn is_new_site(&self) -> bool {
        let last = self.executor.safeguards.ledger.last_site();
        last.is_none_or(|digest| digest != *self.desired.source().digest())
    }

    /// Whether the site has `confirm: true`.
    fn confirms(&self) -> bool {
        self.desired.source().site.as_ref().is_some_and(|site| site.source.confirms())
    }

    async fn forecast_changes(&mut self) -> Vec<UndoForecast> {
        let mut forecasts = self.preview_of(self.planned_undos()).forecasts_on_own().await;
        note_many_undos(&mut forecasts);

        for (vertex, risk) in self.declared_risks() {
            if self.would_change(&vertex).await {
                let resource = vertex.id.to_string();
                forecasts.push(UndoForecast { resource, harms: vec![risk], ..Default::default() });
            }
        }
        for (resource, details) in self.widenings() {
            let harms = vec![Risk::Exposes];
            forecasts.push(UndoForecast { resource, harms, details, ..Default::default() });
        }
        if self.is_new_site() {
            forecasts.extend(self.returns_by_edits());
        }
        forecasts
    }

    /// The resources whose own fields bring back a state from before quorate.
    fn returns_by_edits(&self) -> Vec<UndoForecast> {
        let mut forecasts = Vec::new();
        for Vertex { id, fields, .. } in
            self.running_graph_without_undos().vertices.values().map(Arc::as_ref)
        {
            if let Some(undo) = kind::find_undo(id.kind())
                && let Some(what) = undo.returning_by_edit(fields, &self.executor.safeguards.ledger)
            {
                let resource = id.to_string();
                forecasts.push(UndoForecast {
                    resource,
                    returns: vec![what],
                    ..Default::default()
                });
            }
        }
        forecasts
    }

    fn widenings(&self) -> BTreeMap<String, Vec<String>> {
        find_widenings(
            &**self.running_graph_without_undos(),
            &self.executor.safeguards.ledger,
            &self.state_dir,
        )
    }

    /// Tells the copies which wider modes are confirmed. Returns those that have waited for that.
    pub(super) fn pass_on_confirmations(&self) -> BTreeSet<ResourceId> {
        let history = &self.desired.source().history;
        let widenings = self.executor.notes.widenings();
        let mut waiting = widenings.take_confirmations(history, &self.undos.confirmed);
        waiting.retain(|id| self.running_graph_without_undos().vertices.contains_key(id));
        waiting
    }

    pub(super) async fn run_waiting_copies(&mut self, copies: BTreeSet<ResourceId>) {
        if !copies.is_empty() {
            self.executor.run_again(copies).await;
        }
    }

    /// The entries whose undos the next plan runs or holds.
    fn planned_undos(&self) -> Vec<Entry> {
        let safeguards = &self.executor.safeguards;
        let source = self.desired.source();
        let site = HostSite { source, me: &self.desired.inputs().me, state_dir: &self.state_dir };
        let inputs =
            Inputs { owners: safeguards.owners.clone(), conditions: self.undo_conditions() };
        let last = safeguards.ledger.basis();

        let mut planned = safeguards.ledger.with(|all| {
            let revision = Undoer::preview(all, last.as_ref(), &inputs, &site).revision;
            // An earlier run may have planned undos that it has not finished.
            let mut planned = Entries::new();
            for entry in
                all.values().filter(|entry| entry.is_waiting()).cloned().chain(revision.changed)
            {
                planned.insert(entry.n, entry);
            }
            for n in &revision.ended {
                planned.remove(n);
            }
            Vec::from_iter(planned.into_values())
        });
        planned.retain(Entry::is_waiting);

        // An earlier run may have had nobody to ask. Other holds need a decision, as after a
        // deploy.
        for entry in &mut planned {
            if matches!(entry.fate, Fate::Held(Hold::TooMany | Hold::Unconfirmed)) {
                entry.fate = Fate::Due(Reason::Gone);
            }
        }
        planned
    }

    /// The declared resources that need confirmation if they change anything.
    fn declared_risks(&self) -> Vec<(Arc<Vertex>, Risk)> {
        let safeguards = &self.executor.safeguards;
        let has_once = |all: &Entries| {
            let own = all.values().filter(|entry| entry.is_protected_by_once());
            HashSet::<_>::from_iter(own.map(|entry| entry.claim.clone()))
        };
        let protected = safeguards.ledger.with(has_once);
        let overwrites = |Vertex { id, fields, .. }: &Vertex| {
            let undo = kind::find_undo(id.kind())
                .filter(|_| !protected.is_empty() && kind::overwrites(fields));
            undo.is_some_and(|undo| {
                undo.claims(id, fields).iter().any(|claim| protected.contains(claim))
            })
        };
        // As with a deploy, only a new site is asked about, and not the repair of drift.
        let asks_about_state = self.confirms() && self.is_new_site();

        let mut risks = Vec::new();
        for vertex in self.running_graph_without_undos().vertices.values() {
            if vertex.origin != Origin::Local || vertex.meta.noop {
                continue;
            }
            if overwrites(vertex) {
                risks.push((vertex.clone(), Risk::Overwrites));
            } else if asks_about_state {
                risks.extend(explicit_risk(vertex).map(|risk| (vertex.clone(), risk)));
            }
        }
        risks
    }

    /// Checks one resource alone. If that fails, it may change anything.
    async fn would_change(&mut self, vertex: &Vertex) -> bool {
        let graph = self.running_graph_without_undos().clone();
        let managed = PathsInGraph::new(move || graph.managed_paths());
        let cx = self.executor.surroundings.dry_context(
            self.running_graph_without_undos(),
            &vertex.id,
            managed,
        );
        validate::run_apart(vertex.resource.clone(), cx).await != Ok(Outcome::Unchanged)
    }
}
