//! Describes how a command has ended, or why a wait for its output has returned.

use crate::record::TrapEvent;

/// How a command has ended on one node.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(crate) end: Progress,
    pub(crate) lines: Vec<String>,
    pub(crate) trap_events: Vec<TrapEvent>,
}

impl Ended {
    pub(crate) fn new(end: Progress, lines: Vec<String>) -> Ended {
        Ended { end, lines, trap_events: Vec::new() }
    }
}

/// The end of a wait for output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// More lines have arrived.
    Printed,
    /// The command has ended with this exit code.
    Done(i64),
    /// The shell has ended before the command, with this exit code if it is known.
    Exited(Option<i64>),
    /// The command has printed more than the runner keeps.
    TooMuch,
    /// The time is over.
    Late,
}
