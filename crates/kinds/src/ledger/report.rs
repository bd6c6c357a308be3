//! Says what has become of a resource that has left the site.

/// What has become of a resource, for the events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoReport {
    pub resource: String,
    pub verdict: UndoVerdict,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoVerdict {
    Undone,
    Kept,
    Held,
}
