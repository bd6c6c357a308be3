//! Reads and changes one path: its type, its content and its permissions.

pub(crate) mod entry;
pub(crate) mod generated;
pub(crate) mod job;
pub mod mode;
pub mod privacy;
pub(crate) mod private_content;
pub(crate) mod root;
pub(crate) mod snapshot;
