//! Decides when the agent has converged. No resource may be running or pending, and the exchange of
//! exports with other hosts must be complete. With `--durable`, all changes must also be on the
//! disks.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::Agent;
use super::acks::Acks;
use crate::agent::executor::disk_sync::DiskSync;
use crate::agent::own_service::fallback;
use crate::protocol::status::StoreState;
use crate::protocol::{EXIT_DONE, EXIT_PARTIAL};
use quorate_base::collections::OrderBy as _;
use quorate_base::ident::{counted, shown, shown_up_to};
use quorate_base::spec::rule::mention;
use quorate_exchange::exchange::convergence::{
    ConvergenceRecord, DeployStatus, FAILED_MAX, NAMES_MAX, Problem, WHY_MAX,
};
use quorate_exchange::questions::Willingness;
use quorate_resources::engine::{Event, State, VertexView};
use quorate_resources::graph::RulePlace;

/// A busy host reports what it waits for after this delay. Finding the reason takes a look at all
/// resources, which would be too slow after every event.
const WAIT_DELAY: Duration = Duration::from_millis(500);

/// Remembers the convergence state that the agent last sent to the engine or logged.
pub(super) struct Convergence {
    /// The value that the agent last sent to the engine in `Event::Complete`. True means that the
    /// agent had finished exchanging exports and writing to disk.
    is_complete: bool,
    /// Whether the agent has logged its convergence and has been idle since then.
    is_logged: bool,
    failed: Mutex<FailedResources>,
    /// The reason for not converging that the host reports to the cluster.
    waits: Option<String>,
    /// When to update `waits`.
    pub(super) waits_due: Option<Instant>,
    pub(super) acks: Acks,
}

/// The cached names of failed resources. The list is rebuilt only after a resource has run or the
/// graph has changed.
#[derive(Default)]
struct FailedResources {
    /// The cache key: the graph generation and the number of finished runs.
    at: (u64, u64),
    names: Vec<String>,
}

impl FailedResources {
    fn names(&mut self, agent: &Agent) -> Vec<String> {
        let at = (agent.executor.running.generation, agent.executor.counters.runs());
        if self.at != at {
            let all = agent.executor.engine.vertices();
            let failed = all.filter(|one| one.state == State::Failed).take(FAILED_MAX);
            let names = failed.map(|one| shown(&one.id.resource.to_string())).collect();
            (self.at, self.names) = (at, names);
        }
        self.names.clone()
    }
}

impl Default for Convergence {
    fn default() -> Self {
        Convergence {
            is_complete: true,
            is_logged: false,
            failed: Mutex::default(),
            waits: None,
            waits_due: None,
            acks: Acks::default(),
        }
    }
}

fn describe_wait(place: &RulePlace) -> String {
    let rule = mention(&place.rule);
    match place.wait.as_ref().and_then(|wait| wait.min) {
        Some(min) => format!("is waiting until {rule} has {}", counted(min, "export")),
        None => format!("is waiting for the first result of {rule}"),
    }
}

impl Agent {
    /// Tells the engine whether the agent has finished exchanging exports and writing to disk. The
    /// engine starts its convergence timer only after both are finished.
    pub(super) async fn report_completeness(&mut self) {
        let complete = self.has_exchanged()
            && self.is_on_disk()
            && self.awaited_check().is_none()
            && !self.locks.is_releasing()
            && self.desired.awaited_answers().next().is_none()
            && self.is_deploy_saved()
            && self.deploys.as_ref().is_none_or(|deploys| deploys.trouble().is_none());
        if complete != self.convergence.is_complete {
            self.convergence.is_complete = complete;
            self.feed(Event::Complete(complete)).await;
        }
    }

    fn is_deploy_saved(&self) -> bool {
        let running = self.desired.source().deploy.as_ref();
        self.deploys.as_ref().is_none_or(|deploys| deploys.has_saved(running))
    }

    /// Reports whether all resources have run. The report goes to the background task that handles
    /// deploys. When all resources of a new deploy have run, that task checks that the store is
    /// still reachable.
    pub(super) fn report_deploy_activity(&self) {
        let Some(deploys) = &self.deploys else { return };
        let is_idle = self.executor.engine.is_quiescent() && self.has_exchanged();
        deploys.report_activity(self.desired.source().deploy.as_ref(), is_idle);
    }

    fn is_on_disk(&self) -> bool {
        self.executor.disk_sync.as_ref().is_none_or(DiskSync::is_done)
    }

    fn has_exchanged(&self) -> bool {
        self.desired.has_exchanged(self.undos.undoer.is_undecided())
    }

