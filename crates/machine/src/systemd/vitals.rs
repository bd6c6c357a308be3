//! Finds the starts and crashes of a unit in its signals. A later read would be too late, because
//! systemd forgets a crash at the next start.
//!
//! A crash is an end that nobody has asked for, and that systemd calls a failure or answers with a
//! restart. The exit code alone says too little, because start scripts often lose it. But a worker
//! that has run for a while and then exits cleanly has only finished its batch.

use std::time::Duration;

use super::status::Properties;
use super::{Exit, Service};

/// From this lifetime on, a clean exit is planned. A start that fails ends sooner.
const PLANNED_LIFETIME_MIN: Duration = Duration::from_secs(15);

/// The facts on which the health of a unit depends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    pub is_up: bool,
    pub is_inactive: bool,
    is_in_failed_state: bool,
    /// The ID that systemd has given to the last start.
    pub invocation: u128,
    pub crashes: u64,
    pub last_crash: Crash,
    /// Many programs exit with an error when they are asked to stop. That is no crash.
    is_asked_to_stop: bool,
    has_bad_result: Option<bool>,
    awaits_restart: bool,
    /// Whether `crashes` has the end that the next restart will answer.
    is_end_counted: bool,
    /// How the main process has ended, and how long it ran.
    last_end: (Exit, Option<Duration>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Crash {
    pub exit: Exit,
    pub lifetime: Option<Duration>,
    pub invocation: u128,
}

impl Vitals {
    pub(super) fn update(&mut self, properties: &Properties<'_>) {
        self.invocation = properties.invocation().unwrap_or(self.invocation);
        let state = properties.text("ActiveState");
        if !state.is_empty() {
            self.is_up = properties.is_up() == Some(true);
            self.is_inactive = state == "inactive";
            self.is_in_failed_state = state == "failed";
            self.is_asked_to_stop = state == "deactivating" && properties.has_job();
        }

        let result = properties.text("Result");
        if !result.is_empty() {
            let Service { exit, lifetime, .. } = Service::of(properties);
            self.last_end = (exit, lifetime);
            let is_bad = !matches!(result, "success" | "exec-condition");
            let was_good = self.has_bad_result.replace(is_bad) == Some(false);
            if !is_bad {
                self.is_end_counted = false;
            } else if was_good && !self.is_asked_to_stop {
                self.count_crash();
                self.is_end_counted = true;
            }
        }

        // The result stays the same after an exit with 0, and if each start fails at once.
        let step = properties.text("SubState");
        if !step.is_empty() {
            let was_waiting = std::mem::replace(&mut self.awaits_restart, step == "auto-restart");
            if self.awaits_restart && !was_waiting {
                if !self.is_end_counted && self.has_bad_result.is_some() && !self.was_planned() {
                    self.count_crash();
                }
                self.is_end_counted = false;
            }
        }
    }

    /// Whether the last start has failed. systemd announces the ID of a new start, and clears the
    /// result, while the state is still that of the start before.
    pub fn has_failed(&self) -> bool {
        self.is_in_failed_state && self.has_bad_result != Some(false)
    }

    /// Whether the last end was that of a worker. systemd also calls some deadly signals a success.
    fn was_planned(&self) -> bool {
        let (exit, lifetime) = self.last_end;
        self.has_bad_result == Some(false)
            && matches!(exit, Exit::Code(_))
            && lifetime >= Some(PLANNED_LIFETIME_MIN)
    }

    fn count_crash(&mut self) {
        let (exit, lifetime) = self.last_end;
        self.crashes += 1;
        self.last_crash = Crash { exit, lifetime, invocation: self.invocation };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each signal is a `Result` and a `SubState`, which systemd sends in this order.
    fn crashes_after(signals: &[(&'static str, &'static str)]) -> u64 {
        let mut vitals = Vitals::default();
        for (result, step) in [("success", "running")].iter().chain(signals) {
            vitals.update(&Properties([("Result", (*result).into())].into()));
            vitals.update(&Properties([("SubState", (*step).into())].into()));
        }
        vitals.crashes
    }

    #[test]
    fn each_restart_by_systemd_counts_as_one_crash() {
        let run = ("success", "running");
        for round in [
            [("success", "dead"), ("success", "auto-restart"), ("success", "auto-restart"), run],
            [("exit-code", "failed"), ("exit-code", "auto-restart"), ("exit-code", "dead"), run],
            ["failed", "auto-restart", "auto-restart-queued", "dead"]
                .map(|step| ("resources", step)),
        ] {
            assert_eq!(crashes_after(&round.repeat(3)), 3, "{round:?}");
        }
    }

    #[test]
    fn clean_exit_after_a_long_life_is_no_crash() {
        for (exit, seconds, crashes) in
            [(Exit::Code(0), 15, 0), (Exit::Code(0), 14, 1), (Exit::Signal(15), 60, 1)]
        {
            let last_end = (exit, Some(Duration::from_secs(seconds)));
            let mut vitals = Vitals { last_end, has_bad_result: Some(false), ..Vitals::default() };
            vitals.update(&Properties([("SubState", "auto-restart".into())].into()));
            assert_eq!(vitals.crashes, crashes, "{exit:?} after {seconds} s");
        }
    }

    #[test]
    fn new_start_does_not_inherit_the_last_failure() {
        let mut vitals = Vitals::default();
        for (result, has_failed) in [("exit-code", true), ("success", false)] {
            vitals.update(&Properties([("Result", result.into())].into()));
            vitals.update(&Properties([("ActiveState", "failed".into())].into()));
            assert_eq!(vitals.has_failed(), has_failed, "{result}");
        }
    }

    #[test]
    fn clean_end_without_a_restart_is_no_crash() {
        assert_eq!(crashes_after(&[("success", "dead"), ("success", "running")].repeat(3)), 0);
    }
}
