//! Tells the user what a long command does, and ends it after a signal.

use std::fmt::Display;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::ask::plain_up_to;
use super::{CommandError, EXIT_INTERRUPTED};
use crate::stderr::tell;

/// The time between two looks at something that sends no events.
const INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time before a reason to wait is shown, and between two reasons.
const QUIET: Duration = Duration::from_secs(1);
/// The longest line, in characters. All output of a job may be one line.
const LINE_MAX: usize = 256 << 10;

/// A line about a host or a step, safe for a terminal.
pub(crate) fn line(subject: impl Display, text: &str) -> String {
    format!("{:8}  {}\n", subject.to_string(), plain_up_to(&text.replace('\t', "    "), LINE_MAX))
}

/// Prints such a line on standard error.
pub(crate) fn say(subject: impl Display, text: &str) {
    tell(line(subject, text));
}

/// A wait with a time limit.
pub(super) struct Waiting {
    deadline: Instant,
    shown: String,
    shown_at: Instant,
}

impl Waiting {
    pub(super) fn new(limit: Duration) -> Self {
        Waiting { deadline: Instant::now() + limit, shown: String::new(), shown_at: Instant::now() }
    }

    /// Pauses before the next look. Returns false if the time is over.
    pub(super) async fn again(&mut self, why: &str) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        if self.shown != why && self.shown_at.elapsed() >= QUIET {
            say("waiting", why);
            why.clone_into(&mut self.shown);
            self.shown_at = Instant::now();
        }
        sleep(INTERVAL).await;
        true
    }
}

/// Drops `work` at Ctrl-C or SIGTERM. `then` tells the user where that leaves things.
pub(crate) async fn interruptible<T>(
    then: &str,
    work: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let mut terminate =
        signal(SignalKind::terminate()).map_err(CommandError::of("handle signals"))?;
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
        done = work => return done,
    }
    Err(CommandError { code: EXIT_INTERRUPTED, sentence: format!("interrupted; {then}") })
}
