//! Looks at the paths of an archive in its directory. Only a file that has changed is read again.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tokio_util::sync::CancellationToken;

use super::contents::{ArchiveError, Item};
use super::manifest::Manifest;
use crate::kind::file::entry::{EntryInfo, EntryKind};
use crate::kind::file::root::{Root, go_on};
use crate::kind::file::snapshot::{DIRECTORY, digest_of, link_token};
use crate::kind::file::tree_rights::unless_gone;

/// A younger file could change again without getting another time.
const TIME_RESOLUTION: Duration = Duration::from_secs(2);

/// What is at a path.
pub(super) struct Found {
    pub(super) info: EntryInfo,
    /// See [`Item::token`]. Empty if no archive can have written it.
    pub(super) token: String,
    /// The number of entries, for a directory of an earlier archive.
    pub(super) entries: usize,
}

pub(super) type Survey = BTreeMap<PathBuf, Found>;

/// The digests of the files that earlier runs have read.
#[derive(Debug, Default)]
pub(super) struct Digests(HashMap<PathBuf, KnownDigest>);

#[derive(Debug)]
struct KnownDigest {
    inode: u64,
    changed: SystemTime,
    sha256: String,
}

impl Digests {
    /// The digest of a file that has just been opened.
    pub(super) fn of(&mut self, path: &Path, file: &File) -> io::Result<String> {
        let found = file.metadata()?;
        let inode = found.ino();
        let changed = SystemTime::UNIX_EPOCH
            + Duration::new(found.ctime().unsigned_abs(), found.ctime_nsec() as u32);
        if let Some(known) =
            self.0.get(path).filter(|it| it.inode == inode && it.changed == changed)
        {
            return Ok(known.sha256.clone());
        }

        let is_settled = changed.elapsed().is_ok_and(|age| age > TIME_RESOLUTION);
        let sha256 = digest_of(file)?;
        if is_settled {
            self.0.insert(path.to_owned(), KnownDigest { inode, changed, sha256: sha256.clone() });
        }
        Ok(sha256)
    }

    pub(super) fn survey(
        &mut self,
        root: &mut Root,
        manifest: &Manifest,
        cancel: &CancellationToken,
    ) -> Result<Survey, ArchiveError> {
        let dropped = manifest.outdated.keys().filter(|path| !manifest.items.contains_key(*path));
        let mut survey = Survey::new();
        for path in manifest.items.keys().chain(dropped) {
            go_on(cancel)?;
            let found =
                unless_gone(self.look(root, path, manifest)).map_err(ArchiveError::at(path))?;
            survey.extend(found.map(|found| (path.clone(), found)));
        }
        Ok(survey)
    }

    fn look(&mut self, root: &mut Root, path: &Path, manifest: &Manifest) -> io::Result<Found> {
        let place = root.at(path)?;
        let info = place.look()?.ok_or(io::ErrorKind::NotFound)?;
        let is_outdated = manifest.outdated.contains_key(path);
        let item = manifest.items.get(path);
        let has_size = matches!(item, Some(Item::File { bytes, .. }) if *bytes == info.bytes);
        let token = match info.sort {
            EntryKind::Directory => DIRECTORY.to_owned(),
            EntryKind::Link => link_token(&place.target()?),
            EntryKind::File if has_size || is_outdated => self.of(path, &place.open()?)?,
            EntryKind::File | EntryKind::Special => String::new(),
        };

        let mut entries = 0;
        if is_outdated && info.sort == EntryKind::Directory {
            entries = root.managed_names(path)?.len();
        }
        Ok(Found { info, token, entries })
    }
}
