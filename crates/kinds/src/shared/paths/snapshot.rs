//! The state of a path at one moment, and the way back to it.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::entry::{CONTENT_MAX, DirEntry, EntryKind, Filling};
use crate::kind::Validation;
use crate::ledger::digest;
use crate::ledger::snapshot::{DIRECTORY, LINK, MISSING, Snapshot};
use quorate_machine::attributes::ExtendedAttributes;
use quorate_machine::bytes::Bytes;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::{OpenDirectory, missing};
use quorate_machine::permissions::{Attributes, WantedPermissions, with_existing_defaults};

pub(crate) fn link_token(target: &OsStr) -> String {
    format!("{LINK}{}", digest(target.as_bytes()))
}

/// The digest of all that `source` yields.
pub(crate) fn digest_of(mut source: impl Read) -> io::Result<String> {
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

    pub(crate) fn at(place: Option<DirEntry<'_>>) -> io::Result<(Snapshot, Option<Vec<u8>>)> {
        let mut content = Vec::new();
        let Some((place, seen)) = place.zip(place.map_or(Ok(None), |it| it.look())?) else {
            return Ok((Snapshot::Missing, Some(content)));
        };
        let attributes = seen.attributes;
        let snapshot = match seen.sort {
            EntryKind::Special => return Ok((Snapshot::Special, None)),
            EntryKind::Directory => {
                let extended = ExtendedAttributes::of(&place.handle()?)?;
                Snapshot::Directory { attributes, empty: place.is_empty()?, extended }
            }
            EntryKind::Link => {
                Snapshot::Link { target: Bytes(place.target()?.into_vec()), attributes }
            }
            EntryKind::File => {
                let file = place.open()?;
                (&file).take(CONTENT_MAX as u64 + 1).read_to_end(&mut content)?;
                let extended = ExtendedAttributes::of(&file)?;
                let sha256 = digest_of(content.as_slice().chain(file))?;
                Snapshot::File { sha256, attributes, extended }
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
    pub(crate) fn restore_from(
        &self,
        place: DirEntry<'_>,
        copy: &mut File,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        let Snapshot::File { attributes, extended, .. } = self else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let bytes = copy.metadata()?.len();
        let filling = Filling::File { file: copy, bytes, cancel };
        place.put_back(filling, (*attributes, extended), |_| Ok(()))
    }

    /// Brings the path into this state. It never removes a directory that has entries.
    pub(crate) fn restore(
        &self,
        at: ConfinedPath<'_>,
        content: &[u8],
        validation: Option<&dyn Validation>,
    ) -> io::Result<()> {
        let directory = OpenDirectory::to(at)?;
        let place = DirEntry::of(&directory);
        let now = place.look()?.map(|seen| seen.sort);
        let is_directory = now == Some(EntryKind::Directory);
        let room = || if is_directory { place.remove_directory() } else { Ok(()) };
        let clear = || if now.is_none() || is_directory { room() } else { place.remove_file() };
        let rights = |attributes: &Attributes| {
            with_existing_defaults(*attributes, WantedPermissions::default())
        };
        match self {
            Snapshot::Missing => clear(),
            Snapshot::Special => Err(io::ErrorKind::Unsupported.into()),
            Snapshot::Directory { attributes, .. } if is_directory => {
                place.chown(rights(attributes).ids).and_then(|()| place.set_mode(attributes.mode))
            }
            Snapshot::Directory { attributes, extended, .. } => {
                clear()?;
                // Without its ACL, the mode would let the directory's group in.
                let first = if extended.is_empty() { attributes.mode } else { 0o700 };
                place.make_directory(rights(attributes).ids, Some(first))?;
                extended.put_on(&place.handle()?)?;
                place.set_mode(attributes.mode)
            }
            Snapshot::Link { target, attributes } => {
                place.link(Path::new(OsStr::from_bytes(&target.0)), rights(attributes).ids, room)
            }
            Snapshot::File { attributes, extended, .. } => {
                let last = |name: &Path| {
                    validation.map_or(Ok(()), |it| it.judge(at.path, name)).and_then(|()| room())
                };
                place.put_back(Filling::Bytes(content), (*attributes, extended), last)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde::Deserialize;

    use super::*;
    use harness::xattr::{get, list, set};

    const ACCESS: &str = "system.posix_acl_access";

    #[test]
    fn deleted_path_returns_with_exactly_its_attributes() {
        let folder = tempfile::tempdir().unwrap();
        let [listed, plain, directory] = ["a", "b", "c"].map(|name| folder.path().join(name));
        fs::write(&listed, "key").unwrap();
        fs::write(&plain, "key").unwrap();
        fs::create_dir(&directory).unwrap();
        if !set(folder.path(), "system.posix_acl_default", &list()) {
            return harness::skip("some tests need a file system with ACLs");
        }
        assert!(set(&listed, ACCESS, &list()) && set(&listed, "user.note", b"n"));
        assert!(set(&directory, ACCESS, &list()));

        for path in [&listed, &plain, &directory] {
            let (before, content) = Snapshot::of(path.into()).unwrap();
            Snapshot::Missing.restore(path.into(), &[], None).unwrap();
            before.restore(path.into(), &content.unwrap(), None).unwrap();
            assert_eq!(Snapshot::of(path.into()).unwrap().0, before);
        }
        assert_eq!((get(&listed, ACCESS), get(&plain, ACCESS)), (Some(list()), None));
    }

    #[test]
    fn stored_snapshot_keeps_its_extended_attributes() {
        let stored = include_str!("../../../../../tests/compat/ledger-1-attributes.jsonl");
        let entry: serde_json::Value = serde_json::from_str(stored).unwrap();
        let snapshot = Snapshot::deserialize(&entry["before"]).unwrap();
        assert!(matches!(&snapshot, Snapshot::File { extended, .. } if !extended.is_empty()));
        assert_eq!(serde_json::json!(snapshot), entry["before"]);
    }
}
