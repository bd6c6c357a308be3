//! Decides whether a change needs confirmation, from what it does.
//!
//! Whatever causes a change, it is first described as a [`Risk`], and [`needs_confirmation`] then
//! judges its [`Consequence`]. The [`Trigger`] decides only what counts as confirmed already. A
//! command asks its user, and a host that has nobody to ask holds the change.
//!
//! `crate::undo` brings the undos of a host to the gate, and `guard` its declared resources.
//! `grants` tells the guard which of those would give a revoked access back.

mod grants;
mod guard;

pub use self::guard::{Guard, HeldChange};
