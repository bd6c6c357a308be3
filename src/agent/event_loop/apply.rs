//! Updates the running graph when an input changes. The inputs are the graph file, the exports of
//! all hosts, and the labels and policy that an operator sets.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use super::Agent;
use crate::agent::deploys::Prepared;
use crate::agent::desired::{collected_before, removals_file};
use crate::agent::exchange::site::{depends_on_labels, writable_store};
use crate::agent::exchange::{Exchange, ExportsView};
use crate::agent::graph_file::read::FileChange;
use crate::agent::graph_file::{AfterRead, Before, Change, GraphFile, Loaded, warn_each};
use crate::protocol::status::StoreState;
use quorate_base::diag::Diagnostic;
use quorate_exchange::desired::own_exports::OwnExport;
use quorate_exchange::desired::{self, Input, Plan};
use quorate_exchange::exchange::collector::{KnownExports, Problems};
use quorate_resources::engine::{Event, State};
use quorate_resources::graph::{Collected, Graph, Program};
use quorate_site::yaml::Edit;

impl Agent {
    /// Compiles the program (the parsed graph file) together with the exports of other hosts, and
    /// runs the resulting graph. If the program does not compile, it is rejected, and the previous
    /// graph keeps running.
    pub(super) async fn apply_desired(&mut self) {
        if self.is_undecided() {
            return;
        }
        match self.compile().await {
            Err(findings) => self.refuse(&findings),
            // The newest graph file was rejected, so this compilation used the previous version.
            // The newest file is still invalid, so keep its error.
            Ok(()) if self.graph_file.is_reverted => {}
            Ok(()) => {
                if self.graph_file.refused_with.take().is_some() {
                    self.graph_file.error = None;
                }
            }
        }
    }

    /// Whether this host still has to learn which deploy it runs, or to expand its site. Until
    /// then, the list of exports is empty and must not be published. Publishing an empty list would
    /// withdraw all exports that the agent published before its restart.
    pub(super) fn is_undecided(&self) -> bool {
        let is_undecided = self.deploys.as_ref().is_some_and(|deploys| deploys.is_undecided);
        let is_undecided = is_undecided || self.graph_file.source.is_unexpanded();
        is_undecided && self.executor.running.generation == 0
    }

    /// Applies a deploy. If the deploy is invalid, the previous deploy stays active. In that case,
    /// the agent keeps updating the previous deploy's graph whenever other hosts change their
    /// exports.
    pub(super) async fn take_deploy(&mut self, prepared: Prepared) {
        let Some(deploys) = &mut self.deploys else { return };
        let Some(loaded) = deploys.tries(prepared) else { return };
        // Forget any deploy that was rejected earlier. Otherwise, the agent would retry the
        // rejected deploy, and a successful retry would replace the new deploy.
        self.graph_file.forget_rejected();
        self.graph_file.waits_until = None;
        match loaded {
            Ok((source, warnings)) => {
                warn_each(&warnings);
                self.graph_file.candidate = Some(source.clone());
                self.take_change(Change::Whole(source)).await;
            }
            Err(refused) => {
                warn_each(&refused.report);
                self.graph_file.error = Some(refused.summary);
                self.end_old_queries();
            }
        }
        self.settle_deploy();
    }

    fn settle_deploy(&mut self) {
        let Some(deploys) = &mut self.deploys else { return };
        let GraphFile { source, error, candidate, .. } = &mut self.graph_file;
        deploys.settle(source.deploy.as_ref(), error.as_deref());
        if error.is_none() {
            *candidate = None;
        }
    }

