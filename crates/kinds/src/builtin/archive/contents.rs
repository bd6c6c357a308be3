//! Lists what an archive would put into its directory, and refuses all that could leave it.
//!
//! A symbolic link may point anywhere, unless a collect rule with `within` confines the archive.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::error::{ArchiveError, Flaw};
use super::formats::ArchiveReader;
use super::item::ENTRIES_MAX;
use super::item::{Item, Token};
use super::patterns::Patterns;
use super::raw_entry::{RawEntry, RawForm};
use super::sparse::is_zeros;
use super::spool::Spool;
use quorate_base::disk::TEMPORARY;

/// The longest path in an archive, and the longest part of one, in bytes.
const PATH_BYTES_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 255;

/// Which entries of an archive are unpacked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) strip: usize,
    pub(super) include: Vec<String>,
    pub(super) exclude: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Listed {
    pub(super) item: Item,
    /// In nanoseconds since 1970.
    pub(super) modified: Option<i64>,
}

/// The items by their relative paths. A directory comes before its content.
pub(super) type Listing = BTreeMap<PathBuf, Listed>;

pub(super) struct Contents {
    pub(super) listing: Listing,
    /// `None` if the disk had no room for it.
    pub(super) spool: Option<Spool>,
    pub(super) warnings: Vec<String>,
}

/// Reads a whole archive. Of two entries with one name, the later one counts, as with tar.
pub(super) struct Lister<'a> {
    selection: &'a Selection,
    include: Patterns<'a>,
    exclude: Patterns<'a>,
    /// Whether links must stay in the directory too. Other resources trust the agent's links.
    confines_links: bool,
    spool: Option<Spool>,
    listing: Listing,
    /// The files that are left out, by their names in the archive. A hard link may need them.
    unselected: HashMap<PathBuf, Item>,
}

impl<'a> Lister<'a> {
    pub(super) fn new(
        selection: &'a Selection,
        confines_links: bool,
        spool: Option<Spool>,
    ) -> io::Result<Self> {
        Ok(Lister {
            selection,
            include: Patterns::new("include", &selection.include)?,
            exclude: Patterns::new("exclude", &selection.exclude)?,
            confines_links,
            spool,
            listing: Listing::new(),
            unselected: HashMap::new(),
        })
    }

    pub(super) fn list(
        mut self,
        file: &File,
        bytes_max: u64,
        cancel: &CancellationToken,
    ) -> Result<Contents, ArchiveError> {
        let reader = ArchiveReader::new(bytes_max, cancel);
        reader.each_entry(file, &mut |entry, content| self.add(&entry, content))?;
        add_directories(&mut self.listing)?;

        let size = |it: &Listed| if let Item::File { bytes, .. } = it.item { bytes } else { 0 };
        if self.listing.values().map(size).fold(0, u64::saturating_add) > bytes_max {
            return Err(ArchiveError::TooLarge);
        }
        if self.listing.is_empty() {
            return Err(ArchiveError::NothingSelected);
        }

        let warnings = self.include.warning().into_iter().chain(self.exclude.warning()).collect();
        Ok(Contents { listing: self.listing, spool: self.spool, warnings })
    }

    fn add(&mut self, entry: &RawEntry, content: &mut dyn BufRead) -> Result<(), ArchiveError> {
        let flawed =
            |flaw| ArchiveError::Entry { name: String::from_utf8_lossy(&entry.name).into(), flaw };
        let path = inner_path(&entry.name, self.selection.strip).map_err(flawed)?;
        if !self.selects(&path) {
            let item = match &entry.form {
                RawForm::File => Some(file_item(entry, content, &mut None)?),
                RawForm::Link(target) => {
                    as_path(target).ok().map(|target| Item::Link { target: target.to_owned() })
                }
                _ => None,
            };
            if let Some(item) = item {
                self.unselected.insert(inner_path(&entry.name, 0).map_err(flawed)?, item);
            }
            return Ok(());
        }

        let item = match &entry.form {
            RawForm::File => file_item(entry, content, &mut self.spool)?,
            RawForm::HardLink(name) => self.linked_item(name).map_err(flawed)?,
            RawForm::Directory => Item::Directory { mode: (entry.mode & 0o1777) | 0o700 },
            RawForm::Link(target) => Item::Link { target: as_path(target).map_err(flawed)?.into() },
            RawForm::Special => return Err(flawed(Flaw::Special)),
            RawForm::Unknown => return Err(flawed(Flaw::Unknown)),
        };
        if let Item::Link { target } = &item
            && self.confines_links
            && !stays_inside(&path, target)
        {
            return Err(flawed(Flaw::LinkOutside));
        }
        self.listing.insert(path, Listed { item, modified: entry.modified });
        Ok(())
    }

