//! The one policy for repeating a request to the store. A slow store must get fewer requests.
//!
//! Pauses grow, and differ between hosts, as in gRPC's "connection backoff". Time limits follow the
//! observed round trip. A budget bounds the repeated requests, as gRPC's "retry throttling" does.
//! While the store is slow, an agent sends only a few requests at once.
//!
//! Lease renewals skip the queue of the other requests. Time in that queue does not count towards a
//! time limit, because the store would otherwise work only on requests whose callers have given up.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// The time limit for a quick store. A client must find a new leader within about a second.
pub const SHORTEST_LIMIT: Duration = Duration::from_millis(500);
/// The time limit for a slow store. It must outlast the queue of a few hundred hosts, or the store
/// would work only on requests that nobody waits for.
const LONGEST_LIMIT: Duration = Duration::from_secs(8);
/// After this time, a slow answer counts only half.
const HALF_LIFE: Duration = Duration::from_secs(8);
/// A task that has needed no pause for this time starts with short pauses again.
const CALM: Duration = Duration::from_secs(30);
/// So many requests may be repeated at once. That covers all tasks of a voter during an election.
const BUDGET: u32 = 32;
/// The budget grows by one in this time.
const REFILL: Duration = Duration::from_secs(1);
/// So many requests may be under way while the store is slow. Each answer then admits one request,
/// so the hosts cannot send more than the store can serve.
pub const SLOW_WINDOW: usize = 2;

/// The pauses between the attempts of one task.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    /// The last pause before its jitter, and when it began.
    last: Option<(Duration, Instant)>,
}

impl Default for Backoff {
    /// The first pause is short, because an election takes only about a second.
    fn default() -> Backoff {
        Backoff::new(Duration::from_millis(200), Duration::from_secs(5))
    }
}

impl Backoff {
    /// Pauses that double from `first` to `longest`, before their jitter.
    pub fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, last: None }
    }

    /// Short pauses, for a step that an operator waits for, such as a join.
    pub fn brief() -> Backoff {
        Backoff::new(Duration::from_millis(250), Duration::from_secs(2))
    }

    /// Returns the next pause. After a calm time, that is the first one again.
    pub fn pause(&mut self, now: Instant) -> Duration {
        let recent = self.last.filter(|(_, began)| now.saturating_duration_since(*began) < CALM);
        let pause = recent.map_or(self.first, |(last, _)| (last * 2).min(self.longest));
        self.last = Some((pause, now));
        jittered(pause)
    }

    /// Returns the end of the next pause.
    pub fn next_try(&mut self) -> tokio::time::Instant {
        let now = tokio::time::Instant::now();
        now + self.pause(now.into_std())
    }

    /// Waits for the next pause.
    pub async fn wait(&mut self) {
        tokio::time::sleep_until(self.next_try()).await;
    }
}

/// A random time between half of `pause` and all of it.
pub fn jittered(pause: Duration) -> Duration {
    let chance = RandomState::new().hash_one(0) % 500;
    pause.mul_f64(0.5 + chance as f64 / 1000.0)
}

/// What an agent has seen of the store's speed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// The slowest recent answer, and when it came.
    slowest: Option<(Duration, Instant)>,
    /// When the first request was sent that has timed out since the last answer.
    silent_since: Option<Instant>,
    /// When the budget is whole again.
    refilled: Option<Instant>,
}

impl Pace {
    /// Notes the answer to a request that was sent at `sent`.
    pub fn answered(&mut self, sent: Instant, now: Instant) {
        self.slowest = Some((self.round_trip(now).max(now - sent), now));
        self.silent_since = None;
    }

    /// Notes that a request which was sent at `sent` has timed out.
    pub fn timed_out(&mut self, sent: Instant) {
        let answered = self.slowest.map_or(sent, |(_, at)| at);
        self.silent_since.get_or_insert(sent.max(answered));
    }

