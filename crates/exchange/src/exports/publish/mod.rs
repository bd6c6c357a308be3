//! The exports of this host, and how they get into the store.

pub mod plan;
pub mod presence;
mod stored;
pub mod wanted;
