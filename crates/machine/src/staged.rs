//! Lets many files share one sync. Each is written under its temporary name. Then all of them and
//! their records are synced, and all are renamed.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::fcntl::openat;
use nix::sys::stat::Mode;

use super::confine::ConfinedPath;
use super::directory::{OpenDirectories, OpenDirectory, read_only_flags};
use super::directory_turn::DirectoryTurns;
use super::own_moves::MoveAnnouncer;
use super::path_lock;
use super::replaced::{OldFile, Replaced};
use quorate_base::disk::{Places, RECORDS, Temporary};

/// The number of files for which one more sync costs little.
pub const BATCH: usize = 1000;

/// A temporary file that waits for its batch. It is removed if this value is dropped before.
#[derive(Debug)]
pub struct Staged {
    path: PathBuf,
    within: Option<PathBuf>,
    temporary: Option<PathBuf>,
    mover: MoveAnnouncer,
    /// The files from which the content comes. `None` for a new file.
    sources: Option<Vec<PathBuf>>,
    /// The mode, owner and group of the old file when the temporary one was written.
    old_rights: Option<[u32; 3]>,
}

impl Staged {
    /// Takes over the file `temporary`, which lies beside `at`.
    pub fn new(
        at: ConfinedPath<'_>,
        temporary: PathBuf,
        sources: Option<Vec<PathBuf>>,
        old_rights: Option<[u32; 3]>,
        mover: MoveAnnouncer,
    ) -> Staged {
        Staged {
            path: at.path.to_owned(),
            within: at.within.map(Path::to_owned),
            temporary: Some(temporary),
            mover,
            sources,
            old_rights,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn put(&mut self, directories: &OpenDirectories) -> io::Result<Option<Replaced>> {
        let at = ConfinedPath { path: &self.path, within: self.within.as_deref() };
        let directory = OpenDirectory::along(at, directories)?;
        let open = || openat(directory.dir(), directory.name(), read_only_flags(), Mode::empty());
        let old = self.sources.as_ref().and_then(|_| open().ok()).map(File::from);
        // The rename would take back a `chmod` or a `chown` from the time of the sync.
        if let Some((old, rights)) = old.as_ref().zip(self.old_rights) {
            let now = old.metadata()?;
            if [now.mode() & 0o7777, now.uid(), now.gid()] != rights {
                return Err(io::Error::other("its owner or mode has changed meanwhile"));
            }
        }
        let old = self.sources.take().map(|sources| OldFile::new(old, sources));

        let name = self.temporary.take().unwrap_or_default();
        let temporary = Temporary::of_batch(directory.dir(), name.clone());
        self.mover.announced(&name, || temporary.put(directory.name()))?;
        Ok(old.map(|old| old.finish(&self.path, true)))
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let at = ConfinedPath { path: &self.path, within: self.within.as_deref() };
        if let Some(name) = self.temporary.take()
            && let Ok(directory) = OpenDirectory::to(at)
        {
            drop(Temporary::of_batch(directory.dir(), name));
        }
    }
}

/// Puts all files in place, and returns for each one what it has replaced. If the sync fails, none
/// is put in place.
pub fn put_all(mut all: Vec<Staged>) -> io::Result<Vec<io::Result<Option<Replaced>>>> {
    let mut places = Places::default();
    for staged in &all {
        if let Some(name) = &staged.temporary {
            places.add_content(&staged.path.with_file_name(name));
        }
    }
    places.sync()?;
    RECORDS.flush()?;

    let directories = OpenDirectories::keeping(&DirectoryTurns::default());
    let put = |staged: &mut Staged| {
        let path = staged.path.clone();
        path_lock::alone(&path, || staged.put(&directories))
    };
    Ok(all.iter_mut().map(put).collect())
}
