//! Looks at the paths of an archive in its directory. Only a file that has changed is read again.

use std::io::{self, BufReader};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio_util::sync::CancellationToken;

use super::error::ArchiveError;
use super::item::{BUFFER_BYTES, Item, Token};
use super::manifest::{Manifest, Record};
use crate::builtin::file::tree_permissions::unless_gone;
use crate::shared::paths::entry::{DirEntry, EntryInfo, EntryKind};
use crate::shared::paths::root::Root;
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::permissions::Attributes;

/// A younger file could change again without getting another time.
const TIME_RESOLUTION: Duration = Duration::from_secs(2);

/// What is at a path.
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub(super) sort: EntryKind,
    pub(super) attributes: Attributes,
    pub(super) has_other_names: bool,
    /// `None` unless a release has written this.
    pub(super) token: Option<Token>,
    /// The number of entries, for a directory that the release no longer has.
    pub(super) entries: usize,
}

/// One element for each record of the manifest.
pub(super) type Survey = Vec<Option<Found>>;

/// A number that changes with each write to the file. Unlike the time of the content, the time of
/// the inode cannot be set back.
pub(super) fn fingerprint(info: &EntryInfo) -> u64 {
    let parts =
        [info.identity.1, info.bytes, info.modified.cast_unsigned(), info.changed.cast_unsigned()];
    // The number is stored, and the hashers of the standard library may change between versions.
    let mix =
        |sum: u64, part: u64| (sum.rotate_left(29) ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    parts.into_iter().fold(0, mix)
}

/// Whether the next write is certain to give the file another fingerprint.
pub(super) fn is_settled(info: &EntryInfo) -> bool {
    let oldest = Duration::from_nanos(info.modified.min(info.changed).max(0).cast_unsigned());
    (SystemTime::UNIX_EPOCH + oldest).elapsed().is_ok_and(|age| age > TIME_RESOLUTION)
}

/// Stands for the fact that the file with this fingerprint has this content.
pub(super) fn stamp(info: &EntryInfo, token: Token) -> Option<u64> {
    let Token::File(digest) = token else { return None };
    Some(fingerprint(info) ^ u64::from_le_bytes(*digest.first_chunk()?))
}

/// The content of a file, if its record has the matching stamp.
pub(super) fn stamped_token(record: &Record, info: &EntryInfo) -> Option<Token> {
    let known = record.stamp?;
    record.tokens().find(|token| stamp(info, *token) == Some(known))
}

/// Looks at each path, and renews the stamps. Only an undo `reads_once` files.
pub(super) fn survey(
    root: &mut Root,
    manifest: &mut Manifest,
    reads_once: bool,
    cancel: &CancellationToken,
) -> Result<Survey, ArchiveError> {
    let mut survey = Survey::with_capacity(manifest.records.len());
    for record in &mut manifest.records {
        fail_if_cancelled(cancel)?;
        let mut stamp = record.stamp;
        let found = look(root, record, reads_once, &mut stamp);
        survey.push(unless_gone(found).map_err(ArchiveError::at(&record.path))?);

        manifest.is_unsaved |= stamp != record.stamp;
        record.stamp = stamp;
    }
    Ok(survey)
}

fn look(
    root: &mut Root,
    record: &Record,
    reads_once: bool,
    stamp: &mut Option<u64>,
) -> io::Result<Found> {
    let place = root.at(&record.path)?;
    let info = place.look()?.ok_or(io::ErrorKind::NotFound)?;
    let token = match info.sort {
        EntryKind::Directory => Some(Token::Directory),
        EntryKind::Link => Some(Token::of_link(Path::new(&place.target()?))),
        EntryKind::File if reads_once || !record.once => read_token(place, record, &info, stamp)?,
        EntryKind::File | EntryKind::Special => None,
    };
    let token = token.filter(|token| record.tokens().any(|known| known == *token));

    let mut entries = 0;
    if token == Some(Token::Directory) && record.pending && !record.is_directory() {
        entries = root.managed_names(&record.path)?.len();
    }
    let EntryInfo { sort, attributes, has_other_names, .. } = info;
    Ok(Found { sort, attributes, has_other_names, token, entries })
}

fn read_token(
    place: DirEntry<'_>,
    record: &Record,
    info: &EntryInfo,
    new_stamp: &mut Option<u64>,
) -> io::Result<Option<Token>> {
    if let Some(token) = stamped_token(record, info) {
        return Ok(Some(token));
    }
    let has_size = matches!(record.item, Some(Item::File { bytes, .. }) if bytes == info.bytes);
    if !has_size && record.earlier.is_empty() {
        return Ok(None);
    }

    let was_settled = is_settled(info);
    let mut content = BufReader::with_capacity(BUFFER_BYTES, place.open()?);
    let token = Token::of_content(&mut content, &mut |_| ())?;
    if was_settled {
        *new_stamp = stamp(info, token);
    }
    Ok(Some(token))
}

/// Whether a file has the content that a release has written.
pub(super) fn is_unchanged(
    place: DirEntry<'_>,
    record: &Record,
    info: &EntryInfo,
) -> io::Result<bool> {
    let token = read_token(place, record, info, &mut None)?;
    Ok(record.tokens().any(|known| Some(known) == token))
}
