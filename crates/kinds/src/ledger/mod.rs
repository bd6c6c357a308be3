//! The ledger: a host's record of how each object was before the agent managed it.
//!
//! At its first run, a resource tells the `recorder` the old state of each part that it manages,
//! such as the mode of a file. That makes an `entry`, which `file` stores. A `settled` file is read
//! only as far as necessary. When no resource claims a part any more, `quorate_engine::undo`
//! decides whether to undo it, and `crate::steps` hands the entry back to the undo of its kind.
//!
//! An undo is not always the exact reverse. That of a created user also takes its groups away, and
//! that of a package leaves its dependencies installed.

pub(crate) mod asides;
mod collected;
mod entry;
mod file;
mod format;
pub mod history;
pub mod private_paths;
mod recorder;
mod report;
mod settled;
mod shared_owner;
pub(crate) mod snapshot;
pub(crate) mod widenings;

use sha2::{Digest, Sha256};

pub use self::collected::{CollectedFrom, SelectionBasis};
pub(crate) use self::entry::fields_of;
pub use self::entry::{Basis, Claim, Deploy, Entry, Fate, Hold, Owner, Part, Reason, stored};
pub use self::file::{Entries, Ledger, Revision, View};
pub(crate) use self::recorder::ObjectNotes;
pub use self::recorder::{Describer, Recorder};
pub use self::report::{UndoReport, UndoVerdict};
pub use self::settled::Settlement;
pub use self::shared_owner::SharedOwner;

/// The SHA-256 in hexadecimal digits. The ledger has only digests of what the agent writes into
/// files, because that may be secret.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}
