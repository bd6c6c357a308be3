//! How a command fails: an exit code and a sentence.

use std::fmt::Display;

use quorate_agent::api::{EXIT_FAILED, EXIT_REFUSED, EXIT_TIME};
use quorate_agent::installation;
use quorate_cluster::{StartError, recovery};

/// The exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;
/// The exit code if a deploy or a job has begun, but has not succeeded on some host.
pub const EXIT_HOSTS: u8 = 6;
/// The exit code after Ctrl-C.
pub const EXIT_INTERRUPTED: u8 = 130;

/// The error message that a command prints if it cannot interpret the agent's answer.
pub const UNEXPECTED_ANSWER: &str =
    "unexpected answer from the agent; it may run another version of quorate";

/// A command that failed, with its exit code and message.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct CommandError {
    pub code: u8,
    pub sentence: String,
}

impl CommandError {
    pub fn failed(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_FAILED, sentence: sentence.into() }
    }

    pub fn refused(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_REFUSED, sentence: sentence.into() }
    }

    pub fn usage(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_USAGE, sentence: sentence.into() }
    }

    pub(crate) fn late(sentence: impl Into<String>) -> Self {
        CommandError { code: EXIT_TIME, sentence: sentence.into() }
    }

    /// For `map_err`: makes the sentence "cannot `what`: why".
    pub fn of<E: Display>(what: impl Display) -> impl FnOnce(E) -> Self {
        move |why| CommandError::failed(format!("cannot {what}: {why}"))
    }

    /// Creates an error without a message. Use it if the command has already printed the message.
    pub fn already_printed() -> Self {
        CommandError::failed("")
    }

    /// Gives a sentence to an error from [`CommandError::already_printed`].
    pub fn or_say(self, sentence: String) -> Self {
        if self.sentence.is_empty() { CommandError { sentence, ..self } } else { self }
    }

    /// The error for an answer that does not match the request. The agent probably runs another
    /// version.
    pub fn unexpected() -> Self {
        CommandError::failed(UNEXPECTED_ANSWER)
    }
}

impl From<StartError> for CommandError {
    fn from(error: StartError) -> Self {
        CommandError { code: error.exit_code(), sentence: error.to_string() }
    }
}

impl From<installation::Error> for CommandError {
    fn from(error: installation::Error) -> Self {
        CommandError::failed(error.0)
    }
}

impl From<recovery::Failure> for CommandError {
    fn from(failure: recovery::Failure) -> Self {
        match failure {
            recovery::Failure::Refused(why) => CommandError::refused(why),
            recovery::Failure::Failed(why) => CommandError::failed(why),
        }
    }
}
