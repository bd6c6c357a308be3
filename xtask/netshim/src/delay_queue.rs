//! Decides how long each packet is held. The caller provides the time and the random seed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use dice::Dice;

/// Packets sorted by the time at which they are released. A packet with a shorter delay overtakes
/// others, as in a real network.
#[derive(Debug)]
pub(crate) struct DelayQueue {
    delay: Duration,
    jitter: Duration,
    dice: Dice,
    held: BinaryHeap<Reverse<(Instant, u32)>>,
}

impl DelayQueue {
    /// Holds each packet for `delay`, plus or minus `jitter`.
    pub(crate) fn new(delay: Duration, jitter: Duration, seed: u64) -> DelayQueue {
        DelayQueue { delay, jitter, dice: Dice::new(seed), held: BinaryHeap::new() }
    }

    /// Adds a packet that arrived at the given time.
    pub(crate) fn hold(&mut self, packet: u32, came: Instant) {
        let least = self.delay.saturating_sub(self.jitter);
        let spread = (self.delay + self.jitter).saturating_sub(least);
        let due = came + least + spread.mul_f64(self.random_share());
        self.held.push(Reverse((due, packet)));
    }

    /// The time when the next packet is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.held.peek().map(|Reverse((due, _))| *due)
    }

    /// Removes and returns the next packet that is due.
    pub(crate) fn release(&mut self, now: Instant) -> Option<u32> {
        self.next().filter(|due| *due <= now)?;
        self.held.pop().map(|Reverse((_, packet))| packet)
    }

    /// Removes and returns all packets in the order in which they are due.
    pub(crate) fn release_all(&mut self) -> Vec<u32> {
        std::iter::from_fn(|| self.held.pop().map(|Reverse((_, packet))| packet)).collect()
    }

    /// Returns a random number between 0 and 1.
    fn random_share(&mut self) -> f64 {
        let high = u32::try_from(self.dice.roll() >> 32).unwrap_or(u32::MAX);
        f64::from(high) / f64::from(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn packets_are_released_in_order_after_their_delay() {
        let start = Instant::now();
        let mut late = DelayQueue::new(50 * MS, Duration::ZERO, 1);
        late.hold(7, start);
        late.hold(8, start + MS);
        assert_eq!(late.next(), Some(start + 50 * MS));
        assert_eq!(late.release(start + 49 * MS), None);
        assert_eq!(late.release(start + 50 * MS), Some(7));
        assert_eq!(late.release(start + 50 * MS), None);
        assert_eq!(late.release_all(), [8]);
        assert_eq!(late.next(), None);
    }

    #[test]
    fn jitter_is_symmetric_and_limited() {
        let start = Instant::now();
        let mut late = DelayQueue::new(50 * MS, 10 * MS, 1);
        let delays: Vec<f64> = (0..1000)
            .map(|packet| {
                late.hold(packet, start);
                let due = late.next().unwrap();
                assert_eq!(late.release(due), Some(packet));
                (due - start).as_secs_f64() * 1000.0
            })
            .collect();
        assert!(delays.iter().all(|delay| (40.0..=60.0).contains(delay)), "{delays:?}");
        let mean = delays.iter().sum::<f64>() / 1000.0;
        assert!((mean - 50.0).abs() < 1.0, "{mean}");
        assert!(delays.iter().any(|delay| *delay < 42.0) && delays.iter().any(|d| *d > 58.0));
        // Even if the jitter exceeds the delay, no packet may leave before it arrived.
        DelayQueue::new(MS, 10 * MS, 1).hold(1, start);
    }
}
