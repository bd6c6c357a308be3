//! Joins a host's engine with what travels between hosts. All of it is pure, so the simulation in
//! `tests/` runs the same code as the agent.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod services;
