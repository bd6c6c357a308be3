//! Decides how long a command waits for its cluster.

use std::time::Duration;

use crate::engine::STEP_LIMIT;

/// By default, a command gives up after this time without progress.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// On a slow machine, a stall must also last as long as this many rounds of questions to the nodes.
const STALL_ROUNDS: u32 = 30;

/// The time limit of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The limit counts from the start.
    AtMost(Duration),
    /// The limit counts from the last progress.
    WhileProgress(Duration),
}

impl Wait {
    /// Reads the flags `--wait` and `--no-wait`.
    pub(crate) fn of_flags(wait: Option<Duration>, no_wait: bool) -> Option<Wait> {
        (!no_wait).then(|| wait.map_or(Wait::WhileProgress(STALL_LIMIT), Wait::AtMost))
    }

    /// The limit for a step whose progress cannot be seen, such as a boot.
    pub(crate) fn limit(self) -> Duration {
        match self {
            Wait::AtMost(limit) => limit,
            Wait::WhileProgress(_) => STEP_LIMIT,
        }
    }
}

/// A wait that has begun.
pub(super) struct Deadline {
    wait: Wait,
    best: usize,
    last_progress: Duration,
    /// Tells how slow the machine is.
    fastest_round: Duration,
}

impl Deadline {
    pub(super) fn new(wait: Wait) -> Deadline {
        Deadline { wait, best: 0, last_progress: Duration::ZERO, fastest_round: Duration::MAX }
    }

    /// Returns the time that is left after a `round` of questions. Only a new best `progress`
    /// counts, so a cluster that goes up and down runs out of time too.
    pub(super) fn left(&mut self, elapsed: Duration, round: Duration, progress: usize) -> Duration {
        self.fastest_round = self.fastest_round.min(round);
        if progress > self.best {
            self.best = progress;
            self.last_progress = elapsed;
        }

        let end = match self.wait {
            Wait::AtMost(limit) => limit,
            Wait::WhileProgress(stall) => {
                self.last_progress + stall.max(self.fastest_round * STALL_ROUNDS)
            }
        };
        end.saturating_sub(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_left(wait: Wait, round: Duration) -> [u64; 6] {
        let mut deadline = Deadline::new(wait);
        let rounds = [(10, 0), (25, 3), (50, 4), (60, 2), (70, 4), (80, 4)];
        rounds
            .map(|(at, progress)| deadline.left(Duration::from_secs(at), round, progress).as_secs())
    }

    #[test]
    fn only_the_default_wait_goes_on_while_there_is_progress() {
        let left = |wait| seconds_left(wait, Duration::from_millis(200));
        assert_eq!(left(Wait::WhileProgress(STALL_LIMIT)), [20, 30, 30, 20, 10, 0]);
        assert_eq!(left(Wait::AtMost(Duration::from_secs(40))), [30, 15, 0, 0, 0, 0]);
    }

    #[test]
    fn slow_machine_gets_more_time_for_its_next_step() {
        let left = seconds_left(Wait::WhileProgress(STALL_LIMIT), Duration::from_secs(4));
        assert_eq!(left, [110, 120, 120, 110, 100, 90]);
    }
}
