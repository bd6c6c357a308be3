//! The graph of resources, and what runs next.
//!
//! [`graph::compile`] orders the resources of a program, and the [`scheduler`] decides which of
//! them runs, waits or is retried. [`undo`] plans the way back for resources that have left, and
//! the [`gate`] holds the changes that lack their confirmation. [`picture`] draws a graph.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod gate;
pub mod graph;
pub mod picture;
pub mod scheduler;
pub mod undo;
