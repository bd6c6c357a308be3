//! Meta parameters: how the engine treats a resource, whatever its kind.
//!
//! Rate limits are stored as the `Duration` between two events. Storing the number of events per
//! second would require a float, and floats do not implement `Eq`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

/// Meta parameters of one resource.
#[derive(Clone, PartialEq, Eq)]
pub struct Meta {
    /// Check only; never change anything.
    pub noop: bool,
    /// How many times the agent retries a failed run by itself, without waiting for a new event.
    pub retry: Retry,
    /// Whether a successful run resets the count of used retries to zero.
    pub retryreset: bool,
    /// The delay before each retry.
    pub delay: Duration,
    /// Runs the resource at this interval instead of watching it.
    pub poll: Option<Duration>,
    /// A rate limit for runs that are triggered by events.
    pub limit: Option<Limit>,
    /// Locks that the resource holds during a run, sorted and without duplicates.
    pub sema: Vec<Semaphore>,
    /// Whether a failed resource is restarted when a new graph is loaded.
    pub rewatch: bool,
    /// The time limit for one run.
    pub timeout: Option<Duration>,
    /// Whether automatic edges may be added to or from this resource.
    pub autoedge: bool,
    /// Whether the resource may be grouped with similar ones. Only `pkg` does that.
    pub autogroup: bool,
}

impl Default for Meta {
    fn default() -> Self {
        Meta {
            noop: false,
            retry: Retry::Unset,
            retryreset: true,
            delay: Duration::ZERO,
            poll: None,
            limit: None,
            sema: Vec::new(),
            rewatch: false,
            timeout: None,
            autoedge: true,
            autogroup: true,
        }
    }
}

impl Meta {
    /// Whether these parameters are `other` with `retry: 0` added, which makes `delay` pointless.
    pub fn only_forbids_retries_of(&self, other: &Meta) -> bool {
        other.retry == Retry::Unset
            && *self == Meta { retry: Retry::Times(0), delay: self.delay, ..other.clone() }
    }

    /// Adds a lock, unless it is already in the list.
    pub fn hold(&mut self, lock: Semaphore) {
        if let Err(at) = self.sema.binary_search(&lock) {
            self.sema.insert(at, lock);
        }
    }
}

/// Always shows `noop` and `autoedge`. Shows any other setting only if it differs from the default.
impl fmt::Debug for Meta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usual = Meta::default();
        let mut shown = f.debug_struct("Meta");
        shown.field("noop", &self.noop).field("autoedge", &self.autoedge);
        let mut show = |name: &str, unusual: bool, value: &dyn fmt::Debug| {
            if unusual {
                shown.field(name, value);
            }
        };
        show("retry", self.retry != usual.retry, &self.retry);
        show("retryreset", self.retryreset != usual.retryreset, &self.retryreset);
        show("delay", self.delay != usual.delay, &self.delay);
        show("poll", self.poll != usual.poll, &self.poll);
        show("limit", self.limit != usual.limit, &self.limit);
        show("sema", self.sema != usual.sema, &self.sema);
        show("rewatch", self.rewatch != usual.rewatch, &self.rewatch);
        show("timeout", self.timeout != usual.timeout, &self.timeout);
        show("autogroup", self.autogroup != usual.autogroup, &self.autogroup);
        shown.finish()
    }
}

/// How many times a failed run is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The file has no `retry`, so the agent decides which failures it retries.
    Unset,
    /// Retry at most this many times.
    Times(u16),
    /// Until a run succeeds.
    Forever,
}

/// A rate limit for the runs that are triggered by events. It is a token bucket that holds at most
/// `burst` tokens. New tokens are added one at a time, at the interval given by `every`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The time that it takes to add one token to the bucket. Never zero.
    pub every: Duration,
    /// How many runs the limit allows in quick succession. At least one.
    pub burst: u32,
}

/// The maximum for [`Limit::every`]: about 136 years. Multiplying this time by any [`Limit::burst`]
/// cannot overflow.
const RAREST: Duration = Duration::from_secs(u32::MAX as u64);

impl Limit {
    /// Creates a limit of `rate` runs per second on average, with bursts of up to `burst` runs.
    /// Returns `None` if the rate is infinite. The rate must be above zero.
    pub fn per_second(rate: f64, burst: u32) -> Option<Limit> {
        if !rate.is_finite() {
            return None;
        }
        // Clamp the interval to the range from one nanosecond to `RAREST`.
        let every = Duration::try_from_secs_f64(rate.recip()).unwrap_or(RAREST);
        let every = every.clamp(Duration::from_nanos(1), RAREST);
        Some(Limit { every, burst: burst.max(1) })
    }
}

