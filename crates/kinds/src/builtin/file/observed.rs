//! The current state of the path of a `file`, as far as its plan depends on it.

use quorate_machine::permissions::Attributes;

/// What is at the path now. A symbolic link at the end of the path is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Observed {
    Missing,
    /// The path and its parent directory are both missing. The resource is configured to create
    /// missing parent directories.
    ParentMissing,
    /// A regular file. `same` is true if the file has the wanted content, or if the resource
    /// declares no content.
    File {
        attributes: Attributes,
        same: bool,
    },
    /// A directory. `empty` is true if the directory was checked and has no entries. The check is
    /// made only if the resource would remove the directory.
    Directory {
        attributes: Attributes,
        empty: bool,
    },
    /// A symbolic link. `same` is true if the resource declares a link with the same target.
    Link {
        attributes: Attributes,
        same: bool,
    },
    /// A device, socket or named pipe.
    Special,
}
