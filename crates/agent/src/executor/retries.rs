//! Remembers why runs have failed, so that a retry waits until its cause can have gone.
//!
//! After a full disk, a retry only compares the free space with what the failed write needed. Each
//! real attempt would fill the disk again, and harm the other programs on it.

use std::collections::BTreeMap;

use super::Executor;
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::{Event, VertexId};
use quorate_kinds::kind::Pace;
use quorate_kinds::kind::default_retry::{Attempt, FailureCause};
use quorate_protocol::status::State;

/// The resources whose last run has failed.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<ResourceId, Failure>);

struct Failure {
    /// A changed declaration has another vertex.
    vertex: VertexId,
    cause: Option<FailureCause>,
    error: String,
    /// Whether an operator has asked for another run since.
    is_revived: bool,
}

impl Failures {
    pub(super) fn revive(&mut self) {
        self.0.values_mut().for_each(|failure| failure.is_revived = true);
    }

    pub(super) fn forget(&mut self, id: &ResourceId) {
        self.0.remove(id);
    }
}

impl Executor {
    /// Tells a run how it relates to the last failure. Fails with the earlier error if the run is
    /// only a retry, and would fill the disk again.
    pub(super) fn begin_attempt(&mut self, vertex: &VertexId) -> Result<(), String> {
        let Some(failure) = self.failure_causes.0.get_mut(&vertex.resource) else { return Ok(()) };
        let attempt = if std::mem::take(&mut failure.is_revived) || failure.vertex != *vertex {
            Attempt::Requested
        } else if self.engine.has_new_refresh(vertex) {
            Attempt::First
        } else {
            Attempt::Repeated
        };

        if let Some(FailureCause::NoRoom(need)) = &failure.cause
            && attempt == Attempt::Repeated
            && self.engine.is_retry(vertex)
            && need.shortage().is_some()
        {
            let error = failure.error.clone();
            self.allow_default_retry(vertex);
            return Err(error);
        }
        self.notes.begin_attempt(&vertex.resource, attempt);
        Ok(())
    }

    /// Takes the result of a run, before the engine gets it.
    pub(super) fn end_attempt(&mut self, vertex: &VertexId, error: Option<&String>) {
        let id = &vertex.resource;
        let cause = self.notes.end_attempt(id);
        self.engine.note_rejection(vertex, self.notes.take_rejection(id));
        let Some(error) = error.cloned().filter(|_| self.running.graph.vertices.contains_key(id))
        else {
            return self.failure_causes.forget(id);
        };

        let is_revived = self.failure_causes.0.get(id).is_some_and(|earlier| earlier.is_revived);
        let failure = Failure { vertex: vertex.clone(), cause, error, is_revived };
        self.failure_causes.0.insert(id.clone(), failure);
        self.allow_default_retry(vertex);
    }

    /// Makes the quick retries now. Whoever changes the site may have removed their causes too, and
    /// must not be told of a failure that is over.
    pub(crate) async fn hasten_retries(&mut self) {
        let failed = self.engine.in_state(State::Failed).map(|view| view.id.clone());
        for vertex in Vec::from_iter(failed) {
            if self.default_pace(&vertex) == Some(Pace::Quick) {
                self.feed(Event::Touched(vertex)).await;
            }
        }
    }

    /// Lets the engine retry a failed run, if its kind and its cause allow that.
    fn allow_default_retry(&mut self, vertex: &VertexId) {
        if let Some(pace) = self.default_pace(vertex) {
            self.engine.allow_default_retry(vertex, pace);
        }
    }

    fn default_pace(&mut self, vertex: &VertexId) -> Option<Pace> {
        // A resource runs again anyway after a pause, and when its prerequisite arrives.
        if self.is_single_run
            || self.services.held.is_paused()
            || self.prerequisites.refused.contains(vertex)
        {
            return None;
        }

        let found = self.engine.vertex(vertex).filter(|found| !found.is_of_catalog());
        let mut pace = found.and_then(|found| Pace::of(found.id.kind(), &found.fields));
        let failure = self.failure_causes.0.get(&vertex.resource);
        if let Some(cause) = failure.and_then(|failure| failure.cause.as_ref()) {
            pace = pace.and(cause.pace());
        }
        pace
    }
}
