//! Watches files and directories with one inotify instance.
//!
//! The agent normally puts inotify watches on directories, not on files. So ten thousand files in
//! ten directories need only ten watches, plus one for each ancestor directory. The watches on the
//! ancestors detect that a missing path has appeared. They also detect that an ancestor was moved
//! away or back.
//!
//! A file that is a mount point is an exception. It gets its own inotify watch if a caller asks to
//! watch that very path ([`Scope::Entry`]). The `mounted` module explains why. That module also
//! reports mounts and unmounts, after which the watches move to the directories that are visible.
//!
//! In a watched tree, every directory has a watch. When a new directory appears, the agent first
//! adds the watch and then lists the directory. In the opposite order, it could miss a change
//! between the two steps.
//!
//! A directory in a path may be a symbolic link. The agent then watches the link's target. However,
//! it does not notice when an ancestor of that target changes.

mod aside;
mod commands;
mod error;
mod id_map;
mod id_set;
mod inotify;
mod mounted;
mod paths;
mod polling;
mod queue;
mod unclosed;
pub(crate) mod vertices;

pub use error::WatchError;

pub(super) use self::aside::Aside;
pub(super) use self::commands::{CommandEvents, Commands};
pub use self::inotify::{
    FileWatcher, FileWatcherError, FileWatcherHandle, WatchEvent, WatchRequest,
};
pub use self::paths::Scope;
pub use self::polling::POLL;
