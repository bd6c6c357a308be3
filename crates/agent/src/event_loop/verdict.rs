//! Gathers the facts about this host, and has them judged.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Agent;
use crate::desired::Run;
use crate::own_service::fallback;
use crate::undo::selector;
use quorate_base::events::Cause;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::UndoWhen;
use quorate_kinds::kind::{self, str_field};
use quorate_protocol::status::{FAILED_MAX, ResourceStatus, State};
use quorate_protocol::text::listed_up_to;
use quorate_protocol::verdict::{
    HostFacts, HostProblem, HostVerdict, ProblemKind, WaitCause, WaitReason, assess,
};

/// How many resources one reason names.
const NAMED_MAX: usize = 5;
/// How many forgotten resources the agent remembers. Exports can come and go for months.
const FORGOTTEN_MAX: usize = 1_000;

/// The resources that have left the graph since the last edit or deploy, and that nothing undoes.
#[derive(Default)]
pub(super) struct Forgotten {
    since: BTreeMap<ResourceId, Duration>,
    /// The [`Run::removals`] of the running graph. They leave it when they have done their work.
    removals: BTreeSet<ResourceId>,
}

impl Agent {
    /// The verdict for a reader. `resources` has all of them, and `waits` all reasons.
    pub(super) fn verdict(
        &self,
        resources: &[ResourceStatus],
        waits: Vec<WaitReason>,
    ) -> HostVerdict {
        let mut facts = HostFacts { resources, waits, ..self.facts_without_resources() };
        facts.findings.extend(self.executor.flapping());

        let mut verdict = assess(facts);
        verdict.problems.iter_mut().for_each(|problem| secrets::hide_in(&mut problem.text));
        verdict
    }

    /// The problems alone. This is cheap enough for each event, since it names only the first few
    /// failed resources, and those only on an idle host. Until then, a failure may be temporary.
    pub(super) fn brief_verdict(&self) -> HostVerdict {
        let engine = &self.executor.engine;
        let mut unlisted_failures = engine.bad();
        let mut resources = Vec::new();
        if unlisted_failures > 0 && self.has_settled() {
            let failed = engine.in_state(State::Failed).take(FAILED_MAX);
            resources.extend(failed.map(|view| self.resource(&view)));
            unlisted_failures = self.failed_or_blocked().saturating_sub(resources.len());
        }
        resources.extend(self.failed_settings());
        for id in self.executor.unhealthy() {
            let state = State::Failed.into();
            resources.push(ResourceStatus { id: id.to_string(), state, ..Default::default() });
        }

        let mut facts = HostFacts {
            resources: &resources,
            unlisted_failures,
            waits: self.waits_for_operator(),
            ..self.facts_without_resources()
        };
        if self.executor.brake.has_stopped_loop() {
            facts.findings.push(HostProblem::counted(ProblemKind::OperatorNeeded, 1));
        }
        assess(facts)
    }

    fn facts_without_resources(&self) -> HostFacts<'static> {
        let mut findings = self.desired.report().problems.findings.clone();
        findings.extend(self.publishing_problems());
        findings.extend(self.unprotected());
        findings.extend(self.shared_jobs.missed_starts());

