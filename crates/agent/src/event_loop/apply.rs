//! Passes files, deploys and labels to the decisions in [`crate::desired`], and carries out
//! their effects.

use std::sync::Arc;

use tokio::time::timeout_at;

use super::Agent;
use crate::api::EXIT_FAILED;
use crate::deploys::Prepared;
use crate::desired::{Effect, Message, Run};
use crate::exchange::operator_settings::writable_store;
use crate::graph_file::read::FileChange;
use crate::graph_file::{AfterRead, Loaded, log_failed_reload, warn_each};
use crate::state_files;
use quorate_engine::scheduler::Event;

impl Agent {
    pub(super) async fn take_deploy(&mut self, prepared: Prepared) {
        if let Some(loaded) = self.deploys.as_mut().and_then(|deploys| deploys.tries(prepared)) {
            self.offer(loaded.map(|(source, warnings)| FileChange::Whole(source, warnings))).await;
        }
    }

    pub(super) async fn take_file(&mut self, loaded: Loaded) {
        if let Some(handover) = self.graph_file.handover.take_if(|handover| handover.confirm()) {
            return self.follow_deploys(handover);
        }
        self.offer(loaded).await;
        match self.graph_file.read.ended() {
            AfterRead::ReadAgain => self.graph_file.read_again(self.desired.source()),
            AfterRead::Revive => self.feed(Event::Revive).await,
            AfterRead::Nothing => {}
        }
    }

    async fn offer(&mut self, loaded: Loaded) {
        match loaded {
            Ok(change) => self.desired.offer(change),
            Err(refused) => self.desired.refuse(refused),
        }
        self.apply_desired().await;
    }

    pub(super) async fn site_changed(&mut self) {
        let site = self.exchange.sites.borrow_and_update().clone();
        let host = &self.settings.host;
        self.executor.surroundings.store = writable_store(&self.store, &site, host);
        if site.complete {
            self.executor.take_labels(&site.labels(host)).await;
            self.publish_started_exports();
        }
        self.desired.set_site(site);
        self.exports_changed().await;
    }

    pub(super) async fn exports_changed(&mut self) {
        self.desired.set_exports(self.exchange.take_exports());
        self.apply_desired().await;
    }

    /// Carries out all that follows from the inputs so far.
    pub(super) async fn apply_desired(&mut self) {
        self.take_withdrawals();
        if !self.desired.has_work() {
            return;
        }
        if self.desired.has_long_work() {
            // This thread will be busy, so other threads must run the waiting resources.
            self.executor.runs.hand_over();
        }

        let start = self.executor.clock.start;
        let mut has_expanded = false;
        let mut needs_catalog = false;
        while let Some(effect) = self.desired.next_effect(start.elapsed(), &self.executor.engine) {
            self.executor.report_starts(self.desired.has_delayed_exports());
            match effect {
                Effect::Ask(queries) => {
                    self.live.start(&queries);
                    self.live.keep_only(&queries);
                    has_expanded = true;
                }
                Effect::AwaitAnswers(deadline) => {
                    drop(timeout_at(start + deadline, self.live.all_answered()).await);
                    self.desired.set_answers(self.live.take_answers());
                }
                Effect::Subscribe(interest) => {
                    self.exchange.tasks.follower.interest.send_replace(Some(interest));
                }
                Effect::OfferToPuppet(worker, exports) => needs_catalog |= worker.offer(exports),
                Effect::Save(file, content) => {
                    state_files::save(&self.state_dir, file, content, &mut self.desired).await;
                }
                Effect::Run(run) => self.run_graph(run).await,
                Effect::Publish(wanted) => {
                    drop(self.exchange.tasks.publish.send_replace(Some(wanted)))
                }
                Effect::Reviewed { has_become_whole } => self.reviewed(has_become_whole).await,
                Effect::Accepted => {
                    self.graph_file.restart_read(self.desired.source());
                    if let Some(deploys) = &mut self.deploys {
                        deploys.accept();
                    }
                }
                Effect::Rejected(why) => {
                    if let Some(deploys) = &mut self.deploys {
                        deploys.reject(&why);
                    }
                }
                Effect::NoProgram => self.end_without_program().await,
                Effect::Log(message) => self.log(message),
            }
        }

        self.executor.report_starts(self.desired.has_delayed_exports());
        if needs_catalog {
            self.compile_catalog_again().await;
        }
        if has_expanded {
            self.forget_old_senders();
            self.watch_site_files().await;
        }
    }

    async fn run_graph(&mut self, run: Run) {
        self.declare_backends(&run);
        self.note_forgotten(&run);
        // The ledger must see a removal, or it would later undo the removed resource too.
        let has_removals = !run.removals.is_empty();
        self.executor.report_removals(run.removals);
        self.executor.surroundings.is_graph_sure = self.desired.is_sure();
        // The engine must know about missing exports before it can converge on the graph.
        self.report_completeness().await;
        self.executor.surroundings.is_graph_whole = self.desired.is_whole();
        self.executor.engine.place_rules(run.rules);
        if self.executor.running.graph_number > 0 && Arc::ptr_eq(&run.graph, self.base_graph()) {
            if run.only_collected.is_none() {
                self.declare_services(&self.executor.running.graph.clone());
            }
            if self.executor.engine.has_new_rules() {
                self.feed(Event::Due).await;
            }
            return;
        }

        if run.may_change_exports {
            self.keep_collected_secrets();
            if run.only_collected.is_none() {
                self.keep_exported_secrets();
            }
        }
        match run.only_collected {
            Some(changed) if !has_removals && self.spares_undos(&run.graph, &changed) => {
                self.run_without_undos(run.graph).await;
            }
            _ => self.run_with_undos(run.graph, !run.may_change_paths).await,
        }
        if run.may_change_paths {
            self.executor.managed_paths_changed().await;
        }
        self.publish_started_exports();
    }

    async fn reviewed(&mut self, has_become_whole: bool) {
        self.executor.surroundings.is_graph_whole = self.desired.is_whole();
        let runs_newest = self.executor.running.graph_number > 0 && self.desired.error().is_none();
        if self.desired.is_whole() && runs_newest && self.shutdown.is_running() {
            self.executor.engine.drop_inherited_refreshes();
            self.executor.prune_refreshes();
        }
        if has_become_whole {
            self.executor.managed_paths_changed().await;
            self.publish_started_exports();
        }
    }

    async fn end_without_program(&mut self) {
        // A host in a cluster stays in it, and can still get other labels or live values.
        let may_recover = self.settings.cluster.is_some() || self.live.is_used();
        if !may_recover || self.settings.converged.is_some_and(|converged| converged.exit) {
            let end = self.shutdown.end(EXIT_FAILED);
            self.feed_all(end).await;
        }
    }

    fn log(&self, message: Message) {
        match message {
            Message::Loading(graph) => self.graph_file.log_change(&graph),
            Message::Findings(report) => warn_each(&report),
            Message::ReloadFailed(why) => log_failed_reload(&why),
            Message::Collecting(text) => tracing::warn!("{text}"),
            Message::Surprise(id, text) => self.executor.notes.warn(&id, &text),
            Message::OmittedEdge(text) => tracing::debug!("{text}"),
        }
    }
}
