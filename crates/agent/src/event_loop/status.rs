//! Answers requests for the agent's status, its running graph and the exports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Agent;
use crate::api::socket::{Accepted, Topic};
use crate::api::status::{self, with_reports};
use crate::collected_files::{self, RunningPicture};
use crate::exchange::convergence::Reports;
use crate::executor::disk_sync::DiskSync;
use crate::requests::socket::Request;
use crate::secret_files::{may_hold_secret, sealing_hosts};
use crate::{Input, exchange};
use quorate_base::events::word;
use quorate_base::ident::ResourceId;
use quorate_base::metrics::{self, Cluster, Reading};
use quorate_base::{secrets, task};
use quorate_cluster::{ClusterStatus, Role};
use quorate_engine::picture;
use quorate_engine::scheduler::{Timestamp, VertexView};
use quorate_exchange::exports::collector::{self, RuleDelay, trace};
use quorate_exchange::exports::requests::document;
use quorate_kinds::kind::{Origin, Outcome};
use quorate_protocol::status::{
    GraphStatus, Health, Mode, Problem, ResourceHealth, ResourceStatus, Status, StoreState,
    StoreStatus,
};
use quorate_protocol::verdict::{Purpose, WaitCause, WaitReason};

/// The time limit for reading all exports. After a timeout, the answer contains only the exports
/// that this host already knows.
const READ: Duration = Duration::from_secs(3);

/// Answers a client's request. For [`Topic::Exports`] and [`Topic::Collect`], all exports must
/// first be read from the store. A separate task does that and replies later.
pub(super) fn answer(agent: &mut Agent, request: Request) {
    let Request { topic, name, answer } = request;
    match topic {
        Topic::AcceptRule => {
            let held = name.is_some_and(|rule| agent.desired.accept_rule(&rule));
            reply(answer, json!(Accepted { doubted: held, v: 1 }).to_string());
        }
        Topic::AcceptStore => {
            let doubted = agent.exchange.tasks.exports.borrow().doubt.is_some();
            agent.exchange.tasks.follower.accept.send_modify(|count| *count += 1);
            reply(answer, json!(Accepted { doubted, v: 1 }).to_string());
        }
        Topic::Exports | Topic::Collect => answer_with_all_exports(agent, topic, name, answer),
        Topic::Graph => reply(answer, agent.picture().to_string()),
        Topic::Metrics => reply(answer, agent.metrics()),
        Topic::Status => {
            let text = serde_json::to_string(&agent.status());
            reply(answer, text.expect("all maps in a status have text keys"));
        }
    }
}

/// With a `name`, only the exports of that name are explained step by step.
fn answer_with_all_exports(
    agent: &Agent,
    topic: Topic,
    name: Option<String>,
    answer: oneshot::Sender<String>,
) {
    let (store, source) = (agent.store.clone(), Arc::clone(agent.desired.source()));
    let (me, grants) =
        (agent.desired.inputs().me.clone(), Arc::clone(&agent.desired.inputs().operator_settings));
    let known = agent.exchange.tasks.exports.borrow().exports.clone();
    let collected = agent.desired.planner().collected().to_vec();
    let delays = agent.desired.planner().delays().to_vec();
    task::spawn(async move {
        // If the store does not answer, use the exports that this host knows.
        let exports = match timeout(READ, exchange::read_all(&*store)).await {
            Ok(Ok(exports)) => exports,
            _ => known,
        };
        let text = match topic {
            Topic::Exports => document::write(&exports),
            _ => {
                let input = collector::Input::new(&source.program, &me, &grants, &exports);
                explanations(collector::Input { applied: &collected, ..input }, &delays, name)
            }
        };
        reply(answer, text);
    });
}

/// A list in JSON.
fn explanations(input: collector::Input<'_>, delays: &[RuleDelay], name: Option<String>) -> String {
    let mut text = "[".to_owned();
    trace::explain_each(input, delays, |mut export| {
        if name.as_ref().is_some_and(|name| !export.is_called(name)) {
            export.steps.clear();
        }
        if text.len() > 1 {
            text.push(',');
        }
        text += &json!(export).to_string();
    });
    text + "]"
}

impl Agent {
    /// Returns the agent's status.
    fn status(&self) -> Status {
        let status = self.own_status();
        if self.cluster.is_none() {
            return status;
        }
        // Each host reports in the store whether it has converged. This host's stored report may be
        // from before a restart, so replace it with the current one.
        let Reports { records: mut reports, present, digest } =
            self.exchange.heard.borrow().clone();
        let current = self.exchange.tasks.convergence.borrow().clone();
        reports.extend(current.map(|report| (self.settings.host.clone(), report)));
        let exports = self.exchange.tasks.exports.borrow();
        let mut status = if exports.digest.is_empty() {
            with_reports(status, &present, &reports, &digest)
        } else {
            with_reports(status, &exports.hosts, &reports, &self.desired.report().digest)
        };
        if exports.state != StoreState::Live {
            status.cluster_converged = Some(false);
        }
        status
    }

