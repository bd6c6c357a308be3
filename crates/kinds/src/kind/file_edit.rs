//! Replaces the content of a file that others may edit too.
//!
//! Just before an edit replaces the file, it reads the file again. If another program has changed
//! the file in the meantime, the edit starts over.

use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::{DraftWriter, Validation};
use quorate_base::disk::CHANGES;
use quorate_machine::atomic_write::{NewFile, explain, open_in, replace_in};
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::OpenDirectory;
use quorate_machine::os_error::reason;

/// The maximum file size, in bytes. Two copies of the content are held in memory.
const FILE_MAX: u64 = 16 << 20;

/// A planned change of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Edit {
    /// The whole new content.
    pub(crate) content: Vec<u8>,
    /// The change in words, such as `line added`.
    pub(crate) step: &'static str,
}

/// The result of planning: `None` if no change is needed. The error says what is wrong with the
/// content, and follows the words `cannot edit PATH: `.
pub(crate) type EditPlan = Result<Option<Edit>, String>;

/// Runs before a write. It gets the old content if the file exists, and the new one if it changes.
pub(crate) type SaveHook<'a> = dyn Fn(Option<&[u8]>, Option<&[u8]>) -> Result<(), String> + 'a;

/// Says how to reach a file, and how to create it.
pub(crate) trait Location {
    /// The absolute path of the file.
    fn path(&self) -> &Path;

    /// Opens the directory of the file. `writing` is set if the file is about to be written.
    fn open_directory(&self, writing: bool) -> io::Result<OpenDirectory<'_>>;

    /// The mode and owner of the file if it has to be created.
    fn new_file(&self) -> NewFile {
        NewFile { mode: 0o644, owner: None }
    }

    /// Fails if the existing file must not be edited.
    fn check(&self, _found: &Metadata) -> Result<(), String> {
        Ok(())
    }

    /// Writes to this place after the run has ended.
    fn writer(&self) -> DraftWriter;
}

impl Location for ConfinedPath<'_> {
    fn path(&self) -> &Path {
        self.path
    }

    fn open_directory(&self, _writing: bool) -> io::Result<OpenDirectory<'_>> {
        OpenDirectory::to(*self)
    }

    fn writer(&self) -> DraftWriter {
        let (path, within) = (self.path.to_owned(), self.within.map(Path::to_owned));
        Box::new(move |draft| draft.write(&ConfinedPath { path: &path, within: within.as_deref() }))
    }
}

/// Plans an edit, and saves what must precede its write. `old` is `None` for a missing file.
pub(crate) fn prepare(
    at: &impl Location,
    old: Option<&[u8]>,
    plan: &dyn Fn(&[u8]) -> EditPlan,
    save: &SaveHook<'_>,
) -> EditPlan {
    let planned = plan(old.unwrap_or_default());
    let planned = planned.map_err(|why| format!("cannot edit {}: {why}", at.path().display()))?;
    save(old, planned.as_ref().map(|edit| &*edit.content))?;
    Ok(planned)
}

pub(crate) fn has_other_names(file: Option<&FileContent>) -> bool {
    file.is_some_and(|file| file.found.nlink() > 1)
}

/// Writes the file. Returns false instead if another program has changed it since `old`.
pub(crate) fn replace(
    at: &impl Location,
    old: Option<&FileContent>,
    new_file: NewFile,
    content: &[u8],
    validation: Option<&dyn Validation>,
) -> Result<bool, String> {
    let path = at.path();
    let mut raced = false;
    // Read the file again as late as possible, after the slow sync of the new content to disk.
    let unchanged = |name: &Path| {
        validation.map_or(Ok(()), |validation| validation.judge(path, name))?;
        raced = read(at).map_err(io::Error::other)?.as_ref() != old;
        if raced { Err(io::Error::other("changed by others")) } else { Ok(()) }
    };
    let written = at.open_directory(true).and_then(|directory| {
        let old = old.map(|old| &old.file);
        replace_in(&directory, old, new_file, |file| file.write_all(content), unchanged)
    });
    match written {
        Ok(()) => {
            CHANGES.places().add_content(path.parent().unwrap_or(path));
            Ok(true)
        }
        Err(_) if raced => Ok(false),
        Err(error) => Err(explain(path, &error)),
    }
}

/// An open file and its content. Two snapshots differ if the file was replaced, rewritten or given
/// other rights between them.
pub(crate) struct FileContent {
    file: File,
    pub(super) found: Metadata,
    pub(crate) bytes: Vec<u8>,
}

impl PartialEq for FileContent {
    fn eq(&self, other: &Self) -> bool {
        let rights = |found: &Metadata| (found.mode(), found.uid(), found.gid());
        stamp(&self.found) == stamp(&other.found)
            && rights(&self.found) == rights(&other.found)
            && self.bytes == other.bytes
    }
}

/// The metadata that changes when a file is replaced or rewritten.
pub(crate) type Stamp = (u64, u64, u64, u64, i64, i64);

pub(crate) fn stamp(found: &Metadata) -> Stamp {
    (found.dev(), found.ino(), found.nlink(), found.size(), found.mtime(), found.mtime_nsec())
}

/// Reads the file. Returns `None` if the file does not exist.
pub(crate) fn read(at: &impl Location) -> Result<Option<FileContent>, String> {
    let Some(file) = open_in(at.open_directory(false), at.path())? else { return Ok(None) };
    let path = at.path().display();
    let found = file.metadata();
    let found = found.map_err(|error| format!("cannot access {path}: {}", reason(&error)))?;
    at.check(&found)?;
    let mut bytes = Vec::new();
    let read = (&file).take(FILE_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("cannot read {path}: {}", reason(&error)))?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(format!("{path} is larger than {FILE_MAX} bytes; edit it with an `exec`"));
    }
    Ok(Some(FileContent { file, found, bytes }))
}

/// The plan for one write.
pub struct Swapped {
    /// The content without the old edits. The ledger has this as what the new edit has found.
    pub(crate) cleared: Vec<u8>,
    /// The new edit, planned on `cleared`.
    pub(crate) edit: Option<Edit>,
}

impl Swapped {
    pub(crate) fn content(&self) -> &[u8] {
        self.edit.as_ref().map_or(&self.cleared, |edit| &edit.content)
    }

    /// The whole change of a file that has this content.
    pub(crate) fn change_of(&self, present: &[u8]) -> Option<Edit> {
        let step = self.edit.as_ref().map_or("old value put back", |edit| edit.step);
        (self.content() != present).then(|| Edit { content: self.content().to_vec(), step })
    }
}

/// The old lines or settings whose place an edit takes, in the same write.
pub trait OldEdits: Send + Sync {
    /// Plans the undos and then the new edit, for a file with the content `present`. This blocks.
    fn plan(
        &self,
        path: &Path,
        present: &[u8],
        plan: &dyn Fn(&[u8]) -> EditPlan,
    ) -> Result<Swapped, String>;
}
