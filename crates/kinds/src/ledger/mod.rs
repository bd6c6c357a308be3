//! What all kinds share in order to undo their changes.
//!
//! At its first run, a resource tells the `recorder` how it has found each part that it manages.
//! The `file` keeps these entries. When no resource claims a part any more, a `step` hands the
//! entry back to its kind's [`Undo`]. The module `quorate_engine::undo` decides when that happens,
//! from the `profile` that the kind gives. An undo spares what `needs` finds. An object that is in
//! the way of a new resource goes and returns in a `replacement`. An old line or setting gives
//! way to a new one in a single write, the `swap`. A dry run of a step gives a `forecast`,
//! which names the `past` that returns. A `settled` file is read only as far as necessary.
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
pub(crate) use self::recorder::Notes;
pub use self::recorder::{Describer, Recorder};
pub use self::report::{UndoReport, UndoVerdict};
pub use self::settled::Settlement;
pub use self::shared_owner::SharedOwner;

/// The SHA-256 in hexadecimal digits. The ledger has only digests of what the agent writes into
/// files, because that may be secret.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes))
}