    fn round_trip(&self, now: Instant) -> Duration {
        let Some((took, at)) = self.slowest else { return Duration::ZERO };
        took.mul_f64(0.5_f64.powf(now.saturating_duration_since(at).div_duration_f64(HALF_LIFE)))
    }

    /// The time within which a working member answers, judging by its recent answers.
    pub fn usual_limit(&self, now: Instant) -> Duration {
        (self.round_trip(now) * 2).clamp(SHORTEST_LIMIT, LONGEST_LIMIT)
    }

    /// The time limit of the next attempt. It grows once a silence outlasts an election.
    pub fn limit(&self, now: Instant) -> Duration {
        let silence = self.silent_since.map(|since| now.saturating_duration_since(since));
        let grown = silence.unwrap_or_default().saturating_sub(Duration::from_secs(1)) / 2;
        self.usual_limit(now).max(grown).min(LONGEST_LIMIT)
    }

    /// Whether a recent answer was slow, or is missing.
    pub fn is_slow(&self, now: Instant) -> bool {
        self.silent_since.is_some() || self.usual_limit(now) > SHORTEST_LIMIT
    }

    /// Takes one repeated request from the budget. Returns false if the budget is used up.
    pub fn may_repeat(&mut self, now: Instant) -> bool {
        let refilled = self.refilled.map_or(now, |at| at.max(now)) + REFILL;
        let is_allowed = refilled <= now + REFILL * BUDGET;
        if is_allowed {
            self.refilled = Some(refilled);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, millis: u64) -> Instant {
        start + Duration::from_millis(millis)
    }

    #[test]
    fn pauses_grow_and_differ() {
        let (start, mut backoff) = (Instant::now(), Backoff::default());
        for longest in [200, 400, 800, 1600, 3200, 5000, 5000] {
            assert!((longest / 2..=longest).contains(&backoff.pause(start).as_millis()));
        }
        let first = backoff.pause(start);
        assert!((0..100).any(|_| backoff.pause(start) != first));
        assert!(backoff.pause(after(start, 60_000)).as_millis() <= 200);
    }

    #[test]
    fn limit_stays_short_during_an_election_and_then_grows() {
        let (start, mut pace) = (Instant::now(), Pace::default());
        pace.timed_out(start);
        let limits = [500, 2000, 5000, 60_000].map(|at| pace.limit(after(start, at)).as_millis());
        assert_eq!(limits, [500, 500, 2000, 8000]);
        pace.answered(after(start, 60_000), after(start, 60_001));
        assert_eq!(pace.limit(after(start, 60_001)), SHORTEST_LIMIT);
    }

    #[test]
    fn limit_follows_the_slowest_recent_answer() {
        let (start, mut pace) = (Instant::now(), Pace::default());
        pace.answered(start, after(start, 1200));
        pace.answered(after(start, 1200), after(start, 1200));
        let limits = [1200, 9200, 60_000].map(|at| pace.limit(after(start, at)).as_millis());
        assert_eq!(limits, [2400, 1200, 500]);
    }

    #[test]
    fn store_is_slow_after_a_late_or_missing_answer() {
        let (start, mut pace) = (Instant::now(), Pace::default());
        pace.answered(start, after(start, 200));
        assert!(!pace.is_slow(after(start, 200)));
        pace.timed_out(after(start, 300));
        assert!(pace.is_slow(after(start, 800)));
        pace.answered(after(start, 1000), after(start, 2000));
        assert_eq!([2000, 20_000].map(|at| pace.is_slow(after(start, at))), [true, false]);
    }

    #[test]
    fn budget_allows_a_burst_and_then_one_request_a_second() {
        let (start, mut pace) = (Instant::now(), Pace::default());
        let mut repeated = |at| (0..1000).filter(|_| pace.may_repeat(after(start, at))).count();
        assert_eq!([0, 500, 3000, 600_000].map(&mut repeated), [32, 0, 3, 32]);
    }
}
