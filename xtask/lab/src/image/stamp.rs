//! Records the metadata of the files that the last image was built from. With this record, the
//! toolkit can see that the image is up to date without reading the files. If the metadata has
//! changed or the record is missing, the files are read again.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::sources::Given;

/// The record of the last image. Its number grows when the same inputs give another image.
const IMAGE: &str = "image-2.json";

/// The details of a file from `stat`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    path: PathBuf,
    length: u64,
    changed: u64,
    /// The time when the system last changed the file's metadata (ctime). `cp -p` or a package
    /// upgrade can replace a file without changing its length and modification time. The ctime
    /// still reveals the replacement.
    touched: (i64, i64),
}

#[derive(Serialize, Deserialize)]
struct Memory {
    programs: Vec<Option<PathBuf>>,
    arch: String,
    inputs: Vec<Seen>,
    key: String,
}

impl Seen {
    /// Whether the file was modified after `moment`.
    pub(crate) fn is_newer(&self, moment: SystemTime) -> bool {
        UNIX_EPOCH + Duration::from_nanos(self.changed) > moment
    }
}

/// The current details of a file. `None` if it does not exist.
pub(crate) fn look(path: &Path) -> Option<Seen> {
    let data = std::fs::metadata(path).ok()?;
    let changed = data.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos();
    let changed = u64::try_from(changed).ok()?;
    let touched = (data.ctime(), data.ctime_nsec());
    Some(Seen { path: path.to_owned(), length: data.len(), changed, touched })
}

/// Whether all of these files are unchanged. Returns `false` for an empty list.
pub(crate) fn unchanged(seen: &[Seen]) -> bool {
    !seen.is_empty() && seen.iter().all(|before| look(&before.path).as_ref() == Some(before))
}

/// Reads the JSON cache file `name` from the target folder.
pub(crate) fn read<T: for<'a> Deserialize<'a>>(name: &str) -> Option<T> {
    let bytes = std::fs::read(folder().join(name)).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// Writes the JSON file `name` to the target folder. Ignores errors, because the file is only a
/// cache.
pub(crate) fn write(name: &str, memory: &impl Serialize) {
    let written = std::fs::create_dir_all(folder()).and_then(|()| {
        let file = tempfile::NamedTempFile::new_in(folder())?;
        serde_json::to_writer(&file, memory)?;
        file.persist(folder().join(name)).map_err(|e| e.error)
    });
    drop(written);
}

/// Returns the digest of the last image, if that digest is still valid. The image must have been
/// built from the same programs for the same architecture, and all input files must be unchanged.
pub(crate) fn recall(given: &Given, arch: &str) -> Option<String> {
    let memory: Memory = read(IMAGE)?;
    let same = memory.programs == programs(given) && memory.arch == arch;
    (same && unchanged(&memory.inputs)).then_some(memory.key)
}

/// Saves an image's digest (`key`) with the metadata of the files that the image was built from.
pub(crate) fn remember(given: &Given, arch: &str, inputs: &[PathBuf], key: &str) {
    let inputs = inputs.iter().filter_map(|path| look(path)).collect();
    let memory =
        Memory { programs: programs(given), arch: arch.to_owned(), inputs, key: key.to_owned() };
    write(IMAGE, &memory);
}

fn programs(given: &Given) -> Vec<Option<PathBuf>> {
    vec![given.etcd.clone(), given.etcdctl.clone(), given.busybox.clone(), given.agent.clone()]
}

fn folder() -> PathBuf {
    crate::surroundings::get().cache.join("lab")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_of_equal_length_and_time_is_another_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let program = folder.path().join("agent");
        std::fs::write(&program, "one").expect("a file");
        let before = vec![look(&program).expect("seen")];
        assert!(unchanged(&before));
        let time = std::fs::metadata(&program).and_then(|data| data.modified()).expect("a time");
        // The clock for file timestamps advances only every few milliseconds. So rewrite the file
        // until its ctime differs.
        let until = SystemTime::now() + Duration::from_secs(2);
        while unchanged(&before) && SystemTime::now() < until {
            std::fs::write(&program, "two").expect("a file");
            let file = std::fs::File::options().write(true).open(&program).expect("a file");
            file.set_modified(time).expect("its time");
        }
        assert!(!unchanged(&before));
    }
}
