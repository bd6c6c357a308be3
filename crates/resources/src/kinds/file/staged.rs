//! Lets many files share one sync. Each is written under its temporary name. Then all of them and
//! their records are synced, and all are renamed.

use std::io;
use std::path::{Path, PathBuf};

use super::entry::{DirEntry, Filling, is_ours_alone};
use super::plan::Rights;
use crate::kind::confine::ConfinedPath;
use crate::kind::directory::OpenDirectory;
use crate::kind::replaced::OldFile;
use crate::kind::{DirectoryTurns, MoveAnnouncer, OpenDirectories, Replaced};
use quorate_base::disk::{Places, RECORDS, Temporary};

/// The number of files for which one more sync costs little.
pub const BATCH: usize = 1000;
/// A batch holds the old content of its files in memory, so a larger file is synced alone.
const OLD_BYTES_MAX: u64 = 64 << 10;
/// A batch opens a directory again by its path, which the kernel limits.
const PATH_BYTES_MAX: usize = 4000;

/// A temporary file that waits for its batch. It is removed if this value is dropped before.
#[derive(Debug)]
pub struct Staged {
    path: PathBuf,
    within: Option<PathBuf>,
    temporary: Option<PathBuf>,
    mover: MoveAnnouncer,
    /// The files from which the content comes. `None` for a new file.
    sources: Option<Vec<PathBuf>>,
}

/// Whether a batch can write this file.
pub(super) fn fits(place: &DirEntry<'_>, path: &Path) -> bool {
    let is_small = place.look().is_ok_and(|old| old.is_none_or(|it| it.bytes <= OLD_BYTES_MAX));
    is_small && path.as_os_str().len() <= PATH_BYTES_MAX
}

impl Staged {
    /// Writes the temporary file for `place`, whose path is `at`.
    pub(super) fn write(
        (place, at): (&DirEntry<'_>, ConfinedPath<'_>),
        filling: Filling<'_>,
        rights: Rights,
        sources: Option<Vec<PathBuf>>,
        mover: &MoveAnnouncer,
    ) -> io::Result<Staged> {
        let (temporary, _) = place.draft(filling, rights, sources.is_none())?;
        Ok(Staged {
            path: at.path.to_owned(),
            within: at.within.map(Path::to_owned),
            temporary: Some(temporary.leave()),
            mover: if is_ours_alone(rights) { mover.clone() } else { MoveAnnouncer::default() },
            sources,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn put(&mut self, directories: &OpenDirectories) -> io::Result<Option<Replaced>> {
        let at = ConfinedPath { path: &self.path, within: self.within.as_deref() };
        let directory = OpenDirectory::along(at, directories)?;
        let open = |sources| OldFile::new(DirEntry::of(&directory).open().ok(), sources);
        let old = self.sources.take().map(open);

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
    Ok(all.iter_mut().map(|staged| staged.put(&directories)).collect())
}
