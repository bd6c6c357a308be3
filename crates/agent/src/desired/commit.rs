//! Works through the tasks that new inputs have scheduled, and turns them into effects.
//!
//! A task that may change the graph asks [`super::prepare`] for a candidate. If there is one, this
//! file *commits* it: the candidate becomes the active version, and the effects that follow are
//! queued in the order in which the caller must carry them out. Otherwise the old graph keeps
//! running.
//!
//! An mcl role asks for live values with *queries*, and has no result until their *answers* arrive.
//! A graph is *whole* once it has all collected exports. To *amend* a graph is to replace a few of
//! its resources, which is much cheaper than planning it from scratch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::prepare::{Amendment, Candidate, Change, GraphChange, Obstacle, Omissions, prepare};
use super::{ChangeScope, Desired, Effect, Message, Newest, Run, Task};
use crate::graph_file::read::{FileRefused, ParsedFile};
use crate::puppet::exports_for;
use quorate_engine::graph::catalog;
use quorate_engine::scheduler::Engine;
use quorate_exchange::desired::Plan;
use quorate_kinds::builtin::puppet::Exports;
use quorate_kinds::names::PUPPET;
use quorate_site::expand::OUTPUT;
use quorate_template::CollectRule;

/// How long the agent waits for the first answers to the queries of a role that has no result yet.
/// Nearly all answers take milliseconds, so the wait avoids a graph in which the role only waits.
const FIRST_ANSWERS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the old graph runs while a new version of a role waits for answers. The answers may
/// need the new version's other roles, so the wait must end.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);

impl Desired {
    /// Returns the next effect to carry out. After each input, call this until it returns `None`.
    pub fn next_effect(&mut self, now: Duration, engine: &Engine) -> Option<Effect> {
        self.inputs.now = now;

        // A task starts only after all earlier effects, because those may bring new inputs.
        while self.effects.is_empty() {
            let Some(task) = self.tasks.pop_first() else {
                // All work is done, so the next input may wait for first answers again.
                self.inputs.answers_deadline = None;
                break;
            };
            if matches!(task, Task::Plan | Task::UpdateReport) {
                self.completeness.update_settling_time(&self.inputs);
            }
            match task {
                Task::TryNewest => self.try_newest(),
                Task::Expand | Task::Plan => self.update_active(task),
                Task::Publish => self.publish(engine),
                Task::UpdateReport => self.update_report(),
            }
        }
        self.effects.pop_front()
    }

    /// Tries to replace the active version with the newest file or deploy.
    fn try_newest(&mut self) {
        let (Newest::Pending { source, .. } | Newest::Rejected { source, .. }) = &self.newest
        else {
            return;
        };
        let source = source.clone();
        let deadline = self.reload_deadline().unwrap_or(self.inputs.now + RELOAD_TIMEOUT);

        match prepare(&self.active, Change::Source { source: &source, deadline }, &self.inputs) {
            Ok(candidate) => {
                self.log(Message::Loading(candidate.version.source.program.name.clone()));
                self.accept_newest();
                // The candidate was just expanded with the current inputs.
                self.tasks.remove(&Task::Expand);
                self.effects.push_back(Effect::NewSite);
                self.commit(candidate);
                self.effects.push_back(Effect::Accepted);
            }
            // `set_operator_settings` schedules another attempt when the labels arrive.
            Err(Obstacle::NeedsLabels) => {}
            Err(Obstacle::NeedsFirstAnswers(asking)) => {
                self.await_first_answers(&asking, Task::TryNewest);
                return;
            }
            Err(Obstacle::WouldInterrupt(source)) => {
                self.newest = Newest::Pending { source, deadline: Some(deadline) };
            }
            Err(Obstacle::Rejected { refused, graph }) => {
                // Announce only the first attempt. A retry counts as a change only if it succeeds.
                if let Some(graph) = graph
                    && self.pending().is_some()
                {
                    self.log(Message::Loading(graph));
                }
                self.log_error_once(&refused);
                self.effects.push_back(Effect::Rejected(refused.summary.clone()));
                self.newest = Newest::Rejected { source, error: refused.summary };
            }
        }
        self.update_followed_queries();
    }

    /// Records that the newest file or deploy is the active version.
    pub(super) fn accept_newest(&mut self) {
        self.newest = Newest::Active;
        self.last_logged_error = None;
        self.completeness.restart_settling_time();
    }

