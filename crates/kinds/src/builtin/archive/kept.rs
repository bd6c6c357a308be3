//! Keeps the files of others that an archive replaces, and returns them.
//!
//! A copy is `archive/replaced/DIRECTORY/RUN/PATH` in the state directory, and `index.json` beside
//! the runs lists the copies. All archives with the same directory share them, so they outlast a
//! change of the resource's name.
//!
//! If a new release or an edit of `once` *takes* a path from others, the old state returns as soon
//! as the archive gives the path up, as in a rollback. What a first run replaces returns through
//! the ledger, and what a repair replaces returns only by hand.
//!
//! The ledger cannot keep these copies, because it knows only the state in which the agent first
//! found a path, and an upgrade may replace a file that was added since.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::ArchiveError;
use super::item::Token;
use crate::builtin::file::tree_permissions::unless_gone;
use crate::kind::Context;
use crate::ledger::digest;
use crate::ledger::snapshot::Snapshot;
use crate::shared::paths::entry::{DirEntry, EntryInfo, EntryKind, copy_with_holes};
use crate::shared::paths::root::Root;
use crate::shared::paths::snapshot::digest_of;
use quorate_base::disk::{CHANGES, Places};
use quorate_machine::attributes::ExtendedAttributes;
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::resource_state::write_state;

const VERSION: u32 = 1;
const INDEX: &str = "index.json";
/// An application that keeps changing an unpacked file must not fill the disk with its copies.
const COPIES_PER_PATH_MAX: usize = 5;

/// The state of a path before an archive has changed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptPath {
    #[serde(with = "super::stored::any_path")]
    pub(super) path: PathBuf,
    /// The number of the folder with the copy.
    run: u64,
    pub(super) before: Snapshot,
    pub(super) bytes: u64,
    /// In nanoseconds since 1970.
    modified: i64,
    /// Set if the old state is to return.
    pub(super) taken: Option<Takeover>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Takeover {
    /// What the archive puts at the path.
    pub(super) written: Token,
    /// Whether that has happened for certain. After a failed run, others may still use the path.
    pub(super) is_done: bool,
}

#[derive(Serialize, Deserialize)]
struct KeptIndex {
    v: u32,
    /// Tells a reader where the copies belong.
    directory: PathBuf,
    /// The oldest comes first.
    paths: Vec<KeptPath>,
}

/// A path that a run is about to change.
pub(super) struct PathToKeep {
    pub(super) path: PathBuf,
    /// What the archive writes, if it takes the path from others.
    pub(super) taken_by: Option<Token>,
}

/// The copies for one directory.
pub(super) struct KeptFiles {
    pub(super) folder: PathBuf,
    index: KeptIndex,
}

impl KeptFiles {
    /// Without a usable index, nothing returns, and all copies stay.
    pub(super) fn load(state_dir: &Path, directory: &Path) -> KeptFiles {
        let name = digest(directory.as_os_str().as_bytes());
        let folder = state_dir.join("archive/replaced").join(&name[..16]);
        let bytes = fs::read(folder.join(INDEX)).unwrap_or_default();
        let stored = serde_json::from_slice::<KeptIndex>(&bytes).ok();
        let paths = stored.filter(|index| index.v == VERSION).map(|index| index.paths);

        let directory = directory.to_owned();
        let index = KeptIndex { v: VERSION, directory, paths: paths.unwrap_or_default() };
        KeptFiles { folder, index }
    }

    pub(super) fn taken(&self) -> impl Iterator<Item = &KeptPath> {
        self.index.paths.iter().filter(|kept| kept.taken.is_some())
    }

    pub(super) fn copy_of(&self, kept: &KeptPath) -> PathBuf {
        self.folder.join(kept.run.to_string()).join(&kept.path)
    }

    /// Copies the paths, and waits for the disk. Returns the copy of each file and link.
    pub(super) fn keep(
        &mut self,
        root: &mut Root,
        paths: &[PathToKeep],
        cx: &Context,
    ) -> Result<HashMap<PathBuf, PathBuf>, ArchiveError> {
        if paths.is_empty() {
            return Ok(HashMap::new());
        }

        let mut run = self.index.paths.iter().map(|kept| kept.run).max().unwrap_or(0) + 1;
        while self.folder.join(run.to_string()).exists() {
            run += 1;
        }
        let new = self.copy_all(root, paths, run, cx).inspect_err(|_| {
            drop(fs::remove_dir_all(self.folder.join(run.to_string())));
        })?;

        let mut copies = HashMap::new();
        for kept in new.iter().filter(|kept| kept.has_copy()) {
            copies.insert(kept.path.clone(), self.copy_of(kept));
        }
        let dropped = add(&mut self.index.paths, new);
        self.save(&dropped)?;
        Ok(copies)
    }