    /// Lists the reasons why the agent has not converged. The list is empty after convergence.
    pub(super) fn waits_for(&self) -> Vec<String> {
        let mut all = Vec::new();
        if self.has_settled() {
            return all;
        }
        let trouble = self.deploys.as_ref().and_then(|deploys| deploys.trouble());
        all.extend(trouble.map(|why| format!("cannot get the newest deploy, retrying: {why}")));
        all.extend(self.desired.awaited_answers().map(|it| format!("{it} has no answer yet")));
        let retried = |one: &VertexView<'_>| one.retry.is_some_and(|next| next.left.is_some());
        let open = (self.executor.engine.vertices())
            .filter(|one| matches!(one.state, State::Pending | State::Running) || retried(one));
        let running: HashSet<_> = self.executor.engine.running().map(|one| &one.resource).collect();
        // The running resources come first, because the others usually wait for them.
        let mut open: Vec<_> = open.collect();
        open.order_by_key(|one| {
            !running.contains(&one.id.resource) && self.gate.wait_of(&one.id.resource).is_none()
        });
        for one in open {
            if let Some(why) = self.gate.wait_of(&one.id.resource) {
                all.push(format!("{} is {why}", one.id.resource));
                continue;
            }
            if one.state == State::Pending
                && let Some(place) = self.executor.engine.awaited_rule(&one.id.resource)
            {
                all.push(format!("{} {}", one.id.resource, describe_wait(place)));
                continue;
            }
            let what = match one.state {
                // The service itself may have crashed.
                State::Running | State::Pending
                    if one.id.resource.kind() == "svc" && running.contains(&one.id.resource) =>
                {
                    "is being applied"
                }
                State::Running => "is running",
                State::Pending if running.contains(&one.id.resource) => {
                    "is still running with its old settings"
                }
                State::Pending => "is waiting to run",
                _ => "will be retried",
            };
            all.push(format!("{} {what}", one.id.resource));
        }
        all.extend(self.executor.brake.waiting().map(|id| format!("{id} is waiting for its turn")));
        all.extend(self.awaited_check().map(|check| format!("{check} has no result yet")));
        if self.inputs.is_waiting() {
            all.push("new exports or live values are waiting for their turn".to_owned());
        }
        if self.desired.is_undecided() {
            all.push("the newest deploy is being read from the store".to_owned());
        } else if !self.has_exchanged() {
            let unpublished = self.desired.unpublished();
            all.push(match self.desired.report().store_state {
                _ if unpublished > 0 => {
                    format!("{} not published yet", counted(unpublished, "export"))
                }
                StoreState::Live => (self.exchange.waits_for())
                    .unwrap_or_else(|| "the exports of other hosts are being read".to_owned()),
                StoreState::Stale if self.exchange.distrusts_store() => {
                    "the store has not been accepted yet".to_owned()
                }
                StoreState::Stale => "the store does not answer".to_owned(),
                StoreState::Syncing => "the store has not been read yet".to_owned(),
            });
        }
        if all.is_empty() && !self.is_deploy_saved() {
            all.push("the store has not answered since the new deploy was applied".to_owned());
        }
        if self.locks.is_releasing() {
            all.push("the restart locks are being released".to_owned());
        }
        if !self.is_on_disk() {
            all.push("changes are being written to the disks (--durable)".to_owned());
        }
        all
    }

    /// Whether the agent is idle and has no pending work. The status shows this as `converged`,
    /// regardless of `--converged-timeout`.
    pub(super) fn has_settled(&self) -> bool {
        let restarts = self.own_service.is_restarting() && !self.shutdown.is_running();
        let quiet = self.executor.engine.is_quiescent()
            && self.executor.engine.awaiting_rules() == 0
            && self.executor.brake.waiting().next().is_none()
            && !self.inputs.is_waiting()
            && !restarts;
        self.convergence.is_complete && quiet && !self.exchange.has_new_exports()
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
        self.update_wait();
        let (generation, digest) =
            (self.executor.running.generation, &self.desired.report().digest);
        let mut record = if digest.is_empty() && !self.exchange.distrusts_store() {
            ConvergenceRecord::without_digest(generation, self.has_settled())
        } else {
            ConvergenceRecord::new(generation, digest, self.has_settled())
        };
        let answers = if self.settings.answers() { Willingness::Yes } else { Willingness::No };
        record.answers = Some(answers.into());
        self.acknowledge(&mut record);
        self.describe_for_view(&mut record);
        self.exchange.publish_convergence(record.with_deploy(self.deploy_status()));
    }

    fn describe_for_view(&self, record: &mut ConvergenceRecord) {
        let first = |names: &[String]| names[..names.len().min(NAMES_MAX)].to_vec();
        record.roles = first(self.desired.source().roles());
        record.groups = first(self.desired.source().groups());
        record.drained = self.gate.machine.is_drained();

        let exporters = self.desired.planner().exporters();
        if !self.desired.program().collect.is_empty() && exporters.len() <= NAMES_MAX {
            record.collects_from = Some(exporters.to_vec());
        }
    }

