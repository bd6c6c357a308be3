//! The installed packages of the host, and the cache that all `pkg` resources share.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::versions::fits;

/// How much of a package is on the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Status {
    /// At most its configuration files are left.
    #[default]
    Absent,
    /// Its installation or removal has begun, and has not ended.
    Unfinished,
    Installed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Package {
    pub(super) status: Status,
    pub(super) version: String,
    /// Other spellings of the version that the package manager accepts.
    pub(super) other_versions: Vec<String>,
    pub(super) held: bool,
    /// Whether some of its files may be missing, so that its configuration cannot finish it.
    pub(super) is_damaged: bool,
    /// Whether its removal has begun.
    pub(super) is_leaving: bool,
    /// Whether it was installed only as a dependency.
    pub(super) automatic: bool,
    /// The other names that it provides. The version of such a name may be empty.
    pub(super) provides: Vec<(String, String)>,
}

impl Package {
    pub(super) fn works(&self) -> bool {
        self.status == Status::Installed
    }

    pub(super) fn has_version(&self, pattern: &str) -> bool {
        self.other_versions.iter().chain([&self.version]).any(|version| fits(pattern, version))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Database {
    /// The key of a package for a foreign architecture ends in it, as in `libc6:i386`.
    pub(super) packages: BTreeMap<String, Package>,
    /// The architecture of the host.
    pub(super) architecture: String,
    /// Whether a transaction has begun and not ended.
    pub(super) interrupted: bool,
    /// A digest of the other fields. The [`Cache`] computes it.
    pub(super) digest: u64,
}

impl Database {
    /// The key of a package whose name may end in an architecture.
    pub(super) fn key<'a>(&self, name: &'a str) -> &'a str {
        match name.split_once(':') {
            Some((short, suffix)) if suffix == self.architecture || suffix == "all" => short,
            _ => name,
        }
    }

    /// The package, if any of its programs are on the host.
    pub(super) fn present(&self, name: &str) -> Option<&Package> {
        self.packages.get(self.key(name)).filter(|package| package.status != Status::Absent)
    }

    /// The packages whose installation or removal has not ended.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&String, &Package)> {
        self.packages.iter().filter(|(_, package)| package.status == Status::Unfinished)
    }

    pub(super) fn is_whole(&self) -> bool {
        !self.interrupted && self.unfinished().next().is_none()
    }

    pub(super) fn is_held(&self, name: &str) -> bool {
        self.packages.get(self.key(name)).is_some_and(|package| package.held)
    }

    /// The name of an installed package that provides `name` in a fitting version.
    pub(super) fn provider(&self, name: &str, pattern: &str) -> Option<&str> {
        let name = self.key(name);
        let is_wanted =
            |(provided, version): &(String, String)| provided == name && fits(pattern, version);
        self.packages
            .iter()
            .find(|(_, package)| package.works() && package.provides.iter().any(is_wanted))
            .map(|(provider, _)| provider.as_str())
    }
}

pub(super) fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The sorted paths in a directory. A directory that cannot be read counts as empty.
pub(super) fn entries(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let listing = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = listing.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// A digest of the names, sizes and modification times of the regular files among `paths`.
pub(super) fn stamp(paths: &[PathBuf]) -> u64 {
    let files = paths.iter().filter_map(|path| {
        let file = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
        Some((path, file.size(), file.mtime(), file.mtime_nsec()))
    });
    digest(&files.collect::<Vec<_>>())
}

/// The database as it was last read, with the stamp that its files had before.
pub(super) struct Cache {
    latest: Mutex<Option<(u64, Arc<Database>)>>,
    /// Lets one of many simultaneous runs read the database for all of them.
    reading: Mutex<()>,
}

impl Cache {
    pub(super) const fn new() -> Self {
        Cache { latest: Mutex::new(None), reading: Mutex::new(()) }
    }

    /// The cached database, if its files still have this stamp. Never waits for a reader.
    pub(super) fn get(&self, stamp: u64) -> Option<Arc<Database>> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.as_ref().filter(|(cached, _)| *cached == stamp).map(|(_, found)| Arc::clone(found))
    }

    /// The cached database, whatever its files have become.
    pub(super) fn last(&self) -> Option<Arc<Database>> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.as_ref().map(|(_, found)| Arc::clone(found))
    }

    pub(super) fn get_or_read(
        &self,
        stamp: u64,
        read: impl FnOnce() -> Result<Database, String>,
    ) -> Result<Arc<Database>, String> {
        let _reading = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(database) = self.get(stamp) {
            return Ok(database);
        }
        let mut database = read()?;
        database.digest = digest(&(&database.packages, database.interrupted));
        let database = Arc::new(database);
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((stamp, Arc::clone(&database)));
        Ok(database)
    }
}