    /// Compiles the parsed graph file and the known exports into a graph, and runs that graph. The
    /// error says why the file does not compile.
    async fn compile(&mut self) -> Result<(), Vec<Diagnostic>> {
        self.splice_catalog();
        let is_new = !self.desired.planner.is_of(self.graph_file.program(), &self.exchange.me);
        if is_new {
            // Watch the store for exports that match the collect rules of the new program.
            self.exchange.follow(self.graph_file.program());
        }
        let view = self.exchange.known_exports();
        let known = self.note_completeness(&view);
        if is_new {
            // A full compilation will keep this thread busy. Let other threads run the resources
            // that are waiting in the queue.
            self.executor.runs.hand_over();
        }
        let (exports, overrides) = (&view.exports, &self.settings.everywhere());
        let (program, Exchange { me, site, .. }) = (self.graph_file.program(), &self.exchange);
        let input = Input { program, me, site, exports, known, overrides };
        let mut own_exports = self.desired.own_exports.clone();
        if is_new && !self.settings.noop {
            own_exports.declare(program, me);
        }
        let mut awaited = own_exports.awaited(exports);
        awaited.extend(view.awaited.iter().cloned());
        self.desired.planner.set_awaited(awaited);
        let plan = self.desired.planner.step(self.executor.clock.start.elapsed(), input)?;
        self.desired.own_exports = own_exports;

        let is_due = self.offer_exports(known.once);
        self.run_plan(&view, plan).await;
        if is_due {
            self.compile_catalog_again().await;
        }
        Ok(())
    }

    /// Runs the compiled graph in `plan`, unless that graph is already running. `view` holds the
    /// exports that the graph was compiled from.
    async fn run_plan(&mut self, view: &ExportsView, plan: Plan) {
        let Plan {
            graph,
            is_whole,
            is_amended,
            messages,
            problems,
            notes,
            pending_removals,
            guards,
        } = plan;
        for note in &notes {
            tracing::debug!("{note}");
        }
        if !self.settings.noop && self.store.leases_expire() {
            self.desired.guards.keep(guards).await;
        }
        self.note_collected(view, messages, problems, pending_removals).await;
        // Let the engine know whether exports are still missing, so that it does not report
        // convergence too early.
        self.report_completeness().await;
        if !is_amended {
            // Some exports are not published until their resource starts to run on this host. The
            // exports that are still waiting come from the old graph, so forget them. Otherwise, a
            // run in the new graph could publish the old version of an export. For example, the new
            // graph may encrypt a secret. Publishing the old version could then leak that secret in
            // plain text.
            self.exchange.forget_awaited();
        }
        let completed = self.completes(view, !is_whole);
        let differs =
            self.executor.running.generation == 0 || !Arc::ptr_eq(&graph, self.base_graph());
        if differs {
            self.run_graph(graph).await;
        }
        if is_amended {
            return self.completed(completed).await;
        }
        if differs {
            self.executor.managed_paths_changed().await;
            self.publish_turns();
        }
        self.publish_own();
        // A host can collect its own exports. The graph is then incomplete until the host has read
        // those exports back from the store. The call to `publish_own` above may have added
        // exports, so check again whether the graph is complete.
        let completed = self.completes(view, !is_whole) || completed;
        self.completed(completed).await;
    }

    async fn run_graph(&mut self, graph: Arc<Graph>) {
        self.keep_sealed_values();
        self.run_with_undos(graph).await;
        if self.desired.completeness.is_lacking {
            self.desired.completeness.has_waiting_purge = self.executor.depends_on_managed_paths();
        }
        self.publish_turns();
    }

    fn refuse(&mut self, findings: &[Diagnostic]) {
        let digest = self.exchange.tasks.exports.borrow().digest.clone();
        self.graph_file.refuse(findings, digest);
    }

    /// Handles the result of reading the graph file.
    pub(super) async fn take_file(&mut self, loaded: Loaded) {
        let failing = self.graph_file.error.is_some();
        self.graph_file.waiting = None;
        self.graph_file.waits_until = None;
        match loaded {
            Ok(FileChange::Same) if !failing => {}
            Ok(FileChange::Same) => self.take_change(Change::None).await,
            Ok(FileChange::Edited(edit, text)) if !failing => self.take_edit(edit, text).await,
            Ok(FileChange::Edited(edit, text)) => self.take_change(Change::Edit(edit, text)).await,
            Ok(FileChange::Whole(new, warnings)) => {
                warn_each(&warnings);
                self.take_change(Change::Whole(new)).await;
            }
            Err(refused) => self.graph_file.refuse_text(refused),
        }
        self.end_old_queries();
        self.settle_deploy();
        match self.graph_file.read_ended() {
            AfterRead::ReadAgain => self.graph_file.read_again(),
            AfterRead::Revive => self.feed(Event::Revive).await,
            AfterRead::Nothing => {}
        }
        self.watch_site_files().await;
    }

