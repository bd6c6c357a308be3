//! The starts of a `cron` job with `lock` that some host has taken. A start is its scheduled time,
//! in Unix seconds.
//!
//! All hosts of the job share one key. A host takes a start by adding it, in a transaction that
//! fails if the key has changed. Nothing is ever taken out, so no clock can make a start run twice.

use serde::{Deserialize, Serialize};

use quorate_base::ident::encode_segment;
use quorate_base::store::PREFIX;

const VERSION: u32 = 1;
const RANGES_MAX: usize = 64;
const CLAIMS_MAX: usize = 64;
/// How many seconds a start may be late. The store needs a few of them to elect a leader.
pub const LATENESS_MAX: i64 = 15;
/// Between clocks that differ by more seconds, starts can be missed.
const CLOCK_SKEW_MAX: i64 = 120;

/// Every host may write below `kv/`. The key of a `kv` resource has no further slash.
pub fn key(lock: &str) -> String {
    format!("{PREFIX}kv/job/{}/starts", encode_segment(lock))
}

/// All starts from `first` to `last` count as taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TakenRange {
    first: i64,
    last: i64,
}

/// One attempt to take a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartClaim {
    pub start: i64,
    /// A random number. With it, a host that has got no answer can find out that it has won.
    pub token: u32,
    /// The start that follows in the host's calendar.
    pub next: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStarts {
    v: u32,
    /// Sorted by time.
    taken: Vec<TakenRange>,
    /// The latest claims, in the order in which they have won.
    claims: Vec<StartClaim>,
    /// How far the slowest clock had got lately. `None` while the clocks agree.
    slow_host_at: Option<i64>,
}

impl Default for JobStarts {
    fn default() -> Self {
        JobStarts { v: VERSION, taken: Vec::new(), claims: Vec::new(), slow_host_at: None }
    }
}

impl JobStarts {
    /// `None` for a record that is damaged, or from a later version.
    pub fn decode(bytes: &[u8]) -> Option<JobStarts> {
        serde_json::from_slice(bytes).ok().filter(|starts: &JobStarts| starts.v == VERSION)
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers are JSON")
    }

    pub fn is_taken(&self, start: i64) -> bool {
        self.taken.iter().any(|range| (range.first..=range.last).contains(&start))
    }

    pub fn has_won(&self, claim: StartClaim) -> bool {
        self.claims.contains(&claim)
    }

    /// The start that is due next, unless the calendar has ended.
    pub fn next_open(&self) -> Option<i64> {
        self.claims.iter().rev().filter_map(|claim| claim.next).find(|next| !self.is_taken(*next))
    }

    /// Whether a host for which this start is due has a slower clock than another one.
    fn is_behind(&self, start: i64) -> bool {
        let near = start + LATENESS_MAX + 1..=start + CLOCK_SKEW_MAX;
        self.claims.iter().any(|claim| near.contains(&claim.start))
    }

    /// Whether a slow host must still tell the others that it has got as far as this start.
    pub fn lacks_slow_host(&self, start: i64) -> bool {
        self.is_behind(start)
            && self.slow_host_at.is_none_or(|at| at <= start - LATENESS_MAX || at > start)
    }

    pub fn note_slow_host(&mut self, start: i64) {
        self.slow_host_at = Some(start);
    }

    /// The first open start before `own` that a slow host has yet to reach.
    pub fn left_to_slow_host(&self, own: i64) -> Option<i64> {
        let slow = self.slow_host_at.filter(|at| *at >= own - CLOCK_SKEW_MAX)?;
        let open = self.claims.iter().filter_map(|claim| claim.next);
        open.filter(|next| (slow..own).contains(next) && !self.is_taken(*next)).min()
    }

    /// Adds a start that is not taken.
    pub fn take(&mut self, claim: StartClaim) {
        self.claims.push(claim);
        self.claims.drain(..self.claims.len().saturating_sub(CLAIMS_MAX));

        let place = self.taken.partition_point(|range| range.first < claim.start);
        self.taken.insert(place, TakenRange { first: claim.start, last: claim.start });
        if self.taken.len() > RANGES_MAX {
            self.close_gap(claim.start);
        }
    }

    /// Joins the two ranges whose gap is the smallest for its distance from `now`. So a recent gap
    /// stays open for a host with a slow clock, and so does the gap before a start in a wrong year.
    fn close_gap(&mut self, now: i64) {
        let weight = |at: &usize| {
            let (begin, end) = (self.taken[*at].last, self.taken[at + 1].first);
            let distance = now.abs_diff(begin).max(now.abs_diff(end)).max(1);
            (u128::from(end.abs_diff(begin)) << 32) / u128::from(distance)
        };
        if let Some(at) = (0..self.taken.len() - 1).min_by_key(weight) {
            self.taken[at].last = self.taken.remove(at + 1).last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;
    const YEAR: i64 = 365 * 86_400;

    fn take_all(starts: &mut JobStarts, from: i64, count: i64) {
        for start in (0..count).map(|number| from + 3 * number) {
            assert!(!starts.is_taken(start), "{start}");
            starts.take(StartClaim { start, token: 1, next: Some(start + 3) });
        }
    }

    #[test]
    fn record_stays_small_and_forgets_no_start() {
        let mut starts = JobStarts::default();
        take_all(&mut starts, NOW, 5_000);
        assert!((0..5_000).all(|number| starts.is_taken(NOW + 3 * number)));
        assert!(starts.encode().len() < 8_000);
    }

    #[test]
    fn host_in_a_wrong_year_takes_no_start_from_the_others() {
        let mut starts = JobStarts::default();
        take_all(&mut starts, NOW, 500);
        for number in 500..1_500 {
            for offset in [YEAR, 0, -YEAR] {
                take_all(&mut starts, NOW + offset + 3 * number, 1);
            }
        }
    }

    #[test]
    fn stored_sample_keeps_its_starts() {
        let sample = include_bytes!("../../../../tests/compat/job-starts-1.json");
        let starts = JobStarts::decode(sample).unwrap();
        assert!(starts.is_taken(NOW + 3) && !starts.is_taken(NOW + 9));
        assert!(starts.has_won(StartClaim { start: NOW + 12, token: 7, next: Some(NOW + 15) }));
        assert_eq!(starts.next_open(), Some(NOW + 15));
    }
}
