//! Detects convergence: nothing has been running or pending for the configured time.
//!
//! A resource counts as failed throughout its unlimited retries. Otherwise, the host would never
//! converge, and its status would flicker.

use std::time::Duration;

use super::{Command, Timestamp};

/// Tracks how long the engine has been idle, and whether it reported convergence.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConvergenceTimer {
    idle_time: Option<Duration>,
    /// Start of the current idle period.
    idle_since: Option<Timestamp>,
    /// The value in the latest [`Command::Converged`], or `false` if none was sent yet.
    converged: bool,
}

impl ConvergenceTimer {
    pub(super) fn new(idle_time: Option<Duration>) -> Self {
        ConvergenceTimer { idle_time, idle_since: None, converged: false }
    }

    pub(super) fn is_converged(&self) -> bool {
        self.converged
    }

    /// The time at which the engine will report convergence, if it stays idle.
    pub(super) fn due(&self) -> Option<Timestamp> {
        if self.converged { None } else { Some(self.idle_since?.after(self.idle_time?)) }
    }

    /// Restarts the idle period that must pass before the engine reports convergence. A routine
    /// check of a resource, such as a poll, normally counts as idle time. But if the check makes a
    /// change or ends in a new error, the engine calls this function.
    pub(super) fn restart(&mut self, now: Timestamp, commands: &mut Vec<Command>) {
        self.idle_since = self.idle_since.map(|_| now);
        if std::mem::take(&mut self.converged) {
            commands.push(Command::Converged(false));
        }
    }

    pub(super) fn update(&mut self, now: Timestamp, idle: bool, commands: &mut Vec<Command>) {
        let Some(idle_time) = self.idle_time else { return };
        if !idle {
            self.idle_since = None;
            if std::mem::take(&mut self.converged) {
                commands.push(Command::Converged(false));
            }
            return;
        }
        let due = self.idle_since.get_or_insert(now).after(idle_time);
        if !self.converged && now >= due {
            self.converged = true;
            commands.push(Command::Converged(true));
        }
    }
}
