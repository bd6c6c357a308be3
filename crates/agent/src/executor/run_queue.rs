//! A queue for resources that need a thread to run, because they make blocking calls.
//!
//! The `Context` of a run is created only when the run leaves this queue. Otherwise, ten thousand
//! waiting runs would need memory for ten thousand contexts.

use std::collections::VecDeque;
use std::time::Duration;

use super::Executor;
use quorate_base::spec::Fields;
use quorate_engine::scheduler::{self, Event, RunId, VertexId};
use quorate_kinds::kind::Outcome;

/// The maximum number of runs that are submitted to the thread pool at a time. This number is large
/// enough to keep all threads busy until the event loop submits more runs.
pub(crate) const READY: usize = 256;

/// A run that the engine has requested.
#[derive(Debug)]
pub(crate) struct QueuedRun {
    pub(crate) vertex: VertexId,
    pub(crate) run: RunId,
    pub(crate) refresh: bool,
    pub(crate) received: Fields,
}

/// A queue of runs that are waiting for room in the thread pool. The queue is sorted by run ID. It
/// needs no size limit, since each resource has at most one run at a time.
#[derive(Debug, Default)]
pub(crate) struct RunQueue(VecDeque<QueuedRun>);

impl RunQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes this run, if it is waiting.
    fn take(&mut self, run: RunId) -> Option<QueuedRun> {
        let at = self.0.binary_search_by_key(&run, |waiting| waiting.run).ok()?;
        self.0.remove(at)
    }

    fn next(&mut self) -> Option<QueuedRun> {
        let next = self.0.pop_front();
        if self.0.is_empty() {
            // Free the unused memory, since the queue is rarely long.
            self.0.shrink_to(READY);
        }
        next
    }
}

impl Executor {
    /// Starts a run, or queues it if the thread pool is full. If this function returns an event,
    /// the caller must send it to the engine.
    pub(super) async fn start_or_queue(&mut self, waiting: QueuedRun) -> Option<Event> {
        if self.wait_for_package(&waiting) {
            return Some(Event::Due);
        }
        let found = self.engine.vertex(&waiting.vertex);
        let blocks = found.is_some_and(|found| found.resource.blocks());
        let full = !self.runs.queue.is_empty() || !self.runs.has_room();
        if blocks && full {
            self.runs.queue.0.push_back(waiting);
            return None;
        }
        self.start_run(waiting).await
    }

    /// Takes runs from the queue and starts them, as long as the thread pool has room.
    pub(super) async fn start_queued_runs(&mut self) {
        while self.runs.has_room()
            && let Some(waiting) = self.runs.queue.next()
        {
            if let Some(event) = self.start_if_current(waiting).await {
                self.feed(event).await;
            }
        }
    }

    /// Starts a run that has waited, unless its resource has left the graph.
    pub(super) async fn start_if_current(&mut self, waiting: QueuedRun) -> Option<Event> {
        match self.engine.vertex(&waiting.vertex) {
            Some(_) => self.start_run(waiting).await,
            None => Some(self.never_began(waiting)),
        }
    }

    /// Cancels a run. If the run was still in the queue, returns the `Event::Finished` that the
    /// engine expects for it.
    pub(super) fn cancel(&mut self, run: RunId) -> Option<Event> {
        let parked = self.prerequisites.parked.runs.extract_if(.., |it| it.run == run).next();
        match parked.or_else(|| self.runs.queue.take(run)) {
            Some(waiting) => Some(self.never_began(waiting)),
            None => {
                self.runs.cancel(run);
                None
            }
        }
    }

    /// Creates the `Finished` event for a run that was cancelled or timed out while in the queue.
    fn never_began(&mut self, waiting: QueuedRun) -> Event {
        let late = self.runs.late.remove(&waiting.run);
        let (result, failed) = result_of_unstarted(late);
        if failed {
            self.log_result(&waiting.vertex, &result, waiting.refresh, &[]);
        }
        let QueuedRun { vertex, run, .. } = waiting;
        Event::Finished { vertex, run, result, sent: Fields::new() }
    }
}

/// Returns the result of a run that never started, and a flag that says whether to log the result.
/// There are two cases:
/// - The run's timeout expired while the run was in the queue. This result is logged.
/// - The agent is stopping, or the resource left the graph. This result is not logged.
fn result_of_unstarted(late: Option<Duration>) -> (Result<Outcome, String>, bool) {
    match late {
        Some(limit) => (Err(scheduler::timeout_message(limit)), true),
        None => (Err("cancelled".to_owned()), false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::ident::ResourceId;

    fn waiting(number: u64) -> QueuedRun {
        let resource = ResourceId::new("noop", format!("n{number}"));
        let vertex = VertexId { resource, graph_number: 1 };
        QueuedRun { vertex, run: RunId(number), refresh: false, received: Fields::new() }
    }

    #[test]
    fn only_a_timeout_fails_a_run_that_never_began() {
        assert_eq!(result_of_unstarted(None), (Err("cancelled".to_owned()), false));
        let (result, failed) = result_of_unstarted(Some(Duration::from_secs(3)));
        assert!(failed && result.is_err_and(|why| why.contains('3')));
    }

    #[test]
    fn runs_start_in_order_without_cancelled_ones() {
        let mut queue = RunQueue((1..=5).map(waiting).collect());
        assert_eq!(queue.take(RunId(3)).map(|one| one.run), Some(RunId(3)));
        assert!(queue.take(RunId(3)).is_none() && queue.take(RunId(9)).is_none());
        let order: Vec<u64> = std::iter::from_fn(|| queue.next()).map(|one| one.run.0).collect();
        assert_eq!(order, [1, 2, 4, 5]);
    }
}