/// A lock that limits how many resources can run at once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Semaphore {
    /// The lock of `--sema`. All resources share it, so at most this many run at once.
    Global(u32),
    /// The lock of all vertices of Puppet's catalog, which run one at a time.
    Catalog,
    /// A lock that a file names. `name` is the full text, `NAME` or `NAME:COUNT`, so `a` and `a:1`
    /// are different locks.
    Declared { name: Arc<str>, count: u32 },
}

/// An error from parsing a lock, which is written as `NAME` or `NAME:COUNT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SemaphoreError {
    /// The lock's name is empty, as in `:3`.
    #[error("the name of the lock is missing")]
    Empty,
    /// The lock's name consists only of digits, as in `3` or `3:2`.
    #[error("the name of a lock cannot be a number")]
    Number,
    /// In `NAME:COUNT`, the part after the colon is not a valid count, as in `db:0`.
    #[error("the count after the colon must be a whole number from 1 to 4294967295")]
    Count,
}

impl Semaphore {
    /// Parses `NAME` or `NAME:COUNT`. The default count is 1.
    pub fn parse(text: &str) -> Result<Self, SemaphoreError> {
        let (name, count) = match text.rsplit_once(':') {
            Some((name, count)) => (name, Some(count)),
            None => (text, None),
        };
        if name.is_empty() {
            return Err(SemaphoreError::Empty);
        }
        if name.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(SemaphoreError::Number);
        }
        let digits = |count: &&str| count.bytes().all(|byte| byte.is_ascii_digit());
        let count = match count {
            None => 1,
            Some(count) => {
                Some(count).filter(digits).and_then(|count| count.parse().ok()).unwrap_or(0)
            }
        };
        if count == 0 {
            return Err(SemaphoreError::Count);
        }
        Ok(Semaphore::Declared { name: text.into(), count })
    }

    /// The name of a declared lock as written, including any `:COUNT`.
    pub fn name(&self) -> Option<&str> {
        match self {
            Semaphore::Declared { name, .. } => Some(name),
            Semaphore::Global(_) | Semaphore::Catalog => None,
        }
    }

    /// How many runs can hold the lock at once. At least one.
    pub fn count(&self) -> u32 {
        match self {
            Semaphore::Global(count) | Semaphore::Declared { count, .. } => (*count).max(1),
            Semaphore::Catalog => 1,
        }
    }
}

impl fmt::Debug for Semaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Semaphore::Global(count) => write!(f, "Global({count})"),
            Semaphore::Catalog => f.write_str("Catalog"),
            Semaphore::Declared { name, .. } => fmt::Debug::fmt(name, f),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lock_name_is_the_whole_text_and_its_count_defaults_to_one() {
        for (text, count) in [("a", 1), ("a:1", 1), ("a:3", 3), ("a:b:2", 2), ("1a", 1)] {
            let lock = Semaphore::parse(text).unwrap();
            assert_eq!((lock.name(), lock.count()), (Some(text), count));
        }
        assert_ne!(Semaphore::parse("a"), Semaphore::parse("a:1"), "two locks");
    }

    #[test]
    fn lock_without_name_or_valid_count_is_rejected() {
        use SemaphoreError::{Count, Empty, Number};
        let table = [
            ("", Empty),
            (":", Empty),
            (":2", Empty),
            ("5", Number),
            ("5:2", Number),
            ("a:", Count),
            ("a:0", Count),
            ("a:-1", Count),
            ("a:+1", Count),
            ("a:b", Count),
            ("a:4294967296", Count),
        ];
        for (text, error) in table {
            assert_eq!(Semaphore::parse(text), Err(error), "{text:?}");
        }
    }

    #[test]
    fn a_rate_becomes_the_time_between_two_events() {
        let every = |rate| Limit::per_second(rate, 5).map(|limit| limit.every);
        assert_eq!(every(0.2), Some(Duration::from_secs(5)));
        assert_eq!(every(4.0), Some(Duration::from_millis(250)));
        assert_eq!(every(f64::INFINITY), None);
        assert_eq!(every(f64::MIN_POSITIVE), Some(RAREST), "never a panic");
        assert_eq!(every(f64::MAX), Some(Duration::from_nanos(1)));
    }

    proptest! {
        #[test]
        fn any_text_is_a_lock_or_not_without_a_panic(text in "\\PC{0,12}|[a:0-9]{0,12}") {
            if let Ok(lock) = Semaphore::parse(&text) {
                prop_assert!(lock.count() > 0 && lock.name() == Some(&*text));
            }
        }
    }
}
