//! The resource kinds, their interface, and the ledger of their changes.
//!
//! Each module uses only those before it in this list, apart from `kind::find`:
//!
//! - [`risk`] is the rule that says which changes need confirmation.
//! - [`ledger`] records how each path, package or account was before the agent changed it.
//! - [`kind`] is the interface: what a kind declares, and what a run may use.
//! - [`shared`] has the code that several kinds need, such as the edit of a file.
//! - [`builtin`] has one file or folder for each kind.
//! - [`steps`] runs the undos that the engine has planned.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod builtin;
pub mod declared_access;
pub mod kind;
pub mod ledger;
pub mod names;
pub mod risk;
pub mod shared;
pub mod steps;