    /// Applies a changed graph file. If the agent cannot build a graph from the file, the previous
    /// version stays active. That version still collects the latest exports of other hosts.
    async fn take_change(&mut self, change: Change) {
        let change = match change {
            Change::Whole(new) if new.site.is_some() && !self.exchange.site.complete => {
                return self.graph_file.waiting = Some(new);
            }
            Change::None if self.graph_file.source.is_unexpanded() => {
                return self.graph_file.error = None;
            }
            change => change,
        };
        let rules = self.graph_file.program().collect.clone();
        let was_planned = self.desired.planner.is_of(self.graph_file.program(), &self.exchange.me);
        let before = self.graph_file.apply(change);
        let (outputs, remembered) = (self.graph_file.outputs.clone(), self.desired.planner.clone());
        let expanded = self.expand().await.map(drop);
        if let Some(Before::Source(old)) = &before
            && self.postpones(old)
        {
            self.graph_file.outputs = outputs;
            return self.end_old_queries();
        }
        // The agent tries a rejected file again whenever the exports or labels change. Such a retry
        // is logged as a change only if the file now compiles.
        let retry = self.graph_file.take_retry();
        let taken = self.desired.completeness.taken.replace(Instant::now());
        if !retry && expanded.is_ok() {
            self.graph_file.log_change();
        }
        let failing = self.graph_file.error.take();
        // `compile` subscribes to the exports that match the new collect rules. It would do so even
        // for an invalid file. So if the rules have changed, validate the file first.
        let same_rules = self.graph_file.program().collect == rules;
        let tried = expanded.and_then(|()| if same_rules { Ok(()) } else { self.try_out() });
        let compiled = match tried {
            Ok(()) => self.compile().await,
            refused => refused,
        };
        let Err(findings) = compiled else {
            if retry {
                self.graph_file.log_change();
            }
            return self.end_old_queries();
        };
        if retry {
            self.desired.completeness.taken = taken;
        }
        // The failed compilation may have taken new exports from this watch channel without
        // applying them. Mark the channel as changed, so that the agent reads those exports again
        // later.
        self.exchange.tasks.exports.mark_changed();
        self.graph_file.error = failing;
        self.refuse(&findings);
        if self.graph_file.revert(before) {
            (self.desired.planner, self.graph_file.outputs) = (remembered, outputs);
            if was_planned {
                // The planner recognizes a program by its memory address. `revert` may have parsed
                // the old file again, into a `Program` at a new address. Give the planner that
                // address, so that the restored program does not look like a change.
                self.desired.planner.is_now(self.graph_file.program());
            }
            self.note_certainty();
        }
        self.live.offer_again();
        self.end_old_queries();
    }

    /// Tries the site that waits, if there is one.
    pub(super) async fn take_waiting(&mut self) {
        if let Some(waiting) = self.graph_file.waiting.take() {
            self.take_change(Change::Whole(waiting)).await;
            self.settle_deploy();
        }
    }

    /// Checks whether the program compiles, without changing any state.
    fn try_out(&self) -> Result<(), Vec<Diagnostic>> {
        let (view, overrides) = (self.exchange.tasks.exports.borrow(), &self.settings.everywhere());
        let (program, Exchange { me, site, .. }) = (self.graph_file.program(), &self.exchange);
        // The file may have new collect rules, and this host has not subscribed to their exports
        // yet. So compile with the assumption that some exports are missing.
        let (exports, known) = (&view.exports, KnownExports::default());
        let input = Input { program, me, site, exports, known, overrides };
        self.desired.planner.clone().step(self.executor.clock.start.elapsed(), input).map(drop)
    }

    /// Applies an edit of the graph file. Compiles only the edited resources if the rest of the
    /// graph is unaffected.
    async fn take_edit(&mut self, edit: Edit, text: String) {
        let everywhere = self.settings.everywhere();
        // A file with collect rules needs a full compilation, because the rules compare the
        // collected exports with all resources of the file.
        let alone = self.graph_file.program().collect.is_empty();
        let amended = (alone && edit.in_place)
            .then(|| self.desired.planner.amend(&edit.resources, &everywhere))
            .flatten();
        let Some(graph) = amended else {
            return self.take_change(Change::Edit(edit, text)).await;
        };
        self.graph_file.apply(Change::Edit(edit, text));
        self.graph_file.log_change();
        self.run_amended(graph).await;
    }

