//! What all parts of quorate share: names, messages, secrets, events, and the store's interface.
//!
//! Start with [`ident`] for names, [`diag`] for messages, [`spec`] for the settings of a graph
//! file, and [`store::Store`]. [`disk`] is the one writer of files.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// Makes cargo rebuild all crates when the path of the checkout changes; see `.cargo/config.toml`.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

pub mod collections;
pub mod colour;
pub mod deadline;
pub mod diag;
pub mod disk;
pub mod duration;
pub mod events;
pub mod facts;
pub mod ident;
pub mod metrics;
pub mod seal;
pub mod secrets;
pub mod spec;
pub mod state_file;
pub mod stderr;
pub mod store;
pub mod task;
pub mod text;
