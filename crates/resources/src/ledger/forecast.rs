//! What a host says in advance about an undo or a rollback.

use serde::{Deserialize, Serialize};

/// A harm that an undo does, or a resource whose earlier fields return in a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UndoHarm {
    StopsService,
    RemovesPackage,
    RestoresAccess,
    RestoresSudoRule,
    RestoresSshSetting,
    RestoresRelease,
}

/// What happens to the fields of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// They are undone, or a rollback replaces them.
    Leaves,
    /// A rollback applies them again.
    Returns,
}

/// The result of a dry run for one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UndoForecast {
    /// `KIND[NAME]`.
    pub resource: String,
    /// The undo in words, such as `delete` or `keep: not empty`. `None` if the resource has no
    /// undo, and only gets its earlier fields back.
    pub plan: Option<String>,
    /// Whether the undo changes anything.
    pub changes: bool,
    /// Whether the result may still differ, because the other resources run first.
    pub is_uncertain: bool,
    /// Why the undo will wait for an operator.
    pub held: Option<String>,
    pub harms: Vec<UndoHarm>,
    /// The other states from before quorate that come back, such as `its old content`. They are no
    /// [`UndoHarm`], because an older client would reject the whole answer for a new one.
    pub returns: Vec<String>,
    /// What stays although an operator would expect it to go or to return, each with the reason.
    pub warnings: Vec<String>,
}
