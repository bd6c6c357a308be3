//! The names that code outside a kind needs for it, and the marks that only the agent can set.

/// The name of the kind.
pub const ARCHIVE: &str = "archive";

/// The name of the kind.
pub const PROBE: &str = "probe";

pub const PUPPET: &str = "puppet";

/// Marks the fields of a `value` whose text is secret, and the values that it sends. No file and no
/// export can set it.
pub const SECRET: &str = "(secret)";

/// The kind of a `Step`. No file can declare it.
pub const UNDO: &str = "undo";

/// The field of a step that names the kind of its first entry.
pub const UNDONE_KIND: &str = "kind";