    /// Applies a new expansion. Compiles only the resources that differ from those of `old`, if the
    /// rest of the graph is unaffected.
    pub(super) async fn take_expansion(&mut self, old: &Program) {
        let GraphFile { source, refused_with, .. } = &self.graph_file;
        let runs_old = refused_with.is_none()
            && source.puppet.is_none()
            && !self.desired.completeness.is_lacking;
        let changed = source.program.edited_since(old).filter(|_| runs_old && source.is_whole());
        match changed.and_then(|it| self.desired.planner.amend(&it, &self.settings.everywhere())) {
            Some(graph) => self.run_amended(graph).await,
            None => self.apply_desired().await,
        }
    }

    async fn run_amended(&mut self, graph: Arc<Graph>) {
        self.report_completeness().await;
        self.exchange.forget_awaited();
        if !Arc::ptr_eq(&graph, self.base_graph()) {
            self.run_graph(graph).await;
        }
        self.publish_own();
    }

    /// Updates the graph after the exports of any host have changed.
    pub(super) async fn exports_changed(&mut self) {
        let digest = self.exchange.tasks.exports.borrow().digest.clone();
        self.graph_file.retry_with(&digest);
        if !self.graph_file.program().collect.is_empty() {
            return self.apply_desired().await;
        }
        let view = self.exchange.known_exports();
        self.note_completeness(&view);
        let completed = self.completes(&view, false);
        (self.desired.store_state, self.desired.exports_digest) = (view.state, view.digest);
        self.completed(completed).await;
    }

    /// Updates the graph and this host's exports after host labels or the policy have changed.
    pub(super) async fn site_changed(&mut self) {
        let relabelled = self.exchange.take_site();
        let (site, host) = (&self.exchange.site, &self.settings.host);
        self.executor.surroundings.store = writable_store(&self.store, site, host);
        if self.exchange.site.complete {
            let labels = self.exchange.me.labels.clone();
            self.executor.take_labels(&labels).await;
            self.publish_turns();
        }
        self.graph_file.retry();
        self.take_waiting().await;
        let is_due = relabelled || self.graph_file.source.is_unexpanded();
        let is_expanded = is_due && self.expand_again().await;
        let program = self.graph_file.program();
        let reads_labels = || self.graph_file.source.puppet.is_some() || depends_on_labels(program);
        if is_expanded || !program.collect.is_empty() || (relabelled && reads_labels()) {
            return self.apply_desired().await;
        }
        // Publish this host's list of exports even if it is empty. The store may still hold exports
        // from before a restart of the agent, and an empty list withdraws them.
        self.publish_own();
        self.exports_changed().await;
    }

    /// Publishes the resources that this host exports according to its graph file.
    fn publish_own(&mut self) {
        if self.is_undecided() {
            return;
        }
        let Exchange { me, site, .. } = &self.exchange;
        let own = desired::exports(self.graph_file.program(), me, &site.policy);
        for resource in self.graph_file.program().resources.iter().take_while(|_| !own.is_empty()) {
            if let Some(warning) = resource.export_surprises(me).first() {
                self.executor.notes.warn(&resource.id, warning);
            }
        }
        let engine = &self.executor.engine;
        self.exchange
            .publish(own, self.graph_file.source.lacks_a_result(), |id| engine.was_run(id));
        self.executor.report_turns(self.exchange.awaited() > 0);
        self.exchange.follow(self.graph_file.program());
    }

