//! Events that a kind supplies itself, such as the signals of a systemd unit.

use std::fmt::Debug;

use async_trait::async_trait;

/// A source of events for [`quorate_kinds::kind::Watch::Source`].
#[async_trait]
pub trait Source: Send + Sync + Debug {
    /// Reports events until the agent drops the future. The resource first runs after the first
    /// report, so call [`Reporter::watching`] or [`Reporter::failed`] as soon as possible.
    /// Returning ends the watch, and leaves the last error in the status.
    async fn follow(&self, reporter: &dyn Reporter);
}

/// Receives the events of a [`Source`]. Events that follow each other closely are merged.
pub trait Reporter: Send + Sync {
    /// The watch works, for the first time or again.
    fn watching(&self);
    /// The watch works and has seen a change, so the resource runs.
    fn changed(&self);
    /// The watch does not work. `why` is a lower-case sentence for the user.
    fn failed(&self, why: String);
}

impl PartialEq for dyn Source {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::addr_eq(self, other)
    }
}

impl Eq for dyn Source {}
