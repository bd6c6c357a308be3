//! Carries out what the services decide about runs; see [`HeldRuns`].
//!
//! [`HeldRuns`]: quorate_services::HeldRuns

use super::Executor;
use super::run::RunEnd;
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::Event;
use quorate_services::{EndedRun, RunFate};

impl Executor {
    pub(super) fn judge_run(&mut self, ended: &mut RunEnd) -> RunFate {
        let run = EndedRun {
            vertex: &ended.vertex,
            run: ended.run,
            result: &mut ended.result,
            refreshed: ended.refreshed,
            report: self.notes.permits().end_run(&ended.vertex.resource),
        };
        let fate = self.services.held.end_run(&mut self.engine, run);
        if fate == RunFate::Held {
            ended.replaced.clear();
            self.keep_cause(&ended.vertex);
        }
        fate
    }

    pub(super) async fn take_back(&mut self, ended: RunEnd) {
        self.note_change(&ended);
        self.runs.late.remove(&ended.run);
        self.failed_changes.run_ended(&ended.vertex, &ended.resource, false);
        self.brake_end(&ended);

        let RunEnd { vertex, run, refreshed, .. } = ended;
        if refreshed {
            // The refresh is owed again, also by the next agent.
            self.end_refresh(&vertex.resource, false);
        }
        let event = self.services.held.take_back(&mut self.engine, vertex, run, refreshed);
        self.feed(event).await;
    }

    pub(crate) async fn run_again(&mut self, ids: impl IntoIterator<Item = ResourceId>) {
        let now = self.now();
        for id in ids {
            self.brake.allow_one_run(&id);
            self.engine.run_again(now, &id);
        }
        self.feed(Event::Due).await;
    }

    /// Begins or ends a pause. At its end, everything runs that was left alone.
    pub(crate) async fn set_paused(&mut self, is_paused: bool) {
        let left = self.services.held.set_paused(&self.engine, is_paused);
        if !left.is_empty() {
            self.run_again(left).await;
        }
    }

    pub(crate) fn monitor_recorded_probes(&mut self) {
        self.monitors.take_graph(&self.running.graph, &self.services);
    }

    pub(crate) fn start_check_over(&mut self, check: &ResourceId) {
        self.monitors.start_over(check);
    }
}
