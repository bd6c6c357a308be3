//! Activity of a vertex: idle or running.

use super::{RunId, Timestamp};

/// A run under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) id: RunId,
    /// How many triggers, such as watch events, the vertex had received when this run started. This
    /// is a copy of the vertex's counter `reasons`. If more triggers arrive during this run, the
    /// vertex must run again.
    pub(super) covered_reasons: u64,
    /// Whether the successors still have to be notified of an earlier change to the resource. When
    /// a run starts, this flag is moved here from the vertex's field `pending_change`.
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

/// Says whether a vertex is idle or running.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    Idle,
    Running(Box<Run>),
}