    /// Expands or plans the active version again, with the current inputs.
    fn update_active(&mut self, task: Task) {
        // A failed candidate was dropped together with its expansion, which must be repeated.
        let has_failed = self.active_error.is_some();
        let is_site = self.source().site.is_some();
        let needs_expansion = is_site && (task == Task::Expand || has_failed);
        let change = if needs_expansion {
            Change::Values { needs_plan: has_failed, may_amend: !has_failed && self.is_whole() }
        } else if task == Task::Plan && !self.lacks_program() {
            Change::Exports
        } else {
            return;
        };

        match prepare(&self.active, change, &self.inputs) {
            Ok(candidate) => self.commit(candidate),
            Err(Obstacle::NeedsLabels | Obstacle::WouldInterrupt(_)) => return,
            Err(Obstacle::NeedsFirstAnswers(asking)) => {
                self.await_first_answers(&asking, task);
                return;
            }
            Err(Obstacle::Rejected { refused, .. }) => {
                // Each new input causes a retry, so log only an error that has changed.
                if self.active_error.as_ref() != Some(&refused.summary) {
                    self.log(Message::Findings(refused.report));
                }
                self.active_error = Some(refused.summary);
            }
        }
        if needs_expansion {
            self.update_followed_queries();
        }
    }

    /// Makes a candidate the active version. Nothing here can fail.
    fn commit(&mut self, Candidate { version, graph }: Candidate) {
        let old_source = std::mem::replace(&mut self.active, version).source;
        self.log(Message::Findings(self.source().findings_since(&old_source)));

        // If the new version does not use Puppet, release a compilation that waits for exports.
        if let Some(puppet) = &old_source.puppet
            && self.source().puppet.is_none()
        {
            let no_exports = Some(Exports::default());
            self.effects.push_back(Effect::OfferToPuppet(puppet.worker().clone(), no_exports));
        }

        match graph {
            GraphChange::None if self.source().is_unexpanded() => {
                self.effects.push_back(Effect::NoProgram);
            }
            GraphChange::None => {}
            GraphChange::Amended(amendment) => self.run_amended(amendment),
            GraphChange::Planned(plan) => self.run_planned(*plan),
        }
    }

    /// Queues the effects of a graph in which only the fields of local resources have changed.
    fn run_amended(&mut self, Amendment { vertices, changes_exports }: Amendment) {
        self.active.planner.amend(vertices);
        if changes_exports {
            self.schedule_publication();
        }
        self.effects.push_back(Effect::Run(Run {
            graph: self.planner().graph().clone(),
            rules: Vec::new(),
            scope: ChangeScope::AnyResource,
            removals: BTreeSet::new(),
            may_change_paths: false,
            may_change_exports: changes_exports,
        }));
    }

    /// Queues the effects of a newly planned graph.
    fn run_planned(&mut self, plan: Plan) {
        let amended_ids = plan.amendment.iter().map(|vertex| vertex.id.clone()).collect();
        let plan = self.active.planner.finish(plan);

        self.active_error = None;
        self.active.omissions = Some(Omissions {
            messages: plan.messages,
            problems: plan.problems,
            prevents_purge: !plan.is_whole,
        });
        for note in plan.notes {
            self.log(Message::OmittedEdge(note));
        }
        self.tasks.remove(&Task::Plan);
        self.tasks.insert(Task::UpdateReport);

        // An amended plan changes only collected resources, so the outputs, the rules and the
        // exports of this host stay the same.
        if !plan.is_amended {
            self.forget_undeclared_outputs();
            self.subscribe(self.program().collect.clone());
            self.schedule_publication();
        }
        self.offer_exports_to_puppet();
        self.completeness.update_settling_time(&self.inputs);
        self.check_wholeness();

        // Save before running. After a crash, the saved state must not be older than the files of
        // this host. It consists of the changes that `expect` holds back (the guards), the rules
        // that have had their first result, and the pending removals.
        let planner = &mut self.active.planner;
        if self.active.source.is_whole() {
            planner.first_results().complete();
        }
        let first_results = planner.first_results().clone();
        let collected = planner.collected();
        self.effects.extend(self.memory.update(
            plan.guards,
            first_results,
            plan.pending_removals,
            collected,
            &self.inputs,
        ));

        let scope = if plan.is_amended {
            ChangeScope::OnlyCollected(amended_ids)
        } else {
            ChangeScope::AnyResource
        };
        let withdrawn = collected.iter().filter(|resource| resource.gone);
        self.effects.push_back(Effect::Run(Run {
            graph: plan.graph,
            rules: plan.rules,
            scope,
            removals: withdrawn.map(|resource| resource.id.clone()).collect(),
            may_change_paths: !plan.is_amended,
            may_change_exports: true,
        }));
    }

