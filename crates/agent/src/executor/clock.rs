//! The agent's start time, from which the engine counts.

use std::time::Duration;

use tokio::time::Instant;

/// The agent's start time, on the monotonic clock and on the system clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) start: Instant,
    /// The agent's start time, in Unix time.
    pub(crate) start_unix: Duration,
}

impl Clock {
    /// Records the current time as the start.
    pub(crate) fn new() -> Self {
        Clock { start: Instant::now(), start_unix: since_1970() }
    }
}

/// The current Unix time.
pub(crate) fn since_1970() -> Duration {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
}
