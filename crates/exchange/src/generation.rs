//! The one number that says which agents can work together.
//!
//! A deploy or a job needs agents of its own generation. Status, rollback, locks, exports and the
//! upgrade itself work across one generation, so a cluster can be upgraded host by host.

/// The generation of this program. Raise it in a release whose agents apply a site differently, or
/// take new kinds, fields or jobs.
pub const GENERATION: u32 = 3;

/// The generation of version 0.9, which publishes no number.
pub(crate) fn first() -> u32 {
    1
}