    /// Drops the values of the outputs that have left the program.
    fn forget_undeclared_outputs(&mut self) {
        let outputs = &mut self.inputs.outputs;
        if outputs.is_empty() {
            return;
        }
        let resources = self.active.source.program.resources.iter().map(|spec| &spec.id);
        let declared = resources.filter(|id| id.kind() == OUTPUT);
        *outputs = declared.filter_map(|id| outputs.remove_entry(id)).collect();
        self.inputs.private_outputs.retain(|id| outputs.contains_key(id));
    }

    /// Gives Puppet's compiler the collected exports, or makes it wait for them. Without them, the
    /// first catalog after a restart would remove all backends from a load balancer.
    fn offer_exports_to_puppet(&mut self) {
        let Some(puppet) = &self.active.source.puppet else { return };
        let planner = &self.active.planner;
        let collected = planner.collected();

        // The rules can require a minimum number of exports, with `expect.min`.
        let count = collected.iter().filter(|resource| resource.id.kind() == PUPPET).count();
        let has_expected = count >= catalog::expected(&puppet.result) && !planner.is_waiting();
        let are_enough = has_expected && self.inputs.operator_settings.policy.judge().is_ok();
        // Only the first catalog waits until there are enough exports.
        let are_known = !planner.is_unread() && (are_enough || puppet.catalog.is_some());

        let exports = if are_known || !catalog::has_puppet_collector(&puppet.result) {
            Some(exports_for(&self.inputs.me.host, collected))
        } else {
            None
        };
        self.effects.push_back(Effect::OfferToPuppet(puppet.worker().clone(), exports));
    }

    /// Starts the queries of the site `asking`, and repeats `task` once they have been answered.
    fn await_first_answers(&mut self, asking: &ParsedFile, task: Task) {
        // The candidate may still fail, so no query of the active version stops.
        let old_kinds = self.inputs.queried_export_kinds();
        self.inputs.queries.extend(asking.queries());
        let mut rules = self.program().collect.clone();
        rules.extend_from_slice(&asking.program.collect);
        self.announce_queries(&old_kinds, rules);

        // Answers can lead to further queries. All those rounds share one deadline.
        let timeout = self.inputs.now + FIRST_ANSWERS_TIMEOUT;
        let deadline = *self.inputs.answers_deadline.get_or_insert(timeout);
        self.effects.push_back(Effect::AwaitAnswers(deadline));
        self.tasks.insert(task);
    }

    /// Follows exactly the queries of the active and the pending version.
    pub(super) fn update_followed_queries(&mut self) {
        let mut queries = self.source().queries();
        if let Some(pending) = self.pending() {
            queries.extend(pending.queries());
        }

        // Check first, because `make_mut` copies the answers if they are shared.
        if self.inputs.answers.keys().any(|query| !queries.contains_key(query)) {
            let answers = Arc::make_mut(&mut self.inputs.answers);
            answers.retain(|query, _| queries.contains_key(query));
        }

        let old_kinds = self.inputs.queried_export_kinds();
        self.inputs.queries = queries;
        self.announce_queries(&old_kinds, self.program().collect.clone());
    }

    /// Tells the caller which queries to follow. A query can list the exports of a kind, so the
    /// subscription changes too if the listed kinds differ from `old_kinds`.
    fn announce_queries(&mut self, old_kinds: &[&str], rules: Vec<CollectRule>) {
        self.effects.push_back(Effect::FollowQueries(self.inputs.queries.clone()));
        if self.inputs.queried_export_kinds() != old_kinds {
            self.subscribe(rules);
        }
    }

    /// Follows the exports that these rules and the queries need.
    pub(super) fn subscribe(&mut self, rules: Vec<CollectRule>) {
        let interest = self.inputs.interest(rules);
        if self.interest.as_ref() != Some(&interest) {
            self.interest = Some(interest.clone());
            self.effects.push_back(Effect::Subscribe(interest));
        }
    }

    pub(super) fn log(&mut self, message: Message) {
        self.effects.push_back(Effect::Log(message));
    }

    /// Logs an error, unless it was the last one logged. Returns whether it was new.
    pub(super) fn log_error_once(&mut self, refused: &FileRefused) -> bool {
        let is_new = self.last_logged_error.as_ref() != Some(&refused.summary);
        if is_new {
            self.last_logged_error = Some(refused.summary.clone());
            self.log(Message::Findings(refused.report.clone()));
        }
        is_new
    }
}
