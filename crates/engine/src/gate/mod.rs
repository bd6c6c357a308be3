//! Holds the changes of declared resources that need confirmation.
//!
//! `quorate_kinds::risk` decides which changes those are. A command can ask its user, but an agent
//! has nobody to ask, so its `guard` keeps the change pending. `grants` tells the guard which
//! resources would restore revoked access. `crate::undo::confirmation` does the same job for undos.

mod grants;
mod guard;

pub use self::guard::{Guard, HeldChange};
