//! Tells the user what a long command does, and ends it after a signal.

use std::fmt::Display;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::ask::plain_up_to;
use super::{CommandError, EXIT_INTERRUPTED};
use quorate_base::colour::{Palette, Tone};
use quorate_base::stderr::tell;
use quorate_base::task;

/// The time between two looks at something that sends no events.
const INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time before a reason to wait is shown, and between two reasons.
const QUIET: Duration = Duration::from_secs(1);
/// The longest line, in characters. All output of a job may be one line.
const LINE_MAX: usize = 256 << 10;

/// A line about a host or a step, safe for a terminal.
pub fn line(subject: impl Display, text: &str) -> String {
    format!("{:8}  {}\n", subject.to_string(), plain_up_to(&text.replace('\t', "    "), LINE_MAX))
}

/// Such a line with a result, for standard output.
pub fn result_line(subject: impl Display, tone: Tone, text: &str) -> String {
    Palette::stdout().paint(tone, line(subject, text))
}

/// Prints such a line on standard error.
pub fn say(subject: impl Display, text: &str) {
    tell(line(subject, text));
}

/// Prints a warning on standard error.
pub fn warn(text: &str) {
    tell(format_args!("warning: {}\n", plain_up_to(text, LINE_MAX)));
}

/// The steps of a plan as a numbered list.
pub fn numbered(steps: &[String]) -> String {
    let line =
        |(number, step): (u32, &String)| format!("{number:3}. {}\n", plain_up_to(step, LINE_MAX));
    (1..).zip(steps).map(line).collect()
}

/// Asks on standard input. Unless the answer is yes, fails with `otherwise`.
pub async fn confirm(question: &str, otherwise: &str) -> Result<(), CommandError> {
    tell(format_args!("{question} [y/N] "));
    let answer = task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    let Ok(Some(Ok(answer))) = answer else {
        tell("\n");
        let next = "to go on without a question, pass --yes";
        return Err(CommandError::failed(format!("{otherwise}; {next}")));
    };
    if !["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Err(CommandError::failed(otherwise));
    }
    Ok(())
}

/// A wait with a time limit.
pub struct Waiting {
    deadline: Instant,
    shown: String,
    shown_at: Instant,
}

impl Waiting {
    pub fn new(limit: Duration) -> Self {
        Waiting { deadline: Instant::now() + limit, shown: String::new(), shown_at: Instant::now() }
    }

    /// Pauses before the next look. Returns false if the time is over.
    pub async fn again(&mut self, why: &str) -> bool {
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

/// Drops `work` at Ctrl-C, SIGTERM, or the loss of the terminal. `then` tells the user where
/// that leaves things.
pub async fn interruptible<T>(
    then: &str,
    work: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let mut terminate =
        signal(SignalKind::terminate()).map_err(CommandError::of("handle signals"))?;
    let mut hangup = match ignores_hangup() {
        true => None,
        false => Some(signal(SignalKind::hangup()).map_err(CommandError::of("handle signals"))?),
    };
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
        Some(()) = async { hangup.as_mut()?.recv().await } => {}
        done = work => return done,
    }
    Err(CommandError { code: EXIT_INTERRUPTED, sentence: format!("interrupted; {then}") })
}

/// Whether `nohup` has started this command. A handler would undo that.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}
