//! Says what an undo would do, for `quorate undo` and for a plan.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::executor::RunSurroundings;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_engine::gate::HeldChange;
use quorate_engine::graph::Graph;
use quorate_engine::undo;
use quorate_exchange::questions::WaitingUndo;
use quorate_kinds::kind::{Context, EditCache, PathsInGraph, Vertex};
use quorate_kinds::ledger::{Entry, Fate, Hold, Ledger, Owner};
use quorate_kinds::names::{ARCHIVE, UNDO};
use quorate_kinds::steps::{OtherChanges, UndoForecast, UndoStep};

/// Entries, and what a dry run of their undos needs.
pub(crate) struct Preview {
    pub(crate) entries: Vec<Entry>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) graph: Arc<Graph>,
    pub(crate) around: RunSurroundings,
}

/// All that waits for an operator on this host.
pub(crate) struct Waiting {
    pub(crate) undos: Preview,
    pub(crate) changes: BTreeMap<ResourceId, HeldChange>,
}

impl Waiting {
    /// Keeps only what is held because it locks the administrators out.
    pub(crate) fn retain_lockouts(&mut self) {
        self.undos.entries.retain(|entry| entry.fate == Fate::Held(Hold::Lockout));
        self.changes.retain(|_, change| change.hold == Hold::Lockout);
    }

    /// See [`Preview::run`].
    pub(crate) async fn list(&self, limit: Duration) -> Vec<WaitingUndo> {
        let mut all = self.undos.run(limit).await;
        for (id, HeldChange { hold, plan }) in &self.changes {
            all.push(WaitingUndo {
                resource: id.to_string(),
                held: Some(hold.to_string()),
                plan: format!("as declared ({})", secrets::hide(plan)),
                locks_out: *hold == Hold::Lockout,
                is_declared: true,
            });
        }
        all
    }
}

/// The undo of one resource, ready for a dry run.
struct TrialStep {
    step: UndoStep,
    /// The held ones count as confirmed.
    entries: Vec<Entry>,
    held: Option<String>,
    cx: Context,
}

impl Preview {
    /// Starts no dry run after `limit`, because the asker would give up.
    pub(crate) async fn run(&self, limit: Duration) -> Vec<WaitingUndo> {
        let start = Instant::now();
        let mut all = Vec::new();
        for TrialStep { step, entries, held, cx } in self.steps() {
            let mut plan = "undo (not tried)".to_owned();
            let locks_out = entries.iter().any(|entry| entry.may_lock_out) && held.is_some();
            if start.elapsed() < limit {
                plan = secrets::hide(&step.preview(entries, &cx).await).into_owned();
            }
            all.push(WaitingUndo {
                resource: step.resource,
                held,
                plan,
                locks_out,
                is_declared: false,
            });
        }
        all
    }

    /// The forecasts for a host that does not know which of its resources have changed.
    pub(crate) async fn forecasts_on_own(self) -> Vec<UndoForecast> {
        let all = Vec::from_iter(self.graph.vertices.values().map(|vertex| &**vertex));
        self.forecasts(&all).await
    }

    /// `changed` has the resources that are new, or have other fields.
    pub(crate) async fn forecasts(&self, changed: &[&Vertex]) -> Vec<UndoForecast> {
        let others = OtherChanges::of(changed.iter().copied());
        let mut all = Vec::new();
        for TrialStep { step, entries, held, cx } in self.steps() {
            let mut forecast = step.forecast(entries.clone(), others, &cx).await;
            let is_harmful = !forecast.returns.is_empty() || !forecast.harms.is_empty();
            if is_harmful && let Some(heir) = self.heir(&step, &entries, changed).await {
                let plan = Some(format!("{heir} takes over"));
                forecast =
                    UndoForecast { resource: step.resource, plan, ..UndoForecast::default() };
            }
            // The paths matter only if the rest of the resource stays.
            if !self.graph.vertices.contains_key(&Owner::parse(&forecast.resource)) {
                forecast.paths.clear();
            }
            forecast.hide_secrets();
            all.push(UndoForecast { held: held.or(forecast.held.clone()), ..forecast });
        }
        all
    }

    /// The new line, setting or archive that takes the place of what a step undoes.
    async fn heir(
        &self,
        step: &UndoStep,
        entries: &[Entry],
        changed: &[&Vertex],
    ) -> Option<ResourceId> {
        let path = Path::new(&entries.first()?.claim.object);
        let unpacked = entries.iter().find_map(Entry::unpacked_into);
        for vertex in changed {
            // Another archive in the same directory is an upgrade.
            if let Some(directory) = unpacked
                && vertex.id.kind() == ARCHIVE
                && vertex.resource.hints().path == Some(directory.into())
            {
                return Some(vertex.id.clone());
            }
            if vertex.resource.partly_managed_file() != Some(path) {
                continue;
            }
            let graph = self.graph.clone();
            let managed = PathsInGraph::new(move || graph.managed_paths());
            let cx = self.around.dry_context(&self.graph, &vertex.id, managed);
            if step.is_redone_by(entries, &*vertex.resource, &cx).await {
                return Some(vertex.id.clone());
            }
        }
        None
    }

    fn steps(&self) -> Vec<TrialStep> {
        let graph = self.graph.clone();
        let managed = PathsInGraph::new(move || graph.managed_paths());
        let cache = EditCache::default();
        let mut all = Vec::new();
        for (step, own) in undo::steps(&Vec::from_iter(&self.entries), &self.graph, &self.ledger) {
            let id = ResourceId::new(UNDO, step.resource.as_str());
            let cx = self.around.dry_context(&self.graph, &id, managed.clone());
            let cx = Context { cache: cache.clone(), ..cx };
            let held =
                undo::holds(own.iter().copied()).into_values().next().map(|it| it.to_string());
            let mut entries: Vec<Entry> = own.into_iter().cloned().collect();
            for entry in entries.iter_mut().filter(|it| matches!(it.fate, Fate::Held(_))) {
                *entry = entry.confirmed();
            }
            all.push(TrialStep { step, entries, held, cx });
        }
        all
    }
}
