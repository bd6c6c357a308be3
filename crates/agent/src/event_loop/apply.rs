//! Connects the decisions in [`crate::desired`] to the machine.
//!
//! The event loop passes each new graph file, deploy, label and export to `Desired`, which does no
//! I/O. It answers with *effects*: instructions such as "save this file" or "run this graph".
//! [`Agent::apply_desired`] carries them out, and so hands each new graph to the executor.
//!
//! A graph is *whole* once it includes everything that this host collects from other hosts.
//!
//! When a resource leaves the site, an *undo* can revert its changes, which the *ledger* has
//! recorded. The executor runs the graph from `Desired` together with the undos that are due.

use std::sync::Arc;

use tokio::time::timeout_at;

use super::Agent;
use crate::deploys::Prepared;
use crate::desired::{ChangeScope, Effect, Message, Run};
use crate::exchange::operator_settings::writable_store;
use crate::graph_file::read::FileChange;
use crate::graph_file::{AfterRead, Loaded, log_failed_reload, warn_each};
use crate::state_files;
use quorate_base::events::Cause;
use quorate_engine::scheduler::Event;

/// Work that is done once after the last effect, however many effects have asked for it.
#[derive(Default)]
struct DeferredWork {
    /// Puppet must compile its catalog again, because the collected exports have changed.
    needs_new_catalog: bool,
    /// The site may have been expanded again, and may read other files and values.
    has_expanded: bool,
}

impl Agent {
    /// Carries out all effects of the inputs so far.
    pub(super) async fn apply_desired(&mut self) {
        self.update_withdrawn_exports();
        if !self.desired.has_work() {
            return;
        }
        if self.desired.has_long_work() {
            // This thread will be busy, so other threads must run the waiting resources.
            self.executor.runs.hand_over();
        }

        let start = self.executor.clock.start;
        let mut deferred = DeferredWork::default();
        while let Some(effect) = self.desired.next_effect(start.elapsed(), &self.executor.engine) {
            // An export with `export: true` is delayed until its resource starts to run, and the
            // effect may start that resource.
            self.executor.set_tracks_starts(self.desired.has_delayed_exports());
            self.carry_out_effect(effect, &mut deferred).await;
        }
        self.executor.set_tracks_starts(self.desired.has_delayed_exports());

        if deferred.needs_new_catalog {
            self.compile_catalog_again().await;
        }
        if deferred.has_expanded {
            self.forget_removed_value_senders();
            self.watch_site_files().await;
        }
    }

    /// A label or an export can make a rejected site acceptable. The changes that follow still
    /// belong to that site, and so must take their turn in a rolling restart.
    fn note_new_site(&mut self) {
        let cause = &mut self.executor.causes.input;
        if !matches!(*cause, Cause::Deploy | Cause::Edit | Cause::Start) {
            *cause = if self.deploys.is_some() { Cause::Deploy } else { Cause::Edit };
        }
    }

    /// Applies a deploy that has arrived from the store.
    pub(super) async fn apply_deploy(&mut self, prepared: Prepared) {
        if let Some(deploys) = &mut self.deploys
            && let Some(loaded) = deploys.begin_attempt(prepared)
        {
            let change = loaded.map(|(source, warnings)| FileChange::Whole(source, warnings));
            self.apply_source(change).await;
        }
    }

    /// Applies the result of reading the graph file.
    pub(super) async fn apply_graph_file(&mut self, loaded: Loaded) {
        // The toolkit can ask the agent to give up its graph file and to follow deploys instead.
        let handover = &mut self.graph_file.handover;
        let is_confirmed = handover.as_ref().is_some_and(|handover| handover.confirm());
        if is_confirmed && let Some(handover) = handover.take() {
            self.follow_deploys(handover);
            return;
        }

        self.apply_source(loaded).await;

        // Another edit, or a request to retry, may have arrived during the read.
        match self.graph_file.read.finish_read() {
            AfterRead::ReadAgain => self.graph_file.read_again(self.desired.source()),
            AfterRead::RetryFailed => self.feed(Event::RetryFailed).await,
            AfterRead::Nothing => {}
        }
    }

    async fn apply_source(&mut self, loaded: Loaded) {
        match loaded {
            Ok(change) => self.desired.offer_source(change),
            Err(refused) => self.desired.set_unreadable_source(refused),
        }
        self.apply_desired().await;
    }

    /// Applies the newest labels and export policy.
    pub(super) async fn apply_operator_settings(&mut self) {
        let settings = self.exchange.operator_settings.borrow_and_update().clone();
        let host = &self.settings.host;
        self.executor.surroundings.store = writable_store(&self.store, &settings, host);
        if settings.complete {
            self.executor.take_labels(&settings.labels(host)).await;
            self.publish_started_exports();
        }

        self.desired.set_operator_settings(settings);
        self.apply_newest_exports().await;
    }

    /// Applies the newest exports of all hosts.
    pub(super) async fn apply_newest_exports(&mut self) {
        self.desired.set_exports(self.exchange.take_exports());
        self.apply_desired().await;
    }

