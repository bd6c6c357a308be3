//! The code that several kinds share. Each folder uses only those before it in this list.
//!
//! - `lines` finds the lines of a text, and `http` fetches a URL.
//! - `paths` reads and changes one path.
//! - `validate` lets a command test a change.
//! - `edit` changes a part of a file.
//! - `access` finds the changes that lock the administrators out, or that restore revoked access.

pub mod access;
pub(crate) mod edit;
pub(crate) mod http;
pub(crate) mod lines;
pub mod paths;
pub mod validate;