    /// Returns the status without the reports of other hosts.
    pub(super) fn own_status(&self) -> Status {
        // Call these methods first, because they borrow the same `watch` channels as the code
        // below. Each borrow holds a read lock, and nested read locks can deadlock if a writer is
        // waiting.
        let converged = self.has_settled();
        let reasons = self.wait_reasons();
        let resources = self.all_resources(&reasons);
        let messages = self.messages(&reasons);
        let waits_for =
            reasons.iter().filter(|reason| reason.delays).map(WaitReason::summary).collect();
        let verdict = self.verdict(&resources, reasons);
        let deploy = self.cluster.is_some().then(|| self.deploy_status());

        let unpublished = Some(self.desired.unpublished()).filter(|count| *count > 0);
        let published = self.exchange.tasks.published.borrow();
        let exports = self.exchange.tasks.exports.borrow();
        let mode = if self.settings.cluster.is_some() { Mode::Cluster } else { Mode::Standalone };
        let status = Status {
            v: status::VERSION,
            host: self.settings.host.to_string(),
            instance: self.instance.clone(),
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            state_dir: self.state_dir.display().to_string(),
            mode: mode.into(),
            role: Role::Standalone.into(),
            graph: GraphStatus {
                name: Some(self.executor.running.graph.name.clone()),
                file: match &self.settings.input {
                    Input::Yaml(path) | Input::Puppet(path) | Input::Mcl(path) => {
                        Some(path.display().to_string())
                    }
                    Input::Empty => None,
                },
                generation: self.executor.running.graph_number,
                error: self.desired.error().cloned(),
                stale: self.desired.source().stale().cloned().collect(),
            },
            converged,
            paused: self.pause.current.borrow().clone(),
            drift: self.executor.engine.count(status::State::WouldChange),
            waits_for,
            resources,
            exports: published.exports,
            unpublished,
            collected: self.desired.planner().collected().len(),
            roles: self.desired.source().roles().to_vec(),
            groups: self.desired.source().groups().to_vec(),
            collects_from: self.desired.planner().exporters().to_vec(),
            drained: self.executor.services.gate().is_drained(),
            judged: self.desired.planner().judged(),
            messages,
            health: verdict.degradation().map_or(Health::Ok, |_| Health::Degraded).into(),
            held: verdict.count(Problem::Exports),
            held_undos: self.undos.message().map(|_| self.undos.held()),
            problems: verdict.problems,
            waits: verdict.waits,
            store: StoreStatus {
                state: exports.state.into(),
                revision: exports.revision,
                stale_since: exports.since,
            },
            deploy,
            ..Status::default()
        };
        let Some(own) = &self.cluster else { return status };
        let ClusterStatus { role, reason, instance, etcd, cluster, .. } = own.borrow().clone();
        Status { role: role.into(), reason, instance, cluster, etcd: Some(etcd), ..status }
    }

    /// The status of each resource. A pending one gets its reason as a note.
    fn all_resources(&self, reasons: &[WaitReason]) -> Vec<ResourceStatus> {
        let mut notes = BTreeMap::new();
        for reason in reasons.iter().filter(|reason| reason.delays && !reason.is_routine()) {
            notes.entry(&reason.subject).or_insert(&reason.why);
        }

        let mut all = Vec::from_iter(self.failed_settings());
        for view in self.executor.engine.vertices() {
            let mut resource = self.resource(&view);
            if resource.note.is_none() && resource.state == status::State::Pending {
                resource.note =
                    notes.get(&resource.id).map(|why| why.trim_start_matches("is ").into());
            }
            all.push(resource);
        }
        all
    }

    /// The key `messages`. Readers from before `problems` and `waits` show only this.
    fn messages(&self, reasons: &[WaitReason]) -> Vec<String> {
        let mut all = self.desired.report().messages.clone();
        all.extend(self.exchange.tasks.published.borrow().messages.iter().cloned());
        all.extend(self.executor.disk_sync.as_ref().and_then(DiskSync::failure).cloned());
        all.extend(self.exchange.tasks.exports.borrow().doubt.clone());
        all.extend(self.undos.message());

        for reason in reasons.iter().filter(|reason| !reason.delays) {
            use WaitCause::{Drain, Export, Lock, LockHeld, Undo};
            let is_undo_held = reason.cause == Undo && self.undos.message().is_some();
            if matches!(reason.cause.known(), Some(Export | Lock | Drain | LockHeld | Undo))
                && !is_undo_held
            {
                all.push(reason.summary());
            }
        }
        all.iter_mut().for_each(secrets::hide_in);
        all
    }