    async fn carry_out_effect(&mut self, effect: Effect, deferred: &mut DeferredWork) {
        match effect {
            Effect::FollowQueries(queries) => {
                self.live.start(&queries);
                self.live.keep_only(&queries);
                deferred.has_expanded = true;
            }
            Effect::AwaitAnswers(deadline) => {
                // After a timeout, the site is expanded with the answers that have arrived.
                let deadline = self.executor.clock.start + deadline;
                drop(timeout_at(deadline, self.live.all_answered()).await);
                self.desired.set_answers(self.live.take_answers());
            }
            Effect::Subscribe(interest) => {
                self.exchange.tasks.follower.interest.send_replace(Some(interest));
            }
            Effect::OfferToPuppet(worker, exports) => {
                deferred.needs_new_catalog |= worker.offer(exports);
            }
            Effect::Save(file, content) => {
                state_files::save(&self.state_dir, file, content, &mut self.desired).await;
            }
            Effect::Run(run) => self.run_graph(run).await,
            Effect::Publish(wanted) => {
                self.exchange.tasks.publish.send_replace(Some(wanted));
            }
            Effect::WholenessChecked { has_become_whole } => {
                self.update_wholeness(has_become_whole).await
            }
            Effect::NewSite => self.note_new_site(),
            Effect::Accepted => {
                self.graph_file.restart_read(self.desired.source());
                if let Some(deploys) = &mut self.deploys {
                    deploys.accept();
                }
            }
            Effect::Rejected(reason) => {
                if let Some(deploys) = &mut self.deploys {
                    deploys.reject(&reason);
                }
            }
            Effect::NoProgram => self.stop_unless_site_may_recover().await,
            Effect::Log(message) => self.log_message(message),
        }
    }

    /// Hands a graph to the executor, unless that graph is already running.
    async fn run_graph(&mut self, run: Run) {
        // An export with `while` is published only while its service is healthy, so the services
        // must know these exports before the graph runs.
        self.declare_health_gated_exports(&run);
        // The status reports the resources that leave the graph without an undo.
        self.record_abandoned_resources(&run);

        let has_removals = !run.removals.is_empty();
        self.executor.set_awaited_removals(run.removals);
        self.announce_missing_exports().await;
        self.executor.engine.place_rules(run.rules);

        let has_graph = self.executor.running.graph_number > 0;
        let may_change_local = matches!(run.scope, ChangeScope::AnyResource);
        if has_graph && Arc::ptr_eq(&run.graph, self.running_graph_without_undos()) {
            self.keep_running_graph(may_change_local).await;
            return;
        }

        // The values of encrypted exports must be known as secrets before a run can log them.
        if run.may_change_exports {
            self.register_collected_secrets();
            if may_change_local {
                self.register_exported_secrets();
            }
        }

        // Planning the undos reads the entire ledger, so skip it if possible. But the ledger must
        // see a removal, or it would later undo the removed resource too.
        if let ChangeScope::OnlyCollected(changed) = &run.scope
            && !has_removals
            && self.can_skip_undo_planning(&run.graph, changed)
        {
            self.run_without_undos(run.graph).await;
        } else {
            let has_same_resources = !run.may_change_paths;
            self.run_with_undos(run.graph, has_same_resources).await;
        }

        if run.may_change_paths {
            self.executor.rerun_path_dependents().await;
        }
        self.publish_started_exports();
    }

    /// Tells the executor and its engine whether the next graph may lack collected resources. A
    /// directory with `purge` must not delete their files, and the host must not converge yet.
    async fn announce_missing_exports(&mut self) {
        self.executor.surroundings.may_purge_old_files = self.desired.may_purge_old_files();
        self.report_outside_work().await;

        // This comes last, because the report is an event for the engine, which still has the old
        // graph. Any run that it starts must not take the old graph for whole.
        self.executor.surroundings.is_graph_whole = self.desired.is_whole();
    }

    /// Updates the services and collect rules, which can change while all resources stay the same.
    async fn keep_running_graph(&mut self, may_change_local: bool) {
        if may_change_local {
            self.declare_services(&self.executor.running.graph.clone());
        }
        // The engine adopts new rules with its next event. No new graph follows, so send it the
        // event of a timer.
        if self.executor.engine.has_new_rules() {
            self.feed(Event::Due).await;
        }
    }

    /// Tells the executor whether the graph is whole, and does the work that has waited for that.
    async fn update_wholeness(&mut self, has_become_whole: bool) {
        let is_whole = self.desired.is_whole();
        self.executor.surroundings.is_graph_whole = is_whole;

        // The previous agent may have saved a pending refresh, such as a service's restart, for a
        // resource that is still missing. So drop those only if the graph is whole and up to date.
        let runs_newest = self.executor.running.graph_number > 0 && self.desired.error().is_none();
        if is_whole && runs_newest && self.shutdown.is_running() {
            self.executor.engine.drop_inherited_refreshes();
            self.executor.prune_refreshes();
        }

        if has_become_whole {
            self.executor.rerun_path_dependents().await;
            self.publish_started_exports();
        }
    }

    /// Handles a site that has had errors in every expansion for this host, so that nothing runs.
    async fn stop_unless_site_may_recover(&mut self) {
        // A host in a cluster stays in it, and can still get other labels or live values.
        let may_recover = self.settings.cluster.is_some() || self.live.is_used();
        if !may_recover || self.exits_when_converged() {
            self.stop_with_failure().await;
        }
    }

    fn log_message(&self, message: Message) {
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
