//! Handles a run whose change the gate has stopped.
//!
//! A lockout first waits for all resources that are not ordered after it, because one of them may
//! bring another way into the host. Only then is it held.

use super::Executor;
use super::run::RunEnd;
use super::run_queue::QueuedRun;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_engine::graph::EdgeOrigin;
use quorate_kinds::ledger::Hold;

impl Executor {
    /// Returns whether the run is tried again later, so that it has not ended for the engine.
    pub(super) fn hold_or_postpone(&mut self, ended: &mut RunEnd) -> bool {
        let id = &ended.vertex.resource;
        let Some(change) = self.safeguards.guard.take_found(id) else { return false };
        let hold = change.hold;
        if hold == Hold::Lockout && self.may_postpone(ended) {
            self.failed_changes.run_ended(&ended.vertex, &ended.resource, false);
            self.brake_end(ended);
            let why = "it waits, because another resource may bring a way to log in";
            self.notes.set(&ended.vertex.resource, Some(why.to_owned()));

            let (vertex, run) = (ended.vertex.clone(), ended.run);
            let received = Fields::new();
            self.prerequisites.parked.push(QueuedRun { vertex, run, refresh: false, received });
            return true;
        }

        let text = format!("change held, because {hold}");
        if self.safeguards.guard.hold(id, change) {
            tracing::warn!("{id}: {text}; see `quorate undo`");
            let event =
                Event::new(Kind::Resource, Action::Held, id.to_string(), format!("{id}: {text}"));
            journal::record(event);
        }
        // What the site orders after the end of an access may complete the lockout.
        if hold == Hold::Lockout && self.has_declared_successor(id) {
            ended.result = Err(format!("{text}; see `quorate undo`"));
        }
        false
    }

    /// A parked run would lose its refresh, and the values that it has received.
    fn may_postpone(&mut self, ended: &RunEnd) -> bool {
        let Some(vertex) = self.engine.vertex(&ended.vertex) else { return false };
        vertex.receives.is_empty()
            && !ended.refreshed
            && !self.engine_state.is_ending
            && !self.runs.late.contains_key(&ended.run)
            && self.engine.has_more_work_than(self.prerequisites.parked.runs.len() + 1)
    }

    fn has_declared_successor(&self, id: &ResourceId) -> bool {
        let mut edges = self.running.graph.edges.iter();
        edges.any(|((from, _), edge)| {
            from == id && edge.origin == EdgeOrigin::Declared && !edge.notify
        })
    }

    /// Brings the held changes to the gate again.
    pub(crate) async fn retry_held_changes(&mut self) {
        let held = self.safeguards.guard.held();
        if !held.is_empty() {
            self.run_again(held.into_keys()).await;
        }
    }
}
