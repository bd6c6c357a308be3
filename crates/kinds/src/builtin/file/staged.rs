//! Writes the temporary file of a `file` resource whose sync can wait for a batch.

use std::io;
use std::path::{Path, PathBuf};

use crate::shared::paths::entry::{DirEntry, Filling, is_ours_alone};
use quorate_machine::confine::ConfinedPath;
use quorate_machine::own_moves::MoveAnnouncer;
use quorate_machine::permissions::WantedPermissions;
use quorate_machine::staged::Staged;

/// A batch holds the old content of its files in memory, so a larger file is synced alone.
const OLD_BYTES_MAX: u64 = 64 << 10;
/// A batch opens a directory again by its path, which the kernel limits.
const PATH_BYTES_MAX: usize = 4000;

/// Whether a batch can write this file.
pub(super) fn fits(place: &DirEntry<'_>, path: &Path) -> bool {
    let is_small = place.look().is_ok_and(|old| old.is_none_or(|it| it.bytes <= OLD_BYTES_MAX));
    is_small && path.as_os_str().len() <= PATH_BYTES_MAX
}

/// Writes the temporary file for `place`, whose path is `at`.
pub(super) fn write(
    (place, at): (&DirEntry<'_>, ConfinedPath<'_>),
    filling: Filling<'_>,
    rights: WantedPermissions,
    sources: Option<Vec<PathBuf>>,
    mover: &MoveAnnouncer,
) -> io::Result<Staged> {
    let old = if sources.is_some() { place.look()? } else { None };
    let old = old.map(|old| [old.attributes.mode, old.attributes.uid, old.attributes.gid]);
    let (temporary, _) = place.draft(filling, rights, sources.is_none())?;
    let mover = if is_ours_alone(rights) { mover.clone() } else { MoveAnnouncer::default() };
    Ok(Staged::new(at, temporary.leave(), sources, old, mover))
}
