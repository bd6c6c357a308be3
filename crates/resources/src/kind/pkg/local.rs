//! A package that comes from a file, and not from a package source.

use std::io;
use std::path::Path;

use thiserror::Error;

use super::apt::Apt;
use super::command::{excerpt, query};
use super::goal::{Goal, State};
use crate::kind::atomic_write::reason;
use crate::kind::directory;
use crate::kind::fields::Reader;
use quorate_base::ident::shown;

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

/// The goal with the version that its file has. This blocks.
pub(super) fn with_version(goal: Goal, path: &str) -> Result<Goal, PackageFileError> {
    if !directory::file(Path::new(path))?.metadata()?.is_file() {
        return Err(PackageFileError::Invalid("it is not a regular file".to_owned()));
    }

    let asked = if Apt::is_used() {
        query("dpkg-deb", &["--show", "--showformat=${Package} ${Version}\\n", path])
    } else {
        let format = "--queryformat=%{NAME} %{EPOCHNUM}:%{VERSION}-%{RELEASE}\\n";
        query("rpm", &["--query", "--package", "--nomanifest", format, path])
    };
    let answer = asked.map_err(PackageFileError::Invalid)?;
    let first_line = answer.output.lines().next().filter(|_| answer.success);
    let Some((name, version)) = first_line.and_then(|line| line.split_once(' ')) else {
        return Err(PackageFileError::Invalid(excerpt(answer.output.lines())));
    };

    if goal.name.split(':').next() != Some(name) {
        return Err(PackageFileError::OtherName(shown(name)));
    }
    let version = version.strip_prefix("0:").unwrap_or(version);
    Ok(Goal { state: State::Version(version.to_owned()), ..goal })
}
