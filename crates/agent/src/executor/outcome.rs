//! Handles the result of a run: logs it, counts it, and sends it to the engine.

use std::path::Path;

use super::Executor;
use super::causes::NotableRun;
use super::log_once::ResultChange;
use super::run::RunEnd;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_engine::scheduler::{self, Event, VertexId};
use quorate_kinds::kind::{self, Hints, Outcome, Power, Withheld};
use quorate_kinds::names::UNDO;
use quorate_machine::replaced::Replaced;
use quorate_protocol::status::State;
use quorate_services::RunFate;

/// Describes an outcome for the user. Returns `None` if nothing had to be changed.
pub(crate) fn describe(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::WouldChange(what) => Some(format!("would change: {what}")),
        Outcome::Unchanged | Outcome::Changed(_) | Outcome::NotYet(_) => outcome.status_text(),
    }
}

impl Executor {
    /// Logs the result of a run and records its event, unless the run before had the same result.
    pub(super) fn log_result(
        &mut self,
        vertex: &VertexId,
        result: &Result<Outcome, String>,
        refreshed: bool,
        replaced: &[Replaced],
    ) {
        let ResultChange { new, works_again } =
            self.logged_results.record(vertex, result, refreshed);
        let id = &vertex.resource;
        let has_new_settings = refreshed && matches!(result, Ok(Outcome::Changed(_)));
        if (works_again || has_new_settings) && id.kind() == "svc" {
            self.notes.health().forget_crashes(id);
        }
        if new || replaced.iter().any(|file| !file.content.is_empty()) {
            let expected = self.causes.take(id);
            if works_again || !matches!(result, Ok(Outcome::Unchanged)) {
                let run = NotableRun { vertex, result, refreshed, expected, replaced };
                self.record_run(&run, works_again);
            }
        }
        match result {
            _ if !new => {}
            Ok(outcome) => {
                if let Some(text) = describe(outcome) {
                    tracing::info!("{id}: {text}");
                }
            }
            Err(why) => tracing::error!("{id} failed: {why}"),
        }
        if works_again {
            tracing::info!("{id}: works again");
        }
    }

    /// Logs a warning if the resource `id` cannot send a value that another resource needs.
    fn note_withheld(&mut self, id: &ResourceId, sent: &Fields, withheld: Withheld) {
        let reasons = withheld.clone();
        if !self.received.record_sent(id, sent, withheld) {
            return;
        }
        let mut wanted = self.running.graph.vertices.values().flat_map(|one| one.receives.values());
        let wanted =
            wanted.find_map(|one| reasons.get_key_value(&*one.key).filter(|_| one.from == *id));
        if let Some((key, why)) = wanted {
            tracing::warn!("{id} cannot send `{key}` to other resources: the value {why}");
        }
    }

    /// Handles the result of a run.
    pub(super) async fn run_ended(&mut self, mut ended: RunEnd) {
        let fate = self.judge_run(&mut ended);
        self.trial_runs.end(&self.running.graph, &ended);
        if fate == RunFate::TakenBack {
            return self.take_back(ended).await;
        }
        if self.hold_or_postpone(&mut ended) {
            return;
        }
        self.note_change(&ended);
        let is_prerequisite = self.note_prerequisites(&mut ended);
        if let Some(limit) = self.runs.late.remove(&ended.run) {
            ended.result = Err(scheduler::timeout_message(limit));
        }
        let id = &ended.vertex.resource;
        let result = match &ended.result {
            Ok(Outcome::Unchanged) => "unchanged",
            Ok(Outcome::Changed(_)) => "changed",
            Ok(Outcome::WouldChange(_) | Outcome::NotYet(_)) => "would-change",
            Err(_) => "failed",
        };
        self.counters.record_run(id.kind(), result, ended.took);
        if self.failed_changes.run_ended(&ended.vertex, &ended.resource, ended.result.is_err()) {
            self.wake(ended.vertex.clone(), Event::Touched).await;
        }
        self.brake_end(&ended);
        let is_border = ended.resource.is_border();
        if !is_border && fate != RunFate::Held {
            ended.span.in_scope(|| {
                self.log_result(&ended.vertex, &ended.result, ended.refreshed, &ended.replaced)
            });
        }
        // A sync after each failed default retry would keep the host from staying converged.
        let stays_failed = ended.result.is_err() && self.engine.state_of(id) == Some(State::Failed);
        if let Some(disks) = self.disk_sync.as_mut().filter(|_| !stays_failed) {
            let hints = ended.resource.hints();
            disks.note(&ended.result, &hints, &self.surroundings.state_dir);
            let is_powerful = kind::find(id.kind()).is_some_and(|it| it.power() == Power::Powerful);
            if is_powerful && hints.path.is_none() {
                for system in ["/etc", "/var"] {
                    disks.note(&ended.result, &Hints::default(), Path::new(system));
                }
            }
        }
        if matches!(ended.result, Ok(Outcome::Changed(_))) {
            crate::own_service::note_change(|| ended.resource.writes_at());
        }
        self.notes.set(id, None);
        let has_changed = matches!(ended.result, Ok(Outcome::Changed(_)));
        let has_changed_catalog = has_changed
            && !is_border
            && self.running.graph.vertices.get(id).is_some_and(|it| it.is_of_catalog());
        let unblocks = has_changed
            && (kind::find(id.kind()).is_some_and(|kind| kind.unblocks)
                || id.kind() == UNDO
                || has_changed_catalog)
            && self.engine.count(State::Failed) > 0;
        let unblocker = unblocks.then(|| id.clone());
        if has_changed_catalog {
            self.wake_followers(&ended.vertex).await;
        }
        let RunEnd { vertex, run, result, sent, withheld, .. } = ended;
        self.note_withheld(&vertex.resource, &sent, withheld);
        self.note_removal(&vertex, &result);
        let refreshed = ended.refreshed.then(|| (vertex.resource.clone(), result.is_err()));
        self.end_attempt(&vertex, result.as_ref().err());
        self.feed(Event::Finished { vertex, run, result, sent }).await;
        if let Some((id, has_failed)) = refreshed {
            self.end_refresh(&id, has_failed);
        }
        if is_prerequisite {
            self.retry_refused_runs().await;
        }
        if let Some(changed) = unblocker {
            self.try_failed_again(changed.kind()).await;
        }
        if has_changed {
            self.retry_held_changes().await;
        }
    }

    /// Runs the failed resources again for which one more run does no harm.
    async fn try_failed_again(&mut self, changed: &str) {
        let checks_first =
            |id: &&VertexId| kind::find(id.resource.kind()).is_some_and(|kind| kind.checks_first);
        let failed = self.engine.vertices().filter(|view| view.state == State::Failed);
        let failed: Vec<_> = failed.map(|view| view.id).filter(checks_first).cloned().collect();
        for vertex in failed {
            if self.engine.vertex(&vertex).is_some_and(|it| it.resource.is_unblocked_by(changed)) {
                self.feed(Event::Touched(vertex)).await;
            }
        }
    }

    /// Adds a collected resource to `news.removed` after the agent has removed it from this host.
    /// The agent may remove a collected resource when its export is withdrawn.
    fn note_removal(&mut self, vertex: &VertexId, result: &Result<Outcome, String>) {
        let done = matches!(result, Ok(Outcome::Unchanged | Outcome::Changed(_)));
        let now = done && !self.awaited.removals.is_empty() && self.engine.vertex(vertex).is_some();
        if now && self.awaited.removals.remove(&vertex.resource) {
            self.news.removed.push(vertex.resource.clone());
        }
    }
}
