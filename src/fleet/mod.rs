//! The work of the commands that act on other hosts. `cli` adds the arguments and the output.

pub(crate) mod ask;
pub(crate) mod backup;
pub(crate) mod connection;
mod copy;
pub(crate) mod deploy;
mod error;
pub(crate) mod findings;
pub(crate) mod idle_rules;
pub(crate) mod invitation;
pub(crate) mod known;
pub(crate) mod lock;
pub(crate) mod once;
pub(crate) mod paths;
pub(crate) mod progress;
pub(crate) mod recipient;
pub(crate) mod removal;
pub(crate) mod restore;
pub(crate) mod roll;
pub(crate) mod select;
pub(crate) mod setup;
pub(crate) mod ssh;
pub(crate) mod subscription;
pub(crate) mod summary;
pub(crate) mod view;
pub(crate) mod voter;

pub(crate) use self::error::{CommandError, EXIT_HOSTS, EXIT_INTERRUPTED, UNEXPECTED_ANSWER};
