//! Finds out why a resource has run, and records the result of the run as an event.

use std::collections::{BTreeMap, VecDeque};

use super::Executor;
use super::outcome::describe;
use quorate_base::events::{Action, Cause, Event, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::{Past, VertexId};
use quorate_kinds::kind::{Outcome, VALIDATE};
use quorate_kinds::names::UNDO;
use quorate_machine::replaced::Replaced;

/// How many changes of the cause are remembered. A resource that first runs even later gets the
/// oldest of them.
const GRAPHS_KEPT: usize = 64;

/// The causes of graphs, and of runs that have not succeeded yet.
pub(crate) struct Causes {
    /// The input that the agent is handling. It is the cause of the next graph.
    pub(crate) input: Cause,
    /// The first graph of each series with the same cause.
    graphs: VecDeque<(u64, Cause)>,
    /// The cause of a resource's next run, if that is not drift.
    pending: BTreeMap<ResourceId, Cause>,
}

impl Default for Causes {
    fn default() -> Self {
        Causes { input: Cause::Start, graphs: VecDeque::new(), pending: BTreeMap::new() }
    }
}

impl Causes {
    /// Notes that the current input has led to the graph with this number.
    pub(super) fn record_graph(&mut self, graph_number: u64) {
        if self.graphs.back().is_none_or(|(_, last)| *last != self.input) {
            self.graphs.push_back((graph_number, self.input));
        }
        self.graphs.drain(..self.graphs.len().saturating_sub(GRAPHS_KEPT));
    }

    /// Notes why a resource is about to run again.
    pub(super) fn set_next_cause(&mut self, id: &ResourceId, cause: Cause) {
        self.pending.insert(id.clone(), cause);
    }

    pub(crate) fn take(&mut self, id: &ResourceId) -> Option<Cause> {
        self.pending.remove(id)
    }

    fn of_graph(&self, graph_number: u64) -> Cause {
        let found = self.graphs.iter().rfind(|(first, _)| *first <= graph_number);
        found.or(self.graphs.front()).map_or(Cause::Start, |(_, cause)| *cause)
    }
}

/// A run that has found something to change, has failed, or works again.
pub(super) struct NotableRun<'a> {
    pub(super) vertex: &'a VertexId,
    pub(super) result: &'a Result<Outcome, String>,
    pub(super) refreshed: bool,
    /// The result of [`Causes::take`].
    pub(super) expected: Option<Cause>,
    pub(super) replaced: &'a [Replaced],
}

impl Executor {
    /// Keeps the cause of a first run whose change must wait, for the run that makes it.
    pub(super) fn keep_cause(&mut self, vertex: &VertexId) {
        if matches!(self.engine.past(vertex), Past::Unknown | Past::Replaced) {
            self.causes.set_next_cause(&vertex.resource, self.causes.of_graph(vertex.graph_number));
        }
    }

    /// Records the event of a run. Call this before the engine learns of the result.
    pub(super) fn record_run(&mut self, run: &NotableRun<'_>, works_again: bool) {
        let (id, past) = (&run.vertex.resource, self.engine.past(run.vertex));
        let follows_source =
            !run.replaced.is_empty() && run.replaced.iter().all(|it| it.is_outdated);
        let cause = match past {
            Past::Unknown | Past::Replaced if !run.refreshed => {
                self.causes.of_graph(run.vertex.graph_number)
            }
            _ if run.refreshed => Cause::Refresh,
            _ => run.expected.unwrap_or(if follows_source { Cause::Edit } else { Cause::Drift }),
        };
        let event = |action, text| Event {
            cause: Some(cause.into()),
            ..Event::new(Kind::Resource, action, id, text)
        };
        // The agent has written the old content if the resource was applied, and has only got a new
        // version or a new input since. With `poll`, it may not have seen an edit yet.
        let is_polled = self.engine.vertex(run.vertex).is_some_and(|it| it.meta.poll.is_some());
        let is_foreign = |file: &&Replaced| match past {
            _ if is_polled || matches!(id.kind(), UNDO | VALIDATE) => true,
            Past::Replaced => false,
            Past::Applied => !file.is_outdated && run.expected.is_none(),
            Past::Unknown | Past::Unfinished => true,
        };
        let foreign = run.replaced.iter().filter(is_foreign);
        let mut copies = foreign.filter_map(|file| Some((self.copies.keep(file)?, &file.path)));
        if works_again {
            journal::record(event(Action::Recovered, format!("{id}: works again")));
        }
        match (run.result, run.result.as_ref().ok().and_then(describe)) {
            // An undo has its own events.
            (Ok(Outcome::Changed(_)), _) if id.kind() == UNDO => {}
            (Ok(Outcome::Changed(_)), Some(text)) => {
                let copy = copies.next().map(|(n, _)| n);
                journal::record(Event { copy, ..event(Action::Changed, format!("{id}: {text}")) });
            }
            (Ok(_), Some(text)) => {
                self.causes.set_next_cause(id, cause);
                journal::record(event(Action::WouldChange, format!("{id}: {text}")));
            }
            (Ok(_), None) => {}
            (Err(why), _) => {
                self.causes.set_next_cause(id, cause);
                journal::record(event(Action::Failed, format!("{id} failed: {why}")));
            }
        }
        for (n, path) in copies {
            let verb = if id.kind() == UNDO { "changed" } else { "written" };
            let text = format!("{id}: {} {verb}", path.display());
            journal::record(Event { copy: Some(n), ..event(Action::Changed, text) });
        }
    }
}