        HostFacts {
            replaced_store: self.exchange.tasks.exports.borrow().doubt.clone(),
            rejected_deploy: self.deploys.as_ref().and_then(|deploys| deploys.rejected.clone()),
            graph_error: self.desired.error().cloned(),
            outdated_parts: self.desired.source().stale().cloned().collect(),
            held_undos: self.undos.message().map(|text| (self.undos.held(), text)),
            findings,
            ..HostFacts::default()
        }
    }

    /// Only a voter of a cluster with its own CA can enable authentication.
    fn unprotected(&self) -> Option<HostProblem> {
        let lacks_choice = self.exchange.operator_settings.borrow().lacks_auth_choice;
        let cluster = self.own_service.operator.as_ref().filter(|_| lacks_choice)?;
        let text = "authentication is off, so every host can change all others; run `quorate \
                    cluster auth enable`, or `quorate cluster auth disable` to leave it so";
        (cluster.is_voter() && cluster.may_grant())
            .then(|| HostProblem::new(ProblemKind::Unprotected, text))
    }

    fn publishing_problems(&self) -> Vec<HostProblem> {
        let published = self.exchange.tasks.published.borrow();
        let mut all = Vec::new();
        for (index, message) in published.messages.iter().enumerate() {
            let kind = match index < published.problems {
                true => ProblemKind::Unpublished,
                false => ProblemKind::ExportWarning,
            };
            all.push(HostProblem::new(kind, message));
        }
        all
    }

    /// Settings with which the agent could not start count as a failed resource.
    pub(super) fn failed_settings(&self) -> Option<ResourceStatus> {
        Some(ResourceStatus {
            error: Some(fallback::error()?),
            id: fallback::RESOURCE.to_owned(),
            state: State::Failed.into(),
            ..ResourceStatus::default()
        })
    }

    /// The number of failed and blocked resources, without the borders of a catalog.
    fn failed_or_blocked(&self) -> usize {
        let engine = &self.executor.engine;
        if self.desired.source().puppet.is_none() {
            return engine.bad();
        }
        let vertices = &self.executor.running.graph.vertices;
        let blocked =
            engine.in_state(State::Blocked).filter_map(|view| vertices.get(&view.id.resource));
        engine.bad() - blocked.filter(|vertex| vertex.resource.is_border()).count()
    }

    /// All reasons to wait, the most important first, in Unix time and without secrets.
    pub(super) fn wait_reasons(&self) -> Vec<WaitReason> {
        let mut reasons = self.holdup_reasons();
        reasons.extend(self.choices_of_the_site());
        reasons.sort_by_key(|reason| reason.cause.known());

        let mut all = Vec::with_capacity(reasons.len());
        for mut reason in reasons {
            let texts = [&mut reason.subject, &mut reason.why].into_iter();
            texts.chain(&mut reason.detail).for_each(secrets::hide_in);
            all.push(reason.counted_from(self.executor.clock.start_unix));
        }
        all
    }

    /// What the agent leaves alone because the site says so. That can last for ever, so resources
    /// with the same cause share a reason.
    fn choices_of_the_site(&self) -> Vec<WaitReason> {
        let engine = &self.executor.engine;
        let mut all = Vec::new();
        let mut add = |cause, resources: Vec<(&ResourceId, Duration)>, why: &str, end| {
            if let Some(since) = resources.iter().map(|(_, since)| *since).min() {
                let names = listed_up_to(resources.iter().map(|(id, _)| id), NAMED_MAX);
                let why = format!("{} {why}", if resources.len() == 1 { "is" } else { "are" });
                all.push(WaitReason::new(cause, names, why, since, end));
            }
        };

        let forgotten = self.forgotten.since.iter().map(|(id, since)| (id, *since)).collect();
        let why = "no longer managed, but left in place";
        add(WaitCause::Forget, forgotten, why, "you clean up by hand, or declare it again");

        let skipped = self.executor.notes.skipped();
        if !skipped.is_empty() {
            for key in ["ifcmd", "nifcmd"] {
                let all = engine.in_state(State::Ok).map(|view| (&view.id.resource, view.since.0));
                let resources = all.filter(|(id, _)| skipped.get(id) == Some(&key)).collect();
                let why = format!("skipped because of `{key}`");
                add(WaitCause::Condition, resources, &why, "a later run finds the condition met");
            }
        }

        // A pause, a loop and a turn have their own reasons.
        if !self.pause.forbids_changes() && engine.count(State::WouldChange) > 0 {
            let differing = engine.in_state(State::WouldChange);
            let differing = differing.filter(|view| {
                self.executor.loop_of(view.id).is_empty()
                    && !self.executor.services.held.changes().contains(&view.id.resource)
            });
            let resources = differing.map(|view| (&view.id.resource, view.since.0)).collect();
            add(WaitCause::Noop, resources, "only checked, because of `noop`", "you turn that off");
        }
        all
    }

    /// Notes the resources that the next graph drops. Call this before that graph runs.
    pub(super) fn record_abandoned_resources(&mut self, run: &Run) {
        let removals = std::mem::replace(&mut self.forgotten.removals, run.removals.clone());
        let next = &run.graph;
        if !run.may_change_paths || Arc::ptr_eq(next, self.running_graph_without_undos()) {
            return;
        }

        let now = self.executor.uptime();
        let deselections = self.deselections();
        let selector = LazyCell::new(|| selector(self.desired.source(), self.desired.planner()));
        let owners = &self.executor.safeguards.owners;
        let forgotten = &mut self.forgotten.since;
        if matches!(self.executor.causes.input, Cause::Edit | Cause::Deploy) {
            forgotten.clear();
        }
        forgotten.retain(|id, _| !next.vertices.contains_key(id));

        // Both graphs are sorted.
        let mut staying = next.vertices.keys().peekable();
        for (id, vertex) in &owners.graph.vertices {
            while staying.next_if(|other| *other < id).is_some() {}
            if staying.peek() == Some(&id) || forgotten.len() >= FORGOTTEN_MAX {
                continue;
            }

            let leaves_something = kind::find_undo(id.kind()).is_some()
                && !vertex.meta.noop
                && str_field(&vertex.fields, "state") != Some("absent");
            let is_undone = owners.policy.when(id) != UndoWhen::Never
                || removals.contains(id)
                || owners
                    .collected
                    .get(id)
                    .is_some_and(|from| deselections.has_all(id, from, selector.as_deref()));
            if leaves_something && !is_undone {
                forgotten.insert(id.clone(), now);
            }
        }
    }
}
