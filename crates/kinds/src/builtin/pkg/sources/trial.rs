//! Lets the package manager judge a source before the host gets it. All functions block.
//!
//! Writing the source first, and restoring the old one after a failure, would save a second
//! download of the package lists. But other programs would see a bad source meanwhile, and a crash
//! would leave it in place. A typo and an outage can give the same error, so the kind remembers the
//! last working version instead of classifying errors.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use thiserror::Error;
use tokio_util::sync::CancellationToken;

use super::format::Format;
use crate::builtin::pkg::apt::sources::Sources;
use crate::builtin::pkg::command::scratch_directory;
use crate::builtin::pkg::dnf;
use quorate_machine::os_error::reason;

#[derive(Debug, Error)]
pub(crate) enum TrialError {
    #[error("{} cannot use this source: {complaint}", format.program())]
    Refused { format: Format, complaint: String },
    #[error("cannot try this source: {}", reason(.0))]
    NotRun(#[from] io::Error),
}

/// Another file that the package manager cannot read together with a source.
#[derive(Debug, Error)]
#[error("{} has the same source: {complaint}", file.display())]
pub(crate) struct Conflict {
    file: PathBuf,
    complaint: String,
}

/// The file of a source, which need not be on the host yet.
pub(crate) struct SourceFile<'a> {
    pub(crate) format: Format,
    pub(crate) path: PathBuf,
    pub(crate) text: &'a str,
}

impl SourceFile<'_> {
    /// Downloads the lists of this source alone, so that no other source can cause a failure.
    pub(crate) fn fetch(&self, cancel: &CancellationToken) -> Result<(), TrialError> {
        let complaint = match self.format {
            Format::Apt => Sources::new(&self.path, self.text, &[])?.fetch(cancel)?,
            Format::Dnf => dnf::sources::fetch(self.text, cancel)?,
        };
        match complaint {
            Some(complaint) => Err(TrialError::Refused { format: self.format, complaint }),
            None => Ok(()),
        }
    }

    /// Like [`Self::fetch`], as if the file at `key_path` had this key.
    pub(crate) fn fetch_with_key(
        &self,
        key_path: &str,
        key: &str,
        cancel: &CancellationToken,
    ) -> Result<(), TrialError> {
        let scratch = scratch_directory()?;
        let copy = scratch.path().join("key.asc");
        fs::write(&copy, key)?;
        fs::set_permissions(&copy, fs::Permissions::from_mode(0o644))?;

        let text = self.text.replace(key_path, &copy.to_string_lossy());
        SourceFile { format: self.format, path: self.path.clone(), text: &text }.fetch(cancel)
    }

    /// Whether the host has lists from this source. Only apt keeps them for certain.
    pub(crate) fn has_lists(&self) -> bool {
        let ask = || Sources::new(&self.path, self.text, &[])?.have_lists();
        self.format == Format::Apt && ask().unwrap_or(false)
    }

    /// The first conflict with a file of the host. With one, apt refuses all its sources.
    pub(crate) fn conflict(&self) -> Option<Conflict> {
        let mut others = self.format.source_files();
        others.retain(|other| *other != self.path);
        if self.format == Format::Apt {
            // Without a conflict, one question is enough.
            self.objection_of_apt(self.text, &others)?;
        }
        others.iter().find_map(|other| self.conflict_with(other))
    }

    /// A mistake in one of the two files alone is no conflict.
    pub(super) fn conflict_with(&self, other: &Path) -> Option<Conflict> {
        let complaint = match self.format {
            Format::Apt => {
                let other = [other.to_owned()];
                let complaint = self.objection_of_apt(self.text, &other)?;
                let each_is_valid = self.objection_of_apt("", &other).is_none()
                    && self.objection_of_apt(self.text, &[]).is_none();
                each_is_valid.then_some(complaint)?
            }
            Format::Dnf => {
                let section = dnf::sources::shared_section(self.text, &read(other)?)?;
                format!("both define [{section}]")
            }
        };
        Some(Conflict { file: other.to_owned(), complaint })
    }

    /// A question that cannot be asked is no reason to leave a source out.
    fn objection_of_apt(&self, text: &str, others: &[PathBuf]) -> Option<String> {
        Sources::new(&self.path, text, others).ok()?.objection().ok()?
    }
}

/// The text of a source or a key on the host.
pub(crate) fn read(path: impl AsRef<Path>) -> Option<String> {
    io::read_to_string(quorate_machine::directory::file(path.as_ref()).ok()?).ok()
}
