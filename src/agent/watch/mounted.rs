//! Tracks the watches on files that are mount points, such as `/etc/hosts` in a container. Each
//! such file needs its own watch. When the file changes, the kernel notifies the source directory
//! of the bind mount. It does not notify the parent directory of the mount point.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use super::paths::Wd;

/// How long the list of mount points is cached. Without a cache, the agent would read the list
/// again for each new watch. A short time is enough, because the agent adds its watches in bursts.
const FRESH: Duration = Duration::from_secs(1);

/// The file in which the kernel lists the mount points of this process.
const LIST: &str = "/proc/self/mountinfo";

/// Tracks which watched files are mount points. Each of these files needs its own inotify watch.
/// Also caches the list of all mount points.
#[derive(Debug, Default)]
pub(super) struct Mounted {
    points: BTreeSet<PathBuf>,
    read: Option<Instant>,
    ids: HashMap<Wd, BTreeSet<u64>>,
}

impl Mounted {
    /// Whether `path` is a regular file that is also a mount point, as `/etc/hosts` is in a
    /// container.
    pub(super) fn is_one(&mut self, path: &Path, now: Instant) -> bool {
        if self.read.is_none_or(|read| read + FRESH <= now) {
            self.points = points(&std::fs::read(LIST).unwrap_or_default());
            self.read = Some(now);
        }
        self.points.contains(path) && path.is_file()
    }

    pub(super) fn add(&mut self, wd: Wd, id: u64) {
        self.ids.entry(wd).or_default().insert(id);
    }

    /// Returns the watch IDs that use the inotify watch descriptor `wd`.
    pub(super) fn ids(&self, wd: Wd) -> impl Iterator<Item = u64> {
        self.ids.get(&wd).into_iter().flatten().copied()
    }

    /// Removes a watch ID. Returns the inotify descriptors that no ID uses any more, so that the
    /// caller can remove them from the kernel.
    pub(super) fn remove(&mut self, id: u64) -> Vec<Wd> {
        self.ids.values_mut().for_each(|ids| {
            ids.remove(&id);
        });
        self.ids.extract_if(|_, ids| ids.is_empty()).map(|(wd, _)| wd).collect()
    }
}

/// Parses a list in the format of proc_pid_mountinfo(5): the mount point is the fifth field.
fn points(list: &[u8]) -> BTreeSet<PathBuf> {
    let field = |line: &[u8]| line.split(|byte| *byte == b' ').nth(4).map(plain);
    list.split(|byte| *byte == b'\n').filter_map(field).collect()
}

/// Decodes the octal escapes for white space and `\`.
fn plain(field: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, after)) = rest.split_first() {
        let digits = after.get(..3).filter(|_| *first == b'\\');
        let code = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|code| u8::from_str_radix(code, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[3..];
            }
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    PathBuf::from(OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_mount_points_are_decoded() {
        let list = b"25 1 0:22 / / rw - ext4 /dev/a rw\n\
            31 25 8:1 /x/hosts /etc/hosts rw,relatime - ext4 /dev/a rw\n\
            32 25 8:1 / /a\\040b\\134c rw - ext4 /dev/b rw\nnonsense\n";
        let wanted = ["/", "/etc/hosts", "/a b\\c"].map(PathBuf::from);
        assert_eq!(points(list), BTreeSet::from(wanted));
        assert_eq!(plain(b"\\04"), PathBuf::from("\\04"));
        assert!(!Mounted::default().is_one(Path::new("/proc"), Instant::now()), "a directory");
    }

    #[test]
    fn watch_stays_until_its_last_id_is_removed() {
        let mut mounted = Mounted::default();
        mounted.add(7, 1);
        mounted.add(7, 2);
        assert_eq!(mounted.ids(7).collect::<Vec<_>>(), [1, 2]);
        assert!(mounted.remove(1).is_empty() && mounted.remove(3).is_empty());
        assert_eq!((mounted.remove(2), mounted.ids(7).next()), (vec![7], None));
    }
}
