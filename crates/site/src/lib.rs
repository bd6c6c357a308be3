//! From the user's files to the program of one host.
//!
//! [`yaml::parse`] reads a plain graph file. [`expand::Source`] compiles a site once, and expands
//! it for each host. [`mcl`] is the other language of roles. Nothing here reads a file by itself.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod expand;
#[cfg(test)]
mod graph_tests;
pub mod mcl;
pub mod yaml;
