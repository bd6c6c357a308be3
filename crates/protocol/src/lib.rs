//! What an agent reports, as types: its status, its events, and the verdict on its host. The agent,
//! the commands and the toolkit all use them, so this crate stays small and has no I/O.
//!
//! Within format version 1, keys and words may be added, but are never changed or removed. A reader
//! may be older or newer than the agent. So a missing key gets its default, an unknown key is
//! ignored, and an unknown word is kept as [`Lenient::Unknown`].

pub mod event;
mod lenient;
pub mod snapshot;
pub mod status;
pub mod text;
pub mod verdict;

pub use self::lenient::Lenient;

/// Selects the keys that are left out.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
