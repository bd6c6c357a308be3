//! Works through the tasks: commits each candidate, and lists its effects in their order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::prepare::{Amendment, Candidate, Change, GraphChange, Obstacle, Omissions, prepare};
use super::{Desired, Effect, Message, Newest, Run, Task};
use crate::graph_file::read::{FileRefused, ParsedFile};
use crate::puppet::exports_for;
use quorate_engine::graph::catalog;
use quorate_engine::scheduler::Engine;
use quorate_exchange::desired::Plan;
use quorate_kinds::builtin::puppet::Exports;
use quorate_kinds::names::PUPPET;
use quorate_site::expand::OUTPUT;
use quorate_template::CollectRule;

/// How long a role without a result holds up the agent, to get its first answers. Nearly all take
/// milliseconds, so no graph runs in which the role only waits.
const FIRST_ANSWERS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the old graph runs while a new version of a role waits for answers. The answers may
/// need the new version's other roles, so the wait must end.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);

impl Desired {
    /// Returns the next thing to do. After each input, call this until it returns `None`.
    pub fn next_effect(&mut self, now: Duration, engine: &Engine) -> Option<Effect> {
        self.inputs.now = now;
        while self.effects.is_empty() {
            let Some(task) = self.tasks.pop_first() else {
                self.inputs.answers_deadline = None;
                break;
            };
            if matches!(task, Task::Plan | Task::Review) {
                self.completeness.observe(&self.inputs);
            }
            match task {
                Task::TryNewest => self.try_newest(),
                Task::Expand | Task::Plan => self.update_active(task),
                Task::Publish => self.publish(engine),
                Task::Review => self.review(),
            }
        }
        self.effects.pop_front()
    }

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
                self.tasks.remove(&Task::Expand);
                self.commit(candidate);
                self.effects.push_back(Effect::Accepted);
            }
            Err(Obstacle::NeedsLabels) => {}
            Err(Obstacle::NeedsFirstAnswers(asking)) => {
                return self.await_answers(&asking, Task::TryNewest);
            }
            Err(Obstacle::WouldInterrupt(source)) => {
                self.newest = Newest::Pending { source, deadline: Some(deadline) };
            }
            Err(Obstacle::Rejected { refused, graph }) => {
                // A retry counts as a change only if it succeeds.
                if let (Some(graph), Some(_)) = (graph, self.pending()) {
                    self.log(Message::Loading(graph));
                }
                self.log_once(&refused);
                self.effects.push_back(Effect::Rejected(refused.summary.clone()));
                self.newest = Newest::Rejected { source, error: refused.summary };
            }
        }
        self.follow_queries(None);
    }

    pub(super) fn accept_newest(&mut self) {
        self.newest = Newest::Active;
        self.logged_error = None;
        self.completeness.restart_wait();
    }

    fn update_active(&mut self, task: Task) {
        // A failed candidate has taken its expansion with it.
        let has_failed = self.failure.is_some();
        let expands = self.source().site.is_some() && (task == Task::Expand || has_failed);
        let change = if expands {
            Change::Values { needs_plan: has_failed, may_amend: !has_failed && self.is_whole() }
        } else if task == Task::Plan && !self.lacks_program() {
            Change::Exports
        } else {
            return;
        };

        match prepare(&self.active, change, &self.inputs) {
            Ok(candidate) => self.commit(candidate),
            Err(Obstacle::NeedsLabels | Obstacle::WouldInterrupt(_)) => return,
            Err(Obstacle::NeedsFirstAnswers(asking)) => return self.await_answers(&asking, task),
            Err(Obstacle::Rejected { refused, .. }) => {
                if self.failure.as_ref() != Some(&refused.summary) {
                    self.log(Message::Findings(refused.report));
                }
                self.failure = Some(refused.summary);
            }
        }
        if expands {
            self.follow_queries(None);
        }
    }

    /// Makes a candidate the active version. Nothing here can fail.
    fn commit(&mut self, Candidate { version, graph }: Candidate) {
        let old = std::mem::replace(&mut self.active, version).source;
        self.log(Message::Findings(self.source().findings_since(&old)));
        if let (Some(spliced), None) = (&old.puppet, &self.source().puppet) {
            // A compilation that waits for exports must end.
            let none = Some(Exports::default());
            self.effects.push_back(Effect::OfferToPuppet(spliced.worker().clone(), none));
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

    fn run_amended(&mut self, Amendment { vertices, changes_exports }: Amendment) {
        self.active.planner.amend(vertices);
        if changes_exports {
            self.publish_after_run();
        }
        self.effects.push_back(Effect::Run(Run {
            graph: self.planner().graph().clone(),
            rules: Vec::new(),
            only_collected: None,
            removals: BTreeSet::new(),
            may_change_paths: false,
            may_change_exports: changes_exports,
        }));
    }

    fn run_planned(&mut self, plan: Plan) {
        let amended = plan.amendment.iter().map(|vertex| vertex.id.clone()).collect();
        let plan = self.active.planner.finish(plan);
        let Plan { graph, is_whole, is_amended, messages, problems, notes, .. } = plan;
        self.failure = None;
        self.active.omissions = Some(Omissions { messages, problems, prevents_purge: !is_whole });
        self.effects.extend(notes.into_iter().map(Message::OmittedEdge).map(Effect::Log));
        self.tasks.remove(&Task::Plan);
        self.tasks.insert(Task::Review);
        if !is_amended {
            self.forget_old_outputs();
            self.subscribe(self.program().collect.clone());
            self.publish_after_run();
        }
        self.offer_exports_to_puppet();
        self.completeness.observe(&self.inputs);
        self.check_wholeness();

        // After a crash, the saved state must not be older than the files of this host.
        if self.source().is_whole() {
            self.active.planner.first_results().complete();
        }
        let results = self.active.planner.first_results().clone();
        let collected = self.active.planner.collected();
        let saves = self.memory.update(
            plan.guards,
            results,
            plan.pending_removals,
            collected,
            &self.inputs,
        );
        self.effects.extend(saves);
        self.effects.push_back(Effect::Run(Run {
            graph,
            rules: plan.rules,
            only_collected: is_amended.then_some(amended),
            removals: collected.iter().filter(|it| it.gone).map(|it| it.id.clone()).collect(),
            may_change_paths: !is_amended,
            may_change_exports: true,
        }));
    }

    fn forget_old_outputs(&mut self) {
        let outputs = &mut self.inputs.outputs;
        if !outputs.is_empty() {
            let declared = self.active.source.program.resources.iter().map(|spec| &spec.id);
            let declared = declared.filter(|id| id.kind() == OUTPUT);
            *outputs =
                declared.filter_map(|id| outputs.remove_entry(id)).collect::<BTreeMap<_, _>>();
            self.inputs.private_outputs.retain(|id| outputs.contains_key(id));
        }
    }

    /// Without the collected exports, the first catalog after a restart would empty a balancer.
    fn offer_exports_to_puppet(&mut self) {
        let Some(spliced) = &self.active.source.puppet else { return };
        let planner = &self.active.planner;
        let count = planner.collected().iter().filter(|it| it.id.kind() == PUPPET).count();
        let are_enough = count >= catalog::expected(&spliced.result)
            && !planner.is_waiting()
            && self.inputs.site.policy.judge().is_ok();
        let are_known = !planner.is_unread() && (are_enough || spliced.catalog.is_some());
        let exports = (are_known || !catalog::collects(&spliced.result))
            .then(|| exports_for(&self.inputs.me.host, planner.collected()));
        self.effects.push_back(Effect::OfferToPuppet(spliced.worker().clone(), exports));
    }

    fn await_answers(&mut self, asking: &ParsedFile, task: Task) {
        self.follow_queries(Some(asking));
        let timeout = self.inputs.now + FIRST_ANSWERS_TIMEOUT;
        let deadline = *self.inputs.answers_deadline.get_or_insert(timeout);
        self.effects.push_back(Effect::AwaitAnswers(deadline));
        self.tasks.insert(task);
    }

    /// Follows the queries of the active and the pending version. While a site is `asking` for its
    /// first answers, no query ends.
    pub(super) fn follow_queries(&mut self, asking: Option<&ParsedFile>) {
        let listed = self.inputs.listed_kinds();
        let mut rules = self.program().collect.clone();
        if let Some(asking) = asking {
            self.inputs.queries.extend(asking.queries());
            rules.extend_from_slice(&asking.program.collect);
        } else {
            let mut queries = self.source().queries();
            queries.extend(self.pending().into_iter().flat_map(|source| source.queries()));
            if self.inputs.answers.keys().any(|query| !queries.contains_key(query)) {
                let answers = Arc::make_mut(&mut self.inputs.answers);
                answers.retain(|query, _| queries.contains_key(query));
            }
            self.inputs.queries = queries;
        }

        self.effects.push_back(Effect::Ask(self.inputs.queries.clone()));
        if self.inputs.listed_kinds() != listed {
            self.subscribe(rules);
        }
    }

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

    /// Returns false if the error is in the log already.
    pub(super) fn log_once(&mut self, refused: &FileRefused) -> bool {
        let is_new = self.logged_error.as_ref() != Some(&refused.summary);
        if is_new {
            self.logged_error = Some(refused.summary.clone());
            self.log(Message::Findings(refused.report.clone()));
        }
        is_new
    }
}
