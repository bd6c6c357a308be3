//! Asks apt whether it could still read its sources after a change. One conflict between two files
//! makes it refuse all of them.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use super::output::complaint;
use crate::kind::pkg::command::query;

/// What apt would say if `file` had this text. An error in the other sources alone does not count.
pub(in crate::kind::pkg) fn objection(file: &Path, text: &str) -> io::Result<Option<String>> {
    let (Some(directory), Some(name)) = (file.parent(), file.file_name()) else { return Ok(None) };
    let trial = tempfile::tempdir()?;
    for other in fs::read_dir(directory).into_iter().flatten().flatten() {
        if other.file_name() != name {
            symlink(other.path(), trial.path().join(other.file_name()))?;
        }
    }
    if complaint_about(trial.path())?.is_some() {
        return Ok(None);
    }

    fs::write(trial.path().join(name), text)?;
    complaint_about(trial.path())
}

/// With `--print-uris`, apt takes no lock and downloads nothing.
fn complaint_about(directory: &Path) -> io::Result<Option<String>> {
    let option = format!("Dir::Etc::SourceParts={}", directory.display());
    let finished =
        query("apt-get", &["update", "--print-uris", "-o", &option]).map_err(io::Error::other)?;
    Ok((!finished.success).then(|| complaint(&finished.output)))
}