    /// Returns the status of one resource.
    pub(super) fn resource(&self, view: &VertexView<'_>) -> ResourceStatus {
        let id = &view.id.resource;
        let mut warning = self.executor.health_problem(id);
        let failure = warning.take_if(|problem| problem.is_failure);
        let since = failure.as_ref().map_or(view.since, |failure| failure.since);
        // A resource stays failed during a default retry, which is then its next one.
        let is_retrying =
            view.state == status::State::Failed && self.executor.engine.has_run_ahead(id);
        let next_retry = match view.retry {
            None if is_retrying => Some(self.executor.now()),
            retry => retry.map(|next| next.at),
        };
        ResourceStatus {
            id: id.to_string(),
            border: id.kind() == quorate_kinds::names::PUPPET
                && self
                    .executor
                    .running
                    .graph
                    .vertices
                    .get(id)
                    .is_some_and(|it| it.resource.is_border()),
            state: if failure.is_some() { status::State::Failed } else { view.state }.into(),
            error: self.executor.error_of(view).or(failure.map(|failure| failure.text)),
            health: self.executor.shown_health(id).map(Into::into),
            warning: warning.map(|warning| warning.text),
            blocked_by: view.blocked_by.iter().map(ToString::to_string).collect(),
            from: self.exporters(id),
            outcome: view.outcome.and_then(Outcome::status_text),
            note: self.executor.services.note_of(id).or_else(|| self.executor.note_of(id)),
            since_ms: Some(self.unix_ms(since)),
            next_retry_ms: next_retry.map(|at| self.unix_ms(at)),
            changed_back: self.executor.brake.fight_of(self.executor.now(), id),
            in_loop: self.executor.loop_of(view.id),
            retries_left: view.retry.and_then(|next| next.left),
        }
    }

    /// Converts a time to Unix milliseconds. The status uses absolute times, because a relative
    /// time such as "5 s ago" would change constantly.
    fn unix_ms(&self, at: Timestamp) -> u64 {
        u64::try_from(self.executor.clock.start_unix.saturating_add(at.0).as_millis())
            .unwrap_or(u64::MAX)
    }

    /// Returns the running graph.
    fn picture(&self) -> Value {
        let states: BTreeMap<&ResourceId, &str> = self
            .executor
            .engine
            .vertices()
            .map(|one| (&one.id.resource, self.executor.shown_state(&one).as_str()))
            .collect();
        let state = |id: &ResourceId| states.get(id).map(|state| (*state).to_owned());
        let picture = picture::of(self.desired.program(), &self.executor.running.graph, state);
        let holders = self.desired.source().secret_holders();
        let sealing = sealing_hosts(&self.exchange.tasks.exports.borrow().exports);
        let files = collected_files::with_contents(
            self.desired.program(),
            &self.executor.running.graph,
            |vertex| may_hold_secret(vertex, holders, &sealing),
        );
        serde_json::to_value(RunningPicture { picture, files })
            .unwrap_or_else(|why| json!({"error": why.to_string()}))
    }

    /// The hosts that export a collected resource. Empty for local resources.
    fn exporters(&self, id: &ResourceId) -> Vec<String> {
        match self.executor.running.graph.vertices.get(id).map(|vertex| &vertex.origin) {
            Some(Origin::Collected { from, .. }) => from.iter().map(ToString::to_string).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the metrics as text.
    pub(super) fn metrics(&self) -> String {
        let reasons = self.wait_reasons();
        let verdict = self.verdict(&self.all_resources(&reasons), reasons);
        let mut now = Reading {
            is_well: !verdict.fails(Purpose::Status),
            waits: verdict.waits.iter().map(|reason| word(&reason.cause)).collect(),
            generation: self.executor.running.graph_number,
            graph_since: self.executor.running.since,
            refused: self.desired.error().is_some(),
            converged: self.has_settled(),
            paused: self.pause.ends.is_some(),
            drift: self.executor.engine.count(quorate_protocol::status::State::WouldChange),
            exports: self.exchange.tasks.published.borrow().exports,
            collected: self.desired.planner().collected().len(),
            held_rules: self.desired.report().problems.held_rules,
            ..Reading::default()
        };
        for one in self.executor.engine.vertices() {
            let id = &one.id.resource;
            match self.executor.shown_health(id) {
                Some(ResourceHealth::Unknown) | None => {}
                Some(known) => now.healthy.push((id.to_string(), known == ResourceHealth::Healthy)),
            }
            let key = (id.kind().to_owned(), self.executor.shown_state(&one).as_str());
            *now.resources.entry(key).or_default() += 1;
        }
        now.cluster = self.cluster.as_ref().map(|status| {
            let status = status.borrow();
            let mut cluster = Cluster { role: status.role.as_str(), ..Cluster::default() };
            if let Some(view) = &status.cluster {
                cluster.voters_wanted = view.desired;
                cluster.quorum = view.quorum;
                for member in &view.members {
                    let Some(role) = member.role.known() else { continue };
                    *cluster.members.entry((role.as_str(), member.up)).or_default() += 1;
                }
            }
            cluster
        });
        metrics::render(env!("CARGO_PKG_VERSION"), &self.executor.counters, &now)
    }
}

/// Sends an answer. The client may already have disconnected.
fn reply(answer: oneshot::Sender<String>, text: String) {
    if answer.send(text).is_err() {
        tracing::debug!("a client disconnected before it got its answer");
    }
}
