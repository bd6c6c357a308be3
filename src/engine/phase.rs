//! Activity of a vertex: idle or running.

use super::{RunId, Timestamp};

/// A run under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) id: RunId,
    /// Event count at the start. The run can miss later events.
    pub(super) covered_reasons: u64,
    /// The run was started by a change that has not been passed on yet.
    pub(super) pending_change: bool,
    /// A predecessor changed or recovered since the run started.
    pub(super) predecessor_changed: bool,
    /// Time at which the run is cancelled.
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
