//! Tells the engine, the store and the log whether the host has converged, and with which verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::Agent;
use super::acks::Acks;
use crate::api::{EXIT_DONE, EXIT_PARTIAL};
use crate::collected_files;
use quorate_base::ident::{counted, shown, shown_up_to};
use quorate_base::secrets;
use quorate_engine::scheduler::{Event, VertexView};
use quorate_exchange::deploys::health::DeployMemory;
use quorate_exchange::exports::convergence::{
    ConvergenceRecord, DeployStatus, FAILED_MAX, NAMES_MAX, Problem, WHY_MAX,
};
use quorate_exchange::locks::turns::TurnReport;
use quorate_exchange::questions::Willingness;
use quorate_kinds::kind::Origin;
use quorate_protocol::snapshot::FileReport;
use quorate_protocol::status::State;
use quorate_protocol::verdict::{
    HostProblem, HostVerdict, ProblemKind, Purpose, WaitCause, WaitReason,
};

/// A host reports what it waits for after this delay. Finding the reasons takes a look at all
/// resources, which would be too slow after every event.
const WAIT_DELAY: Duration = Duration::from_millis(500);
/// How many reasons the record in the store has. Every waiting deploy reads all records.
const REASONS_MAX: usize = 4;

/// Remembers the convergence state that the agent last sent to the engine or logged.
#[derive(Default)]
pub(super) struct Convergence {
    /// The opposite of the last `Event::Complete`.
    engine_expects_work: bool,
    /// Whether the agent has logged its convergence and has been idle since then.
    is_logged: bool,
    /// The reasons that the host reports to the cluster.
    reasons: Vec<WaitReason>,
    /// When to update `reasons`.
    pub(super) waits_due: Option<Instant>,
    /// The last [`TurnReport::awaits`]. `None` if the host did not wait for its turn.
    awaited_hosts: Option<BTreeSet<String>>,
    pub(super) acks: Acks,
    /// See [`ConvergenceRecord::collects_from`].
    exporters: BTreeSet<String>,
    /// See [`ConvergenceRecord::selects`].
    selected: Option<BTreeSet<String>>,
    /// See [`ConvergenceRecord::files`]. Finding them takes a look at all resources, so they are
    /// kept with the number of their graph.
    files: Option<(u64, Vec<FileReport>)>,
    deploy_memory: DeployMemory,
    /// The running deploy, and since when the agent runs it.
    deploy_start: (Option<u64>, Duration),
}

impl Agent {
    /// Tells the engine whether work outside it is still to come, such as the exchange of exports.
    /// The engine starts its convergence timer only after that.
    pub(super) async fn report_outside_work(&mut self) {
        self.note_holdups();
        let has_work = self.holdups.has_outside_work;
        if has_work != self.convergence.engine_expects_work {
            self.convergence.engine_expects_work = has_work;
            self.feed(Event::Complete(!has_work)).await;
        }
    }

    /// Reports whether all resources have run. The report goes to the background task that handles
    /// deploys. When all resources of a new deploy have run, that task checks that the store is
    /// still reachable.
    pub(super) fn report_deploy_activity(&self) {
        let Some(deploys) = &self.deploys else { return };
        let is_idle = self.executor.engine.is_quiescent()
            && !self.executor.services.wants_turn()
            && self.exchange_wait().is_none();
        deploys.report_activity(self.desired.source().deploy.as_ref(), is_idle);
    }

    /// Publishes in the store whether this host has converged.
    pub(super) fn publish_convergence(&mut self) {
        // A restarted agent keeps its old status in the store until it knows which deploy to run.
        // But if the agent rejects a deploy, it publishes a new status immediately.
        let rejects = self.deploys.as_ref().is_some_and(|deploys| deploys.rejected.is_some());
        if self.cluster.is_none() || (self.desired.is_undecided() && !rejects) {
            self.convergence.waits_due = None;
            return;
        }
        self.follow_other_hosts();
        let turns = self.executor.services.report(&self.executor.engine, &self.surroundings());
        self.note_turn_wait(turns.as_ref());
        self.update_reasons();
        let (graph_number, digest) =
            (self.executor.running.graph_number, &self.desired.report().digest);
        let mut record = if digest.is_empty() && !self.exchange.distrusts_store() {
            ConvergenceRecord::without_digest(graph_number, self.has_settled())
        } else {
            ConvergenceRecord::new(graph_number, digest, self.has_settled())
        };
        record.coverage = self.desired.report().coverage;
        let answers = if self.settings.answers() { Willingness::Yes } else { Willingness::No };
        record.answers = answers.into();
        self.acknowledge(&mut record);
        record.turns = turns;
        self.describe_for_view(&mut record);
        let reasons = self.convergence.reasons.clone();
        // Without a reason to wait, the run is too short to be worth a write.
        record.is_installing = reasons.iter().any(|reason| reason.delays)
            && self.executor.engine.running().any(|vertex| vertex.resource.kind() == "pkg");
        let verdict = self.brief_verdict();
        let status = DeployStatus { reasons, ..self.deploy_status_of(&verdict) };
        record.final_failures = self.final_failures(status.id);
        for problem in &verdict.problems {
            if problem.kind == ProblemKind::ExportRejected
                || problem.kind == ProblemKind::Unpublished
            {
                record.unapplied_exports += problem.count;
            }
        }
        record.lists = self.desired.planner().lists().to_vec();
        record.failed_drain.clone_from(&self.draining.drain.last_failure);
        record.has_worked = self.convergence.deploy_memory.observe(&status, record.converged);
        self.exchange.publish_convergence(record.with_deploy(status));
    }

