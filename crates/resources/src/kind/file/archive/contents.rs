//! Lists what an archive would put into its directory, and refuses all that could leave it.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use super::formats::{ArchiveReader, ENTRIES_MAX, RawEntry, RawForm};
use crate::kind::atomic_write::reason;
use crate::kind::file::snapshot::{DIRECTORY, digest_of, link_token};
use quorate_base::disk::TEMPORARY;
use quorate_base::ident::shown;
use quorate_template::matching::Globs;

/// The longest path in an archive, and the longest part of one, in bytes.
const PATH_BYTES_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 255;

/// Why an archive cannot be unpacked.
#[derive(Debug, Error)]
pub(super) enum ArchiveError {
    #[error("it is not a tar or zip archive; check `source` or `url`")]
    UnknownFormat,
    #[error("it is compressed with {0}; use a release in gzip, xz or zip")]
    Compression(String),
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
    #[error("it has the digest {0}; check `source` and `sha256`")]
    Digest(String),
    #[error("it has changed while the agent was reading it")]
    Changed,
    #[error(
        "{} is in the way, and it or something in it does not come from the archive; move it",
        shown(&.0.to_string_lossy())
    )]
    InTheWay(PathBuf),
    /// Another resource may still bring what is missing.
    #[error("{0}")]
    Lacking(String),
    #[error("{}: {}", shown(&path.to_string_lossy()), reason(error))]
    Access { path: PathBuf, error: io::Error },
    #[error("{}", reason(.0))]
    Io(#[from] io::Error),
}

impl ArchiveError {
    /// The message of a library can quote the archive.
    pub(super) fn damaged(cause: impl Display) -> Self {
        ArchiveError::Damaged(shown(&cause.to_string()))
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
    #[error("is a link that may lead outside the directory; `exclude` it")]
    LinkOutside,
    #[error("has a name that is too long, reserved, or not UTF-8")]
    Name,
    #[error("is a device or a pipe; `exclude` it")]
    Special,
    #[error("is a hard link to a file that the archive lacks")]
    LoneHardLink,
    #[error("is below a file or a link")]
    BelowFile,
}

/// Which entries of an archive are unpacked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) strip: usize,
    pub(super) include: Vec<String>,
    pub(super) exclude: Vec<String>,
}

/// What belongs at one path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Item {
    /// `entry` is the number of the entry with the content. A hard link becomes a copy.
    File {
        sha256: String,
        bytes: u64,
        mode: u32,
        entry: usize,
    },
    Directory {
        mode: u32,
    },
    Link {
        target: PathBuf,
    },
}

impl Item {
    /// Identifies the type and the content, as the ledger does.
    pub(super) fn token(&self) -> String {
        match self {
            Item::File { sha256, .. } => sha256.clone(),
            Item::Directory { .. } => DIRECTORY.to_owned(),
            Item::Link { target } => link_token(target.as_os_str()),
        }
    }

    pub(super) fn is_directory(&self) -> bool {
        matches!(self, Item::Directory { .. })
    }
}

/// The items by their relative paths. A directory comes before its content.
pub(super) type Items = BTreeMap<PathBuf, Item>;

/// Reads a whole archive. Of two entries with one name, the later one counts, as with tar.
pub(super) fn list(
    file: &File,
    selection: &Selection,
    bytes_max: u64,
    cancel: &CancellationToken,
) -> Result<Items, ArchiveError> {
    let include = Globs::new(&selection.include).map_err(io::Error::other)?;
    let exclude = Globs::new(&selection.exclude).map_err(io::Error::other)?;
    let is_selected = |path: &Path| {
        let matches =
            |globs: &Globs| path.ancestors().any(|it| globs.matches(&it.to_string_lossy()));
        path.file_name().is_some()
            && (selection.include.is_empty() || matches(&include))
            && !matches(&exclude)
    };

    let mut items = Items::new();
    let mut files = HashMap::new();
    ArchiveReader::new(bytes_max, cancel).each_entry(file, &mut |entry, content| {
        let flawed =
            |flaw| ArchiveError::Entry { name: String::from_utf8_lossy(&entry.name).into(), flaw };
        let name = inner_path(&entry.name).map_err(flawed)?;
        if let RawForm::File = entry.form {
            files.insert(name.clone(), file_item(&entry, content).map_err(ArchiveError::damaged)?);
        }

        // For tar, a leading `./` is a component too.
        let dots = entry.name.split(|byte| *byte == b'/').take_while(|part| *part == b".").count();
        let path = PathBuf::from_iter(name.iter().skip(selection.strip.saturating_sub(dots)));
        if is_selected(&path) {
            let item = item_of(&entry, &path, &files).map_err(flawed)?;
            items.insert(path, item);
        }
        Ok(())
    })?;

    add_directories(&mut items)?;
    let size = |item: &Item| if let Item::File { bytes, .. } = item { *bytes } else { 0 };
    if items.values().map(size).fold(0, u64::saturating_add) > bytes_max {
        return Err(ArchiveError::TooLarge);
    }
    if items.is_empty() {
        return Err(ArchiveError::NothingSelected);
    }
    Ok(items)
}

