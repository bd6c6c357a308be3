//! The kinds of resources, their graph, and what runs next.
//!
//! [`kind::find`] gives the kind that builds a resource. [`graph::compile`] orders the resources of
//! a program, and [`engine`] decides which of them runs next. [`undo`] plans the way back, and
//! [`gate`] says which changes need confirmation. Those four are pure. `kinds` changes the machine,
//! with the helpers in `machine`, and [`ledger`] records what was there before.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod engine;
pub mod gate;
pub mod graph;
pub mod kind;
mod kinds;
pub mod ledger;
mod machine;
pub mod picture;
pub mod undo;