    fn copy_all(
        &self,
        root: &mut Root,
        paths: &[PathToKeep],
        run: u64,
        cx: &Context,
    ) -> Result<Vec<KeptPath>, ArchiveError> {
        let mut all = Vec::new();
        let mut places = Places::default();
        for PathToKeep { path, taken_by } in paths {
            fail_if_cancelled(&cx.cancel)?;
            let taken = taken_by.map(|written| Takeover { written, is_done: false });
            let before = Snapshot::Missing;
            let mut kept =
                KeptPath { path: path.clone(), run, before, bytes: 0, modified: 0, taken };

            let copy = self.copy_of(&kept);
            let copied = root.at(path).and_then(|place| kept.copy_from(place, &copy, cx));
            unless_gone(copied)
                .map_err(|error| ArchiveError::Keep { path: path.clone(), error })?;
            for above in copy.ancestors().filter(|above| above.starts_with(&cx.state_dir)) {
                places.add_content(above);
            }
            all.push(kept);
        }

        places.sync()?;
        Ok(all)
    }

    /// Brings a path back to its old state. A directory that has got content stays.
    pub(super) fn put_back(
        &self,
        kept: &KeptPath,
        root: &mut Root,
        cx: &Context,
    ) -> io::Result<()> {
        let place = root.at(&kept.path)?;
        let restored = match &kept.before {
            Snapshot::File { .. } => {
                let mut copy = File::open(self.copy_of(kept))?;
                let restored = kept.before.restore_from(place, &mut copy, &cx.cancel);
                restored.and_then(|()| place.set_time(kept.modified))
            }
            other => {
                let path = self.index.directory.join(&kept.path);
                let at = ConfinedPath { path: &path, within: Some(&self.index.directory) };
                other.restore(at, &[], None)
            }
        };

        root.forget();
        CHANGES.places().add_entry(&self.index.directory.join(&kept.path));
        match restored {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
            restored => restored,
        }
    }

    /// Ends the takeover of the paths that were `given_up`, and deletes the copies of those that
    /// have `returned`.
    pub(super) fn release(
        &mut self,
        given_up: &[KeptPath],
        returned: &[KeptPath],
    ) -> io::Result<()> {
        if given_up.is_empty() {
            return Ok(());
        }

        let mut has_returned = HashMap::new();
        has_returned.extend(given_up.iter().map(|kept| ((kept.run, &kept.path), false)));
        has_returned.extend(returned.iter().map(|kept| ((kept.run, &kept.path), true)));
        let mut dropped = Vec::new();
        for mut kept in std::mem::take(&mut self.index.paths) {
            match has_returned.get(&(kept.run, &kept.path)).copied() {
                Some(true) => dropped.push(kept),
                Some(false) if !kept.has_copy() => {}
                Some(false) => {
                    kept.taken = None;
                    self.index.paths.push(kept);
                }
                None => self.index.paths.push(kept),
            }
        }
        self.save(&dropped)
    }

    /// Notes that a run has written all of its paths.
    pub(super) fn confirm(&mut self, is_written: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        let mut has_changed = false;
        for kept in &mut self.index.paths {
            if let Some(taken) = &mut kept.taken
                && !taken.is_done
                && is_written(&kept.path)
            {
                taken.is_done = true;
                has_changed = true;
            }
        }
        if has_changed { self.save(&[]) } else { Ok(()) }
    }

