//! Sends the events of the loop to the `Undoer`, and carries out its effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Agent;
use super::asking::note_many_undos;
use crate::api::EXIT_FAILED;
use crate::executor::Executor;
use crate::undo::{HostSite, Preview, Waiting, originals, owners, record};
use quorate_base::ident::ResourceId;
use quorate_base::spec::UndoPolicy;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler;
use quorate_engine::undo::{
    Arrangement, Certainty, Conditions, Effect, Event, Inputs, Owners, RunResults, Supply,
};
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::questions::Decision;
use quorate_kinds::kind;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Entries, Entry};
use quorate_kinds::names::UNDO;
use quorate_kinds::risk::Risk;
use quorate_protocol::status::State;

impl Agent {
    /// The running graph without its undos.
    pub(super) fn running_graph_without_undos(&self) -> &Arc<Graph> {
        &self.executor.safeguards.owners.graph
    }

    fn uses_ledger(&self) -> bool {
        let safeguards = &self.executor.safeguards;
        let undoer = &self.undos.undoer;
        let policies = [self.desired.source().undo_policy(), Some(&safeguards.owners.policy)];
        let may_undo =
            |policy: &Arc<UndoPolicy>| !policy.resources.is_empty() || !policy.rules.is_empty();
        !self.settings.noop
            && (policies.into_iter().flatten().any(may_undo)
                || undoer.has_work()
                || undoer.save_error().is_some()
                || safeguards.ledger.with(|entries| !entries.is_empty()))
    }

    pub(super) fn undo_conditions(&self) -> Conditions {
        let source = self.desired.source();
        let program = self.desired.program();
        let supply = if self.deploys.is_some() {
            Supply::Deploys
        } else if source.site.is_none()
            && program.resources.is_empty()
            && program.collect.is_empty()
        {
            Supply::EmptyFile
        } else {
            Supply::File
        };

        let mut history = source.history.clone();
        if self.settings.asker.is_some() {
            // The user is asked about many undos, so the host need not hold them.
            let confirmed = self.undos.confirmed.clone();
            history =
                Arc::new(History { allowed: usize::MAX, confirmed, ..History::clone(&history) });
        }

        let site = HostSite { source, me: &self.desired.inputs().me, state_dir: &self.state_dir };
        Conditions {
            history,
            supply,
            is_paused: self.pause.forbids_changes(),
            is_graph_outdated: self.desired.error().is_some() || !self.desired.is_whole(),
            old_runs: self.executor.engine.old_runs().cloned().collect(),
            deselections: self.deselections(),
            ..site.conditions()
        }
    }

    fn run_results(&self) -> RunResults {
        let engine = &self.executor.engine;
        let mut results = RunResults::default();
        if engine.bad() > 0 {
            for view in engine.vertices() {
                match view.state {
                    State::Failed => results.failed.insert(view.id.resource.clone()),
                    State::Blocked => results.blocked.insert(view.id.resource.clone()),
                    _ => continue,
                };
            }
        }

        if self.undos.undoer.has_steps() {
            let owing = self.executor.owed_refreshes();
            let steps = self.executor.running.graph.vertices.keys().filter(|id| id.kind() == UNDO);
            results.finished =
                steps.filter(|id| engine.was_run(id) && !owing.contains(id)).cloned().collect();
        }
        results
    }

    /// Tells the runs of a graph what the site says about its resources.
    fn take_owners(&mut self, graph: Arc<Graph>) -> Arc<Owners> {
        let source = self.desired.source();
        self.executor.notes.set_has_returned(source.history.has_returned());
        let safeguards = &mut self.executor.safeguards;
        safeguards.owners = Arc::new(owners(graph, source, self.desired.planner()));
        safeguards.may_adopt =
            self.undos.earlier_site.as_ref().is_some_and(|site| *site == source.digest());
        safeguards.take_history(&source.history);
        safeguards.collects_secrets = !self.executor.opened_exports.is_empty()
            || source.secret_holders().is_some_and(|it| it.has_rule);
        safeguards.owners.clone()
    }

    /// Handles an event and all saves that follow from it. Returns the other effects.
    fn decide_and_save(&mut self, mut event: Event) -> Vec<Effect> {
        let Executor { safeguards, copies, notes, .. } = &mut self.executor;
        let state_dir = &*self.state_dir;
        let site =
            HostSite { source: self.desired.source(), me: &self.desired.inputs().me, state_dir };
        let undoer = &mut self.undos.undoer;
        if let Some(settlement) = safeguards.ledger.settlement()
            && let Some(effects) = undoer.step_unread(&settlement, &event)
        {
            return effects;
        }

        let mut others = Vec::new();
        loop {
            let saved = safeguards.ledger.decide(|view| {
                for effect in undoer.step(view, &site, event) {
                    if let Effect::Save(mut revision) = effect {
                        originals::keep(&mut revision.ended, view.entries, copies, state_dir);
                        notes.private_paths().note_undos(state_dir, &revision.ended, view.entries);
                        return Some(revision);
                    }
                    others.push(effect);
                }
                None
            });
            let Some(result) = saved else { return others };
            if let Err(why) = &result
                && undoer.save_error().is_none()
            {
                tracing::error!("nothing is undone: {why}");
            }
            event = Event::Saved(result.map_err(String::from));
        }
    }

