//! `undo/pending/` in the state directory: what must be cleaned up if a validation never ends.
//!
//! `set.jsonl` has the old state of each file of a set, in format version 1. Each other entry is a
//! link to a temporary file that a command judges.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::ledger::digest;
use crate::ledger::snapshot::Snapshot;
use crate::shared::paths::entry::DirEntry;
use quorate_base::disk::Places;
use quorate_base::ident::counted;
use quorate_base::state_file;
use quorate_machine::bytes::Bytes;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::{OpenDirectory, missing};
use quorate_machine::os_error::reason;
use quorate_machine::path_lock;
use quorate_machine::replaced::{COPY_BYTES_MAX, Replaced};

const FOLDER: &str = "undo/pending";
const FILE: &str = "undo/pending/set.jsonl";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Change {
    v: u32,
    path: PathBuf,
    within: Option<PathBuf>,
    before: Snapshot,
    content: Bytes,
    /// The token of the path after the change.
    written: String,
}

fn make_folder(state_dir: &Path) -> io::Result<PathBuf> {
    let folder = state_dir.join(FOLDER);
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).map(|()| folder)
}

/// Saves the state of a path, and waits until it is on the disk.
pub(super) fn stage(
    state_dir: &Path,
    at: ConfinedPath<'_>,
    new: Option<&str>,
) -> Result<(), String> {
    let save = || {
        let (before, content) = Snapshot::of(at)?;
        let too_large = "it has more than 16 MiB, or is no file; use `%s` in `validate`";
        let change = Change {
            v: VERSION,
            path: at.path.to_owned(),
            within: at.within.map(Path::to_owned),
            content: Bytes(content.ok_or_else(|| io::Error::other(too_large))?),
            written: new.map_or_else(|| before.token(), str::to_owned),
            before,
        };
        let folder = make_folder(state_dir)?;
        let mut file =
            File::options().create(true).append(true).mode(0o600).open(state_dir.join(FILE))?;
        file.write_all(&[&serde_json::to_vec(&change)?[..], b"\n"].concat())?;
        file.sync_all()?;
        File::open(folder)?.sync_all()
    };
    save().map_err(|it| {
        format!("cannot save the old state of {}: {}", at.path.display(), reason(&it))
    })
}

/// The saved changes, the newest first. The change of an incomplete line has not begun.
fn changes(state_dir: &Path) -> Vec<Change> {
    let bytes = fs::read(state_dir.join(FILE)).unwrap_or_default();
    let lines = bytes.rsplit(|byte| *byte == b'\n').flat_map(serde_json::from_slice::<Change>);
    lines.filter(|change| change.v == VERSION).collect()
}

/// Lets the files stay as they are, once all of them are on the disk.
pub(super) fn accept(state_dir: &Path) -> Result<(), String> {
    let mut places = Places::default();
    changes(state_dir).iter().for_each(|change| places.add_entry(&change.path));
    places.sync().map_err(|it| format!("cannot sync the files of the set: {}", reason(&it)))?;

    let path = state_dir.join(FILE);
    match state_file::remove(&path) {
        Err(error) if !missing(&error) => {
            Err(format!("cannot remove {}: {}", path.display(), reason(&error)))
        }
        _ => Ok(()),
    }
}

pub(super) struct PutBack {
    pub(super) files: usize,
    /// What others had written since the change.
    pub(super) foreign: Vec<Replaced>,
}

/// Puts all files back.
pub(super) fn put_back(state_dir: &Path) -> Result<PutBack, String> {
    put_back_if(state_dir, |_, _| true)
}

/// Puts back what an earlier attempt has left. Somebody may have repaired a file since, and that
/// one stays. A power failure can leave a new file empty.
pub(super) fn put_back_untouched(state_dir: &Path) -> Result<PutBack, String> {
    put_back_if(state_dir, |change, now| [&change.written, &digest("")].contains(&&now.token()))
}

fn put_back_if(
    state_dir: &Path,
    is_ours: fn(&Change, &Snapshot) -> bool,
) -> Result<PutBack, String> {
    let mut paths = BTreeSet::new();
    let mut result = Ok(());
    let mut foreign = Vec::new();
    for change in changes(state_dir) {
        let at = ConfinedPath { path: &change.path, within: change.within.as_deref() };
        let restored = path_lock::alone(at.path, || -> io::Result<()> {
            let (now, content) = Snapshot::of(at)?;
            if now != change.before && is_ours(&change, &now) {
                change.before.restore(at, &change.content.0, None)?;
                paths.insert(change.path.clone());
                let content = content.filter(|it| {
                    now.token() != change.written && it.len() as u64 <= COPY_BYTES_MAX
                });
                foreign.extend(content.map(|content| Replaced::new(change.path.clone(), content)));
            }
            Ok(())
        });
        match restored {
            // Others have filled a new directory, or have removed the directory of a file.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty || missing(&error) => {}
            Err(error) => {
                result = Err(format!("cannot put back {}: {}", at.path.display(), reason(&error)));
            }
            Ok(()) => {}
        }
    }
    result.and_then(|()| accept(state_dir)).map(|()| PutBack { files: paths.len(), foreign })
}

/// The note of a temporary file. Dropping it removes the note.
pub(super) struct Note(PathBuf);

impl Drop for Note {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

pub(super) fn note_temporary(state_dir: &Path, file: &Path) -> Option<Note> {
    let link = make_folder(state_dir).ok()?.join(file.file_name()?);
    symlink(file, &link).ok().map(|()| Note(link))
}

/// Cleans up after an agent that was killed during a validation.
pub fn recover(state_dir: &Path) {
    let Ok(entries) = fs::read_dir(state_dir.join(FOLDER)) else { return };
    for link in entries.flatten().map(|entry| entry.path()) {
        if let Ok(file) = link.read_link() {
            drop(OpenDirectory::to(&file).and_then(|it| DirEntry::of(&it).remove_file()));
            drop(Note(link));
        }
    }
    match put_back_untouched(state_dir).map(|it| it.files) {
        Ok(0) => {}
        Ok(count) => {
            tracing::warn!("a validation was interrupted; {} put back", counted(count, "file"));
        }
        Err(why) => tracing::error!("a validation was interrupted; {why}"),
    }
}
