//! The one writer of files, and the order in which its writes reach the disk.
//!
//! - A [`Temporary`] takes the place of a file only when its content is on the disk. So a power
//!   loss leaves the old content or the new one.
//! - A record that is needed to undo or finish a change is noted in [`RECORDS`]. That is flushed
//!   before the change.
//! - A change is noted in [`CHANGES`]. That is flushed before a record says that it is done.
//! - [`remove_leftovers`] removes the temporary files of a process that has ended.
//!
//! So after a power loss, the agent deletes its temporary files, and a saved state such as a
//! generated password stays the same.

mod names;
mod sync;
mod temporary;

pub use self::names::{TEMPORARY, is_leftover, remove_leftovers};
pub use self::sync::{CHANGES, FileSystems, Places, RECORDS, sync_after_command};
pub use self::temporary::{Temporary, unnamed};

/// What a write must survive. After less than that, the file has its old content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survives {
    /// A restart of the agent. After a power loss, a new file may be empty.
    Restart,
    /// A power loss too. The write waits for the disk.
    PowerFailure,
}
