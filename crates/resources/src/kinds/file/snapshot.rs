//! The state of a path at one moment, and the way back to it.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::CONTENT_MAX;
use super::entry::{DirEntry, EntryKind, Filling};
use super::plan::{Attributes, Rights, kept};
use crate::kind::{MoveAnnouncer, Validation};
use crate::ledger::{Bytes, digest};
use crate::machine::confine::ConfinedPath;
use crate::machine::directory::{OpenDirectory, missing};
use quorate_base::disk::Survives;

/// The tokens of a missing path and of a directory, and the start of the token of a link.
pub(crate) const MISSING: &str = "missing";
pub(crate) const DIRECTORY: &str = "directory";
pub(crate) const LINK: &str = "link ";

/// What is at a path. A link at its end is not followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Snapshot {
    Missing,
    File { sha256: String, attributes: Attributes },
    Link { target: Bytes, attributes: Attributes },
    Directory { attributes: Attributes, empty: bool },
    Special,
}

pub(super) fn link_token(target: &OsStr) -> String {
    format!("{LINK}{}", digest(target.as_bytes()))
}

/// The digest of all that `source` yields.
pub(super) fn digest_of(mut source: impl Read) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut chunk = [0; 16 << 10];
    while let count @ 1.. = source.read(&mut chunk)? {
        hasher.update(&chunk[..count]);
    }
    Ok(hex::encode(hasher.finalize()))
}

impl Snapshot {
    /// Also returns the content for [`Snapshot::restore`], or `None` if there is no way back.
    pub(crate) fn of(at: ConfinedPath<'_>) -> io::Result<(Snapshot, Option<Vec<u8>>)> {
        match OpenDirectory::to(at) {
            Err(error) if missing(&error) => Snapshot::at(None),
            directory => Snapshot::at(Some(DirEntry::of(&directory?))),
        }
    }

    pub(super) fn at(place: Option<DirEntry<'_>>) -> io::Result<(Snapshot, Option<Vec<u8>>)> {
        let mut content = Vec::new();
        let Some((place, seen)) = place.zip(place.map_or(Ok(None), |it| it.look())?) else {
            return Ok((Snapshot::Missing, Some(content)));
        };
        let attributes = seen.attributes;
        let snapshot = match seen.sort {
            EntryKind::Special => return Ok((Snapshot::Special, None)),
            EntryKind::Directory => Snapshot::Directory { attributes, empty: place.is_empty()? },
            EntryKind::Link => {
                Snapshot::Link { target: Bytes(place.target()?.into_vec()), attributes }
            }
            EntryKind::File => {
                let file = place.open()?;
                (&file).take(CONTENT_MAX as u64 + 1).read_to_end(&mut content)?;
                Snapshot::File { sha256: digest_of(content.as_slice().chain(file))?, attributes }
            }
        };
        Ok((snapshot, Some(content).filter(|content| content.len() <= CONTENT_MAX)))
    }

    /// A short text that identifies the type and the content.
    pub(crate) fn token(&self) -> String {
        match self {
            Snapshot::Missing => MISSING.to_owned(),
            Snapshot::File { sha256, .. } => sha256.clone(),
            Snapshot::Link { target, .. } => link_token(OsStr::from_bytes(&target.0)),
            Snapshot::Directory { .. } => DIRECTORY.to_owned(),
            Snapshot::Special => "special".to_owned(),
        }
    }

    /// Like [`Snapshot::restore`] for a file of any size, whose content is in `copy`.
    pub(super) fn restore_from(
        &self,
        place: DirEntry<'_>,
        copy: &mut File,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        let Snapshot::File { attributes, .. } = self else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let is_new = place.look()?.is_none_or(|seen| seen.sort != EntryKind::File);
        let bytes = copy.metadata()?.len();
        place.replace(
            Filling::File { file: copy, bytes, cancel },
            kept(*attributes, Rights::default()),
            (is_new, Survives::PowerFailure),
            |_| Ok(()),
            &MoveAnnouncer::default(),
        )
    }

    /// Brings the path into this state. It never removes a directory that has entries.
    pub(crate) fn restore(
        &self,
        at: ConfinedPath<'_>,
        content: &[u8],
        validation: Option<&Validation>,
    ) -> io::Result<()> {
        let directory = OpenDirectory::to(at)?;
        let place = DirEntry::of(&directory);
        let now = place.look()?.map(|seen| seen.sort);
        let is_directory = now == Some(EntryKind::Directory);
        let room = || if is_directory { place.remove_directory() } else { Ok(()) };
        let clear = || if now.is_none() || is_directory { room() } else { place.remove_file() };
        let rights = |attributes: &Attributes| kept(*attributes, Rights::default());
        match self {
            Snapshot::Missing => clear(),
            Snapshot::Special => Err(io::ErrorKind::Unsupported.into()),
            Snapshot::Directory { attributes, .. } if is_directory => {
                place.chown(rights(attributes).ids).and_then(|()| place.set_mode(attributes.mode))
            }
            Snapshot::Directory { attributes, .. } => clear()
                .and_then(|()| place.make_directory(rights(attributes).ids, Some(attributes.mode))),
            Snapshot::Link { target, attributes } => {
                place.link(Path::new(OsStr::from_bytes(&target.0)), rights(attributes).ids, room)
            }
            Snapshot::File { attributes, .. } => {
                let last = |name: &Path| {
                    validation.map_or(Ok(()), |it| it.judge(at.path, name)).and_then(|()| room())
                };
                let is_new = now != Some(EntryKind::File);
                place.replace(
                    Filling::Bytes(content),
                    rights(attributes),
                    (is_new, Survives::PowerFailure),
                    last,
                    &MoveAnnouncer::default(),
                )
            }
        }
    }
}
