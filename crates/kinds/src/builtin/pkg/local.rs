//! A package that comes from a file, and not from a package source.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use thiserror::Error;

use super::apt::Apt;
use super::command::{excerpt, query};
use super::database::digest;
use super::goal::{Goal, State};
use crate::kind::fields::Reader;
use quorate_base::ident::shown;
use quorate_machine::directory;
use quorate_machine::os_error::reason;

/// Both formats give three lines: the name and version, the provided names, and the related names.
const DEB_FORMAT: &str = "--showformat=${Package} ${Version}\\n${Provides}\\n\
                          ${Pre-Depends},${Depends},${Breaks},${Conflicts}\\n";
const RPM_FORMAT: &str = "--queryformat=%{NAME} %{EPOCHNUM}:%{VERSION}-%{RELEASE}\\n\
                          [%{PROVIDENAME},]\\n[%{REQUIRENAME},][%{CONFLICTNAME},]\\n";

/// What is wrong with the file. The text follows its path.
#[derive(Debug, Error)]
pub(super) enum PackageFileError {
    #[error("cannot be read: {}; check `source`", reason(.0))]
    Unreadable(#[from] io::Error),
    #[error("is not a package for this host: {0}")]
    Invalid(String),
    #[error("has the package {0}; give the resource that name")]
    OtherName(String),
}

/// Reads the field `source`. A removal needs no file.
pub(super) fn read_source(reader: &mut Reader<'_>, state: &State) -> Option<String> {
    let path = reader.absolute("source")?.display().to_string();
    if !path.ends_with(".deb") && !path.ends_with(".rpm") {
        let message = "`source` must end in `.deb` or `.rpm`".to_owned();
        reader.refuse("source", message, "rename the file, because apt and dnf go by its name");
    }
    if matches!(state, State::Newest | State::Version(_)) {
        let message = "the file in `source` decides the version".to_owned();
        reader.refuse("state", message, "remove `state`");
    }
    (*state != State::Uninstalled).then_some(path)
}

/// What a `.deb` or `.rpm` file says about its package.
#[derive(Clone, Debug)]
pub(super) struct PackageFile {
    name: String,
    pub(super) version: String,
    provides: BTreeSet<String>,
    /// The packages that it needs or excludes, in any version.
    mentions: BTreeSet<String>,
}

impl PackageFile {
    /// Reads the file of the resource `name`. This blocks.
    pub(super) fn read(name: &str, path: &str) -> Result<Self, PackageFileError> {
        /// The last file of each resource, after its stamp. Each run reads the files of all others.
        static CACHE: Mutex<BTreeMap<String, (u64, PackageFile)>> = Mutex::new(BTreeMap::new());

        let found = directory::file(Path::new(path))?.metadata()?;
        if !found.is_file() {
            return Err(PackageFileError::Invalid("it is not a regular file".to_owned()));
        }
        let stamp = digest(&(path, found.ino(), found.size(), found.ctime(), found.ctime_nsec()));
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, file)) = cache.get(name).filter(|(cached, _)| *cached == stamp) {
            return Ok(file.clone());
        }

        let asked = if Apt::is_used() {
            query("dpkg-deb", &["--show", DEB_FORMAT, path])
        } else {
            query("rpm", &["--query", "--package", "--nomanifest", RPM_FORMAT, path])
        };
        let answer = asked.map_err(PackageFileError::Invalid)?;
        let Some(file) = PackageFile::parse(&answer.output).filter(|_| answer.success) else {
            return Err(PackageFileError::Invalid(excerpt(answer.output.lines())));
        };
        if name.split(':').next() != Some(&file.name) {
            return Err(PackageFileError::OtherName(shown(&file.name)));
        }

        cache.insert(name.to_owned(), (stamp, file.clone()));
        Ok(file)
    }

    pub(super) fn parse(output: &str) -> Option<Self> {
        let mut lines = output.lines();
        let (name, version) = lines.next()?.split_once(' ')?;
        Some(PackageFile {
            name: name.to_owned(),
            version: version.trim_prefix("0:").to_owned(),
            provides: names_in(lines.next()?),
            mentions: names_in(lines.next()?),
        })
    }

    /// The goal with the version of this file.
    pub(super) fn with_version(&self, goal: Goal) -> Goal {
        Goal { state: State::Version(self.version.clone()), ..goal }
    }

    /// Whether one of the two packages mentions the other.
    pub(super) fn is_related_to(&self, other: &Self) -> bool {
        let mentions = |from: &Self, to: &Self| {
            from.mentions.contains(&to.name) || !from.mentions.is_disjoint(&to.provides)
        };
        mentions(self, other) || mentions(other, self)
    }
}

/// The names in a list such as `a (= 1), b:any | c`.
fn names_in(list: &str) -> BTreeSet<String> {
    let words = list.split([',', '|']).filter_map(|item| item.split_whitespace().next());
    words.map(|word| word.trim_start_matches('(').trim_end_matches(":any").to_owned()).collect()
}
