//! What travels between hosts: exports, deploys, questions and jobs.
//!
//! [`exports`] publishes and collects exports, and [`desired::Planner`] joins them with a host's
//! graph file. [`deploys`], [`locks`], [`questions`] and [`jobs`] have the formats in the store,
//! and the decisions that the agent and the operator's client share.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod deploys;
pub mod desired;
pub mod exports;
pub mod generation;
pub mod jobs;
pub mod locks;
pub mod questions;
