//! The result of a check.

use std::fmt;

use serde::Serialize;

/// One problem in a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Finding {
    /// The file's path, relative to the repository's root.
    pub(super) path: String,
    /// The line, counted from 1. It is 0 if the finding concerns the whole file.
    pub(super) line: usize,
    /// The text to print. It describes the problem and its solution, and starts in lower case.
    pub(super) message: String,
}

impl Finding {
    /// A finding at a line of a file.
    pub(super) fn new(path: &str, line: usize, message: impl Into<String>) -> Finding {
        Finding { path: path.into(), line, message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.message),
            line => write!(f, "{}:{line}: {}", self.path, self.message),
        }
    }
}
