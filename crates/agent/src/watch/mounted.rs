//! Follows the mount points of this machine. inotify sends no event when a mount hides a watched
//! directory, so the watcher has to move its watches after each change of the mounts.
//!
//! A file that is a mount point, such as `/etc/hosts` in a container, needs its own watch. When the
//! file changes, the kernel notifies the source directory of the bind mount. It does not notify the
//! parent directory of the mount point.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::paths::Wd;
use quorate_kinds::builtin::mount::table::{MOUNTINFO, unescape};
use quorate_machine::kernel_file::KernelFile;

/// For each mount point, a description of its mounts. The paths are stored as text, which is far
/// cheaper to compare than their components.
type Points = BTreeMap<OsString, Vec<u8>>;

/// Knows all mount points, and tracks the watches on files that are mount points.
#[derive(Debug, Default)]
pub(super) struct Mounted {
    /// The kernel signals each mount and unmount on this file. `None` without `/proc`.
    list: Option<KernelFile>,
    points: Points,
    ids: HashMap<Wd, BTreeSet<u64>>,
}

impl Mounted {
    /// Starts to follow the mounts.
    pub(super) fn follow() -> Self {
        let list = KernelFile::open(MOUNTINFO);
        let list = list.inspect_err(|error| tracing::debug!(%error, "cannot follow mounts")).ok();
        Mounted { list, points: read(), ids: HashMap::new() }
    }

    /// Waits for a change of the mounts, and returns the mount points that differ. Dropping the
    /// future loses no change.
    pub(super) async fn changed(&mut self) -> Vec<PathBuf> {
        let Some(list) = &self.list else { return std::future::pending().await };
        list.changed().await;
        let before = std::mem::replace(&mut self.points, read());
        differences(&before, &self.points)
    }

    /// Whether the normalized `path` is a regular file that is also a mount point, as `/etc/hosts`
    /// is in a container.
    pub(super) fn is_one(&self, path: &Path) -> bool {
        self.points.contains_key(path.as_os_str()) && path.is_file()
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

fn read() -> Points {
    points(&std::fs::read(MOUNTINFO).unwrap_or_default())
}

/// Parses a list in the format of proc_pid_mountinfo(5). The fifth field is the mount point. The
/// first six fields identify the mount, and say whether it is writable.
fn points(list: &[u8]) -> Points {
    let mut points = Points::new();
    for line in list.split(|byte| *byte == b'\n') {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').take(6).collect();
        if let Some(point) = fields.get(4) {
            points.entry(unescape(point)).or_default().extend(fields.join(&b' '));
        }
    }
    points
}

fn differences(before: &Points, now: &Points) -> Vec<PathBuf> {
    let gone = before.keys().filter(|point| !now.contains_key(*point));
    let new = now.iter().filter(|(point, mounts)| before.get(*point) != Some(mounts));
    gone.chain(new.map(|(point, _)| point)).map(PathBuf::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_mount_points_are_decoded() {
        let list = b"25 1 0:22 / / rw - ext4 /dev/a rw\n\
            31 25 8:1 /x/hosts /etc/hosts rw,relatime - ext4 /dev/a rw\n\
            32 25 8:1 / /a\\040b\\134c rw - ext4 /dev/b rw\nnonsense\n";
        let wanted = ["/", "/etc/hosts", "/a b\\c"].map(OsString::from);
        assert_eq!(points(list).into_keys().collect::<BTreeSet<_>>(), BTreeSet::from(wanted));
    }

    #[test]
    fn new_removed_stacked_and_remounted_points_differ() {
        let before = b"1 0 0:1 / / rw\n2 1 0:2 / /gone rw\n3 1 0:3 / /twice rw\n4 1 0:4 / /usr ro";
        let now = b"1 0 0:1 / / rw\n3 1 0:3 / /twice rw\n4 1 0:4 / /usr rw\n\
            5 3 0:5 / /twice rw\n6 1 0:6 / /new rw";
        let wanted = ["/gone", "/new", "/twice", "/usr"].map(PathBuf::from);
        assert_eq!(differences(&points(before), &points(now)), wanted);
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