    fn update_wait(&mut self) {
        if self.has_settled() || self.deploys.is_none() {
            (self.convergence.waits, self.convergence.waits_due) = (None, None);
            return;
        }
        let now = Instant::now();
        if *self.convergence.waits_due.get_or_insert(now + WAIT_DELAY) <= now {
            let first = self.waits_for().into_iter().next();
            self.convergence.waits = first.map(|why| shown_up_to(&why, WHY_MAX));
            self.convergence.waits_due = None;
        }
    }

    /// The number of failed and blocked resources, without the borders of a catalog.
    fn bad(&self) -> usize {
        let (engine, graph) = (&self.executor.engine, &self.executor.running.graph);
        if engine.bad() == 0 || self.desired.source().puppet.is_none() {
            return engine.bad();
        }
        let blocked = engine.vertices().filter(|view| view.state == State::Blocked);
        let blocked = blocked.filter_map(|view| graph.vertices.get(&view.id.resource));
        engine.bad() - blocked.filter(|vertex| vertex.resource.is_border()).count()
    }

    /// The number of exports that are not applied or not published.
    pub(super) fn export_problems(&self) -> usize {
        self.desired.report().problems.count + self.exchange.tasks.published.borrow().problems
    }

    /// The most important reason why `quorate status` fails on this host.
    fn problem(&self) -> Option<Problem> {
        match () {
            () if self.exchange.distrusts_store() => Some(Problem::Store),
            () if self.desired.error().is_some() => Some(Problem::Graph),
            () if self.desired.source().stale().next().is_some() => Some(Problem::Stale),
            () if self.executor.engine.bad() > 0 || fallback::error().is_some() => {
                Some(Problem::Resources)
            }
            () if self.executor.unhealthy().next().is_some() => Some(Problem::Resources),
            () if self.undos.message().is_some() => Some(Problem::Undo),
            () => (self.export_problems() > 0).then_some(Problem::Exports),
        }
    }

    /// Describes which deploy this host runs, and which resources failed. Failures are listed only
    /// once the host has converged. Until then, a failure may be temporary.
    pub(super) fn deploy_status(&self) -> DeployStatus {
        let (engine, follows) = (&self.executor.engine, self.deploys.is_some());
        let unrendered = &self.desired.report().problems.template_failures;
        let is_final = follows && self.has_settled();
        let settings = fallback::error().map(|_| fallback::RESOURCE.to_owned());
        let mut others = Vec::from_iter(settings.into_iter().chain(unrendered.iter().cloned()));
        others.extend(self.executor.unhealthy().map(|id| shown(&id.to_string())));
        let failures = if is_final { self.bad() + others.len() } else { 0 };
        let failed = match failures {
            0 => Vec::new(),
            _ => {
                let failed = &self.convergence.failed;
                let failed = failed.lock().unwrap_or_else(PoisonError::into_inner).names(self);
                failed.into_iter().chain(others).take(FAILED_MAX).collect()
            }
        };
        let running = self.desired.source().deploy.as_ref();
        let highest = self.deploys.as_ref().and_then(|deploys| deploys.highest_id);
        DeployStatus {
            follows,
            id: running.map(|one| one.id),
            sha256: running.map(|one| one.sha256.clone()),
            rolled_back: self.deploys.as_ref().and_then(|deploys| deploys.rolled_back),
            highest: highest.filter(|id| Some(*id) > running.map(|one| one.id)),
            rejected: self.deploys.as_ref().and_then(|deploys| deploys.rejected.clone()),
            failed,
            failures,
            held_undos: self.undos.undoer.held(),
            problem: self.problem().map(Into::into),
            waits: self.convergence.waits.clone(),
            paused: self.pause.current.borrow().clone(),
            drift: if self.has_settled() { engine.count(State::WouldChange) } else { 0 },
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
        let bad = self.bad() + self.executor.unhealthy().count();
        let unpublished = self.desired.unpublished();
        let stale = self.desired.source().stale().next();
        let is_clean = bad + unpublished == 0 && stale.is_none();
        if is_clean {
            tracing::info!("converged");
        }
        if let Some(why) = stale {
            tracing::warn!("converged, but a part is not updated: {why}");
        }
        if bad > 0 {
            tracing::warn!("converged, but {} failed or could not run", counted(bad, "resource"));
        }
        if unpublished > 0 {
            tracing::warn!("converged, but could not publish {}", counted(unpublished, "export"));
        }
        if self.settings.converged.is_some_and(|one| one.exit) {
            return self.shutdown.end(if is_clean { EXIT_DONE } else { EXIT_PARTIAL });
        }
        None
    }
}
