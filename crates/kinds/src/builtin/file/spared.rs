//! Keeps `purge` from removing files that may have been collected from other hosts.
//!
//! Suppose a host loses its state directory. The host then no longer knows which files it has
//! collected. These files look unmanaged until the exports arrive again. So the first purge removes
//! nothing, and saves a list of all unmanaged files. Later purges skip the files on that list. Once
//! the exports have arrived, the list is deleted and `purge` works normally.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::tree::Step;
use crate::shared::paths::job::Trouble;
use quorate_base::ident::ResourceId;
use quorate_machine::os_error::reason;
use quorate_machine::resource_state::{state_file, write_state};

/// The list of files in one directory that `purge` must not remove yet. The list is stored in the
/// state directory.
pub(super) struct Spared {
    note: PathBuf,
    directory: PathBuf,
}

impl Spared {
    /// Creates a handle for the list of protected files in `directory`. Does not access the disk.
    pub(super) fn of(state_dir: &Path, directory: &Path) -> Self {
        let id = ResourceId::new("purge", directory.display().to_string());
        Spared { note: state_file(state_dir, &id), directory: directory.to_owned() }
    }

    /// Returns the paths that a purge must not remove. The paths are protected because they may be
    /// files that this host has collected from other hosts.
    ///
    /// Normally, this function reads the paths from the list in the state directory. If that list
    /// does not exist yet, the purge must remove nothing. So the function returns every path that
    /// `steps` plans to remove. If `keep` is true, it also saves these paths as the new list.
    pub(super) fn paths(&self, steps: &[Step], keep: bool) -> Result<BTreeSet<PathBuf>, Trouble> {
        let failed = |why: String| {
            Trouble::Failed(format!("cannot purge {}: {why}", self.directory.display()))
        };
        match std::fs::read(&self.note) {
            Ok(bytes) => return Ok(read(&bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let (note, reason) = (self.note.display(), reason(&error));
                return Err(failed(format!("cannot read {note}: {reason}")));
            }
        }
        let removed = steps.iter().filter_map(|step| match step {
            Step::Remove(path) | Step::RemoveTree(path) => Some(path.clone()),
            _ => None,
        });
        let found: BTreeSet<PathBuf> = removed.collect();
        if keep {
            write_state(&self.note, &render(&found)).map_err(failed)?;
            if !found.is_empty() {
                tracing::warn!(
                    "file[{}/]: `purge` keeps these files for now, because other hosts may still \
                     export them: {}. If you know that a file is obsolete, delete it by hand",
                    self.directory.display(),
                    shown(&found)
                );
            }
        }
        Ok(found)
    }

    /// Deletes the stored list of protected files. The list protects files that may have been
    /// collected from other hosts. Call this function when the graph contains all collected files.
    /// From then on, the list is not needed.
    pub(super) fn forget(&self) {
        if let Err(error) = std::fs::remove_file(&self.note)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", self.note.display());
        }
    }
}

/// Formats the first three names, followed by "and N more" if there are more.
fn shown(found: &BTreeSet<PathBuf>) -> String {
    const NAMED: usize = 3;
    let names = found.iter().take(NAMED).map(|path| format!("{:?}", path.display().to_string()));
    let names = names.collect::<Vec<_>>().join(", ");
    match found.len().saturating_sub(NAMED) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

/// Separates the names by NUL bytes, because a name can contain any other byte.
fn render(paths: &BTreeSet<PathBuf>) -> Vec<u8> {
    let lines = paths.iter().flat_map(|path| [path.as_os_str().as_bytes(), &[0]]);
    lines.collect::<Vec<_>>().concat()
}

fn read(bytes: &[u8]) -> BTreeSet<PathBuf> {
    let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_finds_are_spared_and_later_ones_are_not() {
        let state = tempfile::tempdir().unwrap();
        let spared = Spared::of(state.path(), Path::new("/srv/d"));
        let odd = PathBuf::from(OsStr::from_bytes(b"line\nbreak\xff"));
        let first = [Step::Remove("a".into()), Step::RemoveTree(odd.clone())];
        let both = BTreeSet::from([PathBuf::from("a"), odd]);
        assert_eq!(spared.paths(&first, false).unwrap(), both);
        assert_eq!(spared.paths(&first, true).unwrap(), both);
        let later = [Step::Remove("b".into())];
        assert_eq!(spared.paths(&later, true).unwrap(), both);
        spared.forget();
        assert_eq!(spared.paths(&later, true).unwrap(), BTreeSet::from([PathBuf::from("b")]));
    }
}
