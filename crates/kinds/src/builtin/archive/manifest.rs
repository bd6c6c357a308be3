//! What an `archive` resource has put into its directory. The agent saves this before each change,
//! so that it can finish the change after a power loss.
//!
//! With the digest, inode, size and times of each file, a check takes one system call for each
//! path. The ledger has a single entry for the archive, because one for each file would slow down
//! every start.

use std::ops::Not;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::contents::{Listed, Listing, Selection};
use super::error::ArchiveError;
use super::item::{Item, Token};
use super::patterns::Patterns;

/// A random number that ties paths to the ledger's entry whose undo deletes them. A resource that
/// leaves without an undo and returns gets a new mark, so its old files then count as found.
pub(super) type UndoMark = u32;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) header: Header,
    /// Sorted by their paths, so a directory comes directly before its content.
    pub(super) records: Vec<Record>,
    /// Whether the stored manifest differs from this one.
    pub(super) is_unsaved: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) directory: PathBuf,
    /// Whether the resource has created that directory.
    pub(super) created: bool,
    /// Whether the first run has found an installation in use.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) adopted: bool,
    /// The digest of the archive. It is empty before the first run.
    pub(super) digest: String,
    /// The stamp of the local archive that has this digest.
    pub(super) source_stamp: Option<u64>,
    pub(super) selection: Selection,
    /// The warnings about the selection.
    pub(super) warnings: Vec<String>,
    pub(super) undo: Option<UndoMark>,
    /// Identifies the release, owner and mode of the last complete run. As long as they stay the
    /// same, each change is a repair.
    pub(super) applied: String,
    /// Whether a run has begun to write, and may have left temporary files.
    pub(super) writing: bool,
}

/// What the resource knows about one path.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    #[serde(with = "super::stored::any_path")]
    pub(super) path: PathBuf,
    /// `None` if only an earlier release had the path.
    pub(super) item: Option<Item>,
    /// The time of the item, in nanoseconds since 1970.
    pub(super) modified: Option<i64>,
    /// What earlier releases have written, until that is replaced or removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<Token>,
    /// Whether the item has changed since the resource last dealt with the path.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) pending: bool,
    /// Whether the path may still have the time of an earlier release.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) retime: bool,
    /// Whether the resource has ever written or accepted the path.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) shipped: bool,
    /// Whether the field `once` covers the path.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) once: bool,
    /// Whether `once` no longer covers the path, and the resource has yet to take it over.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) was_once: bool,
    /// Whether this directory was part of an installation that the first run has found.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) adopted: bool,
    /// Whether the resource has created this directory, and so decides its owner and mode.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) created: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undo: Option<UndoMark>,
    /// See [`super::survey::stamp`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stamp: Option<u64>,
}

impl Record {
    pub(super) fn token(&self) -> Option<Token> {
        self.item.as_ref().map(Item::token)
    }

    /// All that a release may have put at the path.
    pub(super) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.token().into_iter().chain(self.earlier.iter().copied())
    }

    pub(super) fn is_directory(&self) -> bool {
        self.item.as_ref().is_some_and(Item::is_directory)
    }

    /// Notes something that a release has written at the path.
    pub(super) fn remember(&mut self, token: Token) {
        if !self.tokens().any(|known| known == token) {
            self.earlier.push(token);
        }
    }

    pub(super) fn replace_item(&mut self, next: Option<Listed>) {
        let old = self.token();
        let modified = next.as_ref().and_then(|listed| listed.modified);
        self.retime |= self.shipped && self.modified != modified;
        self.modified = modified;
        self.item = next.map(|listed| listed.item);

        self.pending |= old != self.token();
        if let Some(old) = old {
            self.remember(old);
        }
    }

    /// Notes that the path is as the release wants it.
    pub(super) fn settle(&mut self) {
        self.shipped = true;
        self.pending = false;
        self.retime = false;
        self.was_once = false;
        if !self.once {
            self.earlier = Vec::new();
        }
    }
}

impl Manifest {
    pub(super) fn position(&self, path: &Path) -> Option<usize> {
        self.records.binary_search_by(|record| record.path.as_path().cmp(path)).ok()
    }

    /// The record of an absolute path that the present release has.
    pub(super) fn find(&self, path: &Path) -> Option<&Record> {
        let index = self.position(path.strip_prefix(&self.header.directory).ok()?)?;
        self.records.get(index).filter(|record| record.item.is_some())
    }

    /// Whether version 0.7 or an earlier one has taken the map of a sparse file for its content.
    pub(super) fn has_misread_sparse_file(&self) -> bool {
        let mut directories = self.records.iter().filter(|record| record.is_directory());
        directories.any(|record| {
            let name = record.path.file_name().unwrap_or_default();
            name.as_encoded_bytes().starts_with(b"GNUSparseFile.")
        })
    }

    /// Turns to the items of another release.
    pub(super) fn replace_items(&mut self, mut listing: Listing) {
        for record in &mut self.records {
            record.replace_item(listing.remove(&record.path));
        }

        self.records.reserve_exact(listing.len());
        for (path, listed) in listing {
            let mut record = Record { path, ..Record::default() };
            record.replace_item(Some(listed));
            self.records.push(record);
        }
        self.sort();
        self.is_unsaved = true;
    }

    pub(super) fn sort(&mut self) {
        self.records.sort_unstable_by(|left, right| left.path.cmp(&right.path));
    }

    /// Moves the items below `link` to the directory to which that link leads.
    pub(super) fn redirect(&mut self, link: &Path, target: &Path) -> Result<(), ArchiveError> {
        let mut listing = Listing::new();
        for record in self.records.iter().filter(|record| record.path != link) {
            let Some(item) = record.item.clone() else { continue };
            let below = record.path.strip_prefix(link);
            let path = below.map_or_else(|_| record.path.clone(), |below| target.join(below));
            listing.insert(path, Listed { item, modified: record.modified });
        }
        super::contents::add_directories(&mut listing)?;

        self.records.retain(|record| !record.path.starts_with(link));
        self.replace_items(listing);
        Ok(())
    }

    pub(super) fn mark_once(&mut self, patterns: &mut Patterns<'_>) {
        for record in &mut self.records {
            let once = patterns.cover(&record.path);
            self.is_unsaved |= once != record.once;
            record.was_once = !once && record.shipped && (record.was_once || record.once);
            record.once = once;
        }
    }
}
