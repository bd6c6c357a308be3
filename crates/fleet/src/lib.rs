//! The work of the commands that set up and operate a cluster. The root crate's `cli` adds their
//! arguments and prints their results.
//!
//! | Subject | Modules |
//! |---|---|
//! | Deploys | [`plan`] predicts one, [`rollout`] decides its steps, [`deploy`] does the I/O |
//! | Jobs and rolling restarts of the agents | [`roll`] |
//! | Adding and removing hosts | [`setup`], [`invitation`], [`removal`], `copy` |
//! | Snapshots | [`backup`], [`restore`] |
//! | `quorate apply` | [`once`] |
//! | Watching a cluster | [`view`], [`subscription`] |
//! | Reaching the store | [`connection`], [`lock`]; [`known`] and [`select`] read its hosts |
//! | Reaching a host | [`ask`], [`recipient`], [`voter`], [`ssh`] |
//! | Shared by the commands | [`progress`], [`findings`], [`summary`], [`paths`], `error` |

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod ask;
pub mod backup;
pub mod connection;
mod copy;
pub mod deploy;
mod error;
pub mod findings;
pub mod invitation;
pub mod known;
pub mod lock;
pub mod once;
pub mod paths;
pub mod plan;
pub mod progress;
pub mod recipient;
pub mod removal;
pub mod restore;
pub mod roll;
pub mod rollout;
pub mod select;
pub mod setup;
pub mod ssh;
pub mod subscription;
pub mod summary;
pub mod view;
pub mod voter;

pub use self::error::{CommandError, EXIT_HOSTS, EXIT_INTERRUPTED, UNEXPECTED_ANSWER};
