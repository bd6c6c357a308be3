//! Decides when checks change the health of a probe, and when crashes form a loop.

use std::time::Duration;

use super::Health;

/// So many crashes within [`CRASH_WINDOW`] are a loop.
const LOOP_CRASHES: usize = 3;
const CRASH_WINDOW: Duration = Duration::from_mins(5);
/// The bounds of the time without a crash that ends a loop.
const CALM_TIME_MIN: Duration = Duration::from_secs(10);
const CALM_TIME_MAX: Duration = Duration::from_mins(3);

/// Counts the results of checks against their thresholds.
#[derive(Clone, Copy, Debug)]
pub struct Tally {
    fall: u32,
    rise: u32,
    health: Health,
    was_unhealthy: bool,
    /// The results in a row.
    failures: u32,
    passes: u32,
}

impl Tally {
    pub fn new(fall: u32, rise: u32) -> Self {
        Tally { fall, rise, health: Health::Unknown, was_unhealthy: false, failures: 0, passes: 0 }
    }

    /// Goes on from a probe that was unhealthy before an edit, or before the agent restarted. One
    /// failure confirms that verdict, and a recovery still takes `rise` checks.
    pub fn resume_unhealthy(&mut self) {
        self.was_unhealthy = true;
    }

    pub fn health(&self) -> Health {
        self.health
    }

    /// `rise` applies only to a recovery, so that a new agent knows a healthy service at once.
    pub fn pass(&mut self) {
        self.failures = 0;
        self.passes = self.passes.saturating_add(1);
        let is_recovery = self.health == Health::Unhealthy || self.was_unhealthy;
        if !is_recovery || self.passes >= self.rise {
            self.health = Health::Healthy;
            self.was_unhealthy = false;
        }
    }

    /// An extra check between the regular ones does not count towards `fall`.
    pub fn fail(&mut self, is_regular: bool) {
        self.passes = 0;
        self.failures = self.failures.saturating_add(is_regular.into());
        if self.failures >= self.fall || self.was_unhealthy {
            self.health = Health::Unhealthy;
        }
    }

    /// No check has passed within the probe's `timeout`.
    pub fn time_out(&mut self) {
        self.health = Health::Unhealthy;
    }
}

/// The recent crashes of a service. All times count from the same moment.
///
/// Each restart by systemd counts as a crash, whatever the exit code. A loop ends when the service
/// has stayed up for twice the time between its crashes, within the bounds of the calm time.
#[derive(Clone, Debug, Default)]
pub struct CrashHistory {
    recent: Vec<Duration>,
    loop_end: Option<Duration>,
}

impl CrashHistory {
    pub fn add(&mut self, now: Duration) {
        if self.loop_end.is_some_and(|end| end <= now) {
            *self = CrashHistory::default();
        }
        self.recent.push(now);
        self.recent.drain(..self.recent.len().saturating_sub(LOOP_CRASHES));

        let is_frequent = self.recent.len() == LOOP_CRASHES && now <= self.recent[0] + CRASH_WINDOW;
        if is_frequent || self.loop_end.is_some() {
            // A service that crashes once a minute proves nothing by running for ten seconds.
            let gaps = self.recent.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
            let calm_time = gaps.max().unwrap_or_default() * 2;
            self.loop_end = Some(now + calm_time.clamp(CALM_TIME_MIN, CALM_TIME_MAX));
        }
    }

    /// If the service is in a loop, returns when that ends without a further crash.
    pub fn loop_end(&self, now: Duration) -> Option<Duration> {
        self.loop_end.filter(|end| now < *end)
    }
}
