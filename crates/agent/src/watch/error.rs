//! Reasons why a path is not watched, and their messages.

use std::path::Path;

/// Why a directory cannot be watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The path does not exist, or is not a directory.
    Missing,
    /// The agent has no permission to read the directory.
    Denied,
    /// The kernel has no watches left.
    Limit,
    /// Anything else.
    Other(String),
}

/// Why a path is not watched, or only partly watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchError {
    /// A message that states the cause and how to fix it.
    pub message: String,
    /// The kernel has no watches left, so the path is polled instead.
    pub exhausted: bool,
}

impl From<String> for WatchError {
    fn from(message: String) -> Self {
        WatchError { message, exhausted: false }
    }
}

impl WatchError {
    pub(super) fn of(path: &Path, refusal: &Refusal) -> Self {
        WatchError { message: explain(path, refusal), exhausted: *refusal == Refusal::Limit }
    }
}

fn explain(path: &Path, refusal: &Refusal) -> String {
    let path = path.display();
    match refusal {
        Refusal::Missing => format!("{path} does not exist"),
        Refusal::Denied => format!(
            "cannot watch {path}: permission denied; run the agent as a user who may read it"
        ),
        Refusal::Limit => format!(
            "cannot watch {path}: no inotify watches are left; raise fs.inotify.max_user_watches \
             with sysctl"
        ),
        Refusal::Other(why) => format!("cannot watch {path}: {why}"),
    }
}