    /// See [`ConvergenceRecord::final_failures`].
    fn final_failures(&mut self, deploy: Option<u64>) -> Vec<String> {
        if self.convergence.deploy_start.0 != deploy {
            self.convergence.deploy_start = (deploy, self.executor.uptime());
        }
        let engine = &self.executor.engine;
        // An export that is on its way may still cure a failure.
        if engine.bad() == 0 || self.has_settled() || self.exchange_wait().is_some() {
            return Vec::new();
        }

        let is_final = |view: &VertexView<'_>| {
            let vertex = self.executor.running.graph.vertices.get(&view.id.resource);
            view.retry.is_none()
                && view.since.0 >= self.convergence.deploy_start.1
                && vertex.is_some_and(|vertex| vertex.origin == Origin::Local)
        };
        let failed = engine.in_state(State::Failed).filter(is_final).take(FAILED_MAX);
        failed.map(|view| shown(&secrets::hide(&view.id.resource.to_string()))).collect()
    }

    fn describe_for_view(&mut self, record: &mut ConvergenceRecord) {
        let first = |names: &[String]| names[..names.len().min(NAMES_MAX)].to_vec();
        record.roles = first(self.desired.source().roles());
        record.groups = first(self.desired.source().groups());
        record.drained = self.executor.services.gate().is_drained();

        let running = &self.executor.running;
        self.convergence.files.take_if(|(graph_number, _)| *graph_number != running.graph_number);
        let (_, files) = self.convergence.files.get_or_insert_with(|| {
            (running.graph_number, collected_files::reports(self.desired.program(), &running.graph))
        });
        record.files.clone_from(files);

        let exporters = &mut self.convergence.exporters;
        if self.pause.ends.is_none() {
            exporters.clear();
        }
        exporters.extend(self.desired.planner().exporters().iter().take(NAMES_MAX + 1).cloned());
        if !self.desired.program().collect.is_empty() && exporters.len() <= NAMES_MAX {
            record.collects_from = Some(exporters.iter().cloned().collect());
        }

        let present = self.desired.planner().selected_names();
        let selected = &mut self.convergence.selected;
        *selected = match self.pause.ends {
            None => present.cloned(),
            Some(_) => selected.as_ref().zip(present).map(|(earlier, present)| earlier | present),
        };
        if record.collects_from.is_some() {
            record.selects = selected.clone().filter(|names| names.len() <= NAMES_MAX);
        }
    }

    /// Other hosts matter only to a host that applies their exports, or shares a lock with them.
    fn follow_other_hosts(&mut self) {
        let me = self.settings.host.as_str();
        let collects = self.desired.planner().exporters().iter().any(|host| host != me);
        self.online_hosts.set_needed(&self.store, collects || self.executor.services.has_locks());
    }

    /// The offline hosts whose exports this host applies, and since when they are offline.
    pub(super) fn offline_exporters(&self) -> impl Iterator<Item = (&String, Duration)> {
        let planner = self.desired.planner();
        // These have a reason already, and their `lifetime` may be over.
        let has_other_cause = planner.delays().iter().any(|delay| !delay.is_work());
        let exporters = if has_other_cause { &[] } else { planner.exporters() };
        let others = exporters.iter().filter(|host| *host != self.settings.host.as_str());
        others.filter_map(|host| Some((host, self.online_hosts.offline_since(host)?)))
    }

    /// A deploy may end as soon as a host says that it waits for others, so the reason must come in
    /// the same record.
    fn note_turn_wait(&mut self, turns: Option<&TurnReport>) {
        let awaited = turns.filter(|report| report.is_waiting).map(|report| &report.awaits);
        if awaited != self.convergence.awaited_hosts.as_ref() {
            self.convergence.awaited_hosts = awaited.cloned();
            self.convergence.waits_due = Some(Instant::now());
        }
    }

    fn update_reasons(&mut self) {
        let has_settled = self.has_settled();
        if has_settled {
            self.convergence.reasons.retain(|reason| !reason.delays);
        }
        if has_settled && self.holdups.is_empty() {
            self.convergence.reasons.clear();
            self.convergence.waits_due = None;
            return;
        }

        let now = Instant::now();
        if *self.convergence.waits_due.get_or_insert(now + WAIT_DELAY) <= now {
            self.convergence.reasons = for_store(self.wait_reasons());
            self.convergence.waits_due = None;
        }
    }

    /// Describes which deploy this host runs, and which resources failed. Failures are listed only
    /// once the host has converged. Until then, a failure may be temporary.
    pub(super) fn deploy_status(&self) -> DeployStatus {
        self.deploy_status_of(&self.brief_verdict())
    }

    fn deploy_status_of(&self, verdict: &HostVerdict) -> DeployStatus {
        let follows = self.deploys.is_some();
        let has_settled = self.has_settled();

        // A rejected deploy has a key of its own.
        let mut failures: Vec<&HostProblem> = Vec::new();
        if follows && has_settled {
            failures.extend(verdict.failures(Purpose::DeployStep));
            failures.retain(|problem| problem.kind != ProblemKind::DeployRejected);
        }
        let named = failures.iter().filter(|problem| !problem.subject.is_empty());

        let running = self.desired.source().deploy.as_ref();
        let highest = self.deploys.as_ref().and_then(|deploys| deploys.highest_id);
        let main_wait = self.convergence.reasons.iter().find(|reason| follows && reason.delays);
        DeployStatus {
            follows,
            id: running.map(|deploy| deploy.id),
            sha256: running.map(|deploy| deploy.sha256.clone()),
            rolled_back: self.deploys.as_ref().and_then(|deploys| deploys.rolled_back),
            highest: highest.filter(|id| Some(*id) > running.map(|deploy| deploy.id)),
            rejected: self.deploys.as_ref().and_then(|deploys| deploys.rejected.clone()),
            failed: named.take(FAILED_MAX).map(|problem| shown(&problem.subject)).collect(),
            failures: failures.iter().map(|problem| problem.count).sum(),
            held_undos: self.undos.held(),
            problem: verdict.main_problem().map(Into::into),
            waits: main_wait.map(|reason| shown_up_to(&reason.summary(), WHY_MAX)),
            reasons: Vec::new(),
            paused: self.pause.current.borrow().clone(),
            drift: if has_settled { self.executor.engine.count(State::WouldChange) } else { 0 },
        }
    }

    /// Logs that the agent has converged. If the agent is configured to exit on convergence,
    /// returns the event that stops the engine.
    pub(super) fn log_convergence(&mut self) -> Option<Event> {
        let quiet = self.executor.is_quiet();
        // New exports may be waiting to be applied. In that case, the agent has not converged yet.
        let more = quiet
            && (self.exchange.has_new_exports()
                || self.live.has_news()
                || self.inputs.is_waiting());
        if quiet == self.convergence.is_logged || more {
            return None;
        }
        self.convergence.is_logged = quiet;
        if !quiet {
            return None;
        }

        let purpose = if self.settings.noop { Purpose::DryRun } else { Purpose::SingleRun };
        let verdict = self.brief_verdict();
        let is_clean = !verdict.fails(purpose);
        if is_clean {
            tracing::info!("converged");
        }
        for shortfall in shortfalls(&verdict, purpose) {
            tracing::warn!("converged, but {shortfall}");
        }
        if self.settings.converged.is_some_and(|one| one.exit) {
            return self.shutdown.stop_with_code(if is_clean { EXIT_DONE } else { EXIT_PARTIAL });
        }
        None
    }
}

