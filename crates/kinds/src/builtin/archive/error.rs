//! Why an archive cannot be unpacked.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::digest::field_of;
use super::item::ENTRIES_MAX;
use crate::kind::default_retry::FailureCause;
use quorate_base::ident::{shown, shown_up_to};
use quorate_machine::free_space::DiskNeed;
use quorate_machine::os_error::reason;

/// The end of a path says the most, so only an absurd one is cut.
const PATH_CHARS_SHOWN: usize = 400;

/// A path without control characters.
pub(super) fn shown_path(path: &Path) -> String {
    shown_up_to(&path.to_string_lossy(), PATH_CHARS_SHOWN)
}

#[derive(Debug, Error)]
pub(super) enum ArchiveError {
    #[error("it is not a tar or zip archive; check `source` or `url`")]
    UnknownFormat,
    #[error("it is compressed with {0}; use a release in gzip, bzip2, xz or zstd")]
    Compression(String),
    #[error(
        "its compression needs too much memory; pack it with a zstd window (`--long`) or an xz \
         dictionary of at most 128 MiB"
    )]
    Memory,
    #[error("it is one of several volumes; pack it without `--multi-volume`")]
    Volume,
    #[error("it is encrypted; use an archive without a password")]
    Encrypted,
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it has more than {ENTRIES_MAX} entries; split it")]
    TooMany,
    #[error("its content is larger than `max_mb`; raise that limit if you trust the archive")]
    TooLarge,
    #[error("no entry is left; check `strip_components`, `include` and `exclude`")]
    NothingSelected,
    #[error("its entry {} {flaw}", shown(name))]
    Entry { name: String, flaw: Flaw },
    #[error("it has the digest {0}; check `source` and `{field}`", field = field_of(.0))]
    Digest(String),
    #[error(
        "the download from {server} has the digest {found}; check `url` and `{}`",
        field_of(found)
    )]
    DownloadDigest { server: String, found: String },
    #[error("a dry run downloads nothing")]
    NotDownloaded,
    #[error("it has changed while the agent was reading it")]
    Changed,
    #[error(
        "{} is in the way, and it or something in it does not come from the archive; move it, \
         or `exclude` it",
        shown_path(.0)
    )]
    InTheWay(PathBuf),
    #[error("{shortage}; free some disk space")]
    NoRoom { need: DiskNeed, shortage: String },
    #[error(
        "cannot keep a copy of {}, so nothing is replaced: {}",
        shown_path(path),
        reason(error)
    )]
    Keep { path: PathBuf, error: io::Error },
    /// Another resource may still bring what is missing.
    #[error("{0}")]
    Lacking(String),
    #[error("{}: {}", shown_path(path), reason(error))]
    Access { path: PathBuf, error: io::Error },
    #[error("{}", reason(.0))]
    Io(#[from] io::Error),
}

impl ArchiveError {
    /// `None` if the usual retries of an archive fit.
    pub(super) fn cause(&self) -> Option<FailureCause> {
        match self {
            ArchiveError::NoRoom { need, .. } => Some(FailureCause::NoRoom(need.clone())),
            ArchiveError::Digest(_) | ArchiveError::DownloadDigest { .. } => {
                Some(FailureCause::WrongChecksum)
            }
            _ => None,
        }
    }

    /// The message of a library can quote the archive.
    pub(super) fn damaged(cause: impl Display) -> Self {
        ArchiveError::Damaged(shown(&cause.to_string()))
    }

    /// The error of a decoder, or of the stream behind it.
    pub(super) fn unreadable(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::OutOfMemory => ArchiveError::Memory,
            io::ErrorKind::UnexpectedEof => ArchiveError::damaged("it ends too early"),
            _ => ArchiveError::damaged(error),
        }
    }

    pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| ArchiveError::Access { path: path.to_owned(), error }
    }
}

/// What is wrong with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum Flaw {
    #[error("would be outside the directory")]
    Outside,
    #[error("is a link that may lead outside the directory of a collected archive; `exclude` it")]
    LinkOutside,
    #[error("has a name that is too long or reserved")]
    Name,
    #[error("is a device or a pipe; `exclude` it")]
    Special,
    #[error("has a type that quorate does not know; `exclude` it")]
    Unknown,
    #[error("is a hard link to a file that the archive lacks")]
    LoneHardLink,
    #[error("is below a file or a link")]
    BelowFile,
}
