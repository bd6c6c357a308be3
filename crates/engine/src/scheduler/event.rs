//! Events that the engine receives and commands that it returns.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::kind::Outcome;

/// A point in time, measured from the start of the agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub Duration);

impl Timestamp {
    /// Adds a duration; on overflow, returns the largest timestamp.
    pub fn after(self, wait: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(wait))
    }
}

/// Identifies one version of a resource in the running graph. When a new graph replaces the
/// resource, the ID gets a higher `graph_number`. The engine ignores events that carry an old ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VertexId {
    /// The kind and name of the resource.
    pub resource: ResourceId,
    /// The sequence number of the graph in which the resource was added or last replaced. Each
    /// graph that the engine loads gets a higher number.
    pub graph_number: u64,
}

/// Hashes only the name, which is cheaper. Few vertices of a graph share a name.
impl Hash for VertexId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.resource.name().hash(state);
    }
}

impl fmt::Display for VertexId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.resource, self.graph_number)
    }
}

/// Identifies a run of a vertex. An engine never uses an id twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId(pub u64);

/// An input of [`Engine::step`](super::Engine::step).
#[derive(Clone, Debug)]
pub enum Event {
    /// Replaces the graph.
    Graph(Arc<Graph>),
    /// The agent's answer to [`Command::Watch`]. If `error` is `None`, the watch is active and
    /// reports every later change. If the agent later loses the watch, it sends this event again
    /// with an error. If the agent replaces the watch, it sends the event again without an error.
    Watching {
        /// The watched vertex.
        vertex: VertexId,
        /// Why the watch could not be set up.
        error: Option<String>,
    },
    /// The watch reported an event for the resource of this vertex.
    Touched(VertexId),
    /// Another program is writing to the file that the resource manages, or has truncated that
    /// file. The engine runs the resource as a routine check. Such a check delays convergence only
    /// if it makes a change or ends in a new error.
    Written(VertexId),
    /// The agent's answer to [`Command::Run`]. The agent sends this event exactly once for each
    /// run, even if the run was cancelled.
    Finished {
        /// The vertex that ran.
        vertex: VertexId,
        /// The run that ended.
        run: RunId,
        /// The outcome, or the reason why the run failed.
        result: Result<Outcome, String>,
        /// The values that the resource sends, by key. They are ignored if the run failed.
        sent: Fields,
    },
    /// The time requested with [`Command::WakeAt`] has been reached. The engine ignores this event
    /// if no timer is due.
    Due,
    /// Runs all failed vertices again.
    RetryFailed,
    /// Whether the graph is complete. The value is `false` while resources from other hosts have
    /// yet to arrive, and the engine does not converge during that time. The default is `true`.
    Complete(bool),
    /// Pauses the engine: no new run starts until [`Event::Resume`].
    Pause,
    /// Ends the pause that began with [`Event::Pause`].
    Resume,
    /// Stops the engine: no new run starts, and the engine waits for the current runs to end.
    Stop,
    /// Does the same as [`Event::Stop`], and cancels the runs that are under way.
    Hurry,
}

/// A command that the agent has to carry out for the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Watch the resource of this vertex, and answer with [`Event::Watching`].
    Watch(VertexId),
    /// Remove the watch of this vertex. A run that is under way continues, and the engine still
    /// expects its result.
    Unwatch(VertexId),
    /// Run this vertex, and answer with [`Event::Finished`].
    Run {
        /// The vertex to run.
        vertex: VertexId,
        /// The run id to return in [`Event::Finished`].
        run: RunId,
        /// Whether this run is a refresh. That is the case if a predecessor has sent a notification
        /// since the last successful run.
        refresh: bool,
        /// Values that other resources have sent. They replace fields of this resource.
        received: Fields,
    },
    /// Cancel this run. The engine still expects its result.
    Cancel {
        /// The vertex whose run is to be cancelled.
        vertex: VertexId,
        /// The run to cancel.
        run: RunId,
    },
    /// Send [`Event::Due`] at this time or shortly after it. Replaces the previous `WakeAt`
    /// request.
    WakeAt(Timestamp),
    /// The engine has converged (`true`), or has work again (`false`). The engine sends `true`
    /// first, and never sends the same value twice in a row.
    Converged(bool),
    /// All runs have ended after [`Event::Stop`]. Sent once.
    Stopped,
}

/// Settings that stay fixed for the lifetime of an engine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// How long the engine must be idle before it reports convergence. With `None`, it never does.
    pub converged_after: Option<Duration>,
}
