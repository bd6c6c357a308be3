//! Finds the starts and crashes of a unit in its signals. A later read would be too late, because
//! systemd forgets a crash at the next start.

use std::time::Duration;

use super::status::Properties;
use super::{Exit, Service};

/// The facts on which the health of a unit depends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Vitals {
    pub(super) is_up: bool,
    pub(super) is_inactive: bool,
    pub(super) has_failed: bool,
    /// The ID that systemd has given to the last start.
    pub(super) invocation: u128,
    pub(super) crashes: u64,
    pub(super) last_crash: Crash,
    /// Many programs exit with an error when they are asked to stop. That is no crash.
    is_asked_to_stop: bool,
    has_bad_result: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Crash {
    pub(super) exit: Exit,
    pub(super) lifetime: Option<Duration>,
    pub(super) invocation: u128,
}

impl Vitals {
    pub(super) fn update(&mut self, properties: &Properties<'_>) {
        self.invocation = properties.invocation().unwrap_or(self.invocation);
        let state = properties.text("ActiveState");
        if !state.is_empty() {
            self.is_up = properties.is_up() == Some(true);
            self.is_inactive = state == "inactive";
            self.has_failed = state == "failed";
            self.is_asked_to_stop = state == "deactivating" && properties.has_job();
        }

        let result = properties.text("Result");
        if result.is_empty() {
            return;
        }
        let is_bad = !matches!(result, "success" | "exec-condition");
        let was_good = self.has_bad_result.replace(is_bad) == Some(false);
        if is_bad && was_good && !self.is_asked_to_stop {
            let Service { exit, lifetime, .. } = Service::of(properties);
            self.crashes += 1;
            self.last_crash = Crash { exit, lifetime, invocation: self.invocation };
        }
    }
}
