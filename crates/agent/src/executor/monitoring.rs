//! Keeps a monitor running for each probe, service and job, and reports what they find.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Executor;
use quorate_base::events::{self, Action, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::{secrets, task};
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::{Event, Timestamp, VertexId, VertexView};
use quorate_kinds::kind::health::{
    Alarm, Health, HealthBoard, MONITORED_KINDS, Monitor, MonitorLink, Verdict,
};
use quorate_kinds::kind::{self, GraphView as _, Resource, str_field};
use quorate_protocol::status::State;
use quorate_protocol::verdict::{HostProblem, ProblemKind};
use quorate_services::HostServices;

/// A resource is flapping if it has become unhealthy this often within [`FLAPPING_WINDOW`].
const FLAPPING_FAILURES: usize = 3;
const FLAPPING_WINDOW: Duration = Duration::from_mins(10);

/// The running monitors.
pub(super) struct Monitors {
    board: HealthBoard,
    pub(super) changes: watch::Receiver<()>,
    running: BTreeMap<ResourceId, Running>,
    /// The alarms that the events have reported, and since when they last.
    reported: BTreeMap<ResourceId, (Alarm, Timestamp)>,
    /// The names of the probes that count as failed. This outlasts an edit, and the agent saves it.
    failed_probes: BTreeSet<String>,
    /// The probes that ask whether this host is a primary. Their failure is no problem.
    role_probes: BTreeSet<ResourceId>,
}

struct Running {
    fields: Fields,
    /// The values from `recv`, if the resource has that.
    received: Option<Fields>,
    /// The probe had failed before this monitor began, and has not recovered.
    has_inherited_failure: bool,
    /// When it has become unhealthy within the last [`FLAPPING_WINDOW`].
    failures: Vec<Timestamp>,
    monitor: Arc<dyn Monitor>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A problem of a resource whose last run has succeeded.
pub(crate) struct HealthProblem {
    pub(crate) text: String,
    pub(crate) since: Timestamp,
    /// Whether the resource counts as failed. A job does not.
    pub(crate) is_failure: bool,
}

impl Monitors {
    pub(super) fn new(board: &HealthBoard) -> Self {
        Monitors {
            board: board.clone(),
            changes: board.subscribe(),
            running: BTreeMap::new(),
            reported: BTreeMap::new(),
            failed_probes: BTreeSet::new(),
            role_probes: BTreeSet::new(),
        }
    }

    /// A resource keeps its monitor and its health unless its fields have changed. A service that
    /// has not restarted yet keeps its recorded probes.
    pub(super) fn take_graph(&mut self, graph: &Graph, services: &HostServices) {
        self.role_probes = &graph.primary_probes() | &services.role_probes();
        for id in &self.role_probes {
            self.reported.remove(id);
            self.failed_probes.remove(id.name());
        }

        let recorded = services.recorded_probes();
        let mut stopped = Vec::new();
        for (id, running) in &self.running {
            let is_current = match (recorded.get(id), graph.vertices.get(id)) {
                (Some(fields), _) => fields.as_ref() == Some(&running.fields),
                (None, Some(new)) => {
                    new.fields == running.fields
                        && new.receives.is_empty() == running.received.is_none()
                }
                (None, None) => false,
            };
            if !is_current {
                stopped.push(id.clone());
            }
        }
        for id in &stopped {
            self.running.remove(id);
            self.reported.remove(id);
        }
        self.failed_probes.retain(|name| {
            let id = ResourceId::new("probe", name.as_str());
            let probe = graph.vertices.get(&id);
            recorded.contains_key(&id)
                || probe.is_some_and(|probe| probe.resource.monitor().is_some())
        });

        for (id, fields) in recorded.clone() {
            let Some(fields) = fields.filter(|_| !self.running.contains_key(&id)) else { continue };
            if let Some(Ok(probe)) = kind::find(id.kind()).map(|kind| kind.build(&id, &fields)) {
                self.follow(&id, &fields, None, &*probe);
            }
        }
        for kind in MONITORED_KINDS {
            let from_kind = graph.vertices.range(ResourceId::new(kind, "")..);
            for (id, vertex) in from_kind.take_while(|(id, _)| id.kind() == kind) {
                if vertex.receives.is_empty() && !recorded.contains_key(id) {
                    self.follow(id, &vertex.fields, None, &*vertex.resource);
                }
            }
        }
        // A run takes a probe without a verdict for one that has left the graph.
        for id in stopped.iter().filter(|id| !self.running.contains_key(id)) {
            self.board.remove(id);
        }
    }

    /// Lets a probe start over as an unhealthy one, so that it must pass `rise` times.
    pub(super) fn start_over(&mut self, id: &ResourceId) {
        let Some(running) = self.running.get_mut(id).filter(|_| id.kind() == "probe") else {
            return self.board.recheck(id);
        };
        running.task.abort();
        let mut link = self.board.add(id);
        link.was_unhealthy = true;
        running.task = start(running.monitor.clone(), link);
    }

    /// Starts the monitor of a resource, unless it already runs with these received values.
    pub(super) fn follow(
        &mut self,
        id: &ResourceId,
        fields: &Fields,
        received: Option<&Fields>,
        resource: &dyn Resource,
    ) {
        if self.running.get(id).is_some_and(|running| running.received.as_ref() == received) {
            return;
        }
        let Some(monitor) = resource.monitor() else { return };

        let has_inherited_failure = id.kind() == "probe" && self.failed_probes.contains(id.name());
        let mut link = self.board.add(id);
        link.was_unhealthy = has_inherited_failure;
        let monitor: Arc<dyn Monitor> = monitor.into();
        let task = start(monitor.clone(), link);
        let running = Running {
            fields: fields.clone(),
            received: received.cloned(),
            has_inherited_failure,
            failures: Vec::new(),
            monitor,
            task,
        };
        self.running.insert(id.clone(), running);
        self.reported.remove(id);
    }

    /// Checks all resources with a problem again, for `quorate retry`.
    pub(super) fn retry(&self) {
        self.reported.keys().for_each(|id| self.board.forget_crashes(id));
    }
}

fn start(monitor: Arc<dyn Monitor>, mut link: MonitorLink) -> JoinHandle<()> {
    task::spawn(async move { monitor.monitor(&mut link).await })
}

fn describe(alarm: Alarm, verdict: &Verdict) -> String {
    let reason = verdict.reason.as_deref().unwrap_or_default();
    let text = match alarm {
        Alarm::FailedChecks => format!("unhealthy: {reason}"),
        Alarm::CrashLoop => reason.to_owned(),
        Alarm::FailedJob { .. } => format!("the last job failed: {reason}"),
    };
    secrets::hide(&text).into_owned()
}

impl Executor {
    /// Records the changes of health, and runs the failed probes whose target has recovered.
    pub(super) async fn handle_health_changes(&mut self) {
        if self.engine_state.is_ending {
            return;
        }
        let mut recovered = Vec::new();
        let mut failed = Vec::new();
        for id in self.monitors.running.keys().filter(|id| !self.monitors.role_probes.contains(id))
        {
            let Some(verdict) = self.monitors.board.verdict(id) else { continue };
            let has_failed = self.engine.state_of(id) == Some(State::Failed);
            if has_failed && id.kind() == "probe" && self.monitors.board.is_confirmed(id) {
                recovered.push(id.clone());
            }

            let reported = self.monitors.reported.get(id).map(|(alarm, _)| *alarm);
            let (action, text) = match verdict.alarm {
                alarm if alarm == reported => continue,
                Some(alarm) if self.run_will_report(id, alarm) => continue,
                // A probe that has started over has not recovered yet.
                None if verdict.health == Health::Unknown && id.kind() == "probe" => continue,
                Some(alarm) => {
                    let now = self.now();
                    self.monitors.reported.insert(id.clone(), (alarm, now));
                    if !matches!(alarm, Alarm::FailedJob { .. }) {
                        failed.push(id.clone());
                    }
                    let text = format!("{id}: {}", describe(alarm, &verdict));
                    tracing::warn!("{text}");
                    (Action::Failed, text)
                }
                None => {
                    self.monitors.reported.remove(id);
                    if has_failed {
                        continue;
                    }
                    let text = match reported {
                        Some(Alarm::CrashLoop) => format!("{id}: no longer in a crash loop"),
                        _ => format!("{id}: works again"),
                    };
                    tracing::info!("{text}");
                    (Action::Recovered, text)
                }
            };
            journal::record(events::Event::new(Kind::Resource, action, id, text));
        }

        let now = self.now();
        for id in failed {
            let Some(running) = self.monitors.running.get_mut(&id) else { continue };
            running.failures.retain(|at| at.0 + FLAPPING_WINDOW > now.0);
            running.failures.push(now);
        }

        self.note_failed_probes();
        for id in recovered {
            let vertex = self.engine.vertices().find(|view| view.id.resource == id);
            if let Some(vertex) = vertex.map(|view| view.id.clone()) {
                self.feed(Event::Touched(vertex)).await;
            }
        }
    }

    fn note_failed_probes(&mut self) {
        let Monitors { board, running, reported, failed_probes, .. } = &mut self.monitors;
        for (id, monitor) in running.iter_mut().filter(|(id, _)| id.kind() == "probe") {
            if board.of(id) == Health::Healthy {
                monitor.has_inherited_failure = false;
                failed_probes.remove(id.name());
            } else if reported.contains_key(id) || self.engine.state_of(id) == Some(State::Failed) {
                failed_probes.insert(id.name().to_owned());
            }
        }
    }

    pub(crate) fn failed_probes(&self) -> &BTreeSet<String> {
        &self.monitors.failed_probes
    }

    /// Takes the [`Self::failed_probes`] of an earlier agent. Call this before the first graph.
    pub(crate) fn recall_failed_probes(&mut self, names: BTreeSet<String>) {
        self.monitors.failed_probes = names;
    }

    /// Whether a run reports this problem if it lasts. Checks are expected to fail until a service
    /// has started, and while the agent restarts it.
    fn run_will_report(&self, id: &ResourceId, alarm: Alarm) -> bool {
        let state = self.engine.state_of(id);
        match alarm {
            Alarm::FailedJob { .. } => false,
            Alarm::CrashLoop => state == Some(State::Failed),
            Alarm::FailedChecks if self.monitors.running[id].has_inherited_failure => {
                state == Some(State::Failed)
            }
            Alarm::FailedChecks => {
                let edges = &self.running.graph.edges;
                let is_own_service = |other: &VertexId| {
                    other.resource.kind() == "svc"
                        && edges.contains_key(&(other.resource.clone(), id.clone()))
                };
                !matches!(state, Some(State::Ok | State::WouldChange))
                    || self.engine.running().any(is_own_service)
            }
        }
    }

    /// The reported problem of a resource, unless it has failed or is blocked anyway.
    pub(crate) fn health_problem(&self, id: &ResourceId) -> Option<HealthProblem> {
        let (alarm, since) = *self.monitors.reported.get(id)?;
        if matches!(self.engine.state_of(id)?, State::Failed | State::Blocked) {
            return None;
        }
        let verdict = self.monitors.board.verdict(id).filter(|it| it.alarm.is_some())?;
        let is_failure = !matches!(alarm, Alarm::FailedJob { .. });
        Some(HealthProblem { text: describe(alarm, &verdict), since, is_failure })
    }

    /// The resources that count as failed only because of their health.
    pub(crate) fn unhealthy(&self) -> impl Iterator<Item = &ResourceId> {
        let reported = self.monitors.reported.keys();
        reported.filter(|id| self.health_problem(id).is_some_and(|problem| problem.is_failure))
    }

    /// The resources that may be healthy now, but have not been for long.
    pub(crate) fn flapping(&self) -> Vec<HostProblem> {
        let now = self.now();
        let mut all = Vec::new();
        for (id, running) in &self.monitors.running {
            let count = running.failures.iter().filter(|at| at.0 + FLAPPING_WINDOW > now.0).count();
            if count >= FLAPPING_FAILURES {
                let minutes = FLAPPING_WINDOW.as_secs() / 60;
                let text = format!(
                    "{id} has become unhealthy {count} times in the last {minutes} minutes; see \
                     `quorate events --failed`"
                );
                all.push(HostProblem::new(ProblemKind::ResourceWarning, text).of(id));
            }
        }
        all
    }

    /// Why a run has failed. The checks of a probe go on, and may fail for another reason by now.
    pub(crate) fn error_of(&self, view: &VertexView<'_>) -> Option<String> {
        let error = view.error?;
        let id = &view.id.resource;
        let verdict = self.monitors.board.verdict(id).filter(|_| id.kind() == "probe");
        if let Some(verdict) = verdict.filter(|verdict| verdict.alarm.is_some())
            && let Some(reason) = &verdict.reason
            && !error.contains(&*secrets::hide(reason))
        {
            return Some(describe(Alarm::FailedChecks, &verdict));
        }
        Some(error.to_owned())
    }

    /// Why a run waits. A probe leaves its checks to the monitor, which knows why they fail.
    pub(crate) fn note_of(&self, id: &ResourceId) -> Option<String> {
        let note = self.notes.of(id)?;
        let verdict = self.monitors.board.verdict(id).filter(|_| id.kind() == "probe");
        let note = match verdict.and_then(|verdict| verdict.reason) {
            Some(reason) => format!("waiting for {reason}"),
            None => note,
        };
        Some(secrets::hide(&note).into_owned())
    }

    /// The state of a resource as users see it.
    pub(crate) fn shown_state(&self, view: &VertexView<'_>) -> State {
        match self.health_problem(&view.id.resource) {
            Some(problem) if problem.is_failure => State::Failed,
            _ => view.state,
        }
    }

    pub(crate) fn is_role_probe(&self, id: &ResourceId) -> bool {
        self.monitors.role_probes.contains(id)
    }

    /// The health of a resource as users see it. A service that need not run has none.
    pub(crate) fn shown_health(&self, id: &ResourceId) -> Option<Health> {
        let fields = &self.monitors.running.get(id)?.fields;
        let should_work = match id.kind() {
            "svc" => str_field(fields, "state") == Some("running"),
            _ => !self.is_role_probe(id),
        };
        should_work.then(|| self.monitors.board.of(id))
    }
}
