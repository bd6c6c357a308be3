//! Activity of a vertex: idle or running.

use super::{RunId, Timestamp};

/// A run under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) id: RunId,
    /// The value of `reasons` at the start of this run. `reasons` counts the vertex's reasons to
    /// run. A reason that arrives later needs another run.
    pub(super) covered_reasons: u64,
    /// Whether this run started before the successors were notified of an earlier change.
    pub(super) pending_change: bool,
    /// A predecessor changed or recovered since the run started.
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

/// Activity of a vertex.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    Idle,
    Running(Box<Run>),
}
