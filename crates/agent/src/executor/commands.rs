//! Carries out the commands that the engine returns to [`Executor::feed`].

use super::Executor;
use super::run_queue::QueuedRun;
use quorate_engine::scheduler::{Command, Event, RunId, VertexId};

impl Executor {
    /// Carries out a command of the engine. Returns an event if there is an immediate reply.
    pub(super) async fn execute_command(&mut self, command: Command) -> Option<Event> {
        match command {
            // `feed` collects these commands and sets the watches in batches.
            Command::Watch(_) => {}
            Command::Unwatch(vertex) => self.forget_vertex(&vertex).await,
            Command::Run { vertex, run, refresh, received } => {
                if self.awaited.tracks_starts {
                    self.awaited.started.push(vertex.resource.clone());
                }
                return self.start_or_queue(QueuedRun { vertex, run, refresh, received }).await;
            }
            Command::Cancel { vertex, run } => {
                self.record_timeout(&vertex, run);
                return self.cancel(run);
            }
            Command::WakeAt(due) => {
                // If the wake-up time is too far ahead for the clock to represent, set no timer.
                self.engine_state.wake_at = self.clock.start.checked_add(due.0);
            }
            Command::Converged(is_quiet) => self.engine_state.is_quiet = is_quiet,
            Command::Stopped => self.engine_state.has_stopped = true,
        }
        None
    }

    /// Removes the watches and the state of a vertex that has left the graph or was replaced.
    async fn forget_vertex(&mut self, vertex: &VertexId) {
        self.watches.remove(vertex).await;
        self.received.forget(vertex);
        self.prerequisites.refused.remove(vertex);
        self.failed_changes.forget(vertex);
        self.brake.forget(self.now(), &vertex.resource);

        // A new version of the resource inherits the remaining state.
        if !self.running.graph.vertices.contains_key(&vertex.resource) {
            self.logged_results.forget(&vertex.resource);
            self.notes.forget(&vertex.resource);
            self.failure_causes.forget(&vertex.resource);
            self.causes.take(&vertex.resource);
        }
    }

    /// Records that a cancelled run has timed out, unless it is cancelled because the agent stops.
    fn record_timeout(&mut self, vertex: &VertexId, run: RunId) {
        let timeout = self.engine.vertex(vertex).and_then(|declared| declared.meta.timeout);
        if let Some(timeout) = timeout
            && !self.engine_state.is_ending
        {
            self.runs.late.insert(run, timeout);
        }
    }
}