/// The first reason of each cause, without what only the host's operators may read.
fn for_store(mut reasons: Vec<WaitReason>) -> Vec<WaitReason> {
    reasons.retain(|reason| reason.cause.known().is_some_and(WaitCause::is_for_store));
    reasons.dedup_by_key(|reason| reason.cause.known());

    // One reason is enough to explain ordinary work, and each further one would cause writes.
    let mut is_explained = false;
    reasons.retain(|reason| {
        let is_needed = !reason.is_routine() || (reason.delays && !is_explained);
        is_explained |= reason.delays;
        is_needed
    });
    reasons.truncate(REASONS_MAX);

    for reason in &mut reasons {
        reason.detail = None;
        reason.subject = shown_up_to(&reason.subject, WHY_MAX);
        reason.why = shown_up_to(&reason.why, WHY_MAX);
    }
    reasons
}

/// One phrase for each sort of problem. The log has had their details already.
fn shortfalls(verdict: &HostVerdict, purpose: Purpose) -> Vec<String> {
    let mut phrases: Vec<String> = Vec::new();
    for problem in verdict.failures(purpose) {
        let Some(word) = problem.in_store() else { continue };
        let count = verdict.count(word);
        let phrase = match word {
            Problem::Resources => format!("{} failed or could not run", counted(count, "resource")),
            Problem::Exports => {
                format!("{} not applied or not published", counted(count, "export"))
            }
            Problem::Stale => format!("a part is {}", problem.text),
            Problem::Store | Problem::Graph | Problem::Undo | Problem::Stuck | Problem::Offline => {
                problem.text.clone()
            }
        };
        if !phrases.contains(&phrase) {
            phrases.push(phrase);
        }
    }
    phrases
}
