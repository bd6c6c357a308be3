//! The names of kinds and fields that code outside their own module needs.

/// The kind that unpacks a tar or zip archive into a directory.
pub const ARCHIVE: &str = "archive";

/// The kind that checks whether a service is healthy.
pub const PROBE: &str = "probe";

/// The kind of the resources that come from Puppet's catalog.
pub const PUPPET: &str = "puppet";

/// Marks the fields of a `value` whose text is secret, and the values that it sends. No file and no
/// export can set it.
pub const SECRET: &str = "(secret)";

/// The kind of an `UndoStep`. No graph file can declare it.
pub const UNDO: &str = "undo";

/// The field of an undo step that names the kind of its first ledger entry.
pub const UNDONE_KIND: &str = "kind";
