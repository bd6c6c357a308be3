//! Says what this host would undo for a deploy or a rollback, and what harm that would do.
//!
//! The answer comes from the same plan and the same undos as the real run. It fails if the host
//! cannot know, and the operator then gets a guess from the site.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{DryRun, OutputValues};
use crate::undo::Preview;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::task;
use quorate_engine::graph::Graph;
use quorate_engine::undo::{history_after_deploy, history_after_rollback};
use quorate_exchange::deploys::{self, Deploys, Directory, RunningDeploy};
use quorate_exchange::questions::PlannedChange;
use quorate_kinds::builtin::file::copied_mode::find_widenings;
use quorate_kinds::kind::{self, Passage, Vertex};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Deploy, Entry, Fate, Part};
use quorate_kinds::risk::Risk;
use quorate_kinds::steps::UndoForecast;

const AS_BEFORE: &str = "its earlier password, shell or groups";
const AS_DECLARED: &str = "as the earlier deploy declares it";

/// The forecasts by the names of their resources.
#[derive(Default)]
struct Forecasts(BTreeMap<String, UndoForecast>);

impl Forecasts {
    fn of(&mut self, resource: String) -> &mut UndoForecast {
        let empty = UndoForecast { resource: resource.clone(), ..UndoForecast::default() };
        self.0.entry(resource).or_insert(empty)
    }
}

impl DryRun {
    /// Only a deploy needs `directory`.
    pub(crate) async fn forecast(
        &self,
        change: &PlannedChange,
        directory: Option<Directory>,
    ) -> Result<Vec<UndoForecast>, String> {
        let (directory, history) = match change {
            PlannedChange::Deploy { sha256 } => {
                let last = self.ledger.basis();
                let history =
                    history_after_deploy(&self.history, sha256, &self.running, last.as_ref());
                (Some(directory.ok_or("the directory has not arrived whole")?), history)
            }
            PlannedChange::Rollback { taken_back } => self.earlier_deploy(taken_back).await?,
        };
        let sha256 = directory.as_ref().map(|found| found.sha256().to_owned()).unwrap_or_default();
        let (reader, _folder) = self.scratch_reader().await?;
        let site = self.expand(&reader, directory, OutputValues::Remembered).await?;
        let graph = site.graph.clone();
        if !site.source.is_whole() {
            return Err("the site needs an output or a secret that it does not have yet".to_owned());
        }

        let plan = self.plan_undos(&site, &sha256, history);
        let mut entries = plan.revision.changed;
        entries.retain(Entry::is_waiting);
        let changed = self.changed_in(&graph);
        let ledger = self.ledger.clone();
        let preview =
            Preview { entries, ledger, graph: graph.clone(), around: self.around.clone() };

        let mut all = Forecasts::default();
        for forecast in preview.forecasts(&changed).await {
            all.0.insert(forecast.resource.clone(), forecast);
        }
        let private = self.entries(&plan.private);
        self.note_staying_rights(&private, &mut all);
        self.note_staying_accounts(&changed, &mut all);
        self.note_overwrites(&graph, &mut all).await;
        self.note_widenings(&graph, &mut all).await;
        if matches!(change, PlannedChange::Rollback { .. }) {
            Self::note_lost_modes(&private, &graph, &mut all);
            self.note_returning_access(&graph, &mut all).await;
            self.note_dead_ends(&graph, &mut all).await;
        } else {
            self.note_returns_by_edits(&changed, &mut all);
            self.note_one_way_upgrades(&graph, &mut all).await;
        }

        let mut all = Vec::from_iter(all.0.into_values());
        all.iter_mut().for_each(UndoForecast::hide_secrets);
        Ok(all)
    }

    /// The files and the history that the host has after a rollback.
    async fn earlier_deploy(
        &self,
        taken_back: &[u64],
    ) -> Result<(Option<Directory>, History), String> {
        let store = &*self.around.store;
        let records = store.range(&deploys::prefix()).await.map_err(|error| error.to_string())?;
        let deploys = Deploys::new(&records.entries);

        let mut directory = None;
        let mut earlier = None;
        if let Some((id, record)) = deploys.without(taken_back).of_host(&self.me.host) {
            let wanted = RunningDeploy { id, sha256: record.sha256.clone() };
            let fetched = deploys::fetch(store, &wanted, record).await;
            directory = Some(fetched.map_err(|error| error.to_string())??);
            earlier = Some(Deploy::new(id, &record.sha256));
        }

        let rolled_back = deploys.iter().filter(|(id, _)| taken_back.contains(id));
        let rolled_back = rolled_back.map(|(id, record)| Deploy::new(id, &record.sha256));
        let last = self.ledger.basis();
        let history = history_after_rollback(
            &self.history,
            earlier,
            rolled_back,
            &self.running,
            last.as_ref(),
        );
        Ok((directory, history))
    }

