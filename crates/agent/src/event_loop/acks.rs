//! Acknowledges exports to those who wait for that; see [`quorate_exchange::exports::acks`].
//!
//! A request first waits until its exports are in the graph, and then until the resources after
//! them have run. Neither stage is ever taken back, so later exports cannot starve a request.
//!
//! A drain waits only for the rules that have had its exports. The host's other rules may notify a
//! service that itself waits for that drain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Agent;
use crate::desired::ExchangeWait;
use quorate_base::ident::{ResourceId, shown};
use quorate_exchange::exports::acks::{Request, reached};
use quorate_exchange::exports::collector::CollectorStep;
use quorate_exchange::exports::convergence::{Ack, ConvergenceRecord, FAILED_MAX};
use quorate_protocol::status::State;

/// Stands among the names of failed resources if the exports give no valid graph.
const GRAPH: &str = "the graph";

#[derive(Default)]
pub(super) struct Acks {
    /// The progress of each request, by the revision of its key.
    requests: BTreeMap<i64, Progress>,
    /// The last step of the collector after which the host has converged.
    applied: Option<CollectorStep>,
}

#[derive(Default)]
struct Progress {
    ack: Option<Ack>,
    is_in_graph: bool,
    /// [`Request::resources`] in the graph with this graph number.
    resources: BTreeSet<ResourceId>,
    graph_number: Option<u64>,
    /// The rules that count. `None` stands for all rules with the request's topics.
    rules: Option<BTreeSet<Arc<str>>>,
}

impl Agent {
    /// Adds to the report what the host collects, and how far it has got with each request.
    pub(super) fn acknowledge(&mut self, record: &mut ConvergenceRecord) {
        if let Some(interest) = &*self.exchange.tasks.follower.interest.borrow() {
            record.collects.extend(interest.slots().iter().map(ToString::to_string));
            if self.desired.planner().is_waiting() {
                record.rule_wait = interest.longest_wait().map(|wait| wait.as_secs() + 1);
            }
        }

        let engine = &self.executor.engine;
        record.blocked = engine.awaiting_rules() > 0
            && engine.is_quiescent()
            && engine.bad() == 0
            && self.desired.has_exchanged(false);

        if record.converged {
            self.convergence.acks.applied = Some(self.desired.planner().last_step());
        }
        let mut earlier = std::mem::take(&mut self.convergence.acks.requests);
        for (id, request) in &self.desired.inputs().exports.requests {
            let mut progress = earlier.remove(id).unwrap_or_default();
            if !progress.ack.as_ref().is_some_and(|ack| ack.done) {
                self.advance(*id, request, &mut progress);
            }
            record.acks.extend(progress.ack.clone());
            self.convergence.acks.requests.insert(*id, progress);
        }
    }

    fn advance(&self, id: i64, request: &Request, progress: &mut Progress) {
        let planner = self.desired.planner();
        let withdrawn = request.withdrawn();
        let mut rules = None;
        if !withdrawn.is_empty() {
            rules = planner.rules_with_entries(&withdrawn, self.convergence.acks.applied);
        }
        if rules.as_ref().is_some_and(BTreeSet::is_empty)
            && withdrawn.iter().all(|export| planner.keep_cause(export).is_none())
        {
            let ack = Ack { request: id, done: true, is_unaffected: true, ..Ack::default() };
            progress.ack = Some(ack);
            return;
        }

        let running = &self.executor.running;
        if progress.graph_number != Some(running.graph_number) || progress.rules != rules {
            let all = &self.desired.program().collect;
            progress.resources =
                request.resources(all, rules.as_ref(), planner.collected(), &running.graph);
            progress.graph_number = Some(running.graph_number);
            progress.rules = rules;
        }
        let is_active = !self.pause.forbids_changes() && self.shutdown.is_running();
        progress.is_in_graph |= self.has_exports_for(progress.rules.as_ref());
        let done = is_active
            && progress.is_in_graph
            && !self.desired.has_work()
            && self.have_run(&progress.resources);
        if !done && progress.ack.is_some() {
            return;
        }

        let mut failed = self.failures_of(&progress.resources);
        let failures = failed.len();
        failed.truncate(if self.settings.answers() { FAILED_MAX } else { 0 });
        let problems = &self.desired.report().problems;
        let held = problems.count.saturating_sub(problems.template_failures.len());
        let mut ack = Ack { request: id, done, failures, failed, held, ..Ack::default() };

        if withdrawn.is_empty() {
            let rules = self.desired.program().full_rules().filter(|rule| request.concerns(rule));
            let kept = rules.filter_map(|rule| planner.kept_hosts().get(&rule.id));
            ack.kept = kept.flatten().map(ToString::to_string).collect();
        }
        for export in withdrawn.iter().filter(|_| done) {
            if let Some(cause) = planner.keep_cause(export) {
                ack.kept.insert(export.from.to_string());
                ack.keep_cause = Some(cause.into());
            }
        }
        progress.ack = Some(ack);
    }

    /// Whether the graph has the present exports. The `wait` of other rules does not matter.
    fn has_exports_for(&self, rules: Option<&BTreeSet<Arc<str>>>) -> bool {
        match (self.desired.exchange_wait(false), rules) {
            (None, _) => true,
            (Some(ExchangeWait::Rules), Some(rules)) => {
                let mut delays = self.desired.planner().delays().iter();
                !delays.any(|delay| delay.is_work() && rules.contains(delay.rule()))
            }
            (Some(_), _) => false,
        }
    }

    fn have_run(&self, resources: &BTreeSet<ResourceId>) -> bool {
        let engine = &self.executor.engine;
        let mut retried =
            engine.vertices().filter(|it| it.retry.is_some_and(|it| it.left.is_some()));
        !self.executor.brake.waiting().any(|id| resources.contains(id))
            && !resources.iter().rev().any(|id| engine.is_busy(id))
            && self.executor.services.held.changes().is_disjoint(resources)
            && !retried.any(|view| resources.contains(&view.id.resource))
    }

    /// The names of the failed resources that are among these, or that block one of them.
    fn failures_of(&self, resources: &BTreeSet<ResourceId>) -> Vec<String> {
        let is = |id: &ResourceId, state| self.executor.engine.state_of(id) == Some(state);
        let backwards = self.executor.running.graph.dependencies().map(|(from, to)| (to, from));
        let blockages = backwards.filter(|(to, _)| is(to, State::Blocked));
        let mut names = Vec::new();
        for id in reached(&Vec::from_iter(resources), blockages) {
            if is(id, State::Failed) {
                names.push(shown(&id.to_string()));
            }
        }
        names.extend(self.desired.report().problems.template_failures.iter().cloned());
        names.extend(self.desired.error().map(|_| GRAPH.to_owned()));
        names
    }
}
