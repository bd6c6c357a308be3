//! Detects a sudden drop in the number of a rule's exports, for `expect.max_drop`. Such a drop may
//! come from an outage instead of a deliberate withdrawal.

use std::time::Duration;

use quorate_base::spec::rule::Expect;

/// How long a rule keeps its previous exports after a drop, unless it sets `expect.hold`.
const DEFAULT_HOLD: Duration = Duration::from_secs(600);
/// A drop is measured against the highest number in this time. Hosts that fail together leave one
/// by one, because they have renewed their leases at different moments, up to a minute apart.
pub(super) const DROP_WINDOW: Duration = Duration::from_secs(120);

/// The recent numbers of a rule's exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SuddenDrop {
    /// The number that the rule has applied last.
    pub(super) applied: usize,
    /// The higher numbers before it, highest first. Each has the time at which it leaves the
    /// window.
    pub(super) peaks: Vec<(usize, Duration)>,
    /// During a hold, the time at which the rule accepts the drop by itself.
    pub(super) held_until: Option<Duration>,
}

impl SuddenDrop {
    /// The highest number in the window. The window stands still during a hold.
    pub(super) fn baseline(&self, now: Duration) -> usize {
        let counts = |until: Duration| until > now || self.held_until.is_some();
        let peak = self.peaks.iter().find(|(_, until)| counts(*until));
        peak.map_or(self.applied, |(count, _)| *count)
    }

    /// Whether `count` is further below the baseline than the rule allows.
    pub(super) fn is_too_low(&self, expect: Expect, count: usize, now: Duration) -> bool {
        let Some(percent) = expect.max_drop else { return false };
        let baseline = self.baseline(now);
        baseline.saturating_sub(count) * 100 > baseline * usize::from(percent)
    }

    /// Notes the present number, and returns whether the rule must keep its previous exports.
    pub(super) fn holds(&mut self, expect: Expect, count: usize, now: Duration) -> bool {
        let is_over = self.held_until.is_some_and(|until| until <= now);
        if expect.max_drop.is_none() || is_over {
            *self = SuddenDrop::default();
        }
        if expect.max_drop.is_none() {
            return false;
        }
        if self.held_until.is_none() {
            self.peaks.retain(|(_, until)| *until > now);
        }

        if self.is_too_low(expect, count, now) {
            let hold = expect.hold.map_or(DEFAULT_HOLD, Duration::from_secs);
            let latest = now.saturating_add(hold);
            self.held_until = Some(self.held_until.map_or(latest, |until| until.min(latest)));
            return true;
        }

        self.held_until = None;
        self.peaks.retain(|(peak, _)| *peak > count);
        if count < self.applied {
            self.peaks.push((self.applied, now.saturating_add(DROP_WINDOW)));
        }
        self.applied = count;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(drop: &mut SuddenDrop, steps: &[(u64, usize, bool)]) {
        let expect = Expect { max_drop: Some(50), hold: Some(300), ..Expect::default() };
        for (second, count, is_held) in steps {
            let found = drop.holds(expect, *count, Duration::from_secs(*second));
            assert_eq!(found, *is_held, "{count} in second {second}");
        }
    }

    #[test]
    fn hosts_that_leave_one_by_one_make_one_drop() {
        let steps = [(0, 4, false), (5, 3, false), (10, 2, false), (15, 1, true), (200, 1, true)];
        check(&mut SuddenDrop::default(), &steps);
    }

    #[test]
    fn drops_in_different_windows_pass() {
        check(&mut SuddenDrop::default(), &[(0, 4, false), (5, 2, false), (125, 1, false)]);
    }

    #[test]
    fn hold_ends_when_exports_return_or_its_time_is_over() {
        let steps = [
            (0, 10, false),
            (1, 2, true),
            (2, 5, false),
            (3, 0, true),
            (302, 0, true),
            (303, 0, false),
            (304, 8, false),
        ];
        check(&mut SuddenDrop::default(), &steps);
    }
}
