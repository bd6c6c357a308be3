//! Combines the exports and live values that change faster than the graph can follow.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::Agent;
use quorate_base::events::Cause;
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::brake::Series;
use quorate_engine::scheduler::{Engine, Timestamp};

/// An input that makes a new graph.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Input {
    Answers,
    Exports,
}

#[derive(Default)]
pub(super) struct BusyInputs {
    series: Series,
    /// Since when which inputs have waited.
    waiting: Option<(Timestamp, BTreeSet<Input>)>,
    /// The resources that the graphs of the series have affected, until all of them are idle.
    affected: BTreeSet<ResourceId>,
    /// One of them that was busy at the last look. Most events need no look at the others.
    busy: Option<ResourceId>,
}

impl BusyInputs {
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    fn is_at_work(&self) -> bool {
        self.busy.is_some()
    }

    fn follow_work(&mut self, engine: &Engine) {
        if self.busy.as_ref().is_some_and(|id| engine.is_busy(id)) {
            return;
        }
        // Resources mostly run in the order of their IDs, so the last one stays busy longest.
        self.busy = self.affected.iter().rfind(|id| engine.is_busy(id)).cloned();
        if self.busy.is_none() {
            self.affected.clear();
        }
    }

    fn next_turn(&self) -> Option<Timestamp> {
        Some(self.series.next_turn(self.waiting.as_ref()?.0, self.is_at_work()))
    }

    pub(super) fn next_due(&self, start: Instant) -> Option<Instant> {
        self.next_turn().map(|turn| start + turn.0)
    }
}

impl Agent {
    pub(super) fn record_input_change(&mut self, input: Input) {
        let (now, inputs) = (self.executor.now(), &mut self.inputs);
        inputs.series.arrives(now, inputs.is_at_work() || inputs.is_waiting());
        inputs.waiting.get_or_insert((now, BTreeSet::new())).1.insert(input);
    }

    /// Applies the inputs whose turn has come. Call this after each event.
    pub(super) async fn apply_postponed_inputs(&mut self) {
        if !self.inputs.is_at_work() && !self.inputs.is_waiting() {
            return;
        }
        let now = self.executor.now();
        if self.inputs.is_at_work() {
            self.inputs.follow_work(&self.executor.engine);
            if !self.inputs.is_at_work() {
                self.inputs.series.works(now);
            }
        }
        if self.inputs.next_turn().is_none_or(|turn| turn > now) {
            return;
        }

        let graph_number = self.executor.running.graph_number;
        for input in self.inputs.waiting.take().into_iter().flat_map(|(_, inputs)| inputs) {
            if graph_number > 0 && self.desired.pending().is_none() {
                let cause = if input == Input::Answers { Cause::Fact } else { Cause::Export };
                self.executor.causes.input = cause;
            }
            match input {
                Input::Answers => self.answers_changed().await,
                Input::Exports => self.apply_newest_exports().await,
            }
            if self.executor.running.graph_number != graph_number {
                self.inputs.affected.extend(self.executor.engine.affected_by_graph().cloned());
            }
        }
        if self.executor.running.graph_number != graph_number {
            self.inputs.series.count(self.executor.now());
            self.inputs.follow_work(&self.executor.engine);
        }
    }
}
