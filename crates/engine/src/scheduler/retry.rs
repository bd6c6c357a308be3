//! Counts and schedules the retries of failed runs. A watch event or a similar trigger can also
//! start a run. Such a trigger normally resets the retry count of the vertex.
//!
//! Without `meta.retry`, the agent says after each failure whether it is safe to repeat. Such a
//! default retry is a routine check: the vertex counts as failed until it succeeds, its successors
//! stay blocked, and nobody waits for it. Only a success resets its pauses, because a service that
//! keeps crashing causes events all the time.
//!
//! Unlimited retries have a growing delay, because they would otherwise keep a processor busy. A
//! vertex is still watched after its last retry, so that it can recover when the machine changes.

use std::time::Duration;

use super::{Engine, Timestamp, VertexId};
use quorate_base::spec::{Meta, Retry};
use quorate_kinds::kind::Pace;

/// The shortest delay before a retry with exponential backoff. The engine uses backoff if `delay`
/// is unset or the number of retries is unlimited.
const MIN_DELAY: Duration = Duration::from_secs(1);

/// The upper limit of the exponential backoff.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The number of retries in a row, and the time of the next one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retries {
    pub(super) used: u32,
    pub(super) next: Option<Timestamp>,
    /// Set if the failure of the current run may get a default retry.
    pub(super) allowed: Option<Pace>,
    /// The number of default retries since the last success.
    pub(super) defaults_used: u8,
    /// Whether a default retry is the only reason for the next, current or last run.
    pub(super) is_default_retry: bool,
}

impl Engine {
    /// Says that the failure that the next event reports for this vertex is safe to repeat.
    pub fn allow_default_retry(&mut self, vertex: &VertexId, pace: Pace) {
        if let Some(at) = self.slot_of_vertex(vertex) {
            self.slots[at].retries.allowed = Some(pace);
        }
    }

    /// Whether the current run of this vertex has no other reason than the end of a pause.
    pub fn is_retry(&mut self, vertex: &VertexId) -> bool {
        let retries = self.slot_of_vertex(vertex).map(|at| self.slots[at].retries);
        retries.is_some_and(|retries| retries.is_default_retry || retries.used > 0)
    }

    /// Whether this vertex owes a refresh that no finished run has tried.
    pub fn has_new_refresh(&mut self, vertex: &VertexId) -> bool {
        let Some(at) = self.slot_of_vertex(vertex) else { return false };
        let slot = &self.slots[at];
        slot.refreshes.values().any(|event| *event > slot.handled_triggers)
    }
}

impl Retries {
    /// Schedules a retry after a failed run, unless the retries are used up.
    pub(super) fn schedule_next(&mut self, meta: &Meta, now: Timestamp) {
        if meta.retry == Retry::Unset {
            let pause = self.allowed.map(|pace| pace.pause(self.defaults_used).max(meta.delay));
            self.next = pause.map(|pause| now.after(pause));
        } else if self.left(meta) != Some(0) {
            self.used = self.used.saturating_add(1);
            self.next = Some(now.after(delay_before(meta, self.used)));
        }
    }

    /// Number of retries that are left; `None` if they are unlimited.
    pub(super) fn left(&self, meta: &Meta) -> Option<u32> {
        match meta.retry {
            Retry::Times(times) => Some(u32::from(times).saturating_sub(self.used)),
            Retry::Unset | Retry::Forever => None,
        }
    }
}

/// Returns the delay before the `nth` retry in a row. The delay is constant if `delay` is set and
/// the retries are limited. Otherwise it doubles with each retry.
fn delay_before(meta: &Meta, nth: u32) -> Duration {
    if meta.retry != Retry::Forever && !meta.delay.is_zero() {
        return meta.delay;
    }
    let doublings = nth.saturating_sub(1).min(6);
    let first = meta.delay.max(MIN_DELAY);
    first.saturating_mul(1 << doublings).min(first.max(MAX_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(retry: Retry, delay: u64) -> Vec<u64> {
        let meta = Meta { retry, delay: Duration::from_millis(delay), ..Meta::default() };
        let of = |nth| delay_before(&meta, nth).as_secs();
        [1, 2, 3, 6, 7, u32::MAX].map(of).to_vec()
    }

    #[test]
    fn retry_delay_backs_off_unless_configured() {
        assert_eq!(waits(Retry::Times(9), 5_000), [5; 6]);
        assert_eq!(waits(Retry::Times(9), 0), [1, 2, 4, 32, 60, 60]);
    }

    #[test]
    fn endless_retries_back_off_from_at_least_one_second() {
        assert_eq!(waits(Retry::Forever, 0), [1, 2, 4, 32, 60, 60]);
        assert_eq!(waits(Retry::Forever, 10), [1, 2, 4, 32, 60, 60]);
        assert_eq!(waits(Retry::Forever, 3_000), [3, 6, 12, 60, 60, 60]);
        assert_eq!(waits(Retry::Forever, 90_000), [90; 6], "never below the configured delay");
    }
}
