//! Handles the result of a run: logs it, counts it, and sends it to the engine.

use tokio::time::Instant;

use super::Executor;
use super::flapping::Ended;
use super::log_once::ResultChange;
use super::runs::RunEnd;
use crate::engine::{self, Event, VertexId};
use crate::ident::ResourceId;
use crate::kind::{self, Outcome, Withheld};
use crate::spec::Fields;

/// Describes a change that was not made, because of `--noop` for example.
fn planned(what: &str) -> String {
    if let Some(command) = what.strip_suffix("` executed") {
        return format!("{command}` would be executed");
    }
    let follows_be = ["created", "removed", "refreshed"].iter().any(|one| what.starts_with(one));
    if follows_be { format!("would be {what}") } else { format!("would be changed: {what}") }
}

impl Executor {
    /// Logs the result of a run, unless it was logged before.
    pub(super) fn log_result(
        &mut self,
        vertex: &VertexId,
        result: &Result<Outcome, String>,
        refreshed: bool,
    ) {
        let ResultChange { new, works_again } = self.logged.record(vertex, result, refreshed);
        let id = &vertex.resource;
        match result {
            _ if !new => {}
            Ok(Outcome::Unchanged) => {}
            Ok(Outcome::Changed(what)) => tracing::info!("{id}: {what}"),
            Ok(Outcome::WouldChange(what)) => tracing::info!("{id}: {}", planned(what)),
            Err(why) => tracing::error!("{id} failed: {why}"),
        }
        if works_again {
            tracing::info!("{id}: works again");
        }
    }

    /// Logs when another program or host keeps changing the object that a resource manages.
    fn note_flapping(&mut self, finished: &RunEnd) {
        let vertex = &finished.vertex;
        let changed = matches!(finished.result, Ok(Outcome::Changed(_))) && !finished.refreshed;
        let rival = if changed { self.rival(vertex) } else { None };
        let ended = match &finished.result {
            Ok(Outcome::Unchanged) => Ended::InVain,
            _ if rival.is_some() => Ended::Repaired,
            _ => Ended::Busy,
        };
        let repairs = self.runs.flapping.note(vertex, ended, Instant::now());
        let Some((times, rival)) = repairs.zip(rival) else { return };
        let id = &vertex.resource;
        tracing::warn!("{id} had to be corrected {times} times in a row: {rival}");
    }

    /// Returns a hint about the likely cause of a conflict. There is no hint if the desired state
    /// also depends on other input, such as received values.
    fn rival(&mut self, vertex: &VertexId) -> Option<&'static str> {
        let one = self.engine.vertex(vertex).filter(|one| one.receives.is_empty())?;
        kind::find(vertex.resource.kind())?.rival(&one.fields)
    }

    /// Logs why a resource cannot send a value that another resource waits for.
    fn note_withheld(&mut self, id: &ResourceId, sent: &Fields, withheld: Withheld) {
        let reasons = withheld.clone();
        if !self.received.record_sent(id, sent, withheld) {
            return;
        }
        let mut wanted = self.running.graph.vertices.values().flat_map(|one| one.receives.values());
        let wanted =
            wanted.find_map(|one| reasons.get_key_value(&*one.key).filter(|_| one.from == *id));
        if let Some((key, why)) = wanted {
            tracing::warn!("{id}: cannot send `{key}` to other resources: the value {why}");
        }
    }

    /// Handles the result of a run.
    pub(super) async fn run_ended(&mut self, mut ended: RunEnd) {
        if let Some(limit) = self.runs.late.remove(&ended.run) {
            ended.result = Err(engine::timeout_message(limit));
        }
        let id = &ended.vertex.resource;
        let result = match &ended.result {
            Ok(Outcome::Unchanged) => "unchanged",
            Ok(Outcome::Changed(_)) => "changed",
            Ok(Outcome::WouldChange(_)) => "would-change",
            Err(_) => "failed",
        };
        self.counters.record_run(id.kind(), result, ended.took);
        self.note_flapping(&ended);
        ended.span.in_scope(|| self.log_result(&ended.vertex, &ended.result, ended.refreshed));
        if let Some(disks) = &mut self.disk_sync {
            disks.note(&ended.result, &ended.resource.hints(), &self.surroundings.state_dir);
        }
        let RunEnd { vertex, run, result, sent, withheld, .. } = ended;
        self.note_withheld(&vertex.resource, &sent, withheld);
        self.note_removal(&vertex, &result);
        self.feed(Event::Finished { vertex, run, result, sent }).await;
    }

    /// Reports a completed removal if another part of the agent waits for it.
    fn note_removal(&mut self, vertex: &VertexId, result: &Result<Outcome, String>) {
        let done = matches!(result, Ok(Outcome::Unchanged | Outcome::Changed(_)));
        let now = done && !self.awaited.removals.is_empty() && self.engine.vertex(vertex).is_some();
        if now && self.awaited.removals.remove(&vertex.resource) {
            self.news.removed.push(vertex.resource.clone());
        }
    }
}