    /// Remembers which resources this host has collected. Also logs the entries of `messages` that
    /// are new.
    async fn note_collected(
        &mut self,
        view: &ExportsView,
        mut messages: Vec<String>,
        mut problems: Problems,
        pending_removals: Vec<Collected>,
    ) {
        if !self.graph_file.program().collect.is_empty() {
            for failure in view.unsaved.iter().chain(&self.desired.guards.failure) {
                messages.push(failure.clone());
                problems.count += 1;
            }
        }
        for message in messages.iter().filter(|one| !self.desired.messages.contains(one)) {
            tracing::warn!("{message}");
        }
        let (host, noop) = (&self.settings.host, self.settings.noop);
        let desired = &mut self.desired;
        let (before, collected) = (&mut desired.collected_before, desired.planner.collected());
        collected_before::note(before, collected, host, &self.state_dir, noop).await;
        let gone = collected.iter().filter(|one| one.gone).map(|one| one.id.clone());
        self.executor.report_removals(gone.collect::<BTreeSet<_>>());
        desired.problems = problems;
        desired.messages = messages;
        (desired.store_state, desired.exports_digest) = (view.state, view.digest.clone());
        if !noop && self.store.leases_expire() {
            let kept = &mut desired.pending_removals;
            removals_file::keep(kept, pending_removals, &self.state_dir).await;
        }
        self.note_certainty();
    }

    /// Decides whether `purge` can safely remove every file that is not in the graph, and stores
    /// the result in `is_graph_sure`.
    fn note_certainty(&mut self) {
        let collects = !self.graph_file.program().collect.is_empty();
        let sure = self.desired.collected_before.is_sure(collects);
        self.executor.surroundings.is_graph_sure = sure;
    }

    /// Returns whether this host knows all exports that its collect rules could match.
    fn note_completeness(&mut self, view: &ExportsView) -> KnownExports {
        let clock = self.executor.clock;
        let completeness = &mut self.desired.completeness;
        completeness.look(view, clock.start);
        let now = view.state == StoreState::Live && self.exchange.hears(view);
        let interest = self.exchange.tasks.follower.interest.borrow();
        let once = view.state != StoreState::Syncing && view.covers(interest.as_ref());
        KnownExports { now, once }
    }

    /// Lets the rules with `gather` go on without the exports of this host that will not come.
    pub(super) async fn review_own_exports(&mut self) {
        let Agent { desired, exchange, executor, graph_file, .. } = self;
        let will_not_come = |own: &OwnExport| {
            let engine = &executor.engine;
            let is_stuck = engine.is_quiescent() && graph_file.awaited().next().is_none();
            let state = engine.state_of(&own.resource);
            let has_failed = is_stuck || matches!(state, Some(State::Failed | State::Blocked));
            exchange.has_refused(own) || (exchange.delays(own) && has_failed)
        };
        if desired.own_exports.excuse(will_not_come) {
            self.apply_desired().await;
        }
    }

    /// Checks whether the graph is complete, and stores the result. Returns true if the graph has
    /// just become complete.
    ///
    /// The graph is complete when it includes every export that matches a collect rule. Resources
    /// with `purge` wait for a complete graph.
    fn completes(&mut self, view: &ExportsView, withheld: bool) -> bool {
        let program = self.graph_file.program();
        let completeness = &mut self.desired.completeness;
        let whole = match program.collect.is_empty() {
            true => self.exchange.knows_site_for(program),
            false => {
                let interest = self.exchange.tasks.follower.interest.borrow();
                let hears_itself = || self.exchange.hears_itself(view, program);
                !withheld && completeness.is_whole(view, interest.as_ref(), hears_itself)
            }
        };
        let whole = whole && self.graph_file.source.is_whole();
        let lacked = std::mem::replace(&mut completeness.is_lacking, !whole);
        if !whole && !lacked {
            completeness.has_waiting_purge = self.executor.depends_on_managed_paths();
        }
        self.executor.surroundings.is_graph_whole = whole;
        lacked && whole
    }

    /// Reruns the resources that use `purge`, if the graph has just become complete. The graph is
    /// complete when it includes every export that matches a collect rule.
    ///
    /// The parameter `just_now` must be the result of [`Self::completes`]. Call this method only
    /// after the engine has received the graph.
    async fn completed(&mut self, just_now: bool) {
        let runs = self.executor.running.generation > 0 && self.graph_file.error.is_none();
        if !self.desired.completeness.is_lacking && runs && self.shutdown.is_running() {
            self.executor.engine.drop_inherited_refreshes();
            self.executor.prune_refreshes();
        }
        if just_now {
            self.executor.managed_paths_changed().await;
            self.publish_turns();
        }
    }
}
