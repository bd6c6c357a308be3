//! Decides how long a command waits for its cluster.

use std::time::Duration;

/// By default, a command gives up after this time without progress.
const STALLED: Duration = Duration::from_secs(30);

/// The time limit of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The limit counts from the start.
    AtMost(Duration),
    /// The limit counts from the last progress.
    WhileProgress,
}

impl Wait {
    /// Reads the flags `--wait` and `--no-wait`.
    pub(crate) fn of_flags(wait: Option<Duration>, no_wait: bool) -> Option<Wait> {
        (!no_wait).then(|| wait.map_or(Wait::WhileProgress, Wait::AtMost))
    }

    /// The limit for a step whose progress cannot be seen, such as a boot.
    pub(crate) fn limit(self) -> Duration {
        match self {
            Wait::AtMost(limit) => limit,
            Wait::WhileProgress => 4 * STALLED,
        }
    }
}

/// A wait that has begun.
pub(super) struct Deadline {
    wait: Wait,
    best: usize,
    end: Duration,
}

impl Deadline {
    pub(super) fn new(wait: Wait) -> Deadline {
        let end = if let Wait::AtMost(limit) = wait { limit } else { STALLED };
        Deadline { wait, best: 0, end }
    }

    /// Returns the time that is left. Only a new best `progress` counts, so a cluster that goes up
    /// and down runs out of time too.
    pub(super) fn left(&mut self, elapsed: Duration, progress: usize) -> Duration {
        if self.wait == Wait::WhileProgress && progress > self.best {
            self.best = progress;
            self.end = elapsed + STALLED;
        }
        self.end.saturating_sub(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_wait_goes_on_while_there_is_progress() {
        let left = |wait| {
            let mut deadline = Deadline::new(wait);
            let rounds = [(10, 0), (25, 3), (50, 4), (60, 2), (70, 4), (80, 4)];
            rounds.map(|(at, progress)| deadline.left(Duration::from_secs(at), progress).as_secs())
        };
        assert_eq!(left(Wait::WhileProgress), [20, 30, 30, 20, 10, 0]);
        assert_eq!(left(Wait::AtMost(Duration::from_secs(40))), [30, 15, 0, 0, 0, 0]);
    }
}
