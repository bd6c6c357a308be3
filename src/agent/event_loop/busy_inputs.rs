//! Combines the exports and live values that change faster than the graph can follow.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::Agent;
use quorate_base::events::Cause;
use quorate_resources::engine::Timestamp;
use quorate_resources::engine::brake::Series;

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
    /// Whether the engine has not been idle since the last graph of the series.
    is_at_work: bool,
}

impl BusyInputs {
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    fn next_turn(&self) -> Option<Timestamp> {
        Some(self.series.next_turn(self.waiting.as_ref()?.0, self.is_at_work))
    }

    pub(super) fn next_due(&self, start: Instant) -> Option<Instant> {
        self.next_turn().map(|turn| start + turn.0)
    }
}

impl Agent {
    pub(super) fn input_changed(&mut self, input: Input) {
        let (now, inputs) = (self.executor.now(), &mut self.inputs);
        inputs.series.arrives(now, inputs.is_at_work || inputs.is_waiting());
        inputs.waiting.get_or_insert((now, BTreeSet::new())).1.insert(input);
    }

    /// Applies the inputs whose turn has come. Call this after each event.
    pub(super) async fn take_inputs(&mut self) {
        if !self.inputs.is_at_work && !self.inputs.is_waiting() {
            return;
        }
        let now = self.executor.now();
        if self.inputs.is_at_work && self.executor.engine.is_quiescent() {
            self.inputs.is_at_work = false;
            self.inputs.series.works(now);
        }
        if self.inputs.next_turn().is_none_or(|turn| turn > now) {
            return;
        }

        let generation = self.executor.running.generation;
        for input in self.inputs.waiting.take().into_iter().flat_map(|(_, inputs)| inputs) {
            if generation > 0 && self.desired.pending().is_none() {
                let cause = if input == Input::Answers { Cause::Fact } else { Cause::Export };
                self.executor.causes.input = cause;
            }
            match input {
                Input::Answers => self.answers_changed().await,
                Input::Exports => self.exports_changed().await,
            }
        }
        if self.executor.running.generation != generation {
            self.inputs.series.count(self.executor.now());
            self.inputs.is_at_work = !self.executor.engine.is_quiescent();
        }
    }
}
