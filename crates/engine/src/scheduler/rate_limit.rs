//! Limits how often a resource runs in response to events. A token bucket enforces the resource's
//! `limit` and `burst` settings.
//!
//! The first event after the agent has changed a resource does not count, because it usually comes
//! from the agent's own write.

use super::Timestamp;
use quorate_base::spec::Limit;

/// The token bucket that limits how often one vertex runs. Instead of a number of tokens, it stores
/// the time at which it will be full again.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    limit: Limit,
    full_at: Timestamp,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub(super) fn new(limit: Limit) -> Self {
        TokenBucket { limit, full_at: Timestamp::default() }
    }

    /// The time when the next token is available.
    pub(super) fn next(&self) -> Timestamp {
        let spare = self.limit.every.saturating_mul(self.limit.burst.saturating_sub(1));
        Timestamp(self.full_at.0.saturating_sub(spare))
    }

    /// Takes a token if one is available.
    pub(super) fn take(&mut self, now: Timestamp) -> bool {
        let there = self.next() <= now;
        if there {
            self.borrow_token(now);
        }
        there
    }

    /// Takes a token even if the bucket is empty. In that case, the wait for the next token grows
    /// by one interval.
    pub(super) fn borrow_token(&mut self, now: Timestamp) {
        self.full_at = self.full_at.max(now).after(self.limit.every);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(millis: u64) -> Timestamp {
        Timestamp(Duration::from_millis(millis))
    }

    #[test]
    fn token_bucket_allows_a_burst_then_one_at_a_time() {
        let mut bucket = TokenBucket::new(Limit { every: Duration::from_secs(5), burst: 3 });
        let taken: Vec<bool> = (0..4).map(|_| bucket.take(at(1_000))).collect();
        assert_eq!(taken, [true, true, true, false]);
        assert_eq!(bucket.next(), at(6_000));
        assert!(!bucket.take(at(5_999)) && bucket.take(at(6_000)) && !bucket.take(at(6_000)));
    }

    #[test]
    fn tokens_taken_in_advance_delay_the_next_one() {
        let mut bucket = TokenBucket::new(Limit { every: Duration::from_secs(5), burst: 1 });
        assert!(bucket.take(at(1_000)));
        bucket.borrow_token(at(1_000));
        assert!(!bucket.take(at(10_999)) && bucket.take(at(11_000)));
    }

    #[test]
    fn token_bucket_refills_only_to_its_burst() {
        let mut bucket = TokenBucket::new(Limit { every: Duration::from_secs(1), burst: 2 });
        for round in 0..3 {
            let now = at(1_000_000 * round);
            let taken = (0..5).filter(|_| bucket.take(now)).count();
            assert_eq!(taken, 2, "round {round}");
        }
    }

    #[test]
    fn lowest_rate_still_allows_its_burst() {
        let rarest = Limit::per_second(f64::MIN_POSITIVE, 5).unwrap();
        let mut bucket = TokenBucket::new(rarest);
        assert_eq!((0..9).filter(|_| bucket.take(at(1_000))).count(), 5);
    }
}