    fn selects(&mut self, path: &Path) -> bool {
        if path.is_empty() {
            return false;
        }
        let is_included = self.selection.include.is_empty() || self.include.cover(path);
        !self.exclude.cover(path) && is_included
    }

    /// The earlier file or symbolic link that a hard link names.
    fn linked_item(&self, name: &[u8]) -> Result<Item, Flaw> {
        let selected = self.listing.get(&inner_path(name, self.selection.strip)?);
        let item = self.unselected.get(&inner_path(name, 0)?).or(selected.map(|it| &it.item));
        item.filter(|item| !item.is_directory()).cloned().ok_or(Flaw::LoneHardLink)
    }
}

/// The set-ID bits of an archive are dropped, and so is a spool that fails.
fn file_item(
    entry: &RawEntry,
    content: &mut dyn BufRead,
    spool: &mut Option<Spool>,
) -> Result<Item, ArchiveError> {
    let mut bytes = 0;
    let mut holes = 0;
    let token = Token::of_content(content, &mut |chunk| {
        bytes += chunk.len() as u64;
        if entry.is_sparse && is_zeros(chunk) {
            holes += chunk.len() as u64;
        }
        spool.take_if(|spool| spool.append(entry.number, chunk).is_err());
    });
    let token = token.map_err(ArchiveError::unreadable)?;
    Ok(Item::File { token, bytes, mode: entry.mode & 0o777, entry: entry.number, holes })
}

fn as_path(bytes: &[u8]) -> Result<&Path, Flaw> {
    let is_bad =
        |name: &[u8]| name.len() > NAME_BYTES_MAX || name.starts_with(TEMPORARY.as_bytes());
    if bytes.is_empty()
        || bytes.len() > PATH_BYTES_MAX
        || bytes.contains(&0)
        || bytes.split(|byte| *byte == b'/').any(is_bad)
    {
        return Err(Flaw::Name);
    }
    Ok(Path::new(OsStr::from_bytes(bytes)))
}

/// The path of an entry without its first components. For tar, a leading `./` is one too.
fn inner_path(name: &[u8], strip: usize) -> Result<PathBuf, Flaw> {
    let dots = name.split(|byte| *byte == b'/').take_while(|part| *part == b".").count();
    let mut to_strip = strip.saturating_sub(dots);
    let mut path = PathBuf::with_capacity(name.len());
    for part in as_path(name)?.components() {
        match part {
            Component::Normal(_) if to_strip > 0 => to_strip -= 1,
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            _ => return Err(Flaw::Outside),
        }
    }
    Ok(path)
}

/// Checks the target of a link. A `..` after a name fails, because that name may be a link too.
fn stays_inside(link: &Path, target: &Path) -> bool {
    let mut levels_above = link.iter().count() - 1;
    for part in target.components() {
        match part {
            Component::CurDir => {}
            Component::Normal(_) => levels_above = 0,
            Component::ParentDir if levels_above > 0 => levels_above -= 1,
            _ => return false,
        }
    }
    true
}

/// Adds the directories for which the archive has no entries.
pub(super) fn add_directories(listing: &mut Listing) -> Result<(), ArchiveError> {
    let mut implied = BTreeSet::new();
    let mut last_parent = None;
    for path in listing.keys() {
        if std::mem::replace(&mut last_parent, path.parent()) == path.parent() {
            continue;
        }
        for above in path.ancestors().skip(1).filter(|above| above.file_name().is_some()) {
            if let Some(listed) = listing.get(above) {
                if listed.item.is_directory() {
                    break;
                }
                let name = path.display().to_string();
                return Err(ArchiveError::Entry { name, flaw: Flaw::BelowFile });
            }
            if !implied.insert(above.to_owned()) {
                break;
            }
        }
        if listing.len() + implied.len() > ENTRIES_MAX {
            return Err(ArchiveError::TooMany);
        }
    }

    for path in implied {
        listing.insert(path, Listed { item: Item::IMPLIED_DIRECTORY, modified: None });
    }
    Ok(())
}