    async fn feed_undoer(&mut self, event: Event) {
        let is_new_graph = matches!(event, Event::Graph { .. });
        let mut effects = self.decide_and_save(event);
        while let Some(Effect::Examine(entries)) =
            effects.pop_if(|effect| matches!(effect, Effect::Examine(_)))
        {
            let risks = self.examine(entries).await;
            effects.extend(self.decide_and_save(Event::Examined(risks)));
        }

        for effect in effects {
            match effect {
                Effect::Run(arrangement) => {
                    let graph = self.take_arrangement(arrangement);
                    if is_new_graph || graph != self.executor.running.graph {
                        self.executor.move_refreshes_to_successors(&graph);
                        self.declare_services(&graph);
                        self.start_graph(graph).await;
                    }
                }
                Effect::Record(ids) => {
                    self.executor.rerun_matching(|it| ids.contains(&it.id)).await
                }
                Effect::Retry(ids) => self.run_again(&ids).await,
                Effect::Report(report) => record(report),
                // These are carried out already.
                Effect::Save(_) | Effect::Examine(_) => {}
            }
        }
    }

    /// The risks of each undo, unless the user of `quorate apply` has confirmed them all.
    async fn examine(&mut self, entries: Vec<Entry>) -> BTreeMap<String, Vec<Risk>> {
        let mut forecasts = self.preview_of(entries).forecasts_on_own().await;
        if let Some(asker) = &self.settings.asker {
            note_many_undos(&mut forecasts);
            if asker.allows(&DestructiveChanges::of_host(&self.settings.host, &forecasts)) {
                return BTreeMap::new();
            }
        }
        forecasts.iter().map(|forecast| (forecast.resource.clone(), forecast.risks())).collect()
    }

    /// Prepares the runs of a graph with or without undos, and returns that graph.
    fn take_arrangement(&mut self, arrangement: Option<Arrangement>) -> Arc<Graph> {
        let safeguards = &mut self.executor.safeguards;
        let Some(Arrangement { graph, replacements }) = arrangement else {
            safeguards.replacements.clear();
            safeguards.ledger.asides.clear();
            return safeguards.owners.graph.clone();
        };
        safeguards.replacements = replacements;
        Arc::new(graph)
    }

    async fn start_graph(&mut self, graph: Arc<Graph>) {
        self.executor.notes.set_private_files(crate::private_files::of(&graph));
        self.update_guard();
        let copies = self.pass_on_confirmations();
        self.executor.run_graph(graph).await;
        self.run_waiting_copies(copies).await;
        self.executor.retry_held_changes().await;
    }

    fn update_guard(&self) {
        if self.settings.noop {
            return;
        }
        let history = &self.desired.source().history;
        if let Err(why) =
            self.executor.safeguards.guard.take_graph(self.running_graph_without_undos(), history)
        {
            tracing::warn!(error = %why, "cannot save which access has been revoked");
        }
    }

    /// A resource that the newest graph has brought knows its undos already, and is left alone.
    async fn run_again(&mut self, ids: &BTreeSet<ResourceId>) {
        let newest = self.executor.running.graph_number;
        let mut events = Vec::new();
        for view in self.executor.engine.vertices().filter(|it| ids.contains(&it.id.resource)) {
            let runs_from_before = view.state == State::Running && view.id.graph_number < newest;
            if runs_from_before || view.error.is_some() || view.outcome.is_some() {
                events.push(scheduler::Event::Touched(view.id.clone()));
            }
        }
        for event in events {
            self.feed(event).await;
        }
    }

    /// Whether the last plan of the undos also holds for a graph in which only these collected
    /// resources differ. A plan takes a look at the whole ledger.
    pub(super) fn can_skip_undo_planning(&self, new: &Graph, changed: &[ResourceId]) -> bool {
        let claims = |graph: &Graph, id: &ResourceId| {
            Some(kind::find_undo(id.kind())?.claims(id, &graph.vertices.get(id)?.fields))
        };
        !self.undos.undoer.has_work()
            && changed
                .iter()
                .all(|id| claims(self.running_graph_without_undos(), id) == claims(new, id))
    }

    /// Runs a graph that [needs no new plan of the undos](Self::can_skip_undo_planning).
    pub(super) async fn run_without_undos(&mut self, graph: Arc<Graph>) {
        let safeguards = &mut self.executor.safeguards;
        safeguards.owners = Arc::new(safeguards.owners.with_same_edges(graph.clone()));
        safeguards.collects_secrets |= !self.executor.opened_exports.is_empty();
        self.undos.undoer.skip_plan(safeguards.owners.clone());
        self.start_graph(graph).await;
    }

