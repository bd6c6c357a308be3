//! How a command fails: an exit code and a sentence.

use crate::agent::{EXIT_FAILED, EXIT_REFUSED, EXIT_TIME};

/// The exit code if a deploy or a job has begun, but has not succeeded on some host.
pub(crate) const EXIT_HOSTS: u8 = 6;
/// The exit code after Ctrl-C.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// The error message that a command prints if it cannot interpret the agent's answer.
pub(crate) const UNEXPECTED_ANSWER: &str =
    "unexpected answer from the agent; it may run another version of quorate";

/// A command that failed, with its exit code and message.
pub(crate) struct CommandError {
    pub(crate) code: u8,
    pub(crate) sentence: String,
}

impl CommandError {
    pub(crate) fn failed(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_FAILED, sentence: sentence.into() }
    }

    pub(crate) fn refused(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_REFUSED, sentence: sentence.into() }
    }

    pub(crate) fn late(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_TIME, sentence: sentence.into() }
    }

    /// Creates an error without a message. Use it if the command has already printed the message.
    pub(crate) fn already_printed() -> Self {
        CommandError::failed("")
    }

    /// The error for an answer that does not match the request. The agent probably runs another
    /// version.
    pub(crate) fn unexpected() -> Self {
        CommandError::failed(UNEXPECTED_ANSWER)
    }
}