    /// Writes the index after the changes so far, and only then deletes the `dropped` copies.
    fn save(&self, dropped: &[KeptPath]) -> io::Result<()> {
        let bytes = serde_json::to_vec(&self.index)?;
        write_state(&self.folder.join(INDEX), &bytes).map_err(io::Error::other)?;

        for kept in dropped.iter().filter(|kept| kept.has_copy()) {
            let copy = self.copy_of(kept);
            drop(fs::remove_file(&copy));
            // The folder with the index is never empty, and so ends this loop.
            for above in copy.ancestors().skip(1) {
                if fs::remove_dir(above).is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl KeptPath {
    fn has_copy(&self) -> bool {
        matches!(self.before, Snapshot::File { .. } | Snapshot::Link { .. })
    }

    /// Notes what is at `place`, and copies a file or a link.
    fn copy_from(&mut self, place: DirEntry<'_>, copy: &Path, cx: &Context) -> io::Result<()> {
        let Some(info) = place.look()? else { return Ok(()) };
        let make_folder =
            || DirBuilder::new().recursive(true).mode(0o700).create(copy.parent().unwrap_or(copy));
        if info.sort != EntryKind::File {
            self.before = Snapshot::at(Some(place))?.0;
            if let Snapshot::Link { target, .. } = &self.before {
                make_folder()?;
                symlink(OsStr::from_bytes(&target.0), copy)?;
            }
            return Ok(());
        }

        let mut from = place.open()?;
        let EntryInfo { bytes, modified, attributes, .. } = EntryInfo::of_file(&from)?;
        make_folder()?;
        let mut to = File::options().write(true).create_new(true).mode(0o600).open(copy)?;
        copy_with_holes(&mut from, &mut to, bytes, &cx.cancel)?;

        let sha256 = digest_of(File::open(copy)?)?;
        let extended = ExtendedAttributes::of(&from)?;
        self.before = Snapshot::File { sha256, attributes, extended };
        self.bytes = bytes;
        self.modified = modified;
        Ok(())
    }
}

/// Adds the paths of a run, and returns those that make room for them. Of too many copies of one
/// path, the smallest goes, because an application that has lost its data starts with little.
fn add(all: &mut Vec<KeptPath>, new: Vec<KeptPath>) -> Vec<KeptPath> {
    let mut by_path: HashMap<PathBuf, Vec<KeptPath>> = HashMap::new();
    for kept in all.drain(..) {
        by_path.entry(kept.path.clone()).or_default().push(kept);
    }

    let mut dropped = Vec::new();
    for kept in new {
        let older = by_path.entry(kept.path.clone()).or_default();
        if kept.taken.is_some() {
            older.iter_mut().for_each(|old| old.taken = None);
        }
        let is_needless = |old: &mut KeptPath| {
            old.taken.is_none() && (old.before == kept.before || !old.has_copy())
        };
        dropped.extend(older.extract_if(.., is_needless));

        if older.len() >= COPIES_PER_PATH_MAX {
            let spare = older.iter().enumerate().filter(|(_, old)| old.taken.is_none());
            let smallest = spare.min_by_key(|(_, old)| old.bytes).map(|(index, _)| index);
            dropped.extend(smallest.map(|index| older.remove(index)));
        }
        older.push(kept);
    }

    all.extend(by_path.into_values().flatten());
    all.sort_unstable_by(|left, right| (left.run, &left.path).cmp(&(right.run, &right.path)));
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_machine::permissions::Attributes;

    const FORMAT_ONE: &str = include_str!("samples/replaced-1.json");

    #[test]
    fn stored_sample_is_read_and_written_the_same() {
        let index: KeptIndex = serde_json::from_str(FORMAT_ONE).unwrap();
        assert_eq!(index.v, VERSION);
        assert_eq!(serde_json::to_string(&index).unwrap(), FORMAT_ONE.trim_end());
    }

    #[test]
    fn repairs_displace_neither_large_nor_taken_copies() {
        let copy = |run: u64, bytes, taken| {
            let attributes = Attributes { uid: 0, gid: 0, mode: 0o644 };
            let before = Snapshot::File {
                sha256: run.to_string(),
                attributes,
                extended: Default::default(),
            };
            KeptPath { path: "db".into(), run, before, bytes, modified: 0, taken }
        };
        let taken = Takeover { written: Token::Directory, is_done: true };
        let mut all = vec![copy(1, 0, Some(taken)), copy(2, 900, None)];
        for run in 3..10 {
            add(&mut all, vec![copy(run, 1, None)]);
        }
        assert_eq!(Vec::from_iter(all.iter().map(|kept| kept.run)), [1, 2, 7, 8, 9]);
    }
}