/// The set-ID bits of an archive are dropped.
fn file_item(entry: &RawEntry, content: &mut dyn Read) -> io::Result<Item> {
    let mut counted = content.take(u64::MAX);
    let sha256 = digest_of(&mut counted)?;
    let bytes = u64::MAX - counted.limit();
    Ok(Item::File { sha256, bytes, mode: entry.mode & 0o777, entry: entry.number })
}

/// `files` has all files so far, by their names in the archive.
fn item_of(entry: &RawEntry, path: &Path, files: &HashMap<PathBuf, Item>) -> Result<Item, Flaw> {
    let file = |name| files.get(&inner_path(name)?).cloned().ok_or(Flaw::LoneHardLink);
    match &entry.form {
        RawForm::File => file(&entry.name),
        RawForm::HardLink(name) => file(name),
        RawForm::Directory => Ok(Item::Directory { mode: (entry.mode & 0o1777) | 0o700 }),
        RawForm::Link(target) => Ok(Item::Link { target: inner_target(path, target)? }),
        RawForm::Special => Err(Flaw::Special),
    }
}

fn as_path(bytes: &[u8]) -> Result<&Path, Flaw> {
    let text = str::from_utf8(bytes).map_err(|_| Flaw::Name)?;
    let is_bad = |name: &str| name.len() > NAME_BYTES_MAX || name.starts_with(TEMPORARY);
    if text.is_empty()
        || text.len() > PATH_BYTES_MAX
        || text.contains('\0')
        || text.split('/').any(is_bad)
    {
        return Err(Flaw::Name);
    }
    Ok(Path::new(text))
}

fn inner_path(name: &[u8]) -> Result<PathBuf, Flaw> {
    let mut path = PathBuf::new();
    for part in as_path(name)?.components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            _ => return Err(Flaw::Outside),
        }
    }
    Ok(path)
}

/// Checks the target of a link. A `..` after a name is refused, because that may be a link too.
fn inner_target(link: &Path, target: &[u8]) -> Result<PathBuf, Flaw> {
    let target = as_path(target)?;
    let mut levels_above = link.iter().count() - 1;
    for part in target.components() {
        match part {
            Component::CurDir => {}
            Component::Normal(_) => levels_above = 0,
            Component::ParentDir if levels_above > 0 => levels_above -= 1,
            _ => return Err(Flaw::LinkOutside),
        }
    }
    Ok(target.to_owned())
}

/// Adds the directories for which the archive has no entries.
fn add_directories(items: &mut Items) -> Result<(), ArchiveError> {
    for path in Vec::from_iter(items.keys().cloned()) {
        for above in path.ancestors().skip(1).filter(|above| above.file_name().is_some()) {
            match items.get(above) {
                None => items.insert(above.to_owned(), Item::Directory { mode: 0o755 }),
                Some(Item::Directory { .. }) => break,
                Some(_) => {
                    let name = path.display().to_string();
                    return Err(ArchiveError::Entry { name, flaw: Flaw::BelowFile });
                }
            };
        }
        if items.len() > ENTRIES_MAX {
            return Err(ArchiveError::TooMany);
        }
    }
    Ok(())
}