    /// Runs a new graph, together with the undos that are due. With `has_same_ids`, the graph has
    /// the same resources as the last one.
    pub(super) async fn run_with_undos(&mut self, graph: Arc<Graph>, has_same_ids: bool) {
        let owners = self.take_owners(graph.clone());
        if self.executor.running.graph_number == 0 && !self.ask_before_changes().await {
            let end = self.shutdown.stop_with_code(EXIT_FAILED);
            return self.feed_if_some(end).await;
        }
        if self.uses_ledger() {
            let inputs = Inputs { owners, conditions: self.undo_conditions() };
            let running = self.executor.engine.running().map(|it| it.resource.clone()).collect();
            return self.feed_undoer(Event::Graph { inputs, running }).await;
        }

        self.undos.undoer.skip_plan(owners);
        if !has_same_ids {
            self.executor.move_refreshes_to_successors(&graph);
        }
        self.declare_services(&graph);
        self.start_graph(graph).await;
    }

    /// Reports what has happened besides a new graph: other conditions, and an idle engine.
    pub(super) async fn review_undos(&mut self) {
        if self.executor.running.graph_number == 0 {
            return;
        }
        if self.settings.noop {
            return self.preview_undos().await;
        }
        let site = Some(self.desired.source().digest());
        if std::mem::replace(&mut self.undos.reviewed_site, site.clone()) != site {
            self.executor.hasten_retries().await;
        }
        self.review_undoer().await;
        self.undos.held_changes = self.executor.safeguards.guard.held().len();
    }

    async fn review_undoer(&mut self) {
        if !self.uses_ledger() {
            return;
        }
        self.executor.safeguards.ledger.take_reports().into_iter().for_each(record);
        if !self.shutdown.is_running() {
            return;
        }

        let conditions = self.undo_conditions();
        let is_certain = conditions.certainty() == Certainty::Full;
        if self.undos.undoer.needs_plan(&conditions) {
            let owners = self.take_owners(self.running_graph_without_undos().clone());
            self.feed_undoer(Event::Changed(Inputs { owners, conditions })).await;
            // Another deploy or a confirmed rollback may leave the graph as it is.
            self.update_guard();
            self.executor.retry_held_changes().await;
            self.run_waiting_copies(self.pass_on_confirmations()).await;
        }
        let only_checks =
            self.pause.forbids_changes() || !self.executor.services.held.changes().is_empty();
        if !self.executor.engine.is_quiescent() || only_checks {
            return;
        }

        // What a resource finds from now on is not the work of the last agent.
        if is_certain && self.executor.engine.bad() == 0 {
            self.undos.earlier_site = None;
            self.executor.safeguards.may_adopt = false;
        }

        let moment = (self.executor.counters.runs(), self.executor.running.graph_number);
        if std::mem::replace(&mut self.undos.settled_at, moment) != moment {
            self.feed_undoer(Event::Idle(self.run_results())).await;
        }
        if self.undos.undoer.awaits_rest() && self.executor.engine.is_quiescent() {
            self.feed_undoer(Event::AtRest).await;
        }
    }

    pub(super) fn save_final_undo_state(&mut self) {
        if self.undos.undoer.has_steps() {
            self.decide_and_save(Event::Stopping(self.run_results()));
        }

        let source = self.desired.source();
        let site = HostSite { source, me: &self.desired.inputs().me, state_dir: &self.state_dir };
        let undoer = &mut self.undos.undoer;
        self.executor.safeguards.ledger.note_settlement(|view| undoer.settlement(view, &site));
    }

    /// The undos that are held or have not succeeded yet, and the held changes.
    pub(super) fn waiting_undos(&self) -> Waiting {
        let safeguards = &self.executor.safeguards;
        let waiting = |all: &Entries| all.values().filter(|it| it.is_waiting()).cloned().collect();
        let undos = self.preview_of(safeguards.ledger.with(waiting));
        Waiting { undos, changes: safeguards.guard.held() }
    }

    pub(super) fn preview_of(&self, entries: Vec<Entry>) -> Preview {
        Preview {
            entries,
            ledger: self.executor.safeguards.ledger.clone(),
            graph: self.running_graph_without_undos().clone(),
            around: self.executor.surroundings.clone(),
        }
    }

    /// Carries out a decision about the entries that the operator gets to see.
    pub(super) async fn decide_undos(
        &mut self,
        decision: Decision,
        shown: &Waiting,
    ) -> Result<(), String> {
        let entries = shown.undos.entries.iter().map(|entry| entry.n).collect();
        if decision == Decision::Forget {
            self.feed_undoer(Event::Forget(entries)).await;
        } else {
            let changes = BTreeSet::from_iter(shown.changes.keys().cloned());
            self.executor.safeguards.guard.confirm(&changes);
            self.executor.run_again(changes).await;
            self.feed_undoer(Event::Apply(entries)).await;
        }
        self.undos.undoer.save_error().map_or(Ok(()), |why| Err(why.to_owned()))
    }
}
