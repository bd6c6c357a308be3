//! Reads, saves and loads the modification times of the files listed in `mtimes`. The saved times
//! survive a restart.
//!
//! A file's modification time is compared only with its saved time, never with the current time.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::guard::Times;
use quorate_machine::os_error::reason;
use quorate_machine::resource_state::write_state;

/// The present time, in the unit of [`Times`].
pub(super) fn clock() -> i128 {
    let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    since_1970.as_nanos().try_into().unwrap_or(i128::MAX)
}

/// The current modification times of the files. Fails if a file is missing.
pub(super) fn look(paths: &[PathBuf]) -> Result<Times, String> {
    let time = |path: &PathBuf| match std::fs::metadata(path) {
        Ok(found) => {
            let nanoseconds = i128::from(found.mtime()) * 1_000_000_000;
            Ok((path.clone(), nanoseconds + i128::from(found.mtime_nsec())))
        }
        Err(error) => {
            let (path, why) = (path.display(), reason(&error));
            Err(format!("cannot access {path}: {why}; create it, or remove it from `mtimes`"))
        }
    };
    paths.iter().map(time).collect()
}

/// Loads the saved modification times from the file `note`. The times belong to the files that the
/// resource lists in its field `mtimes`. These times are from the command's last successful run.
/// The result is empty if no times were saved, or if the saved times are damaged.
pub(super) fn load(note: &Path) -> Result<Times, String> {
    let text = match std::fs::read(note) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Times::new()),
        Err(error) => return Err(format!("cannot read {}: {}", note.display(), reason(&error))),
    };
    let pairs: Vec<(PathBuf, i128)> = serde_json::from_slice(&text).unwrap_or_default();
    Ok(pairs.into_iter().collect())
}

/// Stores the modification times for the next run to compare with.
pub(super) fn save(note: &Path, times: &Times) -> Result<(), String> {
    let pairs: Vec<(&PathBuf, &i128)> = times.iter().collect();
    let text = serde_json::to_vec(&pairs).map_err(|error| error.to_string())?;
    write_state(note, &text)
}
