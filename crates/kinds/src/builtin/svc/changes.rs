//! Finds out when the files of a unit have last changed.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_machine::resource_state::write_state;

/// The kernel stamps files with a clock that lags by up to this much.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The latest of these times. Times in the future are ignored, because nothing could ever catch up
/// with them.
fn latest(times: impl Iterator<Item = SystemTime>) -> Option<SystemTime> {
    let now = SystemTime::now();
    times.filter(|time| *time <= now).max()
}

/// The time of the last change of an inode. Unlike the modification time, a copy cannot keep it.
pub(super) fn changed(found: &Metadata) -> Option<SystemTime> {
    let since_1970 =
        Duration::new(found.ctime().try_into().ok()?, found.ctime_nsec().try_into().ok()?);
    SystemTime::UNIX_EPOCH.checked_add(since_1970)
}

/// The last change of these unit files, and of the files in these directories of drop-ins.
pub(super) fn of_unit_files(paths: &[PathBuf]) -> Option<SystemTime> {
    let entries = paths.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let all = paths.iter().cloned().chain(entries);
    latest(all.filter_map(|path| changed(&fs::symlink_metadata(path).ok()?)))
}

/// The latest moment at which a file with this time may really have changed.
pub(super) fn rounded_up(time: SystemTime) -> SystemTime {
    time + CLOCK_TICK
}

/// The last modification of these paths. The directory of a missing file stands for that file.
/// Directories count only at or below `configuration`, because others may change all the time.
pub(super) fn of_configuration(paths: &[PathBuf], configuration: &[PathBuf]) -> Option<SystemTime> {
    latest(paths.iter().filter_map(|path| {
        let (path, found) =
            path.ancestors().find_map(|path| Some((path, fs::metadata(path).ok()?)))?;
        let counts = !found.is_dir() || configuration.iter().any(|root| path.starts_with(root));
        found.modified().ok().filter(|_| counts)
    }))
}

/// Reads the time of the last successful refresh. A damaged note counts as missing, and so does
/// one from a clock that was ahead.
pub(super) fn last_refresh(note: &Path) -> Option<SystemTime> {
    latest(serde_json::from_slice(&fs::read(note).ok()?).into_iter())
}

/// Saves the time of a successful refresh.
pub(super) fn note_refresh(note: &Path, time: SystemTime) -> Result<(), String> {
    write_state(note, &serde_json::to_vec(&time).map_err(|error| error.to_string())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_and_configuration_directories_count() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        for directory in ["etc", "data"] {
            fs::create_dir(path(directory)).unwrap();
        }
        for file in ["data/file", "data/future"] {
            fs::write(path(file), "").unwrap();
        }
        for (name, seconds) in [("etc", 1), ("data", 2), ("data/file", 3), ("data/future", 1 << 33)]
        {
            fs::File::open(path(name)).unwrap().set_modified(time(seconds)).unwrap();
        }
        for (name, wanted) in [
            ("etc", Some(1)),
            ("etc/removed", Some(1)),
            ("data", None),
            ("data/removed", None),
            ("data/file", Some(3)),
            ("data/future", None),
        ] {
            assert_eq!(of_configuration(&[path(name)], &[path("etc")]), wanted.map(time), "{name}");
        }
    }
}
