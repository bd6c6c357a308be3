//! Hands the content that a run replaces to the agent, which decides whether to keep a copy.

use std::fs::{self, File, Metadata};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

/// The largest content that is kept, in bytes.
pub const COPY_BYTES_MAX: u64 = 1 << 20;
/// The size of all copies together, in bytes.
pub const COPIES_BYTES_MAX: u64 = 64 << 20;

/// A file whose content a run has replaced, or would replace.
#[derive(Clone, PartialEq, Eq)]
pub struct Replaced {
    /// The path of the file.
    pub path: PathBuf,
    /// The old content. Empty in a dry run, and if the content is too large or cannot be read.
    pub content: Vec<u8>,
    /// Whether the file is a copy whose source has changed after it.
    pub is_outdated: bool,
    /// The local files from which the new content comes.
    pub sources: Vec<PathBuf>,
}

impl Replaced {
    pub fn new(path: PathBuf, content: Vec<u8>) -> Replaced {
        Replaced { path, content, is_outdated: false, sources: Vec::new() }
    }
}

impl std::fmt::Debug for Replaced {
    /// Omits the content, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.fmt(f)
    }
}

/// A file that is about to be replaced. It stays open, so that it can be read after the repair.
pub struct OldFile {
    file: Option<File>,
    is_outdated: bool,
    sources: Vec<PathBuf>,
}

impl OldFile {
    /// `sources` are the files from which the new content comes.
    pub fn new(file: Option<File>, sources: Vec<PathBuf>) -> OldFile {
        let changed = |found: Metadata| (found.ctime(), found.ctime_nsec());
        let is_older =
            |newest| file.iter().flat_map(File::metadata).any(|found| changed(found) < newest);
        let is_outdated =
            sources.iter().flat_map(fs::metadata).map(changed).max().is_some_and(is_older);
        OldFile { file, is_outdated, sources }
    }

    /// Call this after the file was replaced, or instead of that in a dry run.
    pub fn finish(self, path: &Path, apply: bool) -> Replaced {
        let mut content = Vec::new();
        let read = |file: File| file.take(COPY_BYTES_MAX + 1).read_to_end(&mut content).ok();
        let size = self.file.filter(|_| apply).and_then(read);
        if size.is_none_or(|size| size as u64 > COPY_BYTES_MAX) {
            content = Vec::new();
        }
        Replaced {
            path: path.to_owned(),
            content,
            is_outdated: self.is_outdated,
            sources: self.sources,
        }
    }
}

/// The content of a regular file that is small enough for a copy. Follows no link at the end.
pub fn read_content(path: &Path) -> Option<Vec<u8>> {
    let flags = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits();
    path.symlink_metadata().ok().filter(Metadata::is_file)?;
    let file = File::options().read(true).custom_flags(flags).open(path).ok()?;
    let mut content = Vec::new();
    let size = file.take(COPY_BYTES_MAX + 1).read_to_end(&mut content).ok()?;
    (size as u64 <= COPY_BYTES_MAX).then_some(content)
}
