//! Tracks whether a vertex is idle or running. A vertex is one resource in the graph.

use super::{RunId, Timestamp};

/// A run under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) id: RunId,
    /// How many triggers, such as watch events, the vertex had received when this run started. This
    /// is a copy of the vertex's counter `triggers`. If more triggers arrive during this run, the
    /// vertex must run again.
    pub(super) handled_triggers: u64,
    /// True if the resource changed earlier, and the resources that depend on it have not been
    /// notified yet. When a run starts, the engine copies this flag from the vertex, and clears it
    /// on the vertex.
    pub(super) pending_change: bool,
    /// True if a dependency of this resource changed or recovered during this run.
    pub(super) predecessor_changed: bool,
    /// The time at which the run will be cancelled if it has not ended.
    pub(super) deadline: Option<Timestamp>,
    /// Cancellation was requested.
    pub(super) cancelled: bool,
    /// The run exceeded its deadline.
    pub(super) timed_out: bool,
    /// The run was triggered by an echo: an event that the previous run caused.
    pub(super) from_echo: bool,
}

/// Says whether a vertex is idle or running.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    Idle,
    Running(Box<Run>),
}