    /// The resources that are new, or have other fields.
    fn changed_in<'g>(&self, graph: &'g Graph) -> Vec<&'g Vertex> {
        let vertices = graph.vertices.values().map(|vertex| &**vertex);
        vertices.filter(|vertex| self.has_other_fields(vertex)).collect()
    }

    /// The entries with these numbers, as the ledger has them now.
    fn entries(&self, numbers: &[u64]) -> Vec<Entry> {
        self.ledger.with(|all| numbers.iter().filter_map(|n| all.get(n).cloned()).collect())
    }

    /// Names the resources that stop declaring an owner or a mode, which stays nevertheless.
    fn note_staying_rights(&self, entries: &[Entry], all: &mut Forecasts) {
        for entry in entries {
            // Rights that an earlier deploy has dropped belong to another resource by now.
            let id = entry.owner.id();
            let running = self.running.vertices.get(&id).zip(kind::find_undo(id.kind()));
            if !running
                .is_some_and(|(old, undo)| undo.claims(&id, &old.fields).contains(&entry.claim))
            {
                continue;
            }

            let warnings = &mut all.of(id.to_string()).warnings;
            let text = entry.why_rights_stay();
            if !warnings.contains(&text) {
                warnings.push(text);
            }
        }
    }

    /// Names the paths that were private under the earlier deploy, although it declares no mode.
    /// Only a `file` with a content gives its path that mode again.
    fn note_lost_modes(entries: &[Entry], graph: &Graph, all: &mut Forecasts) {
        for entry in entries.iter().filter(|entry| entry.fate == Fate::Left) {
            let writes_content = |vertex: &Arc<Vertex>| {
                let undo = kind::find_undo(vertex.id.kind()).filter(|_| vertex.id.kind() == "file");
                let claims = undo.map(|undo| undo.claims(&vertex.id, &vertex.fields));
                let mut claims = claims.into_iter().flatten();
                claims.any(|it| it.aspect == Part::Content && it.object == entry.claim.object)
            };
            if graph.vertices.values().any(writes_content) {
                continue;
            }

            let forecast = all.of(entry.owner.resource.clone());
            if !forecast.harms.contains(&Risk::Reopens) {
                forecast.harms.push(Risk::Reopens);
            }
            let path = &entry.claim.object;
            forecast.details.push(format!("{path} is no longer private, because it has no `mode`"));
        }
    }

    /// Names the resources whose own new fields bring back a state from before quorate.
    fn note_returns_by_edits(&self, changed: &[&Vertex], all: &mut Forecasts) {
        for new in changed {
            let old = self.running.vertices.get(&new.id);
            let Some((old, undo)) = old.zip(kind::find_undo(new.id.kind())) else { continue };
            if undo.may_return_by_edit(&old.fields, &new.fields)
                && let Some(what) = undo.returning_by_edit(&new.fields, &self.ledger)
            {
                all.of(new.id.to_string()).returns.push(what);
            }
        }
    }

    /// The site cannot tell whether a user that returns has lost its account, or only a group.
    fn note_staying_accounts(&self, changed: &[&Vertex], all: &mut Forecasts) {
        for new in changed.iter().filter(|new| !self.running.vertices.contains_key(&new.id)) {
            let undo = kind::find_undo(new.id.kind());
            if let Some(what) =
                undo.and_then(|it| it.change_of_staying_account(&new.id, &new.fields))
            {
                let forecast = all.of(new.id.to_string());
                // An undo brings back more than the declared groups, such as an old password.
                let has_undo = !forecast.harms.is_empty();
                forecast.details.push(if has_undo { AS_BEFORE.to_owned() } else { what });
            }
        }
    }

    /// A resource that both deploys have is not undone. Its earlier fields give the access back.
    async fn note_returning_access(&self, graph: &Arc<Graph>, all: &mut Forecasts) {
        let at_stake = |vertex: &Vertex| -> Option<Risk> {
            let undo =
                kind::find_undo(vertex.id.kind()).filter(|_| self.has_other_fields(vertex))?;
            undo.may_restore(&vertex.id, &vertex.fields, Passage::Returns)
        };
        for vertex in graph.vertices.values() {
            let Some(harm) = at_stake(vertex) else { continue };
            let undo = kind::find_undo(vertex.id.kind());
            let gives_access = self.would_change(graph, vertex).await
                && undo.is_some_and(|undo| undo.lets_in(&vertex.id, &vertex.fields));
            let forecast = all.of(vertex.id.to_string());
            if gives_access && !forecast.harms.contains(&harm) {
                forecast.harms.push(harm);
                if harm != Risk::Reopens {
                    forecast.details.push(AS_DECLARED.to_owned());
                }
            }
        }
    }

    /// Names the resources that lose `once`, and do not find what they declare.
    async fn note_overwrites(&self, graph: &Arc<Graph>, all: &mut Forecasts) {
        for new in graph.vertices.values() {
            if let Some(old) = self.running.vertices.get(&new.id)
                && kind::drops_once(&old.fields, &new.fields)
                && self.would_change(graph, new).await
            {
                all.of(new.id.to_string()).harms.push(Risk::Overwrites);
            }
        }
    }

    /// Names the private copies whose source has more readers.
    async fn note_widenings(&self, graph: &Arc<Graph>, all: &mut Forecasts) {
        let graph = graph.clone();
        let ledger = self.ledger.clone();
        let state_dir = self.around.state_dir.clone();
        let found =
            task::spawn_blocking(move || find_widenings(&*graph, &ledger, &state_dir)).await;
        for (resource, changes) in found.unwrap_or_default() {
            let forecast = all.of(resource);
            forecast.harms.push(Risk::Exposes);
            forecast.details.extend(changes);
        }
    }

    /// Checks one resource alone. If that fails, it may change anything.
    async fn would_change(&self, graph: &Arc<Graph>, vertex: &Arc<Vertex>) -> bool {
        let managing = graph.clone();
        let managed = super::PathsInGraph::new(move || managing.managed_paths());
        let mut context = self.around.dry_context(graph, &vertex.id, managed);
        context.within = vertex.origin.within();
        let mut sent = BTreeMap::new();
        let (result, _) = super::run_one(vertex, context, &mut super::Runs::new(), &mut sent).await;
        result != Ok(super::Outcome::Unchanged)
    }

    /// Warns about the new versions that a rollback could not take back.
    async fn note_one_way_upgrades(&self, graph: &Graph, all: &mut Forecasts) {
        for vertex in graph.vertices.values() {
            let Some(undo) = kind::find_undo(vertex.id.kind()) else { continue };
            if !undo.pins_version(&vertex.fields) || !self.has_other_fields(vertex) {
                continue;
            }

            let old = self.running.vertices.get(&vertex.id).map(|old| old.fields.clone());
            let new = vertex.clone();
            let ask = move || undo.one_way(&new.id, old.as_ref(), &new.fields);
            if let Ok(Some(warning)) = task::spawn_blocking(ask).await {
                all.of(vertex.id.to_string()).warnings.push(warning);
            }
        }
    }

    /// Warns about the earlier versions that the host cannot get.
    async fn note_dead_ends(&self, graph: &Graph, all: &mut Forecasts) {
        let mut by_kind: BTreeMap<&str, Vec<(ResourceId, Fields)>> = BTreeMap::new();
        for vertex in graph.vertices.values() {
            let undo = kind::find_undo(vertex.id.kind());
            if undo.is_some_and(|undo| undo.pins_version(&vertex.fields))
                && self.has_other_fields(vertex)
            {
                let pinned = (vertex.id.clone(), vertex.fields.clone());
                by_kind.entry(vertex.id.kind()).or_default().push(pinned);
            }
        }

        for (kind, pinned) in by_kind {
            let Some(undo) = kind::find_undo(kind) else { continue };
            let state_dir = self.around.state_dir.clone();
            let dead_ends = task::spawn_blocking(move || undo.dead_ends(&pinned, &state_dir)).await;
            for (id, why) in dead_ends.unwrap_or_default() {
                all.of(id.to_string()).warnings.push(format!("there is no way back: {why}"));
            }
        }
    }
}
