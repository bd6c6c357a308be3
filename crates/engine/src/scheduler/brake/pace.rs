//! Combines the changes of a busy input, and slows down a fight with another program.

use std::time::Duration;

use crate::scheduler::Timestamp;

/// A change belongs to a series if it follows the work for the last one within this time.
const SOON: Duration = Duration::from_millis(200);
/// After a series has lasted this long, each change waits until the last one has had its effects.
/// Otherwise, the resources after a slow one would never get their turn.
const BUSY: Duration = Duration::from_secs(2);
/// The longest such wait.
const TURN: Duration = Duration::from_secs(10);
/// Pauses begin after this many changes, or after this time. A person never gets that far.
const FREE: (u32, Duration) = (200, Duration::from_secs(20));
/// The first and the longest pause.
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));

/// The recent changes of one input.
#[derive(Clone, Copy, Debug, Default)]
pub struct Series {
    begun: Timestamp,
    /// When the work for the last change has ended.
    ended: Timestamp,
    count: u32,
    pause: Duration,
}

impl Series {
    /// Notes a change. `is_at_work` says whether the last one still has effects.
    pub fn arrives(&mut self, now: Timestamp, is_at_work: bool) {
        // The other side of a fight may pause too.
        if !is_at_work && now > self.ended.after(SOON.max(self.pause * 3)) {
            *self = Series { begun: now, ended: now, ..Series::default() };
        }
    }

    /// Counts a change that was worth the work.
    pub fn count(&mut self, now: Timestamp) {
        self.count = self.count.saturating_add(1);
        let is_old = self.count > 3 && now > self.begun.after(FREE.1);
        if self.count > FREE.0 || is_old {
            self.pause = (self.pause * 2).clamp(PAUSES.0, PAUSES.1);
        }
        self.ended = now;
    }

    /// Notes that the work has gone on until now.
    pub fn works(&mut self, now: Timestamp) {
        self.ended = now;
    }

    /// From when on the next change may take effect, for one that has waited `since`.
    pub fn next_turn(&self, since: Timestamp, is_at_work: bool) -> Timestamp {
        let is_busy = self.count >= 2 && since > self.begun.after(BUSY);
        let limit = since.after(TURN);
        match (is_at_work && is_busy, self.pause.is_zero()) {
            (true, _) => limit,
            (false, true) => since,
            (false, false) => self.ended.after(self.pause).min(limit),
        }
    }
}
